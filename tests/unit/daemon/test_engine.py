"""The engine passes inputs to the core, applies its effects, and runs its timers."""

from __future__ import annotations

import time
from typing import Any

import pytest
import trio

from gossipd.core.commands import Decline, Leave, Respond, SetTags, StartQuery
from gossipd.core.effects import (
    INFO,
    Effect,
    Emit,
    NameLost,
    Notice,
    OpenExchange,
    PartialResult,
    Rejected,
    Reply,
    SendDatagram,
)
from gossipd.core.events import MEMBER_JOIN, MemberEvent, QueryEvent
from gossipd.core.wire.secure import Keyring
from gossipd.daemon import engine as engine_module
from gossipd.daemon.engine import Engine
from gossipd.daemon.gossip.join import Joiner
from gossipd.daemon.lifecycle import Lifecycle
from gossipd.daemon.log.throttle import KINDS_MAX
from gossipd.daemon.net.contacts import Contact
from gossipd.errors import CommandError
from gossipd.model.health.troubles import Trouble
from tests.support.fakenode import FakeMachine, FakeNode, refusing
from tests.support.memory import MemoryNetwork
from tests.support.serf import broken
from tests.support.subsystems import a_backend
from tests.support.virtual import in_virtual_time
from tests.unit.daemon.rpc.fakes import a_member

BEA = ("127.0.0.2", 7946)


def an_engine(node: FakeNode | None = None) -> Any:
    """Return an Engine with a fake node and an in-memory port. `engine.port.sent` records the sent datagrams."""
    port = MemoryNetwork(refuses=False).port(("127.0.0.1", 7946))
    return Engine(node or FakeNode(), port, Lifecycle(), lambda: 100.0, lambda: 1_000_000.0)  # type: ignore[arg-type]


def does(engine: Any, *effects: Effect) -> None:
    """Deliver a packet for which the fake node returns `effects`."""
    engine.node.on_datagram = lambda data: [*effects]
    engine.receive(b"x", BEA)


def exchange(id: int = 1, purpose: str = "sync") -> OpenExchange:
    return OpenExchange(id, BEA, b"hello", 110.0, purpose)


def test_effects_are_applied_in_order():
    engine = an_engine()
    heard = []
    engine.add_listener(lambda event: heard.append((event, len(engine.port.sent))))
    event = MemberEvent(MEMBER_JOIN)
    does(engine, SendDatagram(b"1", BEA), Emit(event), SendDatagram(b"2", BEA))

    assert engine.port.sent == [(b"1", BEA), (b"2", BEA)] and heard == [(event, 1)]


def test_effects_caused_by_a_reply_callback_follow_the_effects_already_queued():
    engine = an_engine()
    commands = {1: [Reply(1), SendDatagram(b"of the first", BEA)], 2: [SendDatagram(b"of the second", BEA), Reply(2)]}
    engine.node.on_command = lambda command, id: commands[id]
    again = lambda result, error: engine.submit(Leave(), lambda result, error: None)  # noqa: E731

    engine.submit(Leave(), again)

    assert [data for data, _ in engine.port.sent] == [b"of the first", b"of the second"]


def test_a_long_chain_of_immediate_failures_does_not_overflow_the_stack():
    engine = an_engine()
    engine.node.on_datagram = lambda data: [exchange(0)]
    engine.node.on_exchange = lambda id, message, failure: [exchange(id + 1)] if id < 5000 else []
    engine.receive(b"x", BEA)
    assert len(engine.node.exchanges) == 5001


def test_a_command_is_answered_once_by_its_reply():
    engine = an_engine()
    outcomes = []
    engine.submit(SetTags({}), lambda result, error: outcomes.append((result, error)))
    assert outcomes == []
    does(engine, Reply(1, 3, ""), Reply(1, 4, ""), Reply(99))
    assert outcomes == [(3, "")]


def test_partial_results_go_to_the_submitter_until_the_reply():
    engine = an_engine()
    effects = [
        PartialResult(1, "a"),
        PartialResult(2, "not ours"),
        PartialResult(1, "b"),
        Reply(1),
        PartialResult(1, "late"),
    ]
    engine.node.on_command = lambda command, id: effects
    told: list[Any] = []
    engine.submit(Leave(), lambda result, error: told.append("done"), told.append)
    assert told == ["a", "b", "done"]


