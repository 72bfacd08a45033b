"""gossipctl reload."""

from __future__ import annotations

import json

from gossipd.daemon.settings.reload import Changes
from tests.support.screens import assert_screen

CHANGES = Changes(["log.level", "handler"], ["node.name", "rpc.tcp"], ["a.toml:3: the key is readable by all"])
BROKEN = "a.toml:1: node.nam: unknown setting\nb.toml:2: log.level: expected a word"


def test_json_has_the_changes_and_the_warnings(ctl, daemon):
    daemon.backend.reload_outcome = CHANGES, ""
    code, out, err = ctl("reload", "--json")
    expected = {"applied": CHANGES.applied, "needs_restart": CHANGES.needs_restart, "warnings": CHANGES.warnings}
    assert (code, json.loads(out), err) == (0, expected, "")


def test_invalid_settings_are_one_json_error(ctl, daemon):
    daemon.backend.reload_outcome = None, BROKEN
    code, out, err = ctl("reload", "--json")
    assert (code, out, json.loads(err)) == (1, "", {"error": BROKEN, "exit_status": 1})


def test_a_timeout_keeps_its_own_exit_status(ctl, daemon):
    daemon.backend.slow = True
    assert ctl("reload", "--timeout=0.02")[0] == 5


def test_screen_of_each_outcome(transcript, daemon):
    text = ""
    for outcome in (Changes([], []), ""), (Changes(["tags"], []), ""), (CHANGES, ""), (None, BROKEN):
        daemon.backend.reload_outcome = outcome
        text += transcript("reload")
    assert_screen("reload/outcomes", text)


def test_each_warning_is_shown(ctl, daemon):
    daemon.backend.reload_outcome = Changes([], [], ["one", "two"]), ""
    assert ctl("reload") == (0, "nothing changed\n", "gossipctl: warning: one\ngossipctl: warning: two\n")
