"""Serf's best-known use: a join script and a leave script that edit one file, while members flap.

The file must be right at the end, although the balancer's own daemon is restarted and killed meanwhile.
"""

from __future__ import annotations

import json
import random
import signal
import time
from collections.abc import Iterable
from contextlib import nullcontext

import pytest

from tests.support.processes import Agent, Lab, Serf, free_host, wait_until
from tests.support.require import ROUNDS
from tests.support.slow import sized
from tests.support.transcripts import SERF

pytestmark = pytest.mark.slow

MEMBERS = 5
FLAP_S, SETTLED_S = 8.0, 120.0
JOINED = r"""while read -r name addr role rest; do [ "$role" = web ] || continue
sed -i "/^server $name /d" {file}; echo "server $name $addr" >>{file}; done"""
GONE = """while read -r name rest; do sleep 0.02; sed -i "/^server $name /d" {file}; done"""


class SerfByName(Serf):
    """gossipd's implementation of `serf agent`."""

    def argv(self, join: Iterable[str]) -> list[str]:
        return [*SERF, *super().argv(join)[1:]]


def balancer(lab: Lab, kind: str) -> Agent:
    """Set up the balancer's agent with the two scripts, configured in the syntax of this kind of agent."""
    snapshot = str(lab.directory / "snapshot")
    scripts = {
        events: script.replace("{file}", str(lab.directory / "backends"))
        for events, script in (("member-join", JOINED), ("member-leave,member-failed", GONE))
    }
    if kind == "gossipd":
        agent = lab.gossipd("lb", settings={"network": {"profile": "local"}, "snapshot": {"path": snapshot}})
        with agent.config.open("a") as config:
            for events, script in scripts.items():
                config.write(
                    f'[[handler]]\non = {json.dumps(events.split(","))}\nqueue = "balancer"\n'
                    f"run = {json.dumps(script)}\n"
                )
        return agent
    options = ["-profile=local", f"-snapshot={snapshot}"]
    options += [f"-event-handler={events}={script}" for events, script in scripts.items()]
    lab.agents["lb"] = SerfByName("lb", free_host(), lab.directory, nullcontext, "", options=options)
    return lab.agents["lb"]


def change(rng: random.Random, webs: list[Agent], lb: Agent) -> None:
    web = rng.choice(webs)
    if not web.running:
        web.launch([lb.gossip])
    else:
        web.signal(rng.choice((signal.SIGKILL, signal.SIGTERM)))
        web.wait_for_exit()


@pytest.mark.parametrize("seed", range(1, 1 + ROUNDS))
@pytest.mark.parametrize("kind", sized(["gossipd"], ["gossipd", "serf agent"]))
def test_the_file_of_a_load_balancer_is_right_after_its_members_flapped(lab, kind, seed):
    rng = random.Random(seed)
    file = lab.directory / "backends"
    file.touch()
    lb = balancer(lab, kind)
    lb.start()
    webs = [
        lab.gossipd(
            f"web{number}",
            tags={"role": "web"},
            settings={"network": {"profile": "local"}, "leave": {"on_terminate": True}},
        )
        for number in range(MEMBERS)
    ]
    for web in webs:
        web.launch([lb.gossip])
    for number in (signal.SIGKILL, signal.SIGTERM, 0):
        end = time.monotonic() + FLAP_S / 3
        while time.monotonic() < end:
            change(rng, webs, lb)
            time.sleep(rng.uniform(0.0, 0.4))
        if number:
            lb.signal(number)
            lb.wait_for_exit()
            change(rng, webs, lb)  # the balancer must learn of this change too
            lb.start()

    def wrong() -> set[str]:
        found = [line.split()[1] for line in file.read_text().splitlines()]
        assert len(found) == len(set(found)), found
        return set(found) ^ {web.name for web in webs if web.running}

    wait_until(lambda: not wrong(), lambda: f"the file is right about {wrong()}", SETTLED_S)
