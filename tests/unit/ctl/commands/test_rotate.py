"""gossipctl keys rotate, with a simulated cluster of real nodes behind the RPC socket."""

from __future__ import annotations

import json
import os
import signal
from base64 import b64encode
from itertools import chain, repeat
from random import Random

import pytest

from gossipd.config.fingerprint import fingerprint
from gossipd.core.commands import ChangeKeys, Forget
from gossipd.core.node import Node
from gossipd.ctl.commands import rotate
from tests.sim.checkers import Agreement
from tests.sim.host import HostState
from tests.sim.real import real_world
from tests.sim.recorders import restart_from_disk
from tests.sim.world import World
from tests.unit.ctl.stdin import stdin
from tests.unit.daemon.rpc.fakes import FakeBackend

OLD, NEW = bytes(range(16)), bytes(range(100, 132))
REPLY_S = 60.0
BACK_S = 60.0  # the deadline for a killed node to become a member again
FAILED_S = 20.0
STEPS = 6  # the number of commands that a rotation sends before its final "list"


class Cluster(FakeBackend):
    """A backend for the simulated node `through`. Time passes only while gossipctl waits for a reply."""

    def __init__(self, world: World) -> None:
        super().__init__()
        self.world, self.through = world, "n0"
        self.agreement = Agreement(world)
        self.before_submit = self.after_submit = lambda: None

    def members(self):
        self.members_version += 1  # keeps the session from using a cached list
        return self.world.hosts[self.through].core.members()

    def stats(self):
        timeout_s = self.world.hosts[self.through].core.query_timeout_s
        return {"agent": {"name": self.through}, "gossipd": {"query_timeout_s": str(timeout_s)}}

    def submit(self, command, done, part=None):
        self.commands.append(command)
        self.before_submit()
        host = self.world.hosts[self.through]
        id = self.world.command(self.through, command)
        self.world.wait_for(lambda: id in host.replies or host.state is not HostState.RUNNING, REPLY_S)
        if id not in host.replies:
            raise ConnectionResetError  # the daemon was killed
        self.after_submit()
        done(host.replies[id].result, host.replies[id].error)

    def rings(self) -> dict[str, list[bytes]]:
        return {
            name: host.core.keyring.keys
            for name, host in self.world.hosts.items()
            if isinstance(host.core, Node) and host.core.keyring is not None
        }

    def restart(self, name: str) -> None:
        """Restart the node with its own snapshot and keyring."""
        self.world.hosts[name].settings["keys"] = tuple(self.rings()[name])
        restart_from_disk(self.world, name)


@pytest.fixture
def cluster(daemon, monkeypatch):
    world = real_world(1, 5, acquainted=False, keys=(OLD,), snapshot=b"")
    for name in list(world.hosts)[1:]:
        world.join(name, "n0")
    world.run_until(10.0)
    daemon.backend = Cluster(world)
    monkeypatch.setattr(rotate, "sleep", world.run_for)
    monkeypatch.setattr(rotate, "monotonic", lambda: world.now)
    return daemon.backend


def only_key(cluster: Cluster) -> bytes:
    """Return the cluster's key, asserting that all nodes have this key and no other."""
    (ring,) = {tuple(ring) for ring in cluster.rings().values()}
    (key,) = ring
    return key


def test_all_members_end_with_the_same_new_key(ctl, cluster):
    code, out, err = ctl("keys", "rotate")
    assert (code, err) == (0, "") and only_key(cluster) != OLD
    assert out == f"the cluster's key is now {fingerprint(only_key(cluster))}; all other keys were removed\n"
    assert [command.action for command in cluster.commands] == [
        "list",
        "install",
        "list",
        "use",
        "list",
        "remove",
        "list",
    ]


TEXT = b64encode(NEW)


def test_a_key_is_read_only_from_standard_input_in_the_forms_that_editors_save(ctl, cluster, monkeypatch):
    for written in (TEXT + b"\n", b"\xef\xbb\xbf" + TEXT + b"\r\n", TEXT[:20] + b" \r\n" + TEXT[20:], b"\n" + TEXT):
        stdin(monkeypatch, written)
        assert ctl("keys", "rotate", "-")[0] == 0 and only_key(cluster) == NEW
        assert ctl("keys", "rotate")[0] == 0 and only_key(cluster) != NEW
    stdin(monkeypatch, b"")
    assert ctl("keys", "rotate", "-")[0] == 2
    code, _, err = ctl("keys", "rotate", b64encode(OLD).decode())
    assert code == 2 and b64encode(OLD).decode() not in err


