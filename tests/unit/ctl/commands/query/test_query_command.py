"""The options, output and exit statuses of gossipctl query."""

from __future__ import annotations

import io
import json
import random
import subprocess

import pytest

from gossipd.core.commands import (
    QueryAnswer,
    QueryOutcome,
    StartQuery,
)
from tests.unit.ctl.daemon import running_fake_daemon
from tests.unit.ctl.stdin import stdin
from tests.unit.daemon.rpc.fakes import FakeBackend, a_member


@pytest.mark.parametrize(
    ("backend", "line", "code", "out", "err"),
    [
        (
            {},
            "query --tag=role=web --tag=role=lb deploy",
            2,
            "",
            (
                "gossipctl: option --tag: role is given twice; for either value: --tag 'role=web|lb' "
                "(see: gossipctl query --help)\n"
            ),
        ),
        (
            {},
            "query deploy --version 2.2",
            2,
            "",
            (
                "gossipctl: --version is an option of gossipctl itself; to send it as text, write -- before it "
                "(see: gossipctl query --help)\n"
            ),
        ),
    ],
)
def test_output_and_exit_status_of_command_lines(ctl, daemon, backend, line, code, out, err):
    vars(daemon.backend).update(backend)
    assert ctl(*line.split()) == (code, out, err)


def without_times(record):
    return {key: value for key, value in record.items() if not key.endswith("_ms")}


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
        "missed": [],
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
    monkeypatch.setattr("gossipd.daemon.rpc.commands.OWN_VIEW", "not this daemon's")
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
