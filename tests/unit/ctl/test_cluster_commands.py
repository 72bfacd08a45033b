"""gossipctl event, query, respond, reachability, rtt, keys, keygen, monitor, tags."""

from __future__ import annotations

import io
import json
import random
import subprocess
import sys
from base64 import b64decode, b64encode
from types import SimpleNamespace

import pytest

from gossipd.core.commands import ChangeKeys, KeyOutcome, QueryAnswer, QueryOutcome, Respond, SendEvent, StartQuery
from gossipd.core.serf.coordinates import Coordinate, distance_ns
from gossipd.core.serf.tags import encode_tags
from gossipd.ctl.commands.tags import encoded_size
from tests.unit.ctl.daemon import running_fake_daemon
from tests.unit.daemon.rpc.fakes import FakeBackend, NoLog, a_member

KEY = "AAECAwQFBgcICQoLDA0ODw=="


def stdin(monkeypatch, data: bytes) -> None:
    monkeypatch.setattr(sys, "stdin", SimpleNamespace(buffer=io.BytesIO(data)))


def without_times(record):
    return {key: value for key, value in record.items() if not key.endswith("_ms")}


# --- event ---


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


# --- query ---

ANSWERS = [
    QueryAnswer("alpha", ack=True),
    QueryAnswer("beta", ack=True),
    QueryAnswer("beta", b"0.5\n\x1b[2J\tx\n"),
    QueryAnswer("alpha", b"\xff"),
]


def set_query_outcome(daemon, outcome):
    daemon.backend.parts = ANSWERS
    daemon.backend.results[StartQuery] = outcome, ""


def test_a_query_shows_answers_as_they_arrive_and_then_a_summary(ctl, daemon):
    set_query_outcome(daemon, QueryOutcome(["alpha", "beta"], ["beta", "alpha"], ["gamma"]))
    assert ctl("query", "load") == (
        4,
        (
            "ack     alpha\n"
            "ack     beta\n"
            "answer  beta  0.5\n"
            "              \\x1b[2J\tx\n"
            "answer  alpha  \\xff\n"
            "\n"
            "acked       2  alpha, beta\n"
            "answered    2  alpha, beta\n"
            "no ack      1  gamma\n"
        ),
        "",
    )
    assert daemon.backend.commands == [StartQuery("load", ack=True, early=True, results=True)]


def test_query_filters_and_options_are_passed_to_the_daemon(ctl, daemon, monkeypatch):
    stdin(monkeypatch, b"\x00")
    ctl(
        "query",
        "load",
        "-",
        "--node",
        "a",
        "--node=b",
        "--tag",
        "role=^w=x",
        "--timeout",
        "1.5s",
        "--no-ack",
        "--relay-factor",
        "3",
    )
    assert daemon.backend.commands == [
        StartQuery("load", b"\x00", ["a", "b"], {"role": "^(?:^w=x)$"}, False, 3, 1.5, True, True)
    ]


BOTH, NEW_SCRIPT = ["alpha", "beta"], r"load --tag role=\p{Garay}"
NO_MATCH = "gossipctl: no live member matches\n"
OBSCURE = (
    "gossipctl: cannot determine which members match: expression '\\\\p{Garay}': unknown character class 'Garay'\n"
)


@pytest.mark.parametrize(
    ("parts", "outcome", "line", "code", "rows", "err"),
    [
        (
            ANSWERS,
            (BOTH, BOTH, []),
            "load",
            0,
            "acked       2  alpha, beta\nanswered    2  alpha, beta\nno ack      0\n",
            "",
        ),
        (
            ANSWERS[::2],
            (["alpha"], ["beta"], []),
            "load --node alpha --node alhpa",
            4,
            "acked        1  alpha\nanswered     1  beta\nunknown      1  alpha\nno ack       "
            "0\nnot alive    1  alhpa\n",
            "gossipctl: warning: no member is named alhpa; did you mean 'alpha'?\n",
        ),
        (
            [],
            ([], [], []),
            "load --node nobody --no-ack",
            3,
            "answered     0\nno reply     0\nnot alive    1  nobody\n",
            NO_MATCH,
        ),
        ([], ([], [], None), "load --tag role=nosuch", 3, "acked       0\nanswered    0\nno ack      0\n", NO_MATCH),
        ([], ([], [], None), NEW_SCRIPT, 4, "acked       0\nanswered    0\nno ack      ?\n", OBSCURE),
        (
            ANSWERS[:3],
            (BOTH, ["beta"], None),
            NEW_SCRIPT,
            4,
            "acked       2  alpha, beta\nanswered    1  beta\nunknown     1  alpha\nno ack      ?\n",
            OBSCURE,
        ),
    ],
)
def test_at_the_end_of_a_query_each_member_is_in_one_row(ctl, daemon, parts, outcome, line, code, rows, err):
    set_query_outcome(daemon, QueryOutcome(*outcome))
    daemon.backend.parts = parts
    found, out, said = ctl("query", *line.split())
    assert (found, out.rpartition("\n\n")[2].lstrip(), said) == (code, rows, err)


