"""gossipctl keys and keygen."""

from __future__ import annotations

import json
from base64 import b64decode, b64encode

import pytest

from gossipd.core.commands import (
    ChangeKeys,
    KeyOutcome,
)
from tests.unit.ctl.stdin import stdin

NO_KEYS = KeyOutcome(1, 1, 1, {"alpha": "Keyring is empty"}), "1/1 nodes reported failure"


@pytest.mark.parametrize(
    ("backend", "line", "code", "out", "err"),
    [
        (
            {"results": {ChangeKeys: NO_KEYS}},
            "keys list",
            1,
            "KEY  MEMBERS  IN USE\n",
            "gossipctl: alpha: Keyring is empty\ngossipctl: 1/1 nodes reported failure\n",
        ),
        ({}, "keys use not_base64!", 1, "", "gossipctl: illegal base64 data at input byte 3\n"),
    ],
)
def test_output_and_exit_status_of_command_lines(ctl, daemon, backend, line, code, out, err):
    vars(daemon.backend).update(backend)
    assert ctl(*line.split()) == (code, out, err)


KEY = "AAECAwQFBgcICQoLDA0ODw=="
OUTCOME = KeyOutcome(3, 2, 1, {"beta": "Removing the primary key is not allowed"}, {}, {}, ["alpha"], ["gamma"])


@pytest.mark.parametrize("action", ["install", "use", "remove"])
def test_a_key_change_shows_a_result_for_each_member(ctl, daemon, action, monkeypatch):
    stdin(monkeypatch, KEY.encode() + b"\n")
    daemon.backend.results[ChangeKeys] = KeyOutcome(1, 1, done=["alpha"]), ""
    assert ctl("keys", action, "-") == (0, "NODE   RESULT\nalpha  done\n", "")
    assert daemon.backend.commands == [ChangeKeys(action, b64decode(KEY))]
    daemon.backend.results[ChangeKeys] = OUTCOME, "1/3 nodes reported failure"
    assert ctl("keys", action, KEY) == (
        4,
        ("NODE   RESULT\nalpha  done\nbeta   Removing the primary key is not allowed\ngamma  no reply\n"),
        "gossipctl: 1/3 nodes reported failure\n",
    )
    assert json.loads(ctl("keys", action, KEY, "-o", "json")[1]) == {
        "error": "1/3 nodes reported failure",
        "nodes": 3,
        "responses": 2,
        "errors": 1,
        "messages": OUTCOME.messages,
        "done": ["alpha"],
        "silent": ["gamma"],
    }


def test_the_primary_key_is_listed_first(ctl, daemon):
    old, new, lost = (b64encode(bytes([number]) * 16).decode() for number in range(3))
    keys, primaries = {old: 3, new: 3, lost: 1, "no": 1}, {new: 2, old: 1}
    daemon.backend.results[ChangeKeys] = KeyOutcome(3, 3, 0, {}, keys, primaries), ""
    assert ctl("keys", "list") == (
        0,
        (
            "KEY               MEMBERS  IN USE\n"
            "cc8cd41cef907c4d  3/3      2/3\n"
            "374708fff7719dd5  3/3      1/3\n"
            "292afde3b64e6636  1/3      0/3\n"
            "invalid           1/3      0/3\n"
        ),
        "",
    )
    assert json.loads(ctl("keys", "list", "-o", "json")[1])["keys"] == [
        {"fingerprint": "374708fff7719dd5", "key": "374708fff7719dd5", "nodes": 3, "in_use": 1},
        {"fingerprint": "cc8cd41cef907c4d", "key": "cc8cd41cef907c4d", "nodes": 3, "in_use": 2},
        {"fingerprint": "292afde3b64e6636", "key": "292afde3b64e6636", "nodes": 1, "in_use": 0},
        {"fingerprint": "invalid", "key": "invalid", "nodes": 1, "in_use": 0},
    ]


def test_key_commands_show_less_detail_with_a_serf_agent(ctl, daemon, monkeypatch):
    monkeypatch.setattr("gossipd.daemon.rpc.session.OWN_VIEW", "not this daemon's")
    daemon.backend.results[ChangeKeys] = OUTCOME, "1/3 nodes reported failure"
    assert ctl("keys", "use", KEY) == (
        4,
        "done on 1 of 3 members\n",
        ("gossipctl: beta: Removing the primary key is not allowed\ngossipctl: 1/3 nodes reported failure\n"),
    )
    daemon.backend.results[ChangeKeys] = KeyOutcome(2, 2, 0, {}, {KEY: 2}), ""
    assert ctl("keys", "list") == (0, "KEY               MEMBERS\nbe45cb2605bf36be  2/2\n", "")


@pytest.mark.parametrize(("words", "size"), [([], 32), (["--bytes", "16"], 16), (["--bytes=24"], 24)])
def test_keygen_needs_no_daemon(ctl, monkeypatch, words, size):
    monkeypatch.setenv("GOSSIPCTL_RPC", "/nowhere/rpc.sock")
    code, one, _ = ctl("keygen", *words)
    assert (code, len(b64decode(one.strip(), validate=True))) == (0, size)
    assert ctl("keygen", *words)[1] != one
