"""Replies with a long member list, which are built in slices."""

from __future__ import annotations

import pytest
import trio
import trio.testing

from gossipd.daemon.rpc import member_filters, records
from gossipd.daemon.rpc.codec import encode
from gossipd.daemon.rpc.records import member_record
from gossipd.daemon.slices import MEMBERS_PER_SLICE, map_in_slices
from tests.support.members import build_member
from tests.support.virtual import in_virtual_time
from tests.unit.daemon.rpc.fakes import Client, FakeBackend, unpack
from tests.unit.daemon.rpc.test_server import a_daemon, with_unix_sockets

MEMBERS = [
    build_member(f"n{number}", bytes(4), {"parity": str(number % 2)}) for number in range(3 * MEMBERS_PER_SLICE + 1)
]
ALL = {"Command": "members", "Seq": 1}
FILTERED = {"Command": "members-filtered", "Seq": 1}
SUCCESS = {"Error": "", "Seq": 1}


def finish(client: Client) -> list[object]:
    """Build the long reply as the server would, and return the output."""
    for _ in MEMBERS:
        client.session.continue_long_reply()
    return client.read()


def test_a_long_list_is_encoded_one_slice_at_a_time_and_then_cached(monkeypatch):
    expected = [SUCCESS, *unpack(encode({"Members": [member_record(member, None) for member in MEMBERS]}))]
    encoded = []
    monkeypatch.setattr(records, "member_record", lambda *arguments: encoded.append(1) or member_record(*arguments))
    client = Client(FakeBackend(MEMBERS))
    assert client.ask(ALL) == []
    client.session.continue_long_reply()
    assert len(encoded) == MEMBERS_PER_SLICE
    assert finish(client) == expected
    assert client.ask(ALL) == expected


def test_a_list_that_was_encoded_for_one_client_serves_another_that_has_waited():
    backend, bodies = FakeBackend(MEMBERS), records.BodyCache()
    first, second = Client(backend, bodies=bodies), Client(backend, bodies=bodies)
    first.send(ALL)
    second.send(FILTERED, {})
    reply = finish(first)
    second.session.continue_long_reply()
    assert second.read() == reply


@pytest.mark.parametrize("request_", [[ALL], [FILTERED, {"Status": "alive"}]], ids=["all", "filtered"])
def test_a_list_of_one_slice_is_sent_at_once(request_):
    _, body = Client(FakeBackend(MEMBERS[:MEMBERS_PER_SLICE])).ask(*request_)
    assert len(body["Members"]) == MEMBERS_PER_SLICE


def test_a_list_that_changes_during_its_encoding_is_encoded_again_for_the_next_request():
    client = Client(FakeBackend(list(MEMBERS)))
    client.send(ALL)
    client.session.continue_long_reply()
    client.backend.member_list.pop()
    client.backend.members_version += 1
    assert len(finish(client)[1]["Members"]) == len(MEMBERS)
    client.send(ALL)
    assert len(finish(client)[1]["Members"]) == len(MEMBERS) - 1


def test_a_long_list_is_filtered_together_with_the_unlisted_members():
    client = Client(FakeBackend(MEMBERS[:10]), view="gossipd")
    client.backend.not_found = MEMBERS[10:]
    assert client.ask(FILTERED, {"Tags": {"parity": "1"}, "Unlisted": True}) == []
    selected = [member_record(member, client.backend.wall) for member in MEMBERS[1::2]]
    assert finish(client) == [SUCCESS, *unpack(encode({"Members": selected}))]


def test_an_expression_that_runs_out_of_work_in_a_slice_closes_the_connection(monkeypatch):
    monkeypatch.setattr(member_filters, "WORK_MAX", 150)
    client = Client(FakeBackend(MEMBERS))
    client.send(FILTERED, {"Name": "n.*"})
    assert not client.session.closed
    assert finish(client) == []
    assert client.session.closed and "too much work" in client.notices[0]


@with_unix_sockets
async def test_the_server_sends_long_replies_to_several_clients_and_keeps_the_order_of_requests(tmp_path):
    async with a_daemon(tmp_path) as daemon:
        daemon.node.members = lambda: MEMBERS
        callers = [await daemon.caller() for _ in range(3)]
        for caller in callers:
            await caller.send("members-filtered", {"Status": "alive"})
            await caller.send("members")
            await caller.send("stop", {"Stop": 9})
        for caller in callers:
            for seq in (1, 2):
                assert await caller.read() == {"Error": "", "Seq": seq}
                assert len((await caller.read())["Members"]) == len(MEMBERS)
            assert await caller.read() == {"Error": "", "Seq": 3}


@pytest.mark.parametrize(("count", "sizes"), [(0, []), (3, [3]), (MEMBERS_PER_SLICE + 1, [MEMBERS_PER_SLICE, 1])])
@in_virtual_time
async def test_other_tasks_run_between_slices_but_a_short_list_does_not_wait(count, sizes):
    expectation = trio.testing.assert_checkpoints if len(sizes) > 1 else trio.testing.assert_no_checkpoints
    with expectation():
        assert await map_in_slices(len, MEMBERS[:count]) == sizes