def test_a_query_resumes_after_a_restart_of_the_daemon(ctl, daemon):
    sent = {"ltime": 7, "id": 5}
    daemon.backend.slow = True
    daemon.backend.parts = [
        QueryAnswer("alpha", ack=True, **sent),
        QueryAnswer("beta", ack=True, **sent),
        QueryAnswer("alpha", b"v2", **sent),
    ]
    daemon.after_restart = [QueryAnswer("beta", b"v2", **sent)]
    assert ctl("query", "upgrade", "--node=alpha", "--node=beta") == (
        0,
        (
            "ack     alpha\nack     beta\nanswer  alpha  v2\nanswer  beta  v2\n\n"
            "acked       2  alpha, beta\nanswered    2  alpha, beta\nno ack      0\n"
        ),
        "",
    )
    assert daemon.backend.commands[1:] == [
        StartQuery("", nodes=["beta"], ack=True, early=True, results=True, resumes=(7, 5))
    ]


def test_a_query_as_json(ctl, daemon):
    set_query_outcome(daemon, QueryOutcome(["alpha", "beta"], ["beta", "alpha"], ["gamma"]))
    answers = [
        {"type": "answer", "node": "beta", "payload": "0.5\n\x1b[2J\tx\n", "payload_base64": None},
        {"type": "answer", "node": "alpha", "payload": None, "payload_base64": "/w=="},
    ]
    for answer in answers:
        answer |= {"status": None, "timed_out": False, "left_out": 0, "left_out_why": None}
    acks = [{"type": "ack", "node": name, "payload": None, "payload_base64": None} for name in ("alpha", "beta")]
    outcome = {
        "acked": ["alpha", "beta"],
        "answered": ["beta", "alpha"],
        "silent": ["gamma"],
        "done": [],
        "failed": [],
        "no_result": [],
        "no_handler": [],
        "unknown": [],
        "not_asked": [],
        "not_back": [],
        "unsupported": [],
        "not_alive": [],
    }
    found = json.loads(ctl("query", "load", "-o", "json")[1])
    assert found["duration_ms"] >= found["answers"][-1]["after_ms"] >= 0
    assert without_times(found) | {"answers": [without_times(answer) for answer in found["answers"]]} == {
        "name": "load",
        "answers": answers,
        "results": [],
        **outcome,
    }
    lines = [without_times(json.loads(line)) for line in ctl("query", "load", "-o", "jsonl")[1].splitlines()]
    assert lines == [*acks, *answers, {"type": "done", **outcome}]


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        ([], ["gamma"]),
        (["--tag", "role=d.*"], []),
        (["--node", "gamma", "--node", "beta"], ["gamma"]),
        (["--tag", "role="], ["gamma"]),
        (["--tag", "role=we|d"], []),
        (["--tag", "role=("], None),
        (["--tag", "role=\\p{Garay}"], None),
    ],
)
def test_silent_members_are_computed_for_a_serf_agent(ctl, tmp_path, monkeypatch, words, expected):
    backend = FakeBackend([*FakeBackend().member_list, a_member("gone", 15, "failed")])
    backend.parts = ANSWERS
    monkeypatch.setattr("gossipd.daemon.rpc.session.OWN_VIEW", "not this daemon's")
    with running_fake_daemon(tmp_path / "serf.sock", backend) as serf:
        code, out, _ = ctl("query", "load", "-o", "json", *words, "--rpc-socket", serf.path)
    assert (json.loads(out)["silent"], code) == (expected, 0 if expected == [] else 4)


