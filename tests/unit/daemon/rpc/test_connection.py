"""The exact limits on a connection's memory and time, and what a bug does to it. test_commands.py has the commands."""

from __future__ import annotations

import pytest
from msgpack import packb

from gossipd.core.events import QueryEvent, UserEvent
from gossipd.core.guard import Guard
from gossipd.daemon.rpc import connection, streams
from gossipd.daemon.rpc.budget import BURST_S, SLICE_S, Budget
from gossipd.daemon.rpc.connection import INPUT_BYTES_HIGH, LARGE_BUFFER_BYTES, UNAUTHENTICATED_BYTES_MAX
from gossipd.daemon.rpc_permissions import Permission
from gossipd.daemon.slices import MEMBERS_PER_SLICE
from tests.unit.daemon.rpc.fakes import Client, FakeBackend, a_member, a_shared

MEMBERS = {"Command": "members", "Seq": 1}
STOP = {"Command": "stop", "Seq": 1}, {"Stop": 9}
OK = {"Error": "", "Seq": 1}
OK_BYTES = len(packb(OK))


def incomplete(size: int) -> bytes:
    """Return the first `size` bytes of an object that is one byte longer."""
    return b"\xc6" + (size - 4).to_bytes(4, "big") + bytes(size - 5)


def with_long_list(**options) -> Client:
    return Client(FakeBackend([a_member("alpha", 11)] * (MEMBERS_PER_SLICE + 1)), **options)


# --- input ---


@pytest.mark.parametrize(
    ("permission", "header", "limit"),
    [
        pytest.param(Permission.EVENT, {"Command": "query"}, 200, id="the body of a query"),
        pytest.param(Permission.READ, {"Command": "query"}, 100, id="the body of a forbidden query"),
        pytest.param(Permission.EVENT, {"Command": "event"}, 100, id="another body"),
    ],
)
def test_waiting_input_may_reach_its_limit_but_not_exceed_it(monkeypatch, permission, header, limit):
    monkeypatch.setattr(connection, "INPUT_BYTES_MAX", 100)
    monkeypatch.setattr(connection, "QUERY_BYTES_MAX", 200)
    client = Client(view="gossipd", permission=permission)
    client.send(header)
    client.send_bytes(incomplete(limit))
    assert not client.session.closed
    client.send_bytes(b"x")
    assert client.session.closed
    client.send_bytes(bytes(1000))
    assert client.notices == [f"Failed to evaluate request: more than {limit} bytes of input are waiting"]


def test_the_higher_limit_ends_with_the_body_of_the_query(monkeypatch):
    monkeypatch.setattr(connection, "INPUT_BYTES_MAX", 100)
    client = Client(view="gossipd")
    client.send({"Command": "query"}, {"Name": "load"})
    client.send_bytes(incomplete(101))
    assert client.session.closed


def test_the_input_before_the_key_may_reach_its_limit_but_not_exceed_it():
    client = Client(auth_key="s3cret", handshake=False)
    client.send_bytes(incomplete(UNAUTHENTICATED_BYTES_MAX))
    assert not client.session.closed
    client = Client(auth_key="s3cret", handshake=False)
    client.send_bytes(incomplete(UNAUTHENTICATED_BYTES_MAX + 1))
    assert client.session.closed


@pytest.mark.parametrize(("auth_key", "limit"), [("", INPUT_BYTES_HIGH), ("s3cret", UNAUTHENTICATED_BYTES_MAX)])
def test_less_input_is_read_behind_a_wrong_key_before_authentication_than_after_it(auth_key, limit):
    client = Client(auth_key=auth_key, delay_rejection=lambda reject: None)
    client.send({"Command": "auth", "Seq": 1}, {"AuthKey": "wrong"})
    client.send_bytes(bytes(limit - 1))
    assert client.session.wants_input
    client.send_bytes(bytes(1))
    assert not client.session.wants_input and not client.session.closed


def test_a_large_request_counts_towards_the_memory_of_all_clients_until_it_is_complete():
    shared = a_shared()
    client = Client(shared=shared)
    client.send({"Command": "force-leave", "Seq": 1})
    body = packb({"Node": "x" * LARGE_BUFFER_BYTES})
    totals = []
    for part in (
        body[: LARGE_BUFFER_BYTES - 1],
        body[LARGE_BUFFER_BYTES - 1 : LARGE_BUFFER_BYTES],
        body[LARGE_BUFFER_BYTES:],
    ):
        client.send_bytes(part)
        totals.append(shared.buffered_bytes)
    assert totals == [0, LARGE_BUFFER_BYTES, 0]


# --- output ---


def test_unwritten_replies_count_towards_the_memory_of_all_clients_until_they_are_taken(monkeypatch):
    monkeypatch.setattr(connection, "LARGE_BUFFER_BYTES", 2 * OK_BYTES)
    monkeypatch.setattr(connection, "WRITE_BYTES", 2 * OK_BYTES)
    shared = a_shared()
    client = Client(shared=shared)
    client.send(*STOP * 5)
    assert shared.buffered_bytes == 5 * OK_BYTES
    assert (client.session.take_output(), shared.buffered_bytes) == (packb(OK) * 2, 3 * OK_BYTES)
    assert (client.session.take_output(), shared.buffered_bytes) == (packb(OK) * 2, 0)


