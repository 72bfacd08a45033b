"""Compares the state machine, the queue and the formulas with memberlist's results (tests/vectors/memberlist)."""

from __future__ import annotations

import json
from types import SimpleNamespace
from typing import Any

import pytest

from gossipd.core.swim.broadcasts import BroadcastQueue, retransmit_limit
from gossipd.core.swim.push_pull import periodic_interval_s
from gossipd.core.swim.suspicion import Suspicion, min_timeout_s
from gossipd.core.swim.table import ALIVE, DEAD, LEFT, SUSPECT
from gossipd.core.wire.messages import Alive, Dead, PushPull, PushPullEntry, Suspect
from tests.support.paths import ROOT
from tests.support.swim import NON_MEMBER, Bench, alive

VECTORS = ROOT / "tests/vectors" / "memberlist"
STATES = {"alive": ALIVE, "suspect": SUSPECT, "dead": DEAD, "left": LEFT}


def load(name: str) -> Any:
    return json.loads((VECTORS / name).read_text())


FORMULAS = load("formulas.json")


@pytest.mark.parametrize("case", FORMULAS["retransmit_limit"])
def test_retransmit_limit(case: dict[str, int]) -> None:
    assert retransmit_limit(case["mult"], case["n"]) == case["limit"]


@pytest.mark.parametrize("case", FORMULAS["push_pull_scale"])
def test_push_pull_interval(case: dict[str, int]) -> None:
    assert periodic_interval_s(case["interval_s"], case["n"]) == case["scaled_s"]


@pytest.mark.parametrize("case", FORMULAS["suspicion_min_timeout"])
def test_suspicion_min_timeout(case: dict[str, int]) -> None:
    timeout_s = min_timeout_s(case["mult"], case["n"], case["probe_interval_ms"] / 1000)
    assert round(timeout_s * 1e6) == case["min_timeout_us"]


@pytest.mark.parametrize("case", FORMULAS["suspicion_remaining"])
def test_suspicion_remaining(case: dict[str, int]) -> None:
    accusers = dict.fromkeys(str(i) for i in range(case["confirmations"] + 1))
    suspicion = Suspicion(0.0, case["min_ms"] / 1000, case["max_ms"] / 1000, case["k"], accusers)
    remaining = suspicion.deadline(0.0) - case["elapsed_ms"] / 1000
    assert round(remaining * 1000) == case["remaining_ms"]


@pytest.mark.parametrize("vector", load("queue.json")["vectors"], ids=lambda v: v["name"])
def test_queue(vector: dict[str, Any]) -> None:
    limit = retransmit_limit(vector["retransmit_mult"], vector["num_nodes"])
    queue = BroadcastQueue(lambda: limit)
    ids: dict[bytes, str] = {}
    finished: list[str] = []

    def queue_one(step: dict[str, Any]) -> None:
        message = str(len(ids)).encode().rjust(step["len"], b".")
        ids[message] = step["id"]
        # "plain" entries of one name replace each other, as named ones do, but never a named one
        name = {"named": step.get("name"), "unique": None, "plain": f"plain {step.get('name')}"}[step["kind"]]
        queue.add(message, 0.0, name, on_done=lambda now: finished.append(step["id"]))

    for step in vector["steps"]:
        finished.clear()
        sent: list[bytes] = []
        if step["op"] == "queue":
            queue_one(step)
        elif step["op"] == "get":
            sent = queue.select(step["overhead"], step["limit"], 0.0)
        else:
            queue.prune(step["max"], 0.0)
        expect = step["expect"]
        assert sorted(ids[m] for m in sent) == sorted(expect["sent"])  # newest first here, whatever the length
        assert sorted(finished) == sorted(expect["finished"])
        assert len(queue) == expect["queued"]


MACHINE = load("state_machine.json")["vectors"]
PUSH_PULL_IS_REFUSED_WHOLE = "push_pull_rejected_has_no_effect"
"""Here incompatible records are left out instead, as two forged ones would keep everybody from joining."""
FORMS_CONFLICT = "addr_16_byte_form_conflicts"
"""Here 4 and 16 bytes are the same IPv4 address."""
DIFFERENT = [
    v["name"] for v in MACHINE if "deviation" in v or v["name"] in (PUSH_PULL_IS_REFUSED_WHOLE, FORMS_CONFLICT)
]


