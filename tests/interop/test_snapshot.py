"""A Serf agent's snapshot is taken over by gossipd, and given back."""

from __future__ import annotations

import signal
import subprocess
from pathlib import Path

import pytest

from gossipd.core.serf.snapshot.restored_state import RestoredState
from tests.support.processes import Agent, Gossipd, Lab, Serf, wait_until, wait_until_all_alive
from tests.support.serf import replay


def the_file(lab: Lab) -> Path:
    return lab.directory / "snapshot"


def as_serf(lab: Lab, host: str = "") -> Serf:
    return lab.serf("x", host, options=[f"-snapshot={the_file(lab)}"])


def as_gossipd(lab: Lab, host: str = "") -> Gossipd:
    return lab.gossipd("x", host, settings={"snapshot": {"path": str(the_file(lab))}})


def remembered(lab: Lab) -> RestoredState:
    return replay(the_file(lab).read_bytes() if the_file(lab).exists() else b"")


def send_events(lab: Lab, through: Serf, count: int) -> None:
    for number in range(count):
        subprocess.run(
            [through.program, "event", f"-rpc-addr={through.rpc}", f"deploy-{number}"], check=True, capture_output=True
        )


def until_written(lab: Lab, names: set[str], events: int) -> None:
    def written() -> bool:
        restored = remembered(lab)
        return set(restored.alive) == names and restored.event_clock >= events

    wait_until(written, lambda: f"{names} and {events} events in the file, which has {remembered(lab)}")


def clocks(agent: Agent) -> dict[str, int]:
    stats = agent.stats()["serf"]
    return {name: int(stats[name]) for name in ("member_time", "event_time", "query_time")}


@pytest.mark.slow
@pytest.mark.parametrize("first", [as_serf, as_gossipd], ids=["serf first", "gossipd first"])
def test_a_snapshot_is_taken_over_and_given_back(lab, first):
    """Node x switches between Serf and gossipd twice, and is never given the addresses of the others."""
    g, s = lab.gossipd("g"), lab.serf("s")
    x: Agent = first(lab)
    lab.start_cluster(g, s, x)
    send_events(lab, s, 3)
    for kind in (as_gossipd if first is as_serf else as_serf, first):
        wait_until(lambda x=x: clocks(x)["event_time"] >= 4, "x has heard the events")
        before = clocks(x)
        x.signal(signal.SIGTERM)  # Serf writes what it holds back
        x.wait_for_exit()
        until_written(lab, {"g", "s", "x"}, 3)
        assert remembered(lab).warnings == []
        x = kind(lab, x.host)
        x.start()
        wait_until_all_alive(g, s, x)
        after = clocks(x)
        assert all(after[name] >= before[name] for name in before), (before, after)
        assert "nrecognized" not in x.log_text()


@pytest.mark.slow
def test_serf_skips_what_only_gossipd_writes(lab):
    """Failed and left members: gossipd remembers them in lines that Serf takes for comments."""
    g, s, x = lab.gossipd("g"), lab.serf("s"), as_gossipd(lab)
    old = lab.gossipd("old")
    lab.start_cluster(g, s, x, old)
    assert old.ctl("leave")[0] == 0
    wait_until(lambda: set(remembered(lab).alive) == {"g", "s", "x"}, "all three are in the snapshot")
    s.kill()
    wait_until(lambda: set(remembered(lab).failed) == {"s"}, "s is remembered as failed")
    x.kill()
    assert all(f"\n# {start} " in the_file(lab).read_text() for start in ("failed: s", "left: old", "since: old"))
    x = as_serf(lab, x.host)
    x.start()
    wait_until(lambda: x.statuses().get("g") == "alive", "x has found g")
    x.wait_for_log("previously known node: g")
    assert "previously known node: s" not in x.log_text() and "previously known node: old" not in x.log_text()
    assert "nrecognized" not in x.log_text()


@pytest.mark.slow
def test_after_a_leave_neither_kind_rejoins_by_the_others_snapshot(lab):
    g = lab.gossipd("g")
    g.start()
    for writer, reader in ((as_serf, as_gossipd), (as_gossipd, as_serf)):
        the_file(lab).unlink(missing_ok=True)
        x: Agent = writer(lab)
        x.start([g.gossip])
        wait_until(lambda x=x: x.statuses().get("g") == "alive", "they meet")
        with x.client() as client:
            client.leave()
        assert x.wait_for_exit() == 0
        assert remembered(lab).alive == {} and "\nleave\n" in the_file(lab).read_text()
        x = reader(lab, x.host)
        x.start()
        wait_until(lambda: remembered(lab).alive.keys() == {"x"}, "it has begun anew")
        assert x.statuses() == {"x": "alive"}
        x.kill()
