"""Tests that rejected input leaks no memory. Up to version 1.2.0, msgpack leaks partial results when it fails.

Each kind of input runs in its own process, so that nothing else affects the RSS: `python -m tests.unit.core.test_leaks
KIND`.
"""

from __future__ import annotations

import resource
import subprocess
import sys
from collections.abc import Callable
from itertools import cycle, islice
from random import Random

import pytest

from gossipd.core.node import Node, NodeConfig
from gossipd.core.serf.config import SerfConfig
from gossipd.core.swim.config import SwimConfig
from gossipd.errors import WireError
from tests.support.require import ROOT
from tests.unit.daemon.rpc.fakes import Client, FakeBackend

pytestmark = [pytest.mark.slow, pytest.mark.library]

REFUSALS = 100_000
GROWTH_KB_MAX = 8 * 1024  # Leaking the 1000 bytes of each input would add 100 MB.
CPU_S_MAX = 120  # This ends an endless loop. Unlike a limit on wall time, it does not depend on the machine's load.
WARM_UP = 5000
STRING = b"\xda\x03\xe8" + b"x" * 1000
BODIES = {
    "an array that ends early": b"\x81\xa4Node\x93" + STRING,
    "a value that is missing": b"\x81" + STRING,
    "an array as a key": b"\x82\xa4Node" + STRING + b"\x91\x01\x02",
    "an array that is too long": b"\x82\xa4Node" + STRING + b"\xa4Node\xdc\x01\x01" + b"\x01" * 0x101,
    "a map with an array as a key within an array": b"\x81\xa4Node\x92" + STRING + b"\x81\x91\x01\x02",
    "a time of one byte within an array": b"\x81\xa4Node\x92" + STRING + b"\xd4\xff\x00",
}
SOURCE = ("192.0.2.1", 7946)


def a_node() -> Node:
    return Node(NodeConfig(SwimConfig("t", bytes([192, 0, 2, 9]), 7946), SerfConfig()), Random(1), bytes)


def by_datagram() -> Callable[[bytes], bool]:
    """Return a function that sends a body in a packet, and returns True if the node rejects it."""
    node, kinds = a_node(), cycle((b"\x04", b"\x08\x01"))  # alive, and Serf's join intent
    return lambda body: bool(node.receive_datagram(next(kinds) + body, SOURCE, 0.0))


def by_stream() -> Callable[[bytes], bool]:
    """Return a function that sends a body as the only entry of a push/pull, and returns True if it is rejected."""
    node = a_node()

    def refuses(body: bytes) -> bool:
        decoder = node.stream_decoder(dialled=False)
        try:
            decoder.feed(b"\x06\x81\xa5Nodes\x01" + body.replace(b"Node", b"Name"))
            while decoder.advance():
                pass
            decoder.eof()
        except WireError:
            return True
        finally:
            decoder.close()
        return False

    return refuses


def by_rpc() -> Callable[[bytes], bool]:
    """Return a function that sends a body as an unauthenticated RPC client, and returns True if it has no effect."""
    backend = FakeBackend()

    def refuses(body: bytes) -> bool:
        client = Client(backend, handshake=False, auth_key="secret")
        client.send_bytes(body)
        refused = client.session.closed or client.session.wants_input  # The rest is never sent.
        client.session.close()
        return refused and not backend.commands

    return refuses


KINDS = {"datagram": by_datagram, "stream": by_stream, "rpc": by_rpc}


def rss_kb() -> int:
    with open("/proc/self/status") as status:
        return next(int(line.split()[1]) for line in status if line.startswith("VmRSS:"))


def growth_kb(refuses: Callable[[bytes], bool]) -> int:
    """Return the growth of this process's RSS while it rejects REFUSALS inputs, after a warm-up."""
    inputs = cycle(BODIES.values())
    before = 0
    for count in (WARM_UP, REFUSALS):
        before = rss_kb()
        assert all(map(refuses, islice(inputs, count)))
    return rss_kb() - before


@pytest.mark.parametrize("kind", KINDS)
def test_a_hundred_thousand_refused_inputs_leave_no_memory_behind(kind: str) -> None:
    done = subprocess.run(
        [sys.executable, "-m", "tests.unit.core.test_leaks", kind],
        cwd=ROOT,
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0, done.stderr
    assert int(done.stdout) < GROWTH_KB_MAX


if __name__ == "__main__":
    resource.setrlimit(resource.RLIMIT_CPU, (CPU_S_MAX, CPU_S_MAX))
    print(growth_kb(KINDS[sys.argv[1]]()))