@pytest.mark.parametrize("action", ["rotate", "install", "use", "remove"])
@pytest.mark.parametrize(
    ("written", "why"),
    [
        *(
            (
                b64encode(bytes(size)) + b"\n" + b64encode(bytes(range(size))),
                "expected a key of 16, 24 or 32 bytes in base64, not 2 parts",
            )
            for size in (16, 24, 32)
        ),
        (TEXT.decode().encode("utf-16"), "standard input: is UTF-16 text: save it as UTF-8"),
        (b"K\xf6", "standard input:1: is not UTF-8 text: save it as UTF-8"),
    ],
)
def test_several_keys_and_other_encodings_are_refused(ctl, cluster, monkeypatch, action, written, why):
    stdin(monkeypatch, written)
    code, _, err = ctl("keys", action, "-")
    assert code == 2 and err.startswith(f"gossipctl: {why} (see: ")
    assert only_key(cluster) == OLD and cluster.commands == []


@pytest.mark.parametrize("carried_out", [False, True])
@pytest.mark.parametrize("step", range(1, STEPS + 1))
def test_an_interrupted_rotation_is_repeated_and_ends_with_one_key(ctl, cluster, step, carried_out):
    def interrupt():
        if len(cluster.commands) == step:
            os.kill(os.getpid(), signal.SIGINT)
            if not carried_out:
                raise ConnectionResetError

    if carried_out:
        cluster.after_submit = interrupt
    else:
        cluster.before_submit = interrupt
    assert ctl("keys", "rotate")[0] == 130
    assert len(cluster.commands) == step
    assert ctl("keys", "rotate")[0] == 0
    assert OLD != only_key(cluster)
    assert cluster.agreement.holds()


def test_a_failed_member_is_named_and_nothing_changes_unless_forced(ctl, cluster):
    cluster.world.crash("n3")
    cluster.world.run_for(FAILED_S)
    code, out, err = ctl("keys", "rotate")
    assert (code, out) == (4, "") and err.startswith("gossipctl: n3: has failed\ngossipctl: rotation stopped, ")
    assert cluster.rings() == dict.fromkeys(cluster.world.hosts, [OLD])
    assert json.loads(ctl("keys", "rotate", "-o", "json")[1])["missing"] == {"n3": "has failed"}
    code, out, err = ctl("keys", "rotate", "--force")
    assert code == 4 and "all other keys were removed" in out
    assert err == "gossipctl: n3: has failed; it may have only the old key; to readmit it, run: gossipctl invite\n"
    assert cluster.rings().pop("n3") == [OLD]
    assert {len(ring) for ring in cluster.rings().values()} == {1} and cluster.rings()["n0"] != [OLD]


def test_a_member_that_joins_meanwhile_is_not_cut_off(ctl, cluster):
    def meanwhile():
        if len(cluster.commands) == 4:  # just before the members switch to the new key
            cluster.world.hosts["n3"].core.keyring.replace([OLD])

    cluster.before_submit = meanwhile
    code, _, err = ctl("keys", "rotate")
    assert code == 4 and err.startswith("gossipctl: n3: ")
    assert {ring[0] for ring in cluster.rings().values()} == {OLD}
    cluster.before_submit = lambda: None
    assert ctl("keys", "rotate")[0] == 0
    assert only_key(cluster) != OLD


@pytest.mark.parametrize("slow_s", [5.0, 8.0])
def test_a_member_that_is_slow_to_write_its_keys_is_waited_for(ctl, cluster, slow_s):
    world = cluster.world
    node = world.hosts["n3"].core

    def slow_disk(keys, kept, now, out):
        world.at(now + slow_s, finish_write, kept)

    def finish_write(on_saved):
        effects = []
        on_saved("", world.now, effects)
        world.apply_effects(world.hosts["n3"], effects)

    node.serf.keys._changes._save = slow_disk
    assert ctl("keys", "rotate")[::2] == (0, "") and only_key(cluster) != OLD


@pytest.mark.parametrize(("second", "code"), [("n3", 0), ("n2", 4)], ids=["another member", "the same member"])
def test_a_member_needs_to_confirm_a_step_in_only_one_of_its_attempts(ctl, cluster, monkeypatch, second, code):
    submit = cluster.submit
    unheard = chain(["n2"], repeat(second))

    def lose_a_confirmation(command, done, part=None):
        def finish(outcome, error):
            if command.action == "install":
                outcome.done.remove(next(unheard))
            done(outcome, error)

        submit(command, finish, part)

    monkeypatch.setattr(cluster, "submit", lose_a_confirmation)
    assert ctl("keys", "rotate")[0] == code
    attempts = [command.action for command in cluster.commands].count("install")
    assert attempts == (rotate.ATTEMPTS_MAX if code else 2)


def test_a_stalled_rotation_says_so_and_does_not_blame_another_key_change(ctl, cluster):
    cluster.after_submit = lambda: cluster.world.run_for(60.0 if len(cluster.commands) == 2 else 0.0)
    code, _, err = ctl("keys", "rotate")
    assert code == 1 and "was stalled" in err and "another key change" not in err and only_key(cluster) == OLD


def test_the_daemon_never_cuts_itself_off(ctl, cluster):
    def disk_full(keys, kept, now, out):
        kept("no space left", now, out)

    cluster.world.hosts["n0"].core.serf.keys._changes._save = disk_full
    assert ctl("keys", "rotate", "--force") == (1, "", "gossipctl: n0: no space left\n")
    assert {ring[0] for ring in cluster.rings().values()} == {OLD}


