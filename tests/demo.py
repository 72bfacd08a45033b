"""The demo that `make demo` runs, in about ten seconds.

Three daemons form a cluster, announce a service in DNS, and run scripts for an event, a query and a signed command.
Then one is killed and comes back, and one leaves.

The demo uses its own loopback addresses and one temporary directory, and does not need root. No process is left behind,
even after Ctrl-C, a failure, or if this program is killed. The exit status is 0 if every step worked, 1 if a step
failed, and 130 after Ctrl-C.
"""

from __future__ import annotations

import os
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import time
from functools import partial
from pathlib import Path
from unittest.mock import patch

import dns.message
import dns.query

from gossipd.client.blocking import ClientError
from gossipd.config.daemon_settings import DNS_PORT
from gossipd.ctl.text.output import Exit
from tests.support.processes import GOSSIPCTL, WAIT_S, Agent, Gossipd, Lab, alive, wait_until, wait_until_all_see
from tests.support.terminal import run_on_terminal

# Each step waits for a condition, and this deadline only ends a step that hangs, so it allows for a busy machine. The
# simulator checks how quickly the protocol reacts (tests/sim/test_scenarios.py).
STEP_S = WAIT_S
INTERRUPTED = 130  # The exit status by which shells report SIGINT.
COLUMNS = 90  # The width of the terminal that gossipctl gets, which fits the picture in the README.
WEB_NAME = "web.service.internal"
FIRST_CLUSTER = """\
. .venv/bin/activate
gossipd --node ana --bind 127.0.0.2 &
gossipd --node bea --bind 127.0.0.3 --join 127.0.0.2 --rpc-socket /tmp/bea.sock &
sleep 2
gossipctl members
"""
# ANSI color codes.
BOLD = "1"
DIM = "2"
RED = "31"
GREEN = "32"
YELLOW = "33"
STATUS_COLORS = {"failed": RED, "left": YELLOW, "alive": GREEN, "up": GREEN, "ok": GREEN}
COLORS = bool(os.environ.get("FORCE_COLOR")) or (
    sys.stdout.isatty() and not os.environ.get("NO_COLOR") and os.environ.get("TERM") != "dumb"
)


def colored(text: str, color: str) -> str:
    return f"\x1b[{color}m{text}\x1b[0m" if COLORS else text


def say(text: str, color: str = "") -> None:
    """Print an indented line, optionally in color."""
    print(f"  {colored(text, color) if color else text}", flush=True)


def headline(text: str) -> None:
    print(f"\n{colored('== ' + text, BOLD)}", flush=True)


def gossipctl(agent: Gossipd, *words: str, expected_status: int = Exit.OK) -> None:
    """Run gossipctl against `agent`, and print the command line and its output."""
    say("$ gossipctl " + shlex.join(words), DIM)
    key = agent.config.with_name("key")
    environment = {"GOSSIPCTL_RPC": str(agent.socket), "GOSSIPCTL_KEY": str(key), "SSH_AUTH_SOCK": ""}
    screen = run_on_terminal([*GOSSIPCTL, *words], COLUMNS, environment=environment)
    for line in screen.lines:
        say(line, next((color for word, color in STATUS_COLORS.items() if word in line.split()), ""))
    assert screen.status == expected_status, f"gossipctl {' '.join(words)}: exit status {screen.status}"


def add_node(lab: Lab, name: str, role: str, options: list[str]) -> Gossipd:
    """Add a daemon with a state directory, in which it records the signatures that it has used."""
    state = lab.directory / name
    state.mkdir()
    place = partial(patch.dict, os.environ, STATE_DIRECTORY=str(state))
    return lab.gossipd(name, place=place, tags={"role": role}, options=options)


def configure(agent: Gossipd, settings: str) -> None:
    with agent.config.open("a") as file:
        file.write(settings)


def allow_commands(agents: list[Gossipd], key: Path) -> bool:
    """Generate an SSH key, and let the agents run the commands that it signs. Return False without ssh-keygen."""
    if not shutil.which("ssh-keygen"):
        return False
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key], check=True, timeout=STEP_S)
    for agent in agents:
        configure(agent, f"[[handler]]\non = ['query:exec']\nrun = 'eval \"$(cat)\"'\nsigners = '{key}.pub'\n")
    return True


def wait_until_used(resolver: Gossipd, servers: list[Gossipd]) -> None:
    """Wait until `resolver` lists exactly these servers as up, and then print the answer of its name server."""

    def are_up() -> bool:
        with resolver.client() as client:
            up = [instance.member for instance in client.services("web") if instance.state == "up"]
        return up == [server.name for server in servers]

    def look_up() -> list[str]:
        response = dns.query.tcp(dns.message.make_query(WEB_NAME, "A"), resolver.host, STEP_S, DNS_PORT)
        return sorted(record.to_text() for records in response.answer for record in records)

    hosts = sorted(server.host for server in servers)
    wait_until(lambda: are_up() and look_up() == hosts, f"{WEB_NAME} is {hosts}", STEP_S)
    say(f"{resolver.name}'s name server resolves {WEB_NAME} to {' and '.join(hosts)}", GREEN)


