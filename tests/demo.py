"""The demo that `make demo` runs, in about ten seconds.

Three daemons form a cluster, run scripts for an event, and respond to a query. Then one is killed and comes back, and
one leaves.

The demo uses its own loopback addresses and one temporary directory, and does not need root. No process is left behind,
even after Ctrl-C, a failure, or if this program is killed. The exit status is 0 if every step worked, 1 if a step
failed, and 130 after Ctrl-C.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from pathlib import Path

from gossipd.client.blocking import ClientError
from tests.support.processes import GOSSIPCTL, ROOT, WAIT_S, Agent, Gossipd, Lab, alive, wait_until, wait_until_all_see

# Each step waits for a condition, and this deadline only ends a step that hangs, so it allows for a busy machine. The
# simulator checks how quickly the protocol reacts (tests/sim/test_scenarios.py).
STEP_S = WAIT_S
INTERRUPTED = 130  # The exit status by which shells report SIGINT.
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
STATUS_COLORS = {"failed": RED, "left": YELLOW, "alive": GREEN}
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


def gossipctl(agent: Gossipd, *words: str) -> None:
    """Run gossipctl against `agent`, and print the command line and its output."""
    say("$ gossipctl " + " ".join(words), DIM)
    environment = {**os.environ, "GOSSIPCTL_RPC": str(agent.socket)}
    done = subprocess.run(
        [*GOSSIPCTL, *words], env=environment, cwd=ROOT, text=True, stdout=subprocess.PIPE, timeout=STEP_S
    )
    for line in done.stdout.splitlines():
        say(line, next((color for word, color in STATUS_COLORS.items() if word in line.split()), ""))
    assert done.returncode == 0, f"gossipctl {' '.join(words)}: exit status {done.returncode}"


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
        lab.gossipd(name, tags={"role": role}, options=handlers)
        for name, role in (("ana", "web"), ("bea", "web"), ("cal", "db"))
    )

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

    headline("An event runs a script on every node")
    say("script for 'deploy': echo \"$SERF_SELF_NAME deploys $(cat)\"", DIM)
    gossipctl(ana, "event", "deploy", "v1.2")
    for line in wait_for_handler_output(work, 3):
        say(line, GREEN)

    headline("A query collects the output of a script from every node")
    say("script for 'role': echo \"$SERF_TAG_ROLE server $SERF_SELF_NAME\"", DIM)
    gossipctl(bea, "query", "role")

    headline("cal crashes (kill -9), and the others detect it")
    killed = crash(cal)
    show_failure_detection(cal, [ana, bea], killed)
    gossipctl(bea, "members")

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


def main() -> int:
    signal.signal(signal.SIGTERM, signal.default_int_handler)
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
