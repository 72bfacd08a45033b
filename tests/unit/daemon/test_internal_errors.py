"""The daemon and its cluster survive an unexpected exception in the handling of any input or timer."""

from __future__ import annotations

from collections.abc import Callable
from math import inf
from random import Random
from typing import Any

import pytest
import trio

from gossipd.client.blocking import Client
from gossipd.core.commands import Leave, QueryAnswer, QueryOutcome, SendEvent, StartQuery
from gossipd.core.effects import Emit, Reply, SendDatagram
from gossipd.core.events import MEMBER_JOIN, MemberEvent, UserEvent
from gossipd.core.mdns.discovery import Discovery
from gossipd.core.swim import push_pull
from gossipd.daemon.gossip import join
from gossipd.daemon.handlers.dispatch.dispatcher import Executor
from gossipd.daemon.log.notices import INTERNAL_ERROR_INTERVAL_S
from gossipd.daemon.log.output import text_of
from gossipd.daemon.rpc.commands import COMMANDS, Session
from gossipd.errors import CommandError
from tests.support.commands import outcome_of
from tests.support.virtual import in_real_time, in_virtual_time, until
from tests.unit.daemon.discovery.test_mdns import a_config, call, discovered
from tests.unit.daemon.discovery.test_mdns import running as discovering
from tests.unit.daemon.handlers.dispatch.test_dispatcher import an_engine as handlers_engine
from tests.unit.daemon.handlers.dispatch.test_dispatcher import emit, lines, running, user
from tests.unit.daemon.rpc.test_server import a_daemon
from tests.unit.daemon.test_cluster import Daemon, a_cluster, seconds_until
from tests.unit.daemon.test_engine import BEA, an_engine

BROKEN_S = 55.0  # Every periodic timer expires at least once in this time.
HEALED_S = 180.0  # A push/pull or a reconnect recovers a wrongly failed member within this time.

FAULT_SITES: dict[str, tuple[Callable[[Daemon], Any], str]] = {
    "packet": (lambda daemon: daemon.engine.node, "_envelope"),
    "alive": (lambda daemon: daemon.engine.node._swim, "on_alive"),
    "suspect": (lambda daemon: daemon.engine.node._swim, "on_suspect"),
    "ping": (lambda daemon: daemon.engine.node.prober, "on_ping"),
    "ack": (lambda daemon: daemon.engine.node.prober, "on_ack"),
    "refused port": (lambda daemon: daemon.engine.node.prober, "on_port_refused"),
    "user message": (lambda daemon: daemon.engine.node.serf, "on_user_message"),
    "push/pull": (lambda daemon: daemon.engine.node._memberlist.push_pulls, "_merge"),
    "entry of a push/pull": (lambda daemon: daemon.engine.node._memberlist.push_pulls, "_apply_entry"),
    "user state of a push/pull": (lambda daemon: daemon.engine.node._memberlist.push_pulls, "_merge_user_state"),
    "state for a push/pull": (lambda daemon: daemon.engine.node._memberlist.push_pulls, "local_state"),
    "stream decoder": (lambda daemon: daemon.engine.node, "stream_decoder"),
    "sealing of streams": (lambda daemon: daemon.engine.node, "_seal_reply"),
    "sending": (lambda daemon: daemon.port, "send"),
    "probe": (lambda daemon: daemon.engine.node.prober, "_start_probe"),
    "late probe": (lambda daemon: daemon.engine.node.prober, "_try_other_routes"),
    "end of a probe": (lambda daemon: daemon.engine.node.prober, "_on_interval_end"),
    "follow-up of a silent machine": (lambda daemon: daemon.engine.node.prober, "_send_follow_up_ping"),
    "last chance of a suspect": (lambda daemon: daemon.engine.node._swim, "on_last_chance"),
    "death": (lambda daemon: daemon.engine.node._swim, "_apply_dead"),
    "burst of gossip": (lambda daemon: daemon.engine.node._memberlist.outbox, "send_many"),
    "gossip round": (lambda daemon: daemon.engine.node._swim.queue, "select"),
    "periodic push/pull": (lambda daemon: daemon.engine.node.gossiper._push_pulls, "start"),
    "reaping": (lambda daemon: daemon.engine.node.serf.roster, "_expire_intents"),
    "reconnect": (lambda daemon: daemon.engine.node.serf.roster._rng, "choice"),
    "member event": (lambda daemon: daemon.engine.node.serf.members.coalescer, "add"),
}


