"""Snapshots of real daemons: huge ones, disks that cannot be written, clusters that went down."""

from __future__ import annotations

import shutil
import signal
from pathlib import Path
from typing import Any

import pytest

from tests.support.disks import small_disk
from tests.support.processes import Gossipd, Lab, wait_until, wait_until_all_alive
from tests.support.serf import replay

pytestmark = pytest.mark.slow

# The CPU time that a start with a snapshot of 200 MB may take. It usually takes 2 s.
HUGE_START_CPU_S = 10.0
# The deadline for that start, and for replacing the file, on a busy machine.
HUGE_WAIT_S = 180.0
HUGE_MEMORY_KB = 100_000


def a_gossipd(lab: Lab, name: str, path: Path, **settings: Any) -> Gossipd:
    return lab.gossipd(name, settings={"snapshot": {"path": str(path), **settings}})


def test_a_huge_snapshot_is_read_cheaply_then_compacted_and_stays_locked(lab):
    path = lab.directory / "snapshot"
    with path.open("wb") as file:
        for number in range(1_000_000):
            file.write(b"alive: %080d 127.0.0.1:9\nnot-alive: %080d\n" % (number, number))
    a, b = a_gossipd(lab, "a", path), a_gossipd(lab, "b", path)
    a.launch()
    wait_until(lambda: not a.running or path.stat().st_size < 1000, "the file is compacted", HUGE_WAIT_S)
    a.ready()
    assert a.cpu_s() < HUGE_START_CPU_S
    peak = Path(f"/proc/{a.pid}/status").read_text().partition("VmHWM:")[2]
    assert int(peak.split()[0]) < HUGE_MEMORY_KB
    b.launch()
    assert b.wait_for_exit() == 1
    assert b.log_text() == f"gossipd: {path}: in use by another process (pid {a.pid})\n"


@pytest.mark.parametrize(
    ("why", "spoil", "mend"),
    [
        ("No space left on device", lambda disk: disk.fill(), lambda disk: disk.free()),
        ("Read-only file system", lambda disk: disk.read_only(True), lambda disk: disk.read_only(False)),
    ],
    ids=["full", "read-only"],
)
def test_an_unwritable_disk_is_logged_once_and_used_again_after_the_repair(lab, why, spoil, mend):
    with small_disk(lab.directory / "disk") as disk:
        path = disk.path / "snapshot"
        a, b = a_gossipd(lab, "a", path, recovery_interval="100ms"), lab.gossipd("b")
        spoil(disk)
        a.start()
        wait_until(lambda: f"{why}; retrying every" in a.log_text(), "a logs the failure")
        b.start([a.gossip])
        wait_until(lambda: "b" in a.statuses(), "b has joined")
        assert a.stats()["gossipd"]["snapshot failures"] == "1"
        mend(disk)
        wait_until(lambda: "can be written again" in a.log_text(), "a logs the recovery")
        assert set(replay(path.read_bytes()).alive) == {"a", "b"}
        assert a.log_text().count("retrying every") == 1


def test_a_cluster_that_died_node_by_node_recovers_from_the_last_snapshot(lab):
    """When the last one dies, it knows the others as failed only."""
    snapshots = [lab.directory / f"{name}.snapshot" for name in "abc"]
    a, b, c = agents = [a_gossipd(lab, path.stem, path) for path in snapshots]
    lab.start_cluster(*agents)
    a.kill()
    b.kill()
    wait_until(lambda: set(replay(snapshots[2].read_bytes()).failed) == {"a", "b"}, "c remembers them")
    c.kill()
    for path in snapshots[:2]:
        path.unlink()
    lab.start(*agents)
    wait_until_all_alive(*agents)


def test_a_daemon_starts_above_the_incarnation_of_its_leave_without_a_peer_to_prompt_it(lab):
    """Otherwise a late copy of that leave would make a crash look like a stop."""
    a, b = a_gossipd(lab, "a", lab.directory / "snapshot"), lab.gossipd("b")

    def incarnation_of_a(observer: Gossipd) -> int:
        with observer.client() as client:
            return next(member.incarnation for member in client.members() if member.name == "a")

    lab.start_cluster(a, b)
    a.ctl("tags", "set", "role=web")
    a.signal(signal.SIGINT)
    assert a.wait_for_exit() == 0
    wait_until(lambda: b.statuses()["a"] == "left", "b has heard the leave")
    left_with = incarnation_of_a(b)
    b.kill()
    a.start()
    assert incarnation_of_a(a) > left_with > 1


def test_a_clone_finds_the_cluster_and_runs_only_new_events_while_the_original_runs_those_that_it_missed(lab):
    def machine(name: str) -> Gossipd:
        return lab.gossipd(
            name,
            settings={"snapshot": {"path": str(lab.directory / f"{name}.snapshot")}},
            options=[f"--event-handler=user=echo $SERF_USER_EVENT >>{lab.directory}/{name}.ran"],
        )

    def ran(name: str, last: str) -> list[str]:
        path = lab.directory / f"{name}.ran"
        wait_until(lambda: path.exists() and last in path.read_text(), f"{name} runs {last}")
        return path.read_text().split()

    a, original, clone = machine("a"), machine("original"), machine("clone")
    lab.start_cluster(a, original)
    snapshot = lab.directory / "original.snapshot"
    wait_until(lambda: "a" in replay(snapshot.read_bytes()).alive, "a is in the original's snapshot")
    a.ctl("event", "first")
    ran("original", "first")
    original.kill()
    shutil.copy(snapshot, lab.directory / "clone.snapshot")
    a.ctl("event", "missed")
    wait_until(
        lambda: a.statuses()["original"] == "failed" and a.stats()["serf"]["event_queue"] == "0",
        "the event is no longer gossiped",
    )
    lab.start(original, clone)
    wait_until_all_alive(a, original, clone)
    a.ctl("event", "new")
    assert ran("clone", "new") == ["new"]
    assert ran("original", "new") == ["first", "missed", "new"]


@pytest.mark.parametrize(
    ("name", "cluster", "is_missing"), [("web1", "shop", True), ("web2", "shop", False), ("web1", "lab", False)]
)
def test_only_the_same_node_in_the_same_cluster_misses_the_containers_from_before_a_boot(
    lab, name, cluster, is_missing
):
    path, lists = lab.directory / "snapshot", lab.directory / "lists"

    def machine(name: str, cluster: str) -> Gossipd:
        settings = {"snapshot": {"path": str(path)}, "sources": {"directory": str(lists)}}
        return lab.gossipd(name, settings=settings | {"network": {"cluster": cluster}})

    lists.mkdir()
    (lists / "containers.json").write_text('{"services": [{"name": "shop", "port": 8080}]}')
    original = machine("web1", "shop")
    original.start()
    record = lab.directory / "snapshot.sources"
    wait_until(lambda: record.exists() and replay(path.read_bytes()).node == "web1", "the state is saved")
    original.kill()
    (lists / "containers.json").unlink()

    successor = machine(name, cluster)
    successor.start()
    assert ("service:shop" in successor.members()[name].tags) == is_missing
