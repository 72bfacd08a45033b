"""A failed lookup of a service's host name never leads to another address, with the common resolvers."""

from __future__ import annotations

import json
import os
import subprocess
import sys

import pytest

from tests.support.require import ROOT, need, need_netns, need_program
from tests.support.resolvers import LISTED, NEW, OLD
from tests.support.slow import sized

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("kind", ["glibc", "nss-resolve", *sized([], ["nscd", "resolved"])])
def test_no_failure_changes_the_address_while_running_or_after_a_restart(kind):
    what = f"lookups through {kind}"
    need_netns(what)
    if kind != "glibc":
        need_program("nscd" if kind == "nscd" else "systemd-resolved", what)
    libraries = [str(path.parent) for path in ROOT.glob(".venv/nscd/**/libnss_resolve.so.2")]
    need(libraries or kind != "nss-resolve", f"{what}: no libnss-resolve")
    argv = ["unshare", "--mount", "--net", sys.executable, "-m", "tests.support.resolvers", kind]
    environment = os.environ | {"LD_LIBRARY_PATH": ":".join(libraries)}
    done = subprocess.run(argv, cwd=ROOT, env=environment, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    results = json.loads(done.stdout)
    assert results.pop("listed.example") == [LISTED]
    assert results and results == {case: [OLD, "fails", "fails", NEW] for case in results}