def test_beyond_the_limit_for_all_clients_only_the_one_whose_buffer_grows_is_dropped(monkeypatch):
    monkeypatch.setattr(connection, "LARGE_BUFFER_BYTES", 2 * OK_BYTES)
    monkeypatch.setattr(connection, "BUFFERED_BYTES_MAX", 4 * OK_BYTES)
    shared = a_shared()
    first, second = Client(shared=shared), Client(shared=shared)
    first.send(*STOP * 2)
    second.send(*STOP * 2)
    assert shared.buffered_bytes == 4 * OK_BYTES
    second.send(*STOP)
    assert (first.session.closed, second.session.closed, shared.buffered_bytes) == (False, True, 2 * OK_BYTES)


def test_requests_wait_from_the_high_mark_of_unwritten_output_until_it_is_taken(monkeypatch):
    monkeypatch.setattr(connection, "UNSENT_BYTES_HIGH", 2 * OK_BYTES)
    client = Client()
    client.send(*STOP * 5)
    assert client.writes() == [packb(OK) * 2, packb(OK) * 2, packb(OK)]


def test_a_client_is_dropped_when_a_reply_finds_its_unwritten_output_at_the_limit(monkeypatch):
    monkeypatch.setattr(connection, "UNSENT_BYTES_MAX", 2 * OK_BYTES)
    client = Client()
    client.send(*STOP * 2)
    assert not client.session.closed
    client.send(*STOP)
    assert client.session.closed and client.read() == [] and len(client.notices) == 1


def test_the_server_is_woken_when_an_event_drops_a_client(monkeypatch):
    monkeypatch.setattr(connection, "UNSENT_BYTES_MAX", OK_BYTES)
    client = Client()
    client.send({"Command": "stream", "Seq": 1}, {"Type": "*"})
    client.session.on_event(UserEvent("deploy", b"", 1, False), now=2.0)
    assert (client.session.closed, client.woken) == (True, 1)


# --- time ---


class Clock:
    now = 0.0

    def __call__(self) -> float:
        return self.now


def test_a_request_is_charged_for_its_own_time_and_not_for_the_pause_before_it():
    clock = Clock()
    client = Client(budget=Budget(clock))
    clock.now += 10 * BURST_S
    assert client.ask(*STOP * 2) == [OK] * 2

    def slow_stats(with_secrets) -> dict:
        clock.now += SLICE_S
        return {}

    client.backend.stats = slow_stats
    assert client.ask({"Command": "stats", "Seq": 1}, *STOP) == [OK, {}] and client.session.paused


@pytest.mark.parametrize(("cost_s", "has_room"), [(0.0, True), (SLICE_S, False)])
def test_a_slice_of_a_long_reply_is_charged_in_the_same_way(cost_s, has_room):
    clock = Clock()
    budget = Budget(clock)
    client = with_long_list(budget=budget)
    client.send(MEMBERS)
    clock.now += 10 * BURST_S

    def slow_members() -> list:
        clock.now += cost_s
        return client.backend.member_list

    client.backend.members = slow_members
    client.session.continue_long_reply()
    assert budget.has_room == has_room


def test_after_a_long_reply_the_connection_is_paused_and_a_close_abandons_the_next():
    client = with_long_list()
    client.send({"Command": "members-filtered", "Seq": 1}, {"Name": "nobody"}, MEMBERS)
    while client.session.has_long_reply:
        client.session.continue_long_reply()
    assert client.session.paused
    assert client.read() == [OK, {"Members": []}] and client.session.has_long_reply
    client.session.close()
    assert not client.session.has_long_reply


# --- bugs ---


def test_a_bug_in_a_long_reply_is_reported_and_closes_the_connection():
    errors: list[BaseException] = []
    client = with_long_list(guard=Guard(errors.append))
    client.send(MEMBERS)
    client.backend.member_list = None
    client.session.continue_long_reply()
    assert (client.session.closed, client.woken, [*map(type, errors)]) == (True, 1, [TypeError])


def test_a_bug_in_the_reply_to_a_slow_command_is_reported_and_closes_the_connection():
    errors: list[BaseException] = []
    client = Client(FakeBackend(slow=True), guard=Guard(errors.append))
    client.send({"Command": "reload", "Seq": 1})
    client.backend.finish({"Changes": object()})
    assert (client.session.closed, [*map(type, errors)]) == (True, [TypeError])


def test_a_bug_in_matching_a_query_closes_the_connection_which_then_does_not_respond(monkeypatch):
    errors: list[BaseException] = []
    client = Client(guard=Guard(errors.append))
    client.ask({"Command": "stream", "Seq": 1}, {"Type": "*"})
    monkeypatch.setattr(streams, "matches_event", None)
    assert client.session.may_respond(QueryEvent(1, "load", None, 1, "beta", 9.0)) is False
    assert (client.session.closed, [*map(type, errors)]) == (True, [TypeError])