def test_a_query_is_declined_only_if_no_other_responder_might_respond():
    engine = an_engine()
    asked: list[Any] = []
    engine.node.on_command = lambda command, id: asked.append(command) or [Reply(id)]
    one, other = (lambda query: query.name in "ab"), (lambda query: query.name in "bc")
    engine.add_responder(one)
    engine.add_responder(other)
    queries = {name: QueryEvent(id, name, None, 1, "bea", 200.0) for id, name in enumerate("abcd")}
    assert [name for name, query in queries.items() if engine.may_respond(query)] == ["a", "b", "c"]
    for name in "ab":
        engine.decline(queries[name], one)
    assert asked == [Decline(0)]
    engine.node.on_command = refusing("too many")
    engine.decline(queries["a"], one)


def test_a_refused_command_raises_and_its_reply_is_not_awaited():
    engine = an_engine()
    engine.node.on_command = refusing("no")
    with pytest.raises(CommandError, match="no"):
        engine.submit(Leave(), lambda result, error: pytest.fail("answered"))
    does(engine, Reply(1))


def test_pending_commands_are_limited(monkeypatch):
    monkeypatch.setattr(engine_module, "COMMANDS_MAX", 2)
    engine = an_engine()
    for _ in range(2):
        engine.submit(SetTags({}), lambda result, error: None)
    with pytest.raises(CommandError, match="more than 2 requests"):
        engine.submit(SetTags({}), lambda result, error: None)
    for command in (Leave(), Respond(1, b""), Decline(1)):
        engine.submit(command, lambda result, error: None)


def test_pending_queries_are_limited_and_do_not_block_other_commands(monkeypatch):
    monkeypatch.setattr(engine_module, "COMMANDS_MAX", 2)
    monkeypatch.setattr(engine_module, "QUERIES_MAX", 3)
    engine = an_engine()
    asks = lambda: engine.submit(StartQuery("load"), lambda result, error: None)  # noqa: E731
    for _ in range(3):
        asks()
    with pytest.raises(CommandError, match="more than 3 queries"):
        asks()
    engine.submit(SetTags({}), lambda result, error: None)
    does(engine, Reply(1))
    engine.node.on_command = refusing("no")
    with pytest.raises(CommandError, match="no"):
        asks()  # the refused query does not count towards the limit
    engine.node.on_command = lambda command, id: []
    asks()
    with pytest.raises(CommandError, match="more than 3 queries"):
        asks()


@pytest.mark.parametrize(
    "dial, failure", [(None, "this node is not running"), (lambda exchange: False, "too many connections")]
)
def test_an_exchange_that_cannot_start_fails_at_once(dial, failure):
    engine = an_engine()
    if dial:
        engine._dialers["sync"] = dial
    engine.node.on_datagram = lambda data: [exchange(7)]
    engine.node.on_exchange = lambda id, message, failure: [SendDatagram(failure.encode(), BEA)]
    engine.receive(b"x", BEA)
    assert engine.node.exchanges == [(7, None, failure)]
    assert engine.port.sent == [(failure.encode(), BEA)]


def test_exchanges_go_to_the_dialer_of_their_purpose():
    engine = an_engine()
    pings, syncs = [], []
    engine._dialers["ping"] = lambda exchange: pings.append(exchange.id) or True
    engine._dialers["sync"] = lambda exchange: syncs.append(exchange.id) or True
    does(engine, exchange(1, "ping"), exchange(2, "sync"))
    assert pings == [1] and syncs == [2]


def test_refused_ports_are_reported_to_the_core():
    engine = an_engine()
    engine.port.refused.extend([BEA, (BEA[0], 7947)])
    assert engine.receive_batch() == 0
    assert engine.node.refused == [BEA, (BEA[0], 7947)]


def test_send_errors_are_reported_to_the_core():
    engine = an_engine()
    engine.port.send_error = "EPERM"
    does(engine, SendDatagram(b"1", BEA))
    assert engine.node.send_errors == [(BEA, "EPERM")]


def test_a_leave_that_fails_ends_the_daemon_too():
    engine = an_engine()
    engine.node.on_command = lambda command, id: [Reply(id, None, "timed out")]
    engine.leave(lambda result, error: None)
    assert engine.life.may_stop.is_set() and not engine.life.has_left


