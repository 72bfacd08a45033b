"""gossipctl with the replies of real daemons, so that both sides must agree on each key.

A command fails if a required key is missing. The tests also fail if the daemon sends a key that the client does not
know.
"""

from __future__ import annotations

import inspect
import json
import re
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest
import trio

from gossipd.client import calls, records
from gossipd.client.daemon_state import DaemonState
from gossipd.config.handlers import parse_handler_spec
from gossipd.config.loader import load
from gossipd.config.schema import Config
from gossipd.core.mdns.service import ServiceRecords
from gossipd.daemon.handlers.jobs.requests import Skipped
from gossipd.daemon.handlers.launch.process import not_run
from gossipd.daemon.rpc.alerts import AlertCommands
from gossipd.daemon.state.next_key import NextKey
from gossipd.daemon.state.snapshot import SnapshotWriter
from gossipd.model.health.alert_paths import AlertPath
from gossipd.model.health.checks import CheckReport
from tests.support.jsondocs import schema_problems
from tests.support.virtual import call_without_thread
from tests.unit.ctl.real_daemon import real_daemons
from tests.unit.ctl.stdin import stdin
from tests.unit.ctl.test_json_documents import KEY
from tests.unit.daemon.discovery.test_mdns import a_driver
from tests.unit.daemon.rpc.fakes import FakeBackend
from tests.unit.daemon.rpc.test_backend import a_quiet_backend
from tests.unit.daemon.test_invitations import machines

HANDLERS = tuple(parse_handler_spec("user=true"))
UNREAD = {"Acked", "Answered", "ProtocolCur", "ProtocolMax", "ProtocolMin", "Seq"}  # No record has these.
LINES = [
    ("silence add --all --for 1h --reason x", "SILENCE-CHANGE", 0),
    ("silence add --check disks --for 1h --reason x", "SILENCE-CHANGE", 0),
    ("checks", "CHECKS", 0),
    ("alert ready", "ALERT-READY", 0),
    ("silence list", "SILENCES", 0),
    ("status", "STATUS", 4),
    ("members", "MEMBERS", 0),
    ("alert test", "ALERT-TEST", 1),
    ("query load", "QUERY", 3),
    ("reachability", "REACHABILITY", 0),
    ("reachability n2", "PATH", 0),
    ("rtt n1 n2", "RTT", 0),
    ("tags set service:web=80", "TAGS", 0),
    ("services", "SERVICES", 0),
    ("join 127.0.0.2", "JOIN", 0),
    ("reload", "RELOAD", 0),
    ("event deploy v1", "SENT", 0),
    (f"keys install {KEY}", "KEYS", 0),
    (f"keys remove {KEY}", "KEYS", 0),
    ("keys replace -", "REPLACEMENT", 0),
    ("forget n3", "FORGET", 0),
    ("forget --failed-for 1s", "FORGOTTEN", 0),
    ("leave", "LEAVE", 0),
]


def unknown_keys(replies):
    """Return the keys, at any depth, that the client neither names nor derives from an attribute of a record."""
    known = set(re.findall(r'"(\w+)"', inspect.getsource(records) + inspect.getsource(calls)))
    for _, kind in inspect.getmembers(records, inspect.isclass):
        known.update(name.title().replace("_", "") for name in inspect.get_annotations(kind))
    return set(re.findall(r"'([A-Z]\w*)': ", repr(replies))) - known - UNREAD


@pytest.fixture
def paths(tmp_path, monkeypatch):
    for module in "invitations", "state.next_key":
        monkeypatch.setattr(f"gossipd.daemon.{module}.in_thread", call_without_thread)
    return [tmp_path / "1.sock", tmp_path / "2.sock"]


@pytest.fixture
def run(ctl, paths):
    """Return a function that runs a command, verifies its exit status and its schema, and returns its JSON."""

    def run(line, schema, status=0, on=0):
        code, out, err = ctl(*line.split(), "-o", "json", "--rpc-socket", str(paths[on]))
        assert code == status, (line, err)
        assert schema_problems(json.loads(out), schema) == [], line
        return json.loads(out)

    return run


