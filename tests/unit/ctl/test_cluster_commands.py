"""gossipctl event, query, respond, reachability, rtt, keys, keygen, monitor, tags."""

from __future__ import annotations

import json

import pytest

from gossipd.core.commands import Respond, SendEvent
from gossipd.core.serf.coordinates import Coordinate, distance_ns
from gossipd.core.serf.tags import encode_tags
from gossipd.ctl.commands.tags import encoded_size
from tests.unit.ctl.daemon import running_fake_daemon
from tests.unit.ctl.stdin import stdin
from tests.unit.daemon.rpc.fakes import NoLog


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        (("deploy",), SendEvent("deploy", None, True)),
        (("deploy", "v1 é\udcff"), SendEvent("deploy", b"v1 \xc3\xa9\xff", True)),
        (("deploy", "", "--no-coalesce"), SendEvent("deploy", b"", False)),
        (("--coalesce", "deploy", "--", "-x"), SendEvent("deploy", b"-x", True)),
        (("deploy", "-"), SendEvent("deploy", b"\x00\xff\n", True)),
    ],
)
def test_an_event_is_sent_as_given(ctl, daemon, monkeypatch, words, expected):
    stdin(monkeypatch, b"\x00\xff\n")
    assert ctl("event", *words) == (0, "event 'deploy' sent\n", "")
    assert daemon.backend.commands == [expected]


def test_only_a_limited_amount_of_standard_input_is_read(ctl, monkeypatch):
    stdin(monkeypatch, bytes(2_000_000))
    assert ctl("event", "big", "-")[0] == 2


def test_a_query_is_answered_by_its_number(ctl, daemon):
    assert ctl("respond", "900", "fine") == (0, "", "")
    assert daemon.backend.commands == [Respond(900, b"fine")]
    daemon.backend.refuse = "response already sent"
    assert ctl("respond", "900") == (1, "", "gossipctl: response already sent\n")


HERE = Coordinate((0.001,) * 8, 0.5, -0.0001, 0.0002)
THERE = Coordinate((0.002, -0.003) * 4, 0.7, 0.0003, 0.0004)


def test_rtt_matches_the_value_that_serf_computes(ctl, daemon):
    daemon.backend.coordinates = {"alpha": HERE, "beta": THERE}
    expected_ms = distance_ns(HERE, THERE) / 1e6
    assert ctl("rtt", "beta", "alpha") == (0, f"beta <-> alpha: {expected_ms:.3f} ms\n", "")
    assert json.loads(ctl("rtt", "beta", "-o", "json")[1]) == {
        "nodes": ["beta", "alpha"],
        "rtt_ms": pytest.approx(expected_ms, abs=2e-6),
    }
    code, out, err = ctl("rtt", "nosuch")
    assert (code, out) == (3, "") and "'nosuch'" in err


class Log(NoLog):
    def recent(self, level):
        return [f"2026/11/23 05:01:48 [ERR] x: level {level}", "two\nlines \x1b[2J"]


def test_monitor_shows_the_log_until_the_daemon_disconnects(ctl, tmp_path):
    with running_fake_daemon(tmp_path / "log.sock", log=Log()) as daemon:
        code, out, err = ctl("monitor", "--level", "warning", "--rpc-socket", daemon.path)
    assert (code, out) == (6, "2026/11/23 05:01:48 [ERR] x: level 30\ntwo\nlines \\x1b[2J\n")
    assert "closed the connection" in err


@pytest.mark.parametrize(
    "tags",
    [
        {},
        {"role": "web"},
        {"a" * 31: "b" * 32, "é": "\udcff"},
        {"x": "y" * 300},
        *({f"key{n}": "" for n in range(count)} for count in (15, 16, 17)),
    ],
)
def test_the_size_of_tags_matches_the_wire_encoding(tags):
    assert encoded_size(tags) == len(encode_tags(tags, 5))