def test_a_second_leave_does_not_undo_the_first():
    """A client may ask to leave until the daemon exits, but the first leave decides the sockets and the exit status."""
    engine = an_engine()
    engine.node.on_command = lambda command, id: [Reply(id)]
    for _ in range(2):
        engine.leave(lambda result, error: None)
        assert engine.life.may_stop.is_set() and engine.life.has_left


def test_a_refused_leave_does_not_end_the_daemon():
    engine = an_engine()
    engine.node.on_command = refusing("Leave already in progress")
    with pytest.raises(CommandError):
        engine.leave(lambda result, error: None)
    assert not engine.life.end_requested.is_set()


def test_no_join_or_exchange_starts_after_the_shutdown():
    engine, asked = an_engine(), []
    engine._dialers["sync"] = lambda exchange: asked.append(exchange) or True
    engine.life.stop()
    with pytest.raises(CommandError, match="Serf can't Join after Leave or Shutdown"):
        trio.run(Joiner(engine, 7946, accepts_own_address=True).join, ["bea"], False)
    does(engine, exchange(7))
    assert asked == [] and [id for id, _, _ in engine.node.exchanges] == [7]


def test_stats_are_strings_in_serfs_sections_and_count_refused_input():
    engine = an_engine()
    for _ in range(2):
        engine.count("send ENOBUFS")
    engine.reject("wrong label", ("10.0.0.9", 7946))
    stats = a_backend(engine).stats()
    assert {"agent", "runtime", "serf", "tags", "event_handlers"} <= set(stats)
    assert stats["agent"] == {"name": "ann"} and stats["tags"] == {"role": "web"}
    assert stats["gossipd"] == {
        "advertise": "127.0.0.1:7946",
        "advertise_reason": "",
        "flaps": "0",
        "send ENOBUFS": "2",
        "status": "alone, no encryption key",
        "query_timeout_s": "3.2",
        "wrong label": "1",
    }
    assert all(isinstance(value, str) for section in stats.values() for value in section.values())


def test_the_status_line_shows_failed_members_and_isolation():
    engine = an_engine()
    others = [a_member("ann", 1), a_member("bea", 2)]
    engine.node.members = lambda: others
    backend = a_backend(engine)
    assert backend.health.status_line() == "2 members, no encryption key"
    engine.node.keyring = Keyring([bytes(16)])
    engine.node.encrypts = True
    assert backend.health.status_line() == "2 members"
    engine.node.failed_names = ["web3"]
    engine.node.found = [Trouble("crash", ("web3",), 90.0, "gossipd is not running")]
    assert backend.health.status_line() == "3 members, 1 failed; web3: gossipd is not running"
    del others[1]
    assert "isolated_s" not in backend.stats()["gossipd"]
    engine.node.isolated_since = 88.0
    since = time.strftime("%H:%M:%S", time.localtime(999_988.0))
    assert backend.health.status_line() == f"isolated, no member has responded since {since}: alone, 1 failed"
    assert backend.stats()["gossipd"]["isolated_s"] == "12"


def test_the_status_fits_systemds_4096_bytes_although_many_members_failed():
    engine = an_engine()
    engine.node.failed_names = [f"web{i}.example.org" for i in range(500)]
    engine.node.found = [
        Trouble("split", tuple(engine.node.failed_names), 90.0, "stopped responding at about the same time")
    ]
    assert (
        a_backend(engine)
        .health.status_line()
        .endswith(
            "; web0.example.org, web1.example.org, web2.example.org and 497 more: "
            "stopped responding at about the same time"
        )
    )


def test_a_bug_in_the_search_for_troubles_does_not_end_the_daemon():
    engine = an_engine()
    engine.guard.report = (reported := []).append
    engine.node.troubles = broken
    assert a_backend(engine).health.status_line() == "alone, no encryption key" and len(reported) == 1


# --- log lines -------------------------------------------------------------------------------------------------------


def test_a_refusal_is_logged_with_reason_source_and_detail_at_most_once_a_second(caplog):
    engine = an_engine()
    engine.node.on_datagram = lambda data: [Rejected("bad crc", BEA, "packet")]
    with caplog.at_level(INFO, "gossipd"):
        for _ in range(3):
            engine.receive(b"x", BEA)
    assert caplog.messages == ["rejected input reason='bad crc' source=127.0.0.2:7946 detail='packet'"]