def run_steps(lab: Lab) -> None:
    """Run all steps of the demo. Raises AssertionError if one does not have the expected result."""
    started = time.monotonic()
    work = lab.directory / "work"
    handlers = [
        "--event-handler",
        f'user:deploy=echo "$SERF_SELF_NAME deploys $(cat)" >> {work}',
        "--event-handler",
        'query:role=echo "$SERF_TAG_ROLE server $SERF_SELF_NAME"',
    ]
    ana, bea, cal = (
        add_node(lab, name, role, handlers) for name, role in (("ana", "lb"), ("bea", "web"), ("cal", "web"))
    )
    configure(ana, f"[dns]\nbind = '{ana.host}'\n")
    for agent in (bea, cal):
        # A listening socket stands in for a web server. The check only connects to it.
        server = lab.keep(socket.create_server((agent.host, 0), backlog=socket.SOMAXCONN))
        configure(agent, f"[[service]]\nname = 'web'\nport = {server.getsockname()[1]}\n")
    can_sign = allow_commands([ana, bea, cal], lab.directory / "key")

    headline("Three daemons start; bea and cal join ana")
    ana.start()
    bea.launch([ana.gossip])
    cal.launch([ana.gossip])
    for agent in (ana, bea, cal):
        agent.ready()
        say(f"{agent.name} listens at {agent.gossip}, process {agent.pid}")
    wait_until_all_see([ana, bea, cal], alive([ana, bea, cal]), STEP_S)
    say("each of them lists all three", GREEN)
    gossipctl(ana, "members")

    headline("bea and cal check their service, and every node knows where it is up")
    wait_until_used(ana, [bea, cal])
    gossipctl(ana, "services")

    headline("An event runs a script on every node")
    say("script for 'deploy': echo \"$SERF_SELF_NAME deploys $(cat)\"", DIM)
    gossipctl(ana, "event", "deploy", "v1.2")
    for line in wait_for_handler_output(work, 3):
        say(line, GREEN)

    headline("A query collects the output of a script from every node")
    say("script for 'role': echo \"$SERF_TAG_ROLE server $SERF_SELF_NAME\"", DIM)
    gossipctl(bea, "query", "role")

    headline("A command runs on the nodes that accept its SSH signature")
    if can_sign:
        gossipctl(ana, "exec", "--tag", "role=web", "--", "uname", "-s")
    else:
        say("this step needs ssh-keygen, which is not installed", YELLOW)

    headline("cal crashes (kill -9), and the others detect it")
    killed = crash(cal)
    show_failure_detection(cal, [ana, bea], killed)
    wait_until_used(ana, [bea])
    gossipctl(ana, "status", expected_status=Exit.PARTIAL)

    headline("cal starts again")
    cal.start([ana.gossip])
    wait_until_all_see([ana, bea, cal], alive([ana, bea, cal]), STEP_S)
    say("each of them lists all three as alive again", GREEN)

    headline("bea leaves: its status is 'left', not 'failed'")
    gossipctl(bea, "leave")
    assert bea.wait_for_exit(STEP_S) == 0, "bea did not exit with status 0"
    wait_until_all_see([ana, cal], {**alive([ana, cal]), "bea": "left"}, STEP_S)
    gossipctl(ana, "members")

    headline("The others leave, too")
    for agent in (ana, cal):
        agent.signal(signal.SIGINT)
    assert [agent.wait_for_exit(STEP_S) for agent in (ana, cal)] == [0, 0], (
        "ana and cal did not both exit with status 0"
    )
    say(f"done in {time.monotonic() - started:.0f} s, nothing is left running", GREEN)

    headline("Next: start two nodes yourself, in this directory")
    for line in FIRST_CLUSTER.splitlines():
        say(line)
    say("Then try: gossipctl events, gossipctl --help, gossipctl leave", DIM)


def wait_for_handler_output(path: Path, count: int) -> list[str]:
    """Wait until the handlers have written `count` lines to `path`, and return the lines sorted."""
    wait_until(lambda: path.exists() and path.read_text().count("\n") == count, "the handlers have run", STEP_S)
    return sorted(path.read_text().splitlines())


def crash(agent: Agent) -> float:
    """Kill the agent, and return the time of the kill in monotonic seconds."""
    moment = time.monotonic()
    agent.kill()
    return moment


def show_failure_detection(lost: Agent, others: list[Gossipd], killed: float) -> None:
    """Wait until all of `others` list `lost` as failed, and print each step of the detection with its delay."""
    waiting = list(others)
    suspected = False
    while waiting:
        for agent in list(waiting):
            member = agent.members()[lost.name]
            after = f"after {time.monotonic() - killed:.1f} s"
            if member.state == "suspect" and not suspected:
                suspected = True
                say(f"{agent.name} suspects {lost.name} {after}: {member.reason}", YELLOW)
            if member.status == "failed":
                waiting.remove(agent)
                say(f"{agent.name} sees {lost.name} as failed {after}: {member.reason}", RED)
        assert time.monotonic() < killed + STEP_S, f"{waiting} did not detect the crash"
        time.sleep(0.02)


def repeat_interrupt(ignored) -> None:
    """Raise an interrupt again if Python has ignored it, as it does in a destructor or a hook around fork()."""
    if ignored.exc_type is KeyboardInterrupt:
        signal.setitimer(signal.ITIMER_REAL, 0.01)
    else:
        sys.__unraisablehook__(ignored)


def main() -> int:
    for number in (signal.SIGTERM, signal.SIGALRM):
        signal.signal(number, signal.default_int_handler)
    sys.unraisablehook = repeat_interrupt
    with Lab() as lab:
        try:
            run_steps(lab)
            return 0
        except KeyboardInterrupt:
            print("\nstopped", file=sys.stderr)
            return INTERRUPTED
        except (AssertionError, ClientError, OSError, subprocess.SubprocessError) as error:
            print(f"\n{colored('the demo failed', RED)}: {error}", file=sys.stderr)
            for title, text in lab.logs():
                print(f"\n--- {title}\n{text}", file=sys.stderr)
            return 1


if __name__ == "__main__":
    sys.exit(main())
