"""`gossipctl alert ready`. tests/processes/ runs `alert test` with real scripts."""

from __future__ import annotations

import json

import pytest

from gossipd.model.health.alert_paths import AlertPath

BROKEN = AlertPath("mail", [], ["beta", "alpha"])


@pytest.mark.parametrize(
    ("paths", "code", "error"),
    [
        ([AlertPath("", ["alpha"], [])], 0, ""),
        ([AlertPath("mail", ["gamma"], ["beta"])], 0, "failed on beta"),
        ([BROKEN, AlertPath("chat", ["alpha"], [])], 1, "failed on alpha, beta"),
        ([BROKEN], 1, "on alpha, beta. After the repair, run there: gossipctl alert test"),
        ([AlertPath("mail", [], [])], 1, "no live member"),
        ([], 3, "no handler"),
    ],
)
def test_one_member_without_a_known_failure_is_enough_for_each_handler(ctl, daemon, paths, code, error):
    daemon.backend.paths = paths
    daemon.backend.alerts = None  # Nothing is sent.
    found, out, err = ctl("alert", "ready")
    assert (found, bool(out), bool(err)) == (code, code == 0, bool(error)) and error in err


def test_json_names_the_members_of_each_handler(ctl, daemon):
    daemon.backend.paths = [BROKEN]
    code, out, _ = ctl("alert", "ready", "-o", "json")
    handler = {"once": "mail", "working": [], "broken": ["alpha", "beta"]}
    assert (code, json.loads(out)) == (1, {"ok": False, "handlers": [handler]})