def test_a_peer_with_mismatched_settings_is_logged_once_a_minute_with_a_hint(caplog):
    engine = an_engine()
    now = 100.0
    engine.clock = lambda: now
    for _ in range(110):
        for host in ("127.0.0.2", "127.0.0.3"):
            engine._record_rejection(Rejected("wrong label", (host, 7946)))
        now += 0.5
    first, second = caplog.messages
    assert (
        "127.0.0.2" in first
        and "127.0.0.3" in second
        and "encryption.label differs" in first
        and "encryption.label differs" in second
    )
    now += 5.0
    engine._record_rejection(Rejected("wrong label", ("127.0.0.2", 7000)))
    assert caplog.messages[2].endswith(" more=109")


def test_any_number_of_peers_with_mismatched_settings_use_bounded_memory():
    engine = an_engine()
    for number in range(5000):
        engine._record_rejection(Rejected("wrong label", (f"10.0.{number >> 8}.{number & 255}", 7946)))
    assert len(engine.log._hints._suppressed) + len(engine.log._hints._admitted_at) <= 2 * KINDS_MAX + 2


def test_a_notice_is_logged_at_its_level_with_the_name_of_its_member(caplog):
    engine = an_engine()
    engine.node.on_datagram = lambda data: [Notice(INFO, "member suspected", "bea"), Notice(INFO, "100% sure")]
    with caplog.at_level(INFO, "gossipd"):
        engine.receive(b"x", BEA)
    assert [(record.levelname, record.getMessage(), record.fields) for record in caplog.records] == [
        ("INFO", "member suspected", [("GOSSIPD_MEMBER", "bea")]),
        ("INFO", "100% sure", []),
    ]


def test_a_flood_of_notices_does_not_flood_the_log(caplog):
    engine = an_engine()
    engine.node.on_datagram = lambda data: [Notice(INFO, "said"), Notice(INFO, f"said of {data.decode()}")]
    with caplog.at_level(INFO, "gossipd"):
        for number in range(1000):
            engine.receive(b"%d" % number, BEA)
        assert caplog.messages[:3] == ["said", "said of 0", "said of 1"] and len(caplog.messages) <= KINDS_MAX + 1
        engine.clock = lambda: 101.0
        engine.receive(b"later", BEA)
    assert "said more=999" in caplog.messages[-2:]


# --- timers ----------------------------------------------------------------------------------------------------------


@in_virtual_time
async def test_a_state_machine_runs_when_its_timer_is_due():
    engine, machine = a_timed_engine()
    start = trio.current_time()
    machine.due = [start + 5.0, start + 7.0]
    async with trio.open_nursery() as nursery:
        nursery.start_soon(engine.run_timers, machine)
        await trio.sleep(60)
        nursery.cancel_scope.cancel()
    assert machine.ran == [start + 5.0, start + 7.0]


@in_virtual_time
async def test_a_wait_ends_with_the_input_that_makes_its_condition_true():
    engine, _ = a_timed_engine()
    received = []
    engine.node.on_datagram = lambda data: received.append(data) or []

    async def send_two():
        for _ in range(2):
            await trio.sleep(1)
            engine.receive(b"x", BEA)

    start = trio.current_time()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(send_two)
        await engine.wait_until(lambda: len(received) == 2)
        await engine.wait_until(lambda: True)
        assert trio.current_time() == start + 2


@in_virtual_time
async def test_a_deadline_that_moves_earlier_is_met():
    engine, machine = a_timed_engine()
    start = trio.current_time()
    machine.due = [start + 50.0]
    engine.node.on_datagram = lambda data: machine.due.append(start + 3.0) or []
    async with trio.open_nursery() as nursery:
        nursery.start_soon(engine.run_timers, machine)
        await trio.sleep(1)
        engine.port.waiting.append((b"x", BEA))
        engine.receive_batch()
        await trio.sleep(1)
        assert machine.ran == []
        await trio.sleep(2)
        nursery.cancel_scope.cancel()
    assert machine.ran == [start + 3.0]


@in_virtual_time
async def test_a_cancelled_deadline_runs_nothing():
    engine, machine = a_timed_engine()
    machine.due = [trio.current_time() + 5.0]
    engine.node.on_command = lambda command, id: machine.due.clear() or [Reply(id)]
    async with trio.open_nursery() as nursery:
        nursery.start_soon(engine.run_timers, machine)
        await trio.sleep(1)
        engine.submit(Leave(), lambda result, error: None)
        await trio.sleep(100)
        nursery.cancel_scope.cancel()
    assert machine.ran == []


