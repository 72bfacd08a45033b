"""Bad input costs a running daemon little memory, and does not keep it from replying to other clients.

tests/unit/core/wire and tests/fuzz cover which input is refused, and why.
"""

from __future__ import annotations

import socket
import struct
from contextlib import ExitStack, suppress

import pytest

from gossipd.core.wire.messages import HAS_CRC, PUSH_PULL, USER
from gossipd.core.wire.packet import wrap_compressed
from tests.support.processes import GOSSIP_PORT, Lab, wait_until

pytestmark = pytest.mark.slow

MB = 1 << 20
# The CPU time that the daemon may spend on the bad input before it replies to `members`.
REPLY_CPU_S = 2.0
STREAM_S = 2.0  # tcp_timeout of the daemons here
GROWTH_BYTES = 64 * MB  # streams may hold 48 MB
PEAK_BYTES = 128 * MB  # while streams are being read: 48 MB of them, and copies for a moment
RSS_BYTES_MAX = 200 * MB


class Target:
    """A daemon under attack, and an honest peer of it."""

    def __init__(self, lab: Lab) -> None:
        settings = {"swim": {"tcp_timeout": f"{STREAM_S:g}s"}}
        self.agent, self.peer = (lab.gossipd(name, settings=settings) for name in ("target", "peer"))
        lab.start_cluster(self.agent, self.peer)
        self.gossip = self.agent.host, GOSSIP_PORT
        self.rss_bytes = self.agent.rss_bytes()

    def check_replies(self) -> None:
        """Check that the daemon replies to a request without first working through the bad input."""
        cpu_before_s = self.agent.cpu_s()
        assert self.agent.statuses() == {"target": "alive", "peer": "alive"}
        assert self.agent.cpu_s() - cpu_before_s < REPLY_CPU_S

    def refused(self) -> dict[str, int]:
        return {reason: int(count) for reason, count in self.agent.stats()["gossipd"].items() if count.isdigit()}


@pytest.fixture
def target(lab: Lab) -> Target:
    return Target(lab)


def test_the_daemon_replies_during_a_flood_of_datagrams(target):
    data = bytes([HAS_CRC]) + bytes(1000)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:

        def flood() -> int:
            """Send a burst, and return how many datagrams the daemon has refused so far."""
            for _ in range(2000):
                sock.sendto(data, target.gossip)
            target.check_replies()
            return target.refused().get("bad crc", 0)

        for _ in range(10):
            flood()
        # The kernel drops most of a burst if the daemon gets no CPU time during it.
        wait_until(lambda: flood() >= 2000, "the daemon has refused 2000 datagrams")


def test_large_streams_that_never_end_share_a_bounded_memory(target):
    """Sixteen times 15 MB of what claims to be a user state of 20 MB."""
    header = bytes([PUSH_PULL]) + b"\x83\xa4Join\xc2\xa5Nodes\x00\xacUserStateLen" + struct.pack(">BI", 0xCE, 20 * MB)
    chunk = bytes(MB)
    with ExitStack() as stack:
        socks = [stack.enter_context(socket.create_connection(target.gossip, timeout=STREAM_S)) for _ in range(16)]
        for sock in socks:
            sock.sendall(header)
        for _ in range(15):
            for sock in socks:
                with suppress(OSError):
                    sock.sendall(chunk)
            assert target.agent.rss_bytes() < target.rss_bytes + PEAK_BYTES
            target.check_replies()
    wait_until(lambda: target.agent.rss_bytes() < target.rss_bytes + GROWTH_BYTES, "the memory is free again")


def test_small_streams_that_expand_share_a_bounded_memory(target):
    """A hundred times 8 KB, each of which becomes 8 MB."""
    bomb = wrap_compressed(bytes([USER]) + b"\x81\xaaUserMsgLen" + struct.pack(">BI", 0xCE, 8 * MB) + bytes(8 * MB))
    peaks = [0]

    def all_are_refused() -> bool:
        peaks.append(target.agent.rss_bytes())
        return sum(target.refused().values()) >= 100

    with ExitStack() as stack:
        for number in range(100):
            sock = stack.enter_context(socket.socket())
            sock.bind((f"127.{number % 5}.0.9", 0))
            sock.connect(target.gossip)
            sock.sendall(bomb)
        wait_until(all_are_refused, "all streams are over")
    assert max(peaks) < RSS_BYTES_MAX, f"{max(peaks) / MB:.0f} MB"
    assert target.refused()["stream displaced"] > 0
