"""The caches of decoded tags and addresses, which follow the member list."""

from __future__ import annotations

import sys

import pytest

from gossipd.core.serf import tags
from gossipd.core.serf.members.departures import Departure, Departures, Stage
from gossipd.core.serf.messages import LeaveIntent, encode_leave
from gossipd.core.serf.snapshot.restored_state import RestoredState
from gossipd.core.serf.tags import SHARED_TEXTS_MAX, KeptTags, decode_services, decode_tags, encode_map
from gossipd.core.swim.table import address_of
from gossipd.core.wire.codec import take_name
from tests.support.serf import SerfBench


def web(port: int) -> dict[str, str]:
    return {"service:web": str(port), "test": __name__}


def is_cached(port: int) -> tuple[bool, bool]:
    """Return whether the tags, and whether the services, are decoded only once."""
    meta = encode_map(web(port))
    return decode_tags(meta) is decode_tags(meta), decode_services(meta) is decode_services(meta)


KEPT = True, True
DROPPED = False, False


def test_values_are_cached_until_their_last_handle_is_gone_and_are_right_without_one():
    meta = encode_map(web(61001))
    handles = [KeptTags(), KeptTags()]
    handles[0].keep("ann", meta)
    handles[1].keep("bea", encode_map(web(61001)))
    for expected in (KEPT, DROPPED):
        handles.pop()
        assert is_cached(61001) == expected
        assert (decode_tags(meta), [said.port for said in decode_services(meta)]) == (web(61001), [61001])


def test_a_member_keeps_its_current_tags_and_those_with_which_its_event_is_compared():
    bench = SerfBench(member_period_s=3.0, member_quiescent_s=1.0)
    bench.member_joins("ann", web(61010))
    bench.run_until(bench.now + 5)
    for port in (61011, 61012, 61013):  # The first update is delivered at once, and the others are coalesced.
        bench.member_updates("ann", web(port))
    bench.run_until(bench.now + 5)
    assert bench.events()[-1].members[0].shown[2] == encode_map(web(61011))
    assert [*map(is_cached, (61010, 61011, 61012, 61013))] == [DROPPED, KEPT, DROPPED, KEPT]


def test_a_member_that_has_left_keeps_its_last_tags_until_it_is_reaped():
    bench = SerfBench(tombstone_timeout_s=60.0)
    bench.member_joins("bea", web(80))  # The last member with a service would stay.
    bench.member_joins("ann", web(61041))
    bench.member_updates("ann", web(61042))
    bench.receive_message(encode_leave(LeaveIntent(9, "ann")))
    bench.member_goes_down("ann")
    assert [*map(is_cached, (61041, 61042))] == [DROPPED, KEPT]
    bench.run_until(bench.now + 100)
    assert is_cached(61042) == DROPPED


def test_the_tags_of_a_missing_member_are_kept_until_its_search_ends():
    departures = Departures()
    departures.put(Departure("ann", Stage.MISSING, ("10.0.0.1", 7946), encode_map(web(61021)), 0.0, search_until=9.0))
    assert is_cached(61021) == KEPT
    departures.end_search("ann")
    assert is_cached(61021) == DROPPED


def test_the_tags_in_the_snapshot_are_decoded_once_for_a_member_that_is_found_again():
    meta = encode_map(web(61031))
    bench = SerfBench(restored=RestoredState(alive={"ann": "10.0.0.1:7946"}, tags={"ann": meta}))
    decoded = decode_tags(meta)
    bench.member_joins("ann", web(61031))
    assert decode_tags(meta) is decoded
    bench.member_updates("ann", web(61032))
    bench.member_updates("ann", web(61033))
    assert is_cached(61031) == DROPPED


@pytest.mark.parametrize(("others", "is_shared"), [(SHARED_TEXTS_MAX - 1, True), (SHARED_TEXTS_MAX, False)])
def test_only_so_many_recent_keys_and_values_are_shared(others, is_shared):
    first = tags._text(b"role")
    for number in range(others):
        tags._text(b"%d" % number)
    (key,) = decode_tags(encode_map({"role": "a value that no member of another test keeps in the cache"}))
    assert (key is first) == is_shared


@pytest.mark.parametrize(("former", "is_kept"), [(0, True), (10, False)])
def test_a_reap_drops_the_cached_addresses_if_most_are_those_of_former_members(former, is_kept):
    address_of.cache_clear()
    for port in range(former):
        address_of(bytes(4), port)
    bench = SerfBench(reconnect_timeout_s=60.0)
    ann = bench.member_joins("ann")
    bench.member_goes_down("ann")
    assert address_of(ann.addr, ann.port) is ann.address
    bench.run_until(bench.now + 100)
    assert (address_of(ann.addr, ann.port) is ann.address) == is_kept


def test_received_names_are_freed():
    before = sys.getallocatedblocks()
    for number in range(2000):
        take_name({b"Node": b"former-%d" % number}, b"Node")
    assert sys.getallocatedblocks() - before < 1000
