"""Types the commands of a user guide on booted machines, and compares their output with the page."""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Collection, Iterator, Mapping

from tests.support.booted import RUN_S, Shell
from tests.support.pages import BLOCK, COMMAND, section_of, text_of
from tests.support.processes import wait_until

SHARED = {"/handlers.toml": ("web1", "web2", "web3"), "/web.toml": ("web1", "web2"), "/https.toml": ("web1", "web2")}
"""The block with one of these files is for each of these machines."""
SECRET = re.compile(r"/\w{26}\b")  # of an invitation
READS = (
    "cat /",
    "grep ",
    "gossipctl events --since",
    "gossipctl jobs",
    "gossipctl members",
    "gossipctl query",
    "gossipctl services",
    "gossipctl status",
    "dig ",
    "curl ",
)
"""Read-only commands, which may be repeated until they print the expected output."""
RUNS_JOB = "gossipctl jobs run"  # is not one of them
REQUESTS = "for i in "  # a loop of requests, which runs during the commands that follow it
OMITTED = "[...]"
VARIES = {
    r"\b[A-Z][a-z]{2} [ \d]\d \d\d:\d\d:\d\d": "MOMENT",
    r"\bfor (at least )?(\d+[dhms])+": "for a while",
    r"\b(at least )?(\d+[dhms])+ ago\b": "a while ago",
    r"(?<=  )in (\d+[dhms])+(?=  )": "in a while",
    r"\[\d+\]": "[PID]",
    r"\d\d:\d\d:\d\d": "TIME",
    r"(?<=\d):[3-6]\d{4}\b": ":DYNAMIC_PORT",
    r"up .*load average.*": "LOAD",
    "declared dead by .*": "WHY",
    "gossipctl: run this on .*": "",
}
WITHIN_S = 15.0
TYPING_S = 1.5  # events that follow each other more closely may be reported together


def commands(text: str, machines: Collection[str], ipv6: bool) -> Iterator[tuple[str, str, str]]:
    """Yield (machine name, command, expected output) for each command in the text."""
    if ipv6:
        text = re.sub(r"10\.47\.0\.(\d)(/\w+)", r"fd47::\1\2", text)
        text = re.sub(r"10\.47\.0\.(\d)", r"[fd47::\1]", text)
    for block in BLOCK.findall(text):
        names = next((names for file, names in SHARED.items() if file in block), None)
        for name, command, output in COMMAND.findall(block):
            for each in names or (machines if name == "each" else (name,)):
                yield each, command, output


def lines(output: str) -> list[str]:
    """Return the normalized lines of `output`. They are sorted, because members respond in any order."""
    for pattern, word in VARIES.items():
        output = re.sub(pattern, word, output)
    return sorted(" ".join(line.split()) for line in output.splitlines() if line.strip())


def show(machine: Shell, command: str, output: str, within_s: float = WITHIN_S) -> None:
    """Repeat a read-only command until it prints `output`."""
    found = [""]

    def attempt() -> bool:
        found[0] = machine.output(command)
        return lines(found[0]) == lines(output)

    wait_until(attempt, lambda: f"{machine.name}# {command}\n{found[0]}", within_s)


def follow(
    page: str, machines: Mapping[str, Shell], ipv6: bool, heading: str = "", edit: Callable[[str], str] = str
) -> None:
    """Run the commands of the page or of one section, after `edit`, and compare their output with the page."""
    text = edit(section_of(page, heading) if heading else text_of(page))
    secrets: dict[str, str] = {}  # maps each secret on the page to the real one
    following = []
    for name, command, output in commands(text, machines, ipv6):
        machine = machines[name]
        for shown, made in secrets.items():
            command = command.replace(shown, made)
        if command.startswith(READS) and not command.startswith(RUNS_JOB):
            show(machine, command, output, WITHIN_S * max(one.slowness for one in machines.values()))
        else:
            time.sleep(TYPING_S)
            if command == "gossipctl events":
                following.append((machine.start(f"{command} --count {len(lines(output))}"), output))
                continue
            if command.startswith(REQUESTS):
                following.append((machine.start(command), output))
                continue
            actual = machine.run(f"cd /root; {command}")
            secrets |= dict(zip(SECRET.findall(output), SECRET.findall(actual), strict=True))
            for shown, made in secrets.items():
                output = output.replace(shown, made)
            assert output.strip() == OMITTED or lines(actual) == lines(output), f"{name}# {command}\n{actual}"
    for process, output in following:
        actual = process.communicate(timeout=RUN_S)[0]
        assert lines(actual) == lines(output), actual