class Unexpected(Exception):
    pass


class AlwaysZero(Random):
    """Always draws 0, so that a node tries to reconnect to a failed member at every opportunity."""

    def random(self) -> float:
        return 0.0


def broken(*arguments: Any, **more: Any) -> Any:
    raise Unexpected


def unset_timers(node: Any) -> list[bool]:
    """Return, for each periodic timer of a node that knows a failed member, whether the timer is no longer set."""
    return [
        timers.deadline(key) == inf
        for timers, key in (
            (node.prober._timers, node.prober._on_tick),
            (node.gossiper._timers, node.gossiper._periodic_push_pull),
            (node.serf._timers, node.serf.roster.reap),
            (node.serf._timers, node.serf.roster.reconnect),
        )
    ]


def record_user_events(daemon: Daemon) -> list[str]:
    received: list[str] = []
    daemon.engine.add_listener(lambda event: received.append(event.name) if isinstance(event, UserEvent) else None)
    return received


async def acks_of(daemon: Daemon) -> list[str]:
    """Send a query from `daemon`, and return the sorted names of the members that acknowledge it."""
    acked, finished = [], trio.Event()

    def part(answer: object) -> None:
        assert isinstance(answer, QueryAnswer)
        acked.append(answer.source)

    def done(outcome: object, error: str) -> None:
        assert isinstance(outcome, QueryOutcome)
        finished.set()

    daemon.engine.submit(StartQuery("anybody", ack=True), done, part)
    await finished.wait()
    return sorted(acked)


@pytest.mark.slow
@pytest.mark.parametrize("site", FAULT_SITES)
@in_virtual_time
async def test_the_cluster_recovers_from_an_exception_anywhere_in_one_daemon(site):
    find, name = FAULT_SITES[site]
    async with a_cluster(4, refuses=site == "refused port") as daemons:
        faulty, *others, gone = daemons
        faulty.engine.node.serf.roster._rng = AlwaysZero()
        if site == "last chance of a suspect":  # The follow-ups would end the suspicion before that.
            for daemon in daemons:
                daemon.engine.node.config.swim.silence_checks = 0
        machine = find(faulty)
        before = machine.__dict__.get(name)
        setattr(machine, name, broken)
        others[0].engine.submit(SendEvent("lost, perhaps", b""), lambda result, error: None)
        others[0].start_join("127.0.0.1")
        gone.kill()
        await trio.sleep(BROKEN_S)
        if before is None:
            delattr(machine, name)
        else:
            setattr(machine, name, before)
        errors = faulty.engine.counters["internal error"]
        assert 0 < errors < 100 * BROKEN_S  # it does not spin
        assert faulty.backend.stats()["gossipd"]["internal error"] == str(errors)

        alive = {"n1": "alive", "n2": "alive", "n3": "alive", "n4": "failed"}
        await seconds_until(lambda: all(daemon.sees() == alive for daemon in (faulty, *others)), HEALED_S)
        assert not any(unset_timers(faulty.engine.node))
        received = [record_user_events(daemon) for daemon in (faulty, *others)]
        faulty.engine.submit(SendEvent("deploy", b""), lambda result, error: None)
        await trio.sleep(5)
        assert [names.count("deploy") for names in received] == [1, 1, 1]
        assert await acks_of(others[0]) == ["n1", "n2", "n3"]


@in_virtual_time
async def test_a_join_whose_reply_cannot_be_merged_reports_one_failure(monkeypatch):
    async with a_cluster(2) as daemons:
        outcomes: list[tuple[object, str]] = []
        with monkeypatch.context() as patch:
            patch.setattr(push_pull, "usable_versions", broken)
            outcomes.append(await outcome_of(daemons[1].joiner.join(["127.0.0.1"], False)))
        assert [result for result, _ in outcomes] == [0] and "internal error" in outcomes[0][1]
        outcomes.append(await outcome_of(daemons[1].joiner.join(["127.0.0.1"], False)))
        assert outcomes[1:] == [(1, "")]


# --- the daemon's subsystems ---


def test_an_effect_that_raises_does_not_prevent_the_others(caplog):
    engine, received = an_engine(), []
    engine.add_listener(broken)
    engine.add_listener(received.append)
    event = MemberEvent(MEMBER_JOIN)
    engine.node.on_datagram = lambda data: [Emit(event), SendDatagram(b"1", BEA)]
    engine.receive(b"x", BEA)
    assert received == [event] and engine.port.sent == [(b"1", BEA)]
    assert engine.counters == {"internal error": 1}


