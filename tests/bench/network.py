"""The benchmark's own network namespace, in which it counts packets and drops them.

Packets are dropped on arrival. A rule for outgoing packets would make the sender's system call fail with EPERM, which
no real network does.

A partition needs a second namespace, because all TCP connections within one come from 127.0.0.1, whoever opens them.
"""

from __future__ import annotations

import ctypes
import os
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass
from pathlib import Path

from tests.support.netns import Namespace
from tests.support.processes import GOSSIP_PORT, Place
from tests.support.require import find_program

_CLONE_NEWUSER = 0x10000000
_CLONE_NEWNET = 0x40000000
_libc = ctypes.CDLL(None, use_errno=True)
_LINK = "trunk"
_GOSSIP = [
    ("-p", protocol, end, str(GOSSIP_PORT))
    for protocol, end in (("udp", "--dport"), ("tcp", "--dport"), ("tcp", "--sport"))
]


@dataclass(frozen=True, slots=True)
class Side:
    """One of the two namespaces, with the first two bytes of the loopback addresses that are routed to it."""

    place: Place
    prefix: str

    def host(self, number: int) -> str:
        """Return the address for the agent with this number."""
        return f"{self.prefix}.{1 + number // 250}.{1 + number % 250}"


class OwnNetwork:
    """Moves this process into a new network namespace for good. Raises OSError if the kernel does not allow it.

    Only an instance can add firewall rules, so they never reach the machine's own firewall.
    """

    def __init__(self) -> None:
        if _libc.unshare(_CLONE_NEWNET) != 0:
            _unshare_without_root()
        _run("ip", "link", "set", "lo", "up")
        far = Namespace()
        self.sides = Side(nullcontext, "127.1"), Side(far.inside, "127.2")
        _run("ip", "link", "add", _LINK, "type", "veth", "peer", _LINK, "netns", f"/proc/{os.getpid()}/fd/{far.fd}")
        for side, other in zip(self.sides, reversed(self.sides), strict=True):
            with side.place():
                Path(f"/proc/sys/net/ipv4/conf/{_LINK}/route_localnet").write_text("1")
                _run("ip", "address", "add", f"{side.prefix}.0.1", "dev", _LINK, "scope", "global")
                _run("ip", "link", "set", _LINK, "up")
                _run("ip", "route", "add", f"{other.prefix}.0.0/16", "dev", _LINK, "table", "local")

    def udp_packets(self) -> int:
        """Return the number of UDP packets sent so far on the first side."""
        lines = Path("/proc/self/net/snmp").read_text().splitlines()
        names, values = (line.split() for line in lines if line.startswith("Udp:"))
        return int(values[names.index("OutDatagrams")])

    def losing(self, share: float) -> AbstractContextManager[None]:
        """Drop this share of the UDP and TCP packets between the agents. RPC connections lose nothing."""
        chance = ("-m", "statistic", "--mode", "random", "--probability", str(share))
        return self._dropping(*((*match, *chance) for match in _GOSSIP))

    def silencing(self, *hosts: str) -> AbstractContextManager[None]:
        """Drop all packets to and from `hosts`, so that not even an ICMP error or a TCP reset comes back."""
        return self._dropping(*((end, host) for host in hosts for end in ("-d", "-s")))

    def partitioned(self) -> AbstractContextManager[None]:
        """Drop the agents' packets between the two sides. RPC connections lose nothing."""
        return self._dropping(*(("-i", _LINK, *match) for match in _GOSSIP))

    @contextmanager
    def _dropping(self, *matches: Sequence[str]) -> Iterator[None]:
        self._set_rules(matches)
        try:
            yield
        finally:
            self._set_rules(())

    def _set_rules(self, matches: Sequence[Sequence[str]]) -> None:
        """Replace all rules of each side in one step, so that an outage begins and ends for all agents together."""
        rules = "".join(f"-A INPUT {' '.join(match)} -j DROP\n" for match in matches)
        for side in self.sides:
            with side.place():
                _run("iptables-restore", stdin=f"*filter\n{rules}COMMIT\n")


def _unshare_without_root() -> None:
    """Create the network namespace together with a user namespace, in which this user is root."""
    files = {"setgroups": "deny", "uid_map": f"0 {os.geteuid()} 1", "gid_map": f"0 {os.getegid()} 1"}
    if _libc.unshare(_CLONE_NEWUSER | _CLONE_NEWNET) != 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    for name, text in files.items():
        Path("/proc/self", name).write_text(text)


def _run(program: str, *arguments: str, stdin: str = "") -> None:
    subprocess.run([find_program(program) or program, *arguments], input=stdin, text=True, check=True)
