"""The replies that combine several subsystems, each of which is a fake."""

from __future__ import annotations

import os
import platform
from dataclasses import fields, replace
from types import SimpleNamespace as Fake

from gossipd import __version__
from gossipd.client.daemon_state import DaemonState
from gossipd.config.handlers import parse_handler_spec
from gossipd.config.schema import Config
from gossipd.core.jobs.table import JobTable
from gossipd.core.serf.members.departures import Departures
from gossipd.daemon.rpc.backend import LEFT_RECENTLY_S, Backend
from gossipd.model.health.troubles import Trouble, TroubleCause
from tests.support.subsystems import FakeReadiness

QUIET = {"a": "2", "b": "3", "c": "1", "flaps": "4"}
QUIET |= {"advertise": "10.0.0.5:7946", "advertise_reason": "set by network.bind"}
QUIET |= {"query_timeout_s": "16", "status": "3 members"}


def a_quiet_backend() -> Backend:
    node = Fake(name="ann", flaps=4, name_conflict="", keeps_tags=False, isolated_since=None, query_timeout_s=16.0)
    node.is_adding_members = node.has_unsent_events = False
    node.keyring = node.encrypts = True
    node.address = ("10.0.0.5", 7946)
    node.config, node.invitations = Fake(swim=Fake(cluster="prod")), Fake(counters={"b": 3})
    node.stats = lambda: {"members": "3"}
    node.member = {}.get
    node.departures, node.jobs = Departures(), JobTable()
    engine = Fake(node=node, tags={"role": "web"}, port=Fake(counters={"c": 1}), counters={"a": 2})
    engine.clock, engine.wall = lambda: 7.5, lambda moment: moment + 1000
    parts = {
        "engine": engine,
        "alerts": Fake(silences=list),
        "settings": Fake(config=Config()),
        "health": Fake(status_line=lambda: "3 members", census=lambda: (3, ["bea"])),
        "seeds": Fake(report=lambda with_secrets: {}, pending=lambda with_secrets: {}),
        "handler_failures": dict,
        "reset_failed": None,
        "job_requests": Fake(skipped=lambda: None),
        "unsaved_tags_reason": str,
        "address": Fake(waiting_for="", origin="set by network.bind"),
        "readiness": FakeReadiness(str),
    }
    return Backend(**{field.name: parts.get(field.name) for field in fields(Backend)})


def test_the_statistics_of_a_quiet_daemon_have_sorted_counters_and_no_conditions():
    stats = a_quiet_backend().stats()
    assert [*stats] == ["agent", "runtime", "serf", "tags", "event_handlers", "gossipd"]
    assert (stats["agent"], stats["tags"]) == ({"name": "ann"}, {"role": "web"})
    assert (stats["serf"], stats["event_handlers"]) == ({"members": "3"}, {})
    assert [*stats["gossipd"].items()] == [*QUIET.items()]


def test_each_condition_of_the_daemon_appears_in_the_statistics():
    backend = replace(a_quiet_backend(), handler_failures=lambda: {"1 user": "2"})
    vars(backend.engine.node).update(name_conflict="lost", keeps_tags=True, isolated_since=2.0, is_adding_members=True)
    backend.engine.node.encrypts = False
    backend.address.waiting_for = "eth0"
    backend.readiness.not_ready_reason = lambda: "a join"
    backend.seeds.report = lambda with_secrets: {"db": "joined"}
    stats = backend.stats()
    assert (stats["seeds"], stats["handler_failures"]) == ({"db": "joined"}, {"1 user": "2"})
    without_address = {key: value for key, value in QUIET.items() if not key.startswith("advertise")}
    assert stats["gossipd"] == without_address | {
        "name_conflict": "lost",
        "plaintext": "true",
        "keeps_tags": "true",
        "waiting_for": "eth0",
        "isolated_s": "5",
        "files_wait_until": "a join",
        "adding_members": "true",
    }


def test_only_administrators_learn_the_payloads_of_failed_runs():
    backend = a_quiet_backend()
    backend.health.troubles = lambda: [Trouble(TroubleCause.JOB, (), 2.0, "failed", payloads="import secret")]
    (private,) = backend.health_body(with_secrets=True)["Troubles"]
    assert (private["Advice"], private["PublicReason"]) == ("without a success: import secret", "failed")
    assert "secret" not in repr(backend.health_body())


def test_the_health_reply_dates_its_troubles_by_the_wall_clock():
    backend = a_quiet_backend()
    backend.health.troubles = lambda: [Trouble(TroubleCause.DOWN, ("bea",), 2.0, "silent")]
    body = backend.health_body()
    (trouble,) = body.pop("Troubles")
    assert body.pop("Silences") == body.pop("Secondhand") == body.pop("Jobs") == []
    assert body == {"Cluster": "prod", "Node": "ann", "Members": 3, "Failed": ["bea"], "Left": {}}
    assert (trouble["Cause"], trouble["Since"], trouble["Reason"]) == ("down", 1002.0, "silent")


def test_the_health_reply_mentions_only_members_that_left_recently():
    backend = a_quiet_backend()
    backend.health.troubles = list
    left = {"old": Fake(name="old", since=7.5 - LEFT_RECENTLY_S), "new": Fake(name="new", since=8.0 - LEFT_RECENTLY_S)}
    backend.engine.node.departures.left.update(left)
    assert backend.health_body()["Left"] == {"new": 1008.0 - LEFT_RECENTLY_S}


def test_the_ages_of_failures_are_measured_on_the_daemons_clock():
    backend = a_quiet_backend()
    backend.engine.node.departures = Fake(failure_times=lambda: {"bea": 2.0})
    backend.engine.node.host = Fake(missed_departures=Fake(failure_times=lambda now: {"cal": now}))
    assert backend.failure_ages_body() == {"Ages": {"bea": 5.5, "cal": 0.0}}


def test_the_statistics_have_serfs_sections_for_the_runtime_and_the_handlers():
    backend = a_quiet_backend()
    backend.settings.config = Config(handlers=tuple(parse_handler_spec("user:deploy=x.sh")))
    backend.engine.node.isolated_since = 0.0
    stats = backend.stats(with_secrets=True)
    assert stats["runtime"] == {
        "os": "linux",
        "arch": platform.machine(),
        "version": f"gossipd {__version__}",
        "max_procs": "1",
        "goroutines": "1",
        "cpu_count": str(os.cpu_count()),
    }
    assert (stats["event_handlers"], stats["gossipd"]["isolated_s"]) == ({"user:deploy": "x.sh"}, "7")


def test_a_node_that_has_a_key_but_sends_plaintext_is_not_encrypted():
    backend = a_quiet_backend()
    backend.engine.node.stats = lambda: {"encrypted": "true"}
    for backend.engine.node.encrypts in True, False:
        assert DaemonState(backend.stats()).encrypted is backend.engine.node.encrypts