@in_virtual_time
async def test_an_overdue_timer_is_reported_as_late():
    engine, _ = a_timed_engine()
    engine.node.next_deadline = lambda: 7.0
    await trio.sleep(6.0)
    assert engine.timer_lag_s() < 0
    await trio.sleep(3.0)
    assert engine.timer_lag_s() == 2.0


def a_timed_engine() -> tuple[Any, FakeMachine]:
    port = MemoryNetwork(refuses=False).port(("127.0.0.1", 7946))
    return Engine(FakeNode(), port, Lifecycle(), trio.current_time, lambda: 0.0), FakeMachine()  # type: ignore[arg-type]


def test_only_responders_that_run_scripts_promise_a_report():
    node, checks = FakeNode(), []
    node.set_responder_check = lambda *functions: checks.extend(functions)
    engine = an_engine(node)
    engine.add_responder(lambda query: query.name == "a")
    engine.add_responder(lambda query: query.name == "b", runs_scripts=True)
    engine.add_responder(lambda query: query.name == "c", runs_scripts=True)
    queries = [QueryEvent(id, name, None, 1, "bea", 200.0) for id, name in enumerate("abcd")]
    assert [[query.name for query in queries if check(query)] for check in checks] == [[*"abc"], [*"bc"]]


def test_dialers_and_contact_listeners_serve_only_during_their_block():
    engine, contacts = an_engine(), []
    contact = Contact("127.0.0.1", BEA, dialled=True, entries=None)
    with engine.dialing("sync", lambda exchange: True), engine.watching_contacts(broken):
        with engine.watching_contacts(contacts.append):
            engine.report_contact(contact)
        with engine.dialing("ping", lambda exchange: False):
            engine.report_contact(contact)
        does(engine, exchange(1))
    engine.report_contact(contact)
    does(engine, exchange(2))
    assert contacts == [contact] and engine.counters == {"internal error": 2}
    assert engine.node.exchanges == [(2, None, "this node is not running")]


def test_no_exchange_starts_until_the_machine_has_an_address():
    port = MemoryNetwork().port(("127.0.0.1", 7946))
    engine = Engine(FakeNode(), port, Lifecycle(), float, float, has_address=False)
    with engine.dialing("sync", lambda exchange: True):
        does(engine, exchange(1))
        engine.on_address_changed(bytes([10, 0, 0, 1]), 7950)
        does(engine, exchange(2))
    assert engine.node.exchanges == [(1, None, "this machine has no network address yet")]
    assert engine.node.address == ("10.0.0.1", 7950)


def test_a_callback_that_raises_costs_no_later_effect():
    engine = an_engine()
    engine.submit(SetTags({}), broken)
    does(engine, PartialResult(1, "unwanted"), Reply(1), SendDatagram(b"1", BEA))
    assert (engine.port.sent, engine.node.send_errors, engine.counters) == ([(b"1", BEA)], [], {"internal error": 1})


def test_a_leave_that_ends_after_a_stop_does_not_count():
    engine = an_engine()
    engine.leave(lambda result, error: None)
    engine.life.stop(1)
    does(engine, Reply(1))
    assert (engine.life.has_left, engine.life.exit_code) == (False, 0)


def test_a_lost_name_ends_the_daemon_with_a_status_of_its_own():
    engine = an_engine()
    does(engine, NameLost("another node has it"))
    assert (engine.life.may_stop.is_set(), engine.life.exit_code) == (True, 3)


@in_virtual_time
async def test_concurrent_waits_end_independently():
    engine, _ = a_timed_engine()
    received, ended = [], []
    engine.node.on_datagram = lambda data: received.append(data) or []

    async def wait_for(count):
        await engine.wait_until(lambda: len(received) >= count)
        ended.append((count, len(received)))

    async with trio.open_nursery() as nursery:
        for count in (2, 1, 1):
            nursery.start_soon(wait_for, count)
            await trio.sleep(1)
        for _ in range(2):
            engine.receive(b"x", BEA)
            await trio.sleep(1)
        nursery.cancel_scope.cancel()
    assert ended == [(1, 1), (1, 1), (2, 2)]
