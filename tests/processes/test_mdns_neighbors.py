"""gossipd shares port 5353 with the host's own responders: real avahi and systemd-resolved, started before or after."""

from __future__ import annotations

import re
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from gossipd.core.dns.codec import AAAA, PTR, A, Question
from gossipd.core.mdns.messages import Packet, Record, decode, encode
from gossipd.core.mdns.service import ServiceRecords
from tests.support.bridge import FIND_S, GROUP, GROUP_V6, Bridge, seen
from tests.support.processes import ROOT, spawn, wait_until, wait_until_all_alive
from tests.support.require import need_program

pytestmark = pytest.mark.slow

AVAHI, RESOLVED = ROOT / ".venv/avahi", ROOT / ".venv/resolved"
NAME = (b"neighbor", b"local")  # the name that both responders answer for


@contextmanager
def neighbor(net: Bridge, at: str, user: str, setup: str, program: str, libraries: list[Path]) -> Iterator[None]:
    """Run a system daemon on the host, with its own /run, host name and `user`."""
    directory = net.lab.directory
    users, groups = directory / "passwd", directory / "group"
    users.write_text(f"root:x:0:0::/:/bin/sh\n{user}:x:998:998::/:/bin/sh\n")
    groups.write_text(f"root:x:0:\n{user}:x:998:\n")
    run = (
        f"mount -t tmpfs none /run && mount --bind {users} /etc/passwd && mount --bind {groups} /etc/group "
        f"&& hostname {NAME[0].decode()} && {setup} "
        f"&& export LD_LIBRARY_PATH={':'.join(map(str, libraries))} && exec {program}"
    )
    process = spawn(["unshare", "--mount", "--uts", "sh", "-ec", run], directory / "neighbor.log", net[at].inside)
    try:
        yield
        assert process.poll() is None, "it still runs"
    finally:
        process.kill()
        process.wait()


def avahi(net: Bridge, at: str):
    program = need_program("avahi-daemon", "discovery beside avahi")
    config = net.lab.directory / "avahi.conf"
    config.write_text("[server]\nenable-dbus=no\nallow-interfaces=eth0\n")
    return neighbor(
        net,
        at,
        "avahi",
        "mkdir /run/avahi-daemon",
        f"{program} --no-drop-root --no-chroot --no-rlimits -f {config}",
        list((AVAHI / "usr/lib").glob("*-linux-*")),
    )


def resolved(net: Bridge, at: str):
    """Run systemd-resolved with multicast DNS on eth0, as networkd would configure it."""
    program = need_program("systemd-resolved", "discovery beside systemd-resolved")
    config = net.lab.directory / "resolved.conf"
    config.write_text("[Resolve]\nMulticastDNS=yes\nLLMNR=no\nDNSStubListener=no\n")
    with net[at].inside():
        index = socket.if_nametoindex("eth0")
    setup = (
        "mkdir -p /run/systemd/resolved.conf.d /run/systemd/resolve/netif "
        f"&& cp {config} /run/systemd/resolved.conf.d/test.conf "
        f"&& echo MDNS=yes >/run/systemd/resolve/netif/{index} && chown -R 998:998 /run/systemd/resolve "
        "&& export SYSTEMD_LOG_LEVEL=debug SYSTEMD_LOG_TARGET=console"
    )
    return neighbor(net, at, "systemd-resolve", setup, program, list((RESOLVED / "usr/lib").glob("*-linux-*/systemd")))


def ask(net: Bridge, at: str, question: Question, v6: bool = False) -> list[Record]:
    """Send a query, and return the unicast responses that arrive within a second."""
    with net[at].inside(), socket.socket(socket.AF_INET6 if v6 else socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.settimeout(1.0)
        index = socket.if_nametoindex("eth0")
        sock.sendto(encode(Packet(questions=[question])), (GROUP_V6, 5353, 0, index) if v6 else GROUP)
        with suppress(TimeoutError):
            return decode(sock.recv(9000)).records
    return []


def sharers(net: Bridge, at: str) -> set[str]:
    """Return the programs that have bound port 5353 on the host."""
    with net[at].inside():
        lines = subprocess.run(["ss", "-Hlunp", "sport = :5353"], capture_output=True, text=True, check=True).stdout
    return {part.split('"')[1] for part in lines.split() if part.startswith('users:(("')}


@pytest.mark.parametrize("first", ["neighbor", "gossipd"])
@pytest.mark.parametrize("program", [avahi, resolved])
def test_gossipd_shares_the_mdns_port_with_another_responder(lab, program, first):
    def it_answers(v6: bool = False) -> bool:
        found = ask(net, "b", Question(NAME, AAAA if v6 else A), v6)
        return bool(found) and all(record.name == NAME for record in found)

    net = Bridge(lab, "ab")
    g1, g2 = net.gossipd("g1", "a"), net.gossipd("g2", "b")
    if first == "gossipd":
        g1.start()
        wait_until(lambda: sharers(net, "a"), "gossipd listens", FIND_S)
    with program(net, "a"):
        wait_until(it_answers, "it answers", FIND_S)
        if first == "neighbor":
            g1.start()
        g2.start()
        wait_until_all_alive(g1, g2)
        assert len(sharers(net, "a")) == 2
        wait_until(lambda: list(seen(g1)) == ["g2"] and list(seen(g2)) == ["g1"], "they have heard each other", FIND_S)
        wait_until(it_answers, "it still answers", FIND_S)
        wait_until(lambda: it_answers(v6=True), "and by IPv6", FIND_S)
        for v6 in (False, True):
            wait_until(
                lambda v6=v6: ask(net, "b", Question(ServiceRecords("app", "g1", ("10.47.0.1", 7946)).name, PTR), v6),
                "gossipd answers",
                FIND_S,
            )
        log = (net.lab.directory / "neighbor.log").read_text()
        assert not re.search(r"(?i)(detected|found|name) conflict|neighbor-?2", log)