def test_a_place_that_raises_is_logged_once_a_minute_with_its_traceback(caplog):
    engine, now = an_engine(), 100.0
    engine.clock = lambda: now
    for _ in range(50):
        with engine.guard:
            broken()
    with engine.guard:
        {}["another place"]
    assert [line.split(" ", 6)[-1] for line in caplog.messages] == ["error=Unexpected", "error=KeyError"]
    assert all(
        "Traceback" in text_of(record) and "test_internal_errors.py" in text_of(record) for record in caplog.records
    )
    now += INTERNAL_ERROR_INTERVAL_S
    with engine.guard:
        broken()
    assert caplog.messages[2].endswith(" more=49") and engine.counters["internal error"] == 52


@in_virtual_time
async def test_the_guard_lets_cancellation_through():
    engine = an_engine()
    with trio.move_on_after(1) as scope:
        with engine.guard:
            await trio.sleep_forever()
    assert scope.cancelled_caught and not engine.counters


def test_a_command_that_raises_is_refused_and_not_answered_a_second_time():
    engine = an_engine()
    engine.node.on_command = broken
    with pytest.raises(CommandError, match="internal error"):
        engine.submit(Leave(), broken)
    engine.node.on_datagram = lambda data: [Reply(1)]
    engine.receive(b"x", BEA)
    assert engine.counters == {"internal error": 1}


@pytest.mark.parametrize("method_name", ["_members", "_send_event"])
@in_real_time
async def test_an_rpc_client_whose_request_raises_is_closed_and_no_other(tmp_path, monkeypatch, method_name):
    async with a_daemon(tmp_path) as daemon:
        victim, other = await daemon.caller(), await daemon.caller()
        await victim.ask("stream", {"Type": "*"})
        with monkeypatch.context() as patch:
            patch.setitem(COMMANDS, "members", COMMANDS["members"]._replace(handler=broken))
            patch.setattr(Session, "_send_event", broken)
            if method_name == "_members":
                await victim.send("members")
            else:
                daemon.emit_member_join()
            assert await victim.read() is None
        assert (await other.ask("members"))["Error"] == ""
        assert daemon.engine.counters["internal error"] == 1


@in_real_time
async def test_a_handler_whose_result_raises_goes_on_with_the_next_event(tmp_path, monkeypatch):
    monkeypatch.setattr(Executor, "_log_result", broken)
    engine, output = handlers_engine(), tmp_path / "ran"
    async with running(engine, f"user=echo $SERF_USER_EVENT >>{output}"):
        emit(engine, user("a"), user("b"))
        assert await lines(output, 2) == ["a", "b"]
        await until(lambda: engine.counters["internal error"] == 2)


@in_virtual_time
async def test_a_lookup_that_raises_counts_as_a_failed_lookup(monkeypatch):
    monkeypatch.setattr("gossipd.daemon.net.resolver.parse_address", broken)
    engine, outcomes = an_engine(), []
    joiner = join.Joiner(engine, 7946, accepts_own_address=True)
    outcomes.append(await outcome_of(joiner.join(["bea", "cleo"], False)))
    assert [(result, error.count("internal error")) for result, error in outcomes] == [(0, 2)]
    assert engine.counters == {"internal error": 2}


@in_real_time
async def test_discovery_goes_on_after_a_packet_and_a_timer_that_raise(tmp_path, monkeypatch):
    failures = {"receive": 3, "_periodic_query": 1, "_announce": 1}

    def fail_at_first(name):
        method = getattr(Discovery, name)

        def step(*arguments):
            if failures[name]:
                failures[name] -= 1
                raise Unexpected
            method(*arguments)

        monkeypatch.setattr(Discovery, name, step)

    for name in failures:
        fail_at_first(name)
    ann, bea = a_config(tmp_path, "ann"), a_config(tmp_path, "bea")
    async with discovering(ann, bea):

        async def together():
            return len(await call(ann, Client.members)) == 2

        while any(failures.values()) or not await together():  # they may be together before the first query
            await discovered(ann, ask=True)
            await trio.sleep(0.02)
        stats = [await call(config, Client.stats) for config in (ann, bea)]
        assert sum(int(entry["gossipd"].get("internal error", 0)) for entry in stats) == 5