class Replay:
    """Runs the steps of one vector. Time stands still, except in the step `age`."""

    def __init__(self, vector: dict[str, Any]) -> None:
        self.vector = vector
        self.now = 1000.0
        self.bench = Bench(
            now=self.now,
            name=vector["local"],
            addr=bytes.fromhex(vector["local_addr"]),
            versions=bytes.fromhex(vector["local_vsn"]),
            verify_suspicions=False,
            dead_node_reclaim_s=vector["dead_node_reclaim_s"],
            eager=False,
        )
        self.states = self.bench.states
        self.bench.memberlist.push_pulls._claim_verifier = SimpleNamespace(  # type: ignore[assignment]  # noqa: SLF001
            wait_for_pings=lambda alive, done: False,
            on_alive=lambda alive, source, now, out, *_: self.states.on_alive(alive, source, now, out),
            accept=self.states.on_alive,
            on_dead=self.states.on_dead,
            on_suspect=self.states.on_suspect,
        )
        # the rules of the reference alone, without the checks that it does not have

    def step(self, step: dict[str, Any]) -> str | None:
        out, now = self.bench.out, self.now
        match step["op"]:
            case "alive" if step.get("bootstrap"):
                self.states._apply_alive(self.states.local, self.alive(step), now, out)  # noqa: SLF001
            case "alive":
                self.states.on_alive(self.alive(step), NON_MEMBER, now, out)
            case "suspect":
                self.states.on_suspect(Suspect(step["incarnation"], step["node"], step["from"]), NON_MEMBER, now, out)
            case "dead":
                self.states.on_dead(Dead(step["incarnation"], step["node"], step["from"]), NON_MEMBER, now, out)
            case "leave":
                self.states.leave(now, out)
            case "age":
                self.bench.member(step["node"]).changed -= step["seconds"]
            case "prune":
                self.states.members.prune(now, self.bench.config.gossip_to_the_dead_s)
            case "merge" | "push_pull":
                return self.merge(step)
        return None

    def merge(self, step: dict[str, Any]) -> str:
        """Merge the step's entries as a push/pull, and return "accept" or "reject"."""
        (failure,) = self.bench.pull(PushPull(False, self.entries(step)), self.now)
        return "reject" if failure else "accept"

    @staticmethod
    def alive(step: dict[str, Any]) -> Alive:
        return Alive(
            step["incarnation"],
            step["node"],
            bytes.fromhex(step["addr"]),
            step["port"],
            bytes.fromhex(step["meta"]),
            bytes.fromhex(step["vsn"]),
        )

    @staticmethod
    def entries(step: dict[str, Any]) -> list[PushPullEntry]:
        return [
            PushPullEntry(
                n["name"],
                bytes.fromhex(n["addr"]),
                n["port"],
                bytes.fromhex(n["meta"]),
                n["incarnation"],
                STATES.get(n["state"], n["state"]),
                bytes.fromhex(n["vsn"]),
            )
            for n in step["nodes"]
        ]

    def state(self) -> dict[str, Any]:
        members = sorted(self.states.members, key=lambda m: m.name)
        return {
            "nodes": [
                {
                    "name": m.name,
                    "state": m.state.name.lower(),
                    "incarnation": m.incarnation,
                    "addr": m.addr.hex(),
                    "port": m.port,
                    "meta": m.meta.hex(),
                    "vsn": m.vsn.hex(),
                }
                for m in members
            ],
            "suspicion_timers": sorted(self.states.suspicions),
            "events": list(self.bench.delegate.events),
            "broadcasts": sorted(m.hex() for m in self.drain()),
            "health": self.states.health,
            "local_incarnation": self.states.incarnation,
        }

    def drain(self) -> list[bytes]:
        self.bench.delegate.events.clear()
        sent = self.states.queue.select(0, 1 << 20, self.now)
        self.states.queue.prune(0, self.now)
        return sent


def expected(step: dict[str, Any]) -> dict[str, Any]:
    wanted = {k: v for k, v in step["expect"].items() if k != "result"}
    wanted["broadcasts"] = sorted(b["hex"] for b in wanted["broadcasts"])
    wanted["suspicion_timers"] = sorted(t if isinstance(t, str) else t["node"] for t in wanted["suspicion_timers"])
    return wanted


@pytest.mark.parametrize("vector", [v for v in MACHINE if v["name"] not in DIFFERENT], ids=lambda v: v["name"])
def test_state_machine(vector: dict[str, Any]) -> None:
    replay = Replay(vector)
    for number, step in enumerate(vector["steps"]):
        result = replay.step(step)
        assert replay.state() == expected(step), f"after step {number}: {step}"
        if "result" in step["expect"]:
            assert result == step["expect"]["result"], f"step {number}"


def test_every_deliberate_difference_is_tested_below() -> None:
    assert set(DIFFERENT) == {
        "self_refute_wraps_at_max",
        "alive_vsn_checks",
        "verify",
        PUSH_PULL_IS_REFUSED_WHOLE,
        FORMS_CONFLICT,
    }


def test_both_forms_of_an_ipv4_address_are_the_same_address() -> None:
    bench = Bench()
    (bea,) = bench.add("bea")
    mapped = bytes(10) + b"\xff\xff" + bea.addr
    bench.states.on_alive(alive("bea", bea.incarnation + 1, addr=mapped), None, 10.0, bench.out)
    assert bea.addr == mapped and bea.is_up
