"""Somebody invents members: they are not listed, and the hosts that he names get a few pings only."""

from __future__ import annotations

from gossipd.core.addresses import pack_ip
from gossipd.core.events import MEMBER_FAILED
from gossipd.core.swim.config import VERSIONS
from gossipd.core.wire.messages import Alive
from tests.sim.checkers import heard
from tests.sim.poison import VICTIM, Siege

INVENTED, PER_S, PER_PACKET = 60_000, 10_000, 20
NORMAL_S = 6.5  # in which all of a small cluster see a crash (test_scenarios.py)


def invented(first: int, count: int) -> list[Alive]:
    """Names at one host, each with a port of its own, as containers have."""
    return [
        Alive(1, f"x{number}", pack_ip(VICTIM[0]), 1024 + number % 60_000, b"", VERSIONS)
        for number in range(first, first + count)
    ]


def test_a_crash_is_noticed_as_usual_while_somebody_invents_ten_thousand_members_a_second() -> None:
    siege = Siege()
    world, start = siege.world, siege.world.now
    for packet in range(INVENTED // PER_PACKET):
        world.at(
            start + packet * PER_PACKET / PER_S,
            siege.introduces,
            invented(packet * PER_PACKET, PER_PACKET),
            f"n{packet % 3}",
        )
    crashed = start + INVENTED / PER_S - 3.0
    world.at(crashed, world.crash, "n4")
    world.run_until(crashed + 2 * NORMAL_S)
    seen = heard(world, "n4", MEMBER_FAILED, crashed)
    assert seen.keys() == {"n0", "n1", "n2", "n3"} and max(seen.values()) < NORMAL_S
    assert all(len(node.members()) == 5 for node in siege.nodes())
    siege.still_works()


def test_hosts_named_by_a_stranger_get_a_few_pings_and_nothing_else() -> None:
    siege = Siege()
    streams = siege.world.counters["stream ping"]
    sent = sum(siege.introduces(invented(first, PER_PACKET), "n0") for first in range(0, 200, PER_PACKET))
    for number in range(20):
        siege.ears.send("n1", f"event{number}")
        siege.world.run_for(3.0)
    received = sum(len(data) for to, packets in siege.sent_to.items() if to[0] == VICTIM[0] for data in packets)
    assert 0 < received < 4 * sent
    assert siege.world.counters["stream ping"] == streams
    siege.still_works()


def test_the_host_of_a_member_that_crashed_is_still_a_members() -> None:
    siege = Siege()
    siege.world.crash("n4")
    siege.world.run_for(60.0)
    hosts = {host.address[0] for host in siege.world.hosts.values()}
    assert all(siege.node(name).member_hosts() == hosts for name in ("n0", "n1"))