def test_the_commands_understand_a_cluster_with_failed_members(run, paths, tmp_path, monkeypatch):
    async def test_handlers():
        return [(HANDLERS[0], not_run("no such user"))]

    async def check_reports(node):
        return [CheckReport("disks")]

    @asynccontextmanager
    async def cluster():
        async with machines() as start:
            one, *others = (start(number, keys=(bytes(16),)) for number in range(1, 5))
            (tmp_path / "a.toml").write_text('[log]\nlevel = "debug"')
            one.config = load([str(tmp_path / "a.toml")])
            await trio.sleep(1)
            await one.joiner.join([other.address[0] for other in others], False)
            await trio.sleep(5)
            for other in others[1:]:
                other.kill()
            await trio.sleep(30)
            engine = one.engine
            alerts = AlertCommands(engine, SnapshotWriter(engine, None), test_handlers)
            next_key = NextKey(str(tmp_path / "next"), lambda key: False, engine)
            backend = replace(one.backend, check_reports=check_reports, alert_paths=lambda: [AlertPath("", ["n1"], [])])
            yield [replace(backend, alerts=alerts, next_key=next_key, reloader=FakeBackend())]

    with real_daemons(paths[:1], cluster()) as replies:
        assert "log.level" in repr(run("info --settings", "SETTINGS"))
        for line, schema, status in LINES:
            stdin(monkeypatch, KEY.encode() if line.endswith(" -") else b"")
            run(line, schema, status)
            if line == "silence list":
                scopes = {(one["service"], one["check"]) for one in run(line, schema)["silences"]}
                assert scopes == {(None, None), (None, "disks")}
    assert unknown_keys(replies) == set()


def test_an_invitation_is_created_accepted_listed_and_revoked(run, paths):
    @asynccontextmanager
    async def strangers():
        async with machines() as start:
            both = start(1), start(2)
            await trio.sleep(1)
            yield [machine.backend for machine in both]

    with real_daemons(paths, strangers()) as replies:
        invitation = run("invite --uses 2", "INVITE")
        for _ in range(2):  # The second reply is that for a member.
            run(f"accept {invitation['line']}", "ACCEPTED", on=1)
        assert "n2" in repr(run("invite list", "INVITATIONS"))
        run("invite revoke 1", "REVOKED")
    assert unknown_keys(replies) == set()


def test_a_discovered_node_is_listed(run, ctl, paths, monkeypatch):
    @asynccontextmanager
    async def with_and_without_discovery():
        async with a_driver(monkeypatch) as bench:
            announcement = ServiceRecords("app", "bea", ("127.0.0.2", 7950)).announcement()
            await bench.groups[0].deliver(announcement, ("127.0.0.2", 5353))
            yield [replace(bench.daemon.backend, discovery=bench.driver), bench.daemon.backend]

    with real_daemons(paths, with_and_without_discovery()) as replies:
        assert "bea" in repr(run("discover --wait 0", "DISCOVERY"))
        assert "discovery.cluster" in ctl("discover", "--wait", "0", "--rpc-socket", str(paths[1]))[2]
    assert unknown_keys(replies) == set()


def test_the_client_finds_each_condition_in_the_statistics(ctl, daemon):
    backend = replace(a_quiet_backend(), handler_failures=lambda: {"1 user": "2"}, unsaved_tags_reason=lambda: "full")
    node = backend.engine.node
    node.name_conflict, node.isolated_since = "lost", 2.0
    node.keeps_tags = node.is_adding_members = node.has_unsent_events = True
    backend.settings.config = Config(handlers=HANDLERS)
    backend.readiness.not_ready_reason = backend.readiness.awaits_members = lambda: "a join"
    backend.seeds.report = backend.seeds.pending = lambda with_secrets: {"db": "joining"}
    backend.job_requests.skipped = lambda: Skipped("nightly", "backup")
    daemon.backend.stats = backend.stats
    found = set()
    for backend.address.waiting_for in "", "eth0":
        state = vars(DaemonState(json.loads(ctl("info", "-o", "json")[1])))
        found.update(name for name, value in state.items() if value)
    from_the_core = {"cluster", "encrypted", "failed", "left", "health_score"}
    assert state.keys() - found == from_the_core | {"event_queue", "intent_queue", "query_queue"}
