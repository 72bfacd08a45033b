"""Once a query is sent, gossipctl imports none of its own modules, because the script may have replaced them."""

from __future__ import annotations

import subprocess
import sys
from importlib import import_module
from types import SimpleNamespace

import pytest

from gossipd.ctl.cli.arguments import parse
from gossipd.ctl.commands.query.options import QueryOptions
from gossipd.ctl.commands.query.resume import StoppedRun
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


@pytest.mark.parametrize(
    ("module", "names"),
    [
        ("gossipd.client.operations.outputs", "Fetcher FAILURES_MAX_S HELD_BYTES_MAX KEPT_BYTES_MAX MIB"),
        ("gossipd.client.serf_errors", "is_rejection is_unsupported_command"),
        ("gossipd.ctl.text.wrapping", "wrap"),
        (f"{QUERY}.resume", "StoppedRun"),
        (f"{QUERY}.signing_advice", "signing_failure"),
    ],
)
def test_the_gossipctl_of_20261227132710_finds_what_it_imports_after_it_has_upgraded_itself(module, names):
    assert set(names.split()) <= set(dir(import_module(module)))


@pytest.mark.parametrize(
    ("module", "name"), [("model.shared_tags", "find_shared_tags"), ("ctl.service_failure", "service_failure")]
)
def test_members_watch_and_status_wait_of_0_2_find_what_they_import_after_an_upgrade(module, name):
    assert callable(getattr(import_module(f"gossipd.{module}"), name))


def test_a_stopped_run_is_explained_with_only_what_the_summary_of_20261227132710_has(capsys, monkeypatch):
    monkeypatch.setattr("syslog.syslog", lambda priority, text: None)
    empty = "acked answered done no_result no_handler unsupported unknown no_ack not_alive not_asked missed not_back"
    summary = SimpleNamespace(**{name: [] for name in empty.split()}, failed=["web1"], is_wait_over=False)
    summary.unsuccessful = lambda require_handler: ["web1"]
    arguments = parse(["query", "--batch=1", "deploy"])
    StoppedRun(arguments, QueryOptions(arguments), summary).report(None, {"web1"})
    assert "To resume: gossipctl query --batch 1 --node=web1 -- deploy" in capsys.readouterr().err
