"""Once a query is sent, gossipctl imports none of its own modules, because the script may have replaced them."""

from __future__ import annotations

import subprocess
import sys
from importlib import import_module

import pytest

from tests.project.test_layers import MODULES, imports_in_functions
from tests.support.paths import ROOT
from tests.support.slow import first_is_quick

QUERY = "gossipd.ctl.commands.query"
# These modules and functions import something, but only before the query is sent, or not for queries at all.
NEVER_AFTERWARDS = (
    "gossipd.ctl.main:main",
    "gossipd.ctl.main:_dispatch",
    "gossipd.ctl.cli.arguments:",
    "gossipd.ctl.member_names:",
    f"{QUERY}.options:_read_",
    f"{QUERY}.command:run",
    f"{QUERY}.plain:_choose_view",
    f"{QUERY}.selection:",
    "gossipd.client.operations.targets:",
    "gossipd.client.filters:_is_valid",  # A renewed signature has the same filters as the first one.
    "gossipd.base.memory_file:",  # If its fallback is needed, the first signature has needed it too.
    "gossipd.client.msgpack:",  # It does without the package if the import fails.
    "gossipd.client.calls:services",
    "gossipd.client.calls:drain",
    "gossipd.client.calls:undrain",
)
ONLY_ROLLING = (f"{QUERY}.output.json_views:_not_back_record",)


@pytest.mark.parametrize("view", first_is_quick("text_view", "json_views", "directory_view", "follow_view"))
@pytest.mark.parametrize("entry", ["query.command", "query.signed_or_rolling", "exec.command", "copy"])
def test_whatever_a_query_may_import_later_is_loaded_before_it_is_sent(entry, view):
    modules = f"gossipd.ctl.main, gossipd.ctl.commands.{entry}, {QUERY}.output.{view}"
    script = f"import sys; sys.path.append({str(ROOT)!r}); import {modules}; print(*sys.modules)"
    loaded = set(subprocess.check_output([sys.executable, "-IS", "-c", script], text=True).split())
    is_plain = entry == "query.command"
    unused = ONLY_ROLLING if is_plain else ()
    assert [
        (module, function, imported)
        for module in sorted(loaded & MODULES.keys())
        for function, imported in imports_in_functions(module)
        if (imported in MODULES or not is_plain)
        and imported not in loaded
        and not f"{module}:{function}".startswith(NEVER_AFTERWARDS + unused)
    ] == []


def test_status_wait_of_0_6_finds_what_it_imports_after_an_upgrade():
    assert callable(import_module("gossipd.ctl.service_failure").service_failure)
