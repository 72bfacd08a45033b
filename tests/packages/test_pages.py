"""Runs the commands of the user guides on fresh machines, and compares their output with the pages."""

from __future__ import annotations

import re
import time
from collections.abc import Iterable, Iterator

import pytest

from tests.packages.conftest import INSTALL
from tests.support.booted import Machine
from tests.support.pages import BLOCK, COMMAND, text_of
from tests.support.processes import wait_until

FOR_ALL = "handlers.toml"  # the block with this file is for each machine
SECRET = re.compile(r"/\w{26}\b")  # of an invitation
READS = ("cat /", "grep ", "gossipctl members", "gossipctl query")
"""Read-only commands, which may be repeated until they print the expected output."""
OMITTED = "[...]"
VARIES = {
    r"\b[A-Z][a-z]{2} [ \d]\d \d\d:\d\d:\d\d": "MOMENT",
    r"\bfor (\d+[dhms])+": "for a while",
    r"\[\d+\]": "[PID]",
    r"\d\d:\d\d:\d\d": "TIME",
    r"up .*load average.*": "LOAD",
    "declared dead by .*": "WHY",
    "gossipctl: run this on .*": "",
}
WITHIN_S = 15.0
KILL_INTERVAL_S = 40.0
RETURN_S = 75.0  # after a restart, files wait a minute for half of the members
FAMILIES = pytest.mark.parametrize("ipv6", [False, True], ids=["IPv4", "IPv6 only"])
TYPING_S = 1.5  # events that follow each other more closely may be reported together


def commands(page: str, names: Iterable[str], ipv6: bool) -> Iterator[tuple[str, str, str]]:
    """Yield (machine name, command, expected output) for each command on the page."""
    text = text_of(page)
    if ipv6:
        text = re.sub(r"10\.47\.0\.(\d)(/\w+)", r"fd47::\1\2", text)
        text = re.sub(r"10\.47\.0\.(\d)", r"[fd47::\1]", text)
    for block in BLOCK.findall(text):
        for name, command, output in COMMAND.findall(block):
            for each in names if FOR_ALL in block else (name,):
                yield each, command, output


def lines(output: str) -> list[str]:
    """Return the normalized lines of `output`. They are sorted, because members respond in any order."""
    for pattern, word in VARIES.items():
        output = re.sub(pattern, word, output)
    return sorted(" ".join(line.split()) for line in output.splitlines() if line.strip())


def show(machine: Machine, command: str, output: str) -> None:
    """Repeat a read-only command until it prints `output`."""
    found = [""]

    def attempt() -> bool:
        found[0] = machine.output(command)
        return lines(found[0]) == lines(output)

    wait_until(attempt, lambda: f"{machine.name}# {command}\n{found[0]}", WITHIN_S)


@FAMILIES
def test_the_first_cluster_page_is_accurate(boot, ipv6):
    follow("first-cluster.md", {machine.name: machine for machine in boot("web1", "web2", "web3", ipv6=ipv6)}, ipv6)


@FAMILIES
def test_haproxy_set_up_as_on_the_files_page_balances_while_backends_die_one_by_one(boot, ipv6):
    lb, *webs = machines = boot("lb", "web1", "web2", "web3", ipv6=ipv6)
    for machine in machines:
        machine.run(INSTALL)
    line = lb.run("systemctl enable --now haproxy; gossipctl invite --uses 3").strip().splitlines()[-1]
    for web in webs:
        web.run(line)
        web.run(
            "mkdir /srv/www; hostname >/srv/www/index.html; systemd-run -p WorkingDirectory=/srv/www "
            "python3 -m http.server --bind :: 8080"
        )
    follow("files.md", {machine.name: machine for machine in machines}, ipv6)
    url = "http://[fd47::1]/" if ipv6 else "http://10.47.0.1/"
    fetch = f"python3 -c 'import urllib.request as u; print(u.urlopen(\"{url}\").read().decode())'"

    def backends() -> list[str]:
        return re.findall(r"^ *server (\S+)", lb.run("cat /etc/haproxy/haproxy.cfg"), re.MULTILINE)

    def wait_for(*names: str) -> None:
        wait_until(lambda: backends() == [*names], lambda: f"the backends are {names}, not {backends()}", WITHIN_S)

    def served_by(*names: str) -> None:
        wait_for(*names)
        wait_until(lambda: {lb.wait(fetch, WITHIN_S).strip() for _ in range(9)} == {*names}, "reloaded", WITHIN_S)

    webs[2].run("gossipctl tags set role=web port=8080")
    served_by("web1", "web2", "web3")
    assert "haproxy" in lb.run("ps -o user= -C haproxy").split()
    next_kill = time.monotonic() + KILL_INTERVAL_S
    webs[0].power_fails()
    served_by("web2", "web3")
    time.sleep(max(next_kill - time.monotonic(), 0.0))
    webs[1].power_fails()
    served_by("web3")
    lb.run("systemctl stop haproxy; systemctl restart gossipd")  # the file follows all the same
    webs[2].run("gossipctl tags unset role")
    wait_until(lambda: not backends(), lambda: f"no dead server returns: {backends()}", RETURN_S)
    assert lb.output("systemctl is-active haproxy").strip() == "inactive"
    lb.run("systemctl start haproxy")
    webs[2].run("gossipctl tags set role=web")
    served_by("web3")


def follow(page: str, machines: dict[str, Machine], ipv6: bool) -> None:
    """Run the commands of the page, and compare their output with the page."""
    secrets: dict[str, str] = {}  # maps each secret on the page to the real one
    following = []
    for name, command, output in commands(page, machines, ipv6):
        machine = machines[name]
        for shown, made in secrets.items():
            command = command.replace(shown, made)
        if command.startswith(READS):
            show(machine, command, output)
        else:
            time.sleep(TYPING_S)
            if command == "gossipctl events":
                following.append((machine.start(f"{command} --count {len(lines(output))}"), output))
                continue
            actual = machine.run(f"cd /root; {command}")
            secrets |= dict(zip(SECRET.findall(output), SECRET.findall(actual), strict=True))
            for shown, made in secrets.items():
                output = output.replace(shown, made)
            assert output.strip() == OMITTED or lines(actual) == lines(output), f"{name}# {command}\n{actual}"
    for events, output in following:
        assert lines(events.communicate(timeout=10)[0]) == lines(output)
