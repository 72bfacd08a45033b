"""Tests that invented members are not listed, and that the hosts which they name receive only a few pings."""

from __future__ import annotations

import pytest

from gossipd.core.addresses import pack_ip
from gossipd.core.events import MEMBER_FAILED
from gossipd.core.swim.config import VERSIONS
from gossipd.core.wire.messages import Alive
from tests.sim.checkers import first_event_times
from tests.sim.poison import VICTIM, Siege

INVENTED = 60_000
PER_S = 10_000
PER_PACKET = 20
NORMAL_S = 6.5  # The time within which all nodes of a small cluster detect a crash (see test_scenarios.py).


def invented(first: int, count: int) -> list[Alive]:
    """Return alive messages for `count` invented members on one host, each with its own port, as containers have."""
    return [
        Alive(1, f"x{number}", pack_ip(VICTIM[0]), 1024 + number % 60_000, b"", VERSIONS)
        for number in range(first, first + count)
    ]


@pytest.mark.slow
def test_a_crash_is_detected_as_usual_during_a_flood_of_invented_members() -> None:
    siege = Siege()
    world = siege.world
    start = world.now
    for packet in range(INVENTED // PER_PACKET):
        world.at(
            start + packet * PER_PACKET / PER_S,
            siege.send_alives,
            invented(packet * PER_PACKET, PER_PACKET),
            f"n{packet % 3}",
        )
    crashed = start + INVENTED / PER_S - 3.0
    world.at(crashed, world.crash, "n4")
    world.run_until(crashed + 2 * NORMAL_S)
    seen = first_event_times(world, "n4", MEMBER_FAILED, crashed)
    assert seen.keys() == {"n0", "n1", "n2", "n3"} and max(seen.values()) < NORMAL_S
    assert all(len(node.members()) == 5 for node in siege.nodes())
    siege.assert_still_works()


def test_hosts_named_by_a_stranger_get_a_few_pings_and_nothing_else() -> None:
    siege = Siege()
    dialled = []
    open_exchange = siege.world._open
    siege.world._open = lambda host, effect: (dialled.append(effect.to[0]), open_exchange(host, effect))
    sent = sum(siege.send_alives(invented(first, PER_PACKET), "n0") for first in range(0, 200, PER_PACKET))
    for number in range(20):
        siege.recorder.send("n1", f"event{number}")
        siege.world.run_for(3.0)
    received = sum(len(data) for to, packets in siege.sent_to.items() if to[0] == VICTIM[0] for data in packets)
    assert 0 < received < 4 * sent
    assert dialled and VICTIM[0] not in dialled
    siege.assert_still_works()


def test_member_hosts_includes_the_host_of_a_crashed_member() -> None:
    siege = Siege()
    siege.world.crash("n4")
    siege.world.run_for(60.0)
    hosts = {host.address[0] for host in siege.world.hosts.values()}
    assert all(siege.node(name).member_hosts() == hosts for name in ("n0", "n1"))
