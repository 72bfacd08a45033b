"""The benchmark's own network namespace, in which it counts packets and drops them.

Packets are dropped on arrival. A rule for outgoing packets would make the sender's system call fail with EPERM, which
no real network does.
"""

from __future__ import annotations

import ctypes
import os
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from pathlib import Path

from tests.support.processes import GOSSIP_PORT
from tests.support.require import find_program

_CLONE_NEWUSER = 0x10000000
_CLONE_NEWNET = 0x40000000
_libc = ctypes.CDLL(None, use_errno=True)


class OwnNetwork:
    """Moves this process into a new network namespace for good. Raises OSError if the kernel does not allow it.

    Only an instance can add firewall rules, so they never reach the machine's own firewall.
    """

    def __init__(self) -> None:
        if _libc.unshare(_CLONE_NEWNET) != 0:
            _unshare_without_root()
        _run("ip", "link", "set", "lo", "up")

    def udp_packets(self) -> int:
        """Return the number of UDP packets sent so far."""
        lines = Path("/proc/self/net/snmp").read_text().splitlines()
        names, values = (line.split() for line in lines if line.startswith("Udp:"))
        return int(values[names.index("OutDatagrams")])

    def losing(self, share: float) -> AbstractContextManager[None]:
        """Drop this share of the UDP and TCP packets between the agents. RPC connections lose nothing."""
        chance = ("-m", "statistic", "--mode", "random", "--probability", str(share))
        ports = (("udp", "--dport"), ("tcp", "--dport"), ("tcp", "--sport"))
        return self._dropping(*(("-p", protocol, end, str(GOSSIP_PORT), *chance) for protocol, end in ports))

    def silencing(self, host: str) -> AbstractContextManager[None]:
        """Drop all packets to and from `host`, so that not even an ICMP error or a TCP reset comes back."""
        return self._dropping(("-d", host), ("-s", host))

    @contextmanager
    def _dropping(self, *matches: Sequence[str]) -> Iterator[None]:
        with ExitStack() as rules:
            for match in matches:
                _run("iptables", "-A", "INPUT", *match, "-j", "DROP")
                rules.callback(_run, "iptables", "-D", "INPUT", *match, "-j", "DROP")
            yield


def _unshare_without_root() -> None:
    """Create the network namespace together with a user namespace, in which this user is root."""
    files = {"setgroups": "deny", "uid_map": f"0 {os.geteuid()} 1", "gid_map": f"0 {os.getegid()} 1"}
    if _libc.unshare(_CLONE_NEWUSER | _CLONE_NEWNET) != 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    for name, text in files.items():
        Path("/proc/self", name).write_text(text)


def _run(program: str, *arguments: str) -> None:
    subprocess.run([find_program(program) or program, *arguments], check=True)
