"""The examples of docs/python-client.md run as they are written, against daemons at the addresses that they name."""

from __future__ import annotations

import asyncio
import re
from itertools import islice

import pytest

import gossipd.client
import gossipd.client.blocking
import gossipd.client.trio
from gossipd.core.commands import (
    ChangeKeys,
    FetchOutputs,
    Forget,
    KeyOutcome,
    QueryAnswer,
    QueryOutcome,
    Respond,
    ScriptResult,
    SendEvent,
    SetTags,
    StartQuery,
)
from gossipd.core.events import MemberEvent, QueryEvent, UserEvent
from gossipd.core.serf.blobs.references import reference_to
from gossipd.core.serf.coordinates import Coordinate
from gossipd.model.health.advice import advise
from tests.support.paths import ROOT
from tests.support.processes import WAIT_S, Lab
from tests.unit.client.troubles import trouble_record
from tests.unit.ctl.daemon import keep_tags, running_fake_daemon
from tests.unit.daemon.rpc.fakes import FakeBackend, NoLog, a_member

DOCUMENT = ROOT / "docs" / "python-client.md"
EXAMPLES = re.findall(r"```python\n(.*?)```", DOCUMENT.read_text(), re.S)


class Log(NoLog):
    def recent(self, level):
        return [f"a line of level {level}", "another"]


@pytest.fixture
def daemon(tmp_path):
    backend = FakeBackend()
    backend.parts = [QueryAnswer("alpha", ack=True), QueryAnswer("alpha", b"0.5")]
    backend.results |= {
        StartQuery: (QueryOutcome(["alpha"], ["alpha"], ["gamma"]), ""),
        ChangeKeys: (KeyOutcome(3, 3, 0, {"beta": "has it"}, done=["alpha"]), ""),
    }
    backend.coordinates = {name: Coordinate() for name in ("web-1", "db-3")}
    with running_fake_daemon(tmp_path / "rpc.sock", backend, log=Log()) as running:
        running.hangs_up = False
        running.events = [
            MemberEvent("member-failed", [a_member("gamma", 13, "failed")]),
            UserEvent("deploy", b"v1", 7, True),
            QueryEvent(77, "load", None, 3, "beta", 9.0),
        ]
        yield running


@pytest.fixture
def run(daemon, monkeypatch, capsys):
    """Return a function that runs an example against the fake daemon, and cuts its endless iterations short."""

    class Client(gossipd.client.blocking.Client):
        def __init__(self, address=None, **options):
            super().__init__(daemon.path, **options | {"auth_key": ""})

        def events(self, *kinds, **options):
            return islice(super().events(*kinds, **options), 1 if kinds[0].startswith("query") else 2)

        def logs(self, level="info"):
            return islice(super().logs(level), 2)

    monkeypatch.setattr(gossipd.client.blocking, "Client", Client)

    def run(code):
        names = {}
        exec(EXAMPLES[0].split("\n\n")[0], names)  # what it imports
        exec(code, names)
        return capsys.readouterr().out

    return run


def test_members_a_join_tags_and_events(run, daemon):
    assert run(EXAMPLES[0]).splitlines() == [
        "alpha 192.0.2.11:7946 {'role': 'web', 'dc': 'east'} None",
        "beta 192.0.2.12:7946 {'role': 'db'} None",
        "member-failed ['gamma']  None",
        "user [] deploy b'v1'",
    ]
    assert daemon.backend.joins == [(["10.0.0.6", "seed.example:7946"], False)]
    assert daemon.backend.commands == [SetTags({"role": "web"}, ["old"]), Forget("db-3")]


def test_an_event_a_query_keys_and_coordinates(run, daemon):
    assert run(EXAMPLES[1]).splitlines() == [
        "alpha got it",
        "alpha b'0.5'",
        "['alpha'] ['alpha'] ['gamma']",
        "done {'beta': 'has it'}",
        "2e-05",
    ]
    assert daemon.backend.commands[0] == SendEvent("deploy", b"v1.2", False)
    assert daemon.backend.commands[1].tags == {"role": "^(?:web)$"}
    assert daemon.backend.commands[2] == ChangeKeys("install", bytes(range(16)))


def test_health_and_an_invitation(run, daemon):
    daemon.backend.troubles = [trouble_record("crash", ["gamma"], 0, "it does not run", advise("start it"))]
    line = daemon.backend.invitations.made["Line"]
    assert run(EXAMPLES[2]).splitlines() == ["['gamma'] it does not run start it", line]


def test_services_and_a_drain(run, daemon):
    keep_tags(daemon.backend, {"service:web": "8080"})
    assert run(EXAMPLES[3]) == "alpha 192.0.2.11:8080 up True\n"
    assert daemon.backend.commands == [SetTags({"drain:web": "yes"}, []), SetTags({}, ["drain:web"])]


def test_a_response_and_the_log(run, daemon):
    assert run(EXAMPLES[4]).splitlines() == ["a line of level 30", "another"]
    assert [command for command in daemon.backend.commands if isinstance(command, Respond)] == [Respond(77, b"0.5")]


@pytest.mark.parametrize(
    ("fetched", "printed"),
    [((b"whole", ""), ""), ((None, "why"), "only the end of the output of alpha has arrived: why\n")],
    ids=["fetched", "failed"],
)
def test_a_long_output(run, daemon, fetched, printed):
    reference = reference_to(b"whole")
    daemon.backend.parts = [QueryAnswer("alpha", b"le", result=ScriptResult(0, 1.0, False, 3, reference))]
    daemon.backend.results[FetchOutputs] = [fetched], ""
    assert run(EXAMPLES[5]) == printed
    assert daemon.backend.commands[-1] == FetchOutputs([("alpha", reference)])


def test_calls_and_events_under_asyncio(monkeypatch):
    """The fake daemon serves only one connection at a time, so this example needs a real one."""
    lines = []
    has_event = asyncio.Event()

    def show(*words):
        lines.append(" ".join(map(str, words)))
        if words[0] == "user":
            has_event.set()

    with Lab() as lab:
        alpha = lab.gossipd("alpha")
        lab.start(alpha)
        monkeypatch.setattr(gossipd.client, "Client", alpha.client)
        monkeypatch.setattr(asyncio, "sleep", lambda seconds: asyncio.wait_for(has_event.wait(), WAIT_S))
        exec(EXAMPLES[6], {"print": show})
    assert sorted(lines) == [f"alpha {alpha.gossip}", "user [] deploy b'v1.2'"]


def test_the_same_with_trio(daemon, monkeypatch, capsys):
    class Client(gossipd.client.trio.Client):
        def __init__(self):
            super().__init__(daemon.path)

    monkeypatch.setattr(gossipd.client.trio, "Client", Client)
    exec(EXAMPLES[7], {})
    lines = capsys.readouterr().out.splitlines()
    about_events = [line for line in lines if line.startswith(("member-failed", "user"))]
    assert [line for line in lines if line not in about_events] == [
        "alpha 192.0.2.11:7946",
        "beta 192.0.2.12:7946",
        "gamma 192.0.2.13:7946",
        "alpha got it",
        "alpha b'0.5'",
        "['alpha'] ['alpha']",
    ]
    assert set(about_events) == {"member-failed ['gamma']  None", "user [] deploy b'v1'"}
    assert daemon.backend.commands[0] == SendEvent("deploy", b"v1.2", False)


def test_there_are_no_other_examples():
    assert len(EXAMPLES) == 8