def test_gossipctl_evaluates_filters_that_are_too_expensive_for_the_daemon(ctl, daemon):
    set_query_outcome(daemon, QueryOutcome(["alpha", "beta"], ["beta"], None))
    code, out, err = ctl("query", "load", "--tag", "role=^(web|db|)$", "-o", "json")
    assert (code, json.loads(out)["silent"], err) == (4, ["gamma"], "")


def test_expressions_that_are_too_expensive_for_gossipctl_too_are_reported(ctl, daemon):
    text = "".join("ab"[int(bit)] for bit in f"{random.Random(1).getrandbits(20000):020000b}")
    daemon.backend.member_list = [a_member("alpha", 11, tags={"role": text})]
    daemon.backend.results[StartQuery] = QueryOutcome([], [], None), ""
    code, out, err = ctl("query", "load", "--tag", "role=(a|b)*a(a|b){18}c")
    assert (code, out) == (4, "\nacked       0\nanswered    0\nno ack      ?\n")
    assert err.endswith("which members match: expression '(a|b)*a(a|b){18}c': expression takes too much work\n")


# --- respond ---


def test_a_query_is_answered_by_its_number(ctl, daemon):
    assert ctl("respond", "900", "fine") == (0, "", "")
    assert daemon.backend.commands == [Respond(900, b"fine")]
    daemon.backend.refuse = "response already sent"
    assert ctl("respond", "900") == (1, "", "gossipctl: response already sent\n")


# --- reachability ---


def test_reachability_lists_every_member(ctl, daemon):
    daemon.backend.parts = ANSWERS[:2]
    daemon.backend.results[StartQuery] = QueryOutcome(["alpha", "beta"], [], []), ""
    code, out, err = ctl("reachability")
    assert (code, [line.split()[0] for line in out.splitlines()], err) == (0, ["NODE", "alpha", "beta"], "")
    assert daemon.backend.commands == [StartQuery("_serf_ping", ack=True, early=True)]
    daemon.backend.results[StartQuery] = QueryOutcome(["alpha", "beta"], [], ["gamma"]), ""
    code, out, err = ctl("reachability")
    assert code == 4 and out.endswith("gamma  no reply\n")
    assert err == "gossipctl: 1 of 3 live members did not respond\n"
    found = json.loads(ctl("reachability", "-o", "json")[1])
    assert ([record["node"] for record in found["reached"]], found["silent"]) == (["alpha", "beta"], ["gamma"])


# --- rtt ---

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


# --- keys ---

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


# --- monitor ---


class Log(NoLog):
    def recent(self, level):
        return [f"2026/11/23 05:01:48 [ERR] x: level {level}", "two\nlines \x1b[2J"]


def test_monitor_shows_the_log_until_the_daemon_disconnects(ctl, tmp_path):
    with running_fake_daemon(tmp_path / "log.sock", log=Log()) as daemon:
        code, out, err = ctl("monitor", "--level", "warning", "--rpc-socket", daemon.path)
    assert (code, out) == (6, "2026/11/23 05:01:48 [ERR] x: level 30\ntwo\nlines \\x1b[2J\n")
    assert "closed the connection" in err


# --- tags ---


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


# --- the command line ---


@pytest.mark.parametrize("payload", ["it's  v2", "a\nb", "$HOME", "\x1b[2J'\\", "é", "-"])
def test_the_resume_command_has_the_same_payload_in_a_shell(ctl, daemon, monkeypatch, payload):
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"from standard input")))
    set_query_outcome(daemon, QueryOutcome([], [], ["alpha"]))
    daemon.backend.parts = []
    code, _, err = ctl("query", "--batch=1", "deploy", payload)
    command = err.partition("To resume: ")[2]
    assert code == 4 and command.strip("\n").isprintable()
    shown = subprocess.run(["bash", "-c", f"gossipctl() {{ printf '%s|' \"$@\"; }}; {command}"], capture_output=True)
    expected = "from standard input" if payload == "-" else payload
    assert shown.stdout.decode().split("|")[-3:-1] == ["deploy", expected]