def test_a_stopped_member_is_not_locked_out(ctl, cluster):
    cluster.world.leave("n3", returns=True)
    cluster.world.run_for(FAILED_S)
    code, out, err = ctl("keys", "rotate")
    assert (code, out) == (4, "") and err.startswith(
        "gossipctl: n3: has left, or is stopped\ngossipctl: rotation stopped, "
    )
    cluster.world.command("n0", Forget("n3"))
    cluster.world.run_for(FAILED_S)
    assert ctl("keys", "rotate")[0] == 0


def test_all_old_keys_are_removed_even_if_they_do_not_fit_one_response(ctl, cluster):
    for number in range(60):
        for host in cluster.world.hosts.values():
            host.core.keyring.add(bytes([number]) * 32)
    assert ctl("keys", "rotate")[::2] == (0, "")
    assert only_key(cluster) != OLD


@pytest.mark.parametrize(("step", "actions", "used"), [(3, ["install"], OLD), (5, ["install", "use"], NEW)])
def test_one_of_two_concurrent_rotations_stops_and_no_key_in_use_is_removed(ctl, cluster, step, actions, used):
    def meanwhile():
        if len(cluster.commands) == step:
            for action in actions:
                cluster.world.command("n1", ChangeKeys(action, NEW))
                cluster.world.run_for(5.0)

    cluster.before_submit = meanwhile
    code, out, err = ctl("keys", "rotate")
    assert (code, out) == (1, "") and "another key change" in err
    assert {ring[0] for ring in cluster.rings().values()} == {used}
    assert ctl("keys", "rotate")[0] == 0
    assert only_key(cluster) != NEW


def test_a_node_may_die_at_any_moment_and_returns_with_its_own_files(ctl, cluster):
    rng, world, lengths = Random(1), cluster.world, set()
    for _ in range(10):
        victim = rng.choice(list(world.hosts))
        world.at(world.now + rng.uniform(0.0, 0.4), world.crash, victim)
        ctl("keys", "rotate")
        lengths.add(len(cluster.commands))
        cluster.commands.clear()
        world.run_for(1.0)
        cluster.restart(victim)
        assert world.wait_for(cluster.agreement.holds, BACK_S) is not None, cluster.agreement.disagreements()
        cluster.through = rng.choice(list(world.hosts))
        assert ctl("keys", "rotate")[0] == 0
        only_key(cluster)
        cluster.commands.clear()
    assert len(lengths) > 2, "they died at different steps"


def test_a_cluster_without_encryption_says_so(ctl, daemon):
    world = real_world(1, 2)
    world.run_until(5.0)
    daemon.backend = Cluster(world)
    assert ctl("keys", "rotate") == (1, "", "gossipctl: n0: Keyring is empty (encryption not enabled)\n")


def test_rotation_is_refused_through_a_serf_agent(ctl, cluster, monkeypatch):
    monkeypatch.setattr("gossipd.daemon.rpc.session.OWN_VIEW", "not this daemon's")
    code, _, err = ctl("keys", "rotate")
    assert code == 1 and "connect to gossipd" in err and cluster.rings()["n1"] == [OLD]


def test_key_commands_accept_a_fingerprint(ctl, cluster):
    cluster.world.command("n0", ChangeKeys("install", NEW))
    cluster.world.run_for(5.0)
    for action in ("install", "use"):  # members that lack the key receive it
        assert ctl("keys", action, fingerprint(NEW))[0] == 0
    assert ctl("keys", "remove", fingerprint(OLD).upper())[0] == 0
    assert only_key(cluster) == NEW
    assert ctl("keys", "use", fingerprint(OLD)) == (
        1,
        "",
        f"gossipctl: no member has a key with the fingerprint {fingerprint(OLD)}\n",
    )


def test_with_several_keys_a_rotation_first_waits_as_long_as_another_could_take(ctl, cluster, monkeypatch):
    waits = []
    monkeypatch.setattr(rotate, "sleep", waits.append)
    cluster.stats = lambda: {"agent": {"name": "n0"}, "gossipd": {"query_timeout_s": "9"}}
    for host in cluster.world.hosts.values():
        host.core.keyring.add(NEW)
    code, out, _ = ctl("keys", "rotate", "--json")
    assert (code, waits) == (0, [70.0])  # three attempts at each of two steps, and one query more, at 10 s each
    assert json.loads(out) == {"error": "", "fingerprint": fingerprint(only_key(cluster)), "missing": {}}


def test_a_forced_rotation_continues_after_a_stall(ctl, cluster):
    cluster.after_submit = lambda: cluster.world.run_for(60.0 if len(cluster.commands) == 2 else 0.0)
    assert ctl("keys", "rotate", "--force")[::2] == (0, "") and only_key(cluster) != OLD
