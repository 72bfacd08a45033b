"""Keys of a cluster of both kinds are changed from either side, and kept in keyring files."""

from __future__ import annotations

import json
import random
import subprocess
import time
from base64 import b64encode
from collections.abc import Callable

import pytest

from tests.support.processes import GOSSIPCTL, Agent, Lab, wait_until, wait_until_all_alive, wait_until_gossip_ends
from tests.support.require import ROUNDS, need_program

pytestmark = pytest.mark.slow

# A rotation that finds several keys first waits 30 s, in case another rotation is under way.
ROTATE_S = 180.0
# How long the steps of a rotation take on an idle machine.
KILLED_WITHIN_S = 0.5
FIRST, SECOND, THIRD = (
    b64encode(bytes(range(start, start + size))).decode() for start, size in ((0, 32), (50, 16), (99, 24))
)


class Cluster:
    """gossipd g1, g2 and Serf s1, s2, each with a keyring file of its own."""

    def __init__(self, lab: Lab) -> None:
        self.files = {name: lab.directory / f"{name}.keyring" for name in ("g1", "g2", "s1", "s2")}
        for path in self.files.values():
            path.write_text(json.dumps([FIRST]))
            path.chmod(0o600)
        self.agents: list[Agent] = [
            lab.gossipd(name, settings={"encryption": {"keyring_file": str(path)}})
            if name.startswith("g")
            else lab.serf(name, options=[f"-keyring-file={path}"])
            for name, path in self.files.items()
        ]
        lab.start_cluster(*self.agents)

    def agent(self, name: str) -> Agent:
        return next(agent for agent in self.agents if agent.name == name)

    def keys(self, through: str, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Run Serf's own `serf keys` against the agent named `through`."""
        program = need_program("serf", "keys of a mixed cluster")
        return subprocess.run(
            [program, "keys", f"-rpc-addr={self.agent(through).rpc}", *arguments], capture_output=True, text=True
        )

    def change(self, through: str, *arguments: str) -> None:
        done = self.keys(through, *arguments)
        assert done.returncode == 0, (arguments, done)

    def rotate(self, through: str, meanwhile: Callable[[], None] = lambda: None) -> tuple[int, str]:
        """Run `gossipctl keys rotate`, call `meanwhile` while it runs, and return its exit status and stderr."""
        with subprocess.Popen(
            [*GOSSIPCTL, "keys", "rotate", "--rpc-addr", self.agent(through).rpc],
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            text=True,
        ) as process:
            meanwhile()
            errors = process.communicate(timeout=ROTATE_S)[1]
        return process.returncode, errors

    def kill(self, victim: Agent) -> None:
        """Kill the agent, but not while a Serf agent is rewriting its keyring file.

        Serf truncates the file before it writes it, and refuses to start with an empty one. gossipd replaces the file
        atomically, so it may be killed at any moment.
        """

        def paused_with_keys() -> bool:
            victim.pause()
            if self.files[victim.name].stat().st_size > 0:
                return True
            victim.resume()
            return False

        if victim.kind == "serf":
            wait_until(paused_with_keys, f"{victim} has written its keyring file")
        victim.kill()

    def listed(self, through: str) -> dict[str, str]:
        """Return each key with the count that `serf keys -list` prints for it, such as "[4/4]"."""
        lines = self.keys(through, "-list").stdout.splitlines()
        return dict(line.split(maxsplit=1) for line in lines if line.strip().endswith("]"))

    def only_key(self) -> str:
        """Return the cluster's key. Raises ValueError unless all keyring files hold this key and no other."""
        (keys,) = {tuple(keys) for keys in self.on_file().values()}
        (key,) = keys
        return key

    def on_file(self) -> dict[str, list[str]]:
        return {name: json.loads(path.read_text()) for name, path in self.files.items()}


def test_keys_are_rotated_from_either_side_and_survive_a_restart(lab):
    cluster = Cluster(lab)
    for through, old, new in (("s1", FIRST, SECOND), ("g1", SECOND, THIRD)):
        cluster.change(through, f"-install={new}")
        assert {tuple(keys) for keys in cluster.on_file().values()} == {(old, new)}
        for asked in ("g2", "s2"):
            assert cluster.listed(asked) == {old: "[4/4]", new: "[4/4]"}
        cluster.change(through, f"-use={new}")
        assert {tuple(keys) for keys in cluster.on_file().values()} == {(new, old)}
        cluster.change(through, f"-remove={old}")
        assert {tuple(keys) for keys in cluster.on_file().values()} == {(new,)}
        for asked in ("g1", "s1"):
            assert cluster.listed(asked) == {new: "[4/4]"}
    assert len({path.read_bytes() for path in cluster.files.values()}) == 1, "both kinds write the same bytes"
    wait_until_all_alive(*cluster.agents)
    for agent in cluster.agents:
        agent.kill()
    lab.start_cluster(*cluster.agents)


def test_a_rotation_includes_serf_agents_and_stops_if_a_member_is_missing(lab):
    cluster = Cluster(lab)
    assert cluster.rotate("g1") == (0, "")
    new = cluster.only_key()
    assert new != FIRST
    wait_until_all_alive(*cluster.agents)
    cluster.agent("s2").kill()
    code, errors = cluster.rotate("g2")
    assert code == 4 and errors.startswith("gossipctl: s2: ")
    assert {keys[0] for keys in cluster.on_file().values()} == {new}


def test_a_process_killed_during_a_rotation_returns_with_its_keyring_file(lab):
    cluster, rng = Cluster(lab), random.Random(1)

    def kill(victim: Agent) -> None:
        time.sleep(rng.uniform(0.0, KILLED_WITHIN_S))
        cluster.kill(victim)

    for _ in range(2 * ROUNDS):
        victim = rng.choice(cluster.agents)
        code, errors = cluster.rotate(rng.choice("g1 g2".split()), lambda victim=victim: kill(victim))
        # A restarted Serf agent would obey late copies of the rotation's queries.
        wait_until_gossip_ends(*cluster.agents)
        victim.start()
        victim.join(*(agent.gossip for agent in cluster.agents if agent is not victim))
        wait_until_all_alive(*cluster.agents)

        assert cluster.rotate("g1") == (0, ""), (victim, code, errors)
        cluster.only_key()
