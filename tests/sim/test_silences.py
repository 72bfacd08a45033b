"""Silences reach all members, and survive restarts, partitions and wrong clocks."""

from __future__ import annotations

import re
from dataclasses import replace

import pytest

from gossipd.core.commands import AddSilence, AdoptCluster, EndSilence
from gossipd.core.serf.messages import decode_push_pull
from gossipd.core.serf.silences.codec import CHECK_BYTES_MAX, RECORDS_MAX, decode_silence, encode_silence
from gossipd.core.serf.silences.silencer import SYNCS_AT_ONCE, SYNCS_PER_JOIN, SYNCS_PER_S
from gossipd.core.serf.silences.table import KEEP_S, TOLERANCE_S
from gossipd.errors import CommandError
from gossipd.model.health.checks import silence_alias
from gossipd.model.health.silences import (
    ACTIVE_MAX,
    AUTHOR_BYTES_MAX,
    LENGTH_MAX_S,
    LENGTH_MIN_S,
    REASON_BYTES_MAX,
    Silence,
)
from tests.sim.faults import new_cluster
from tests.sim.recorders import restart_from_disk, write_snapshot

HOUR = AddSilence(3600.0, "new disk", member="n1")


def cluster(size=3, seed=1):
    return new_cluster(seed, size, snapshot=b"", keys=(), cluster="")


def ask(world, command):
    id = world.command("n0", command)
    world.wait_for(lambda: id in world.hosts["n0"].replies, 20.0)
    return world.hosts["n0"].replies[id].result


def ends(world):
    return [[one.until for one in host.core.silences.active(world.now)] for host in world.running()]


def everywhere(world, silence):
    return [[pytest.approx(silence.until, abs=1.5)]] * len(world.running())


def restart_with_edit(world, name, pattern, replacement):
    write_snapshot(world.hosts[name])
    edited, count = re.subn(pattern, replacement, world.hosts[name].disk)
    assert count
    world.crash(name)
    world.restart(name, snapshot=edited)


def test_a_silence_holds_on_all_members_until_its_end():
    world = cluster()
    outcome = ask(world, replace(HOUR, length_s=300.0))
    assert (outcome.confirmed, outcome.unconfirmed, outcome.unsupported) == (["n0", "n1", "n2"], [], [])
    world.run_until(outcome.silence.until - 0.01)
    assert ends(world) == everywhere(world, outcome.silence)
    world.run_for(1.5)
    assert not any(ends(world))


def test_a_member_that_does_not_respond_is_named():
    world = cluster()
    world.pause("n2")
    outcome = ask(world, HOUR)
    assert (outcome.confirmed, outcome.unconfirmed + outcome.failed) == (["n0", "n1"], ["n2"])


@pytest.mark.parametrize("seed", range(1, 6))
def test_a_member_that_was_cut_off_gets_a_silence_and_an_end_as_it_returns(seed):
    world = cluster(seed=seed)
    first = ask(world, HOUR).silence
    world.split(["n0", "n1"], ["n2"])
    world.run_for(30.0)
    assert ask(world, EndSilence(first.id)).failed == ["n2"]
    second = ask(world, HOUR).silence
    world.heal()
    world.wait_for(lambda: not world.hosts["n0"].core.failed(), 60.0)
    world.run_for(0.2)
    assert ends(world) == everywhere(world, second)


def test_a_new_member_gets_a_silence_although_its_seed_lacks_it():
    world = cluster()
    silence = ask(world, HOUR).silence
    world.hosts["n1"].core.silences.keep_only(())
    host = world.add("new")
    world.join("new", "n1")
    world.run_for(1.0)
    assert [one.id for one in host.core.silences.active(world.now)] == [silence.id]


def test_joins_cause_push_pulls_only_during_a_silence_and_at_a_limited_rate():
    world = cluster(SYNCS_PER_JOIN + 1)
    node = world.hosts["n0"].core

    def syncs():
        out = []
        for _ in range(2 * SYNCS_AT_ONCE):
            node.serf._silencer.on_join(node.member("n1"), world.now, out)
        return len(out)

    assert syncs() == 0
    ask(world, HOUR)
    assert syncs() == SYNCS_AT_ONCE
    world.run_for(1.5 / SYNCS_PER_S)
    assert syncs() == 1


def test_silences_and_their_ends_survive_a_restart_of_the_whole_cluster():
    world = cluster()
    ask(world, EndSilence(ask(world, HOUR).silence.id))
    silence = ask(world, HOUR).silence
    for name in world.hosts:
        world.crash(name)
    world.run_for(600.0)
    for name in world.hosts:
        restart_from_disk(world, name)
    world.run_for(5.0)
    assert ends(world) == everywhere(world, silence)


@pytest.mark.parametrize("error_s", [-1e8, -7200, -60, 60, 1e8])
def test_a_restart_with_a_wrong_clock_neither_ends_nor_prolongs_a_silence(error_s):
    world = cluster()
    silence = ask(world, HOUR).silence
    world.run_for(100.0)
    restart_with_edit(world, "n2", rb"(?<=# silence: )\S+", b"%.3f" % (silence.since + error_s))
    assert all(end <= world.now + HOUR.length_s for end in ends(world)[2])
    world.run_for(1.0)
    assert ends(world) == everywhere(world, silence)


@pytest.mark.parametrize("pattern", [rb"(?<=# silence: )\S+", b"Member".hex().encode()])
def test_a_damaged_line_is_skipped_and_comes_back_from_the_members(pattern):
    world = cluster()
    silence = ask(world, HOUR).silence
    restart_with_edit(world, "n2", pattern, b"78" * 6)
    assert not ends(world)[2]
    world.run_for(1.0)
    assert ends(world) == everywhere(world, silence)


def test_an_invited_node_brings_no_silence_along():
    world = cluster(1)
    ask(world, HOUR)
    ask(world, AdoptCluster([bytes(16)], "shop", "peer", world.add("peer").address))
    assert not any(ends(world))


@pytest.mark.parametrize(
    "change",
    [
        {"member": ""},
        {"everything": True},
        {"length_s": LENGTH_MIN_S - 0.1},
        {"length_s": LENGTH_MAX_S + 1},
        {"reason": " "},
        {"reason": "ü" * (REASON_BYTES_MAX // 2) + "x"},
        {"service": "s" * 33},
    ],
)
def test_an_invalid_silence_is_rejected(change):
    world = cluster(1)
    with pytest.raises(CommandError):
        world.hosts["n0"].core.command(replace(HOUR, **change), 1, world.now)
    assert not any(ends(world))


def test_the_largest_silences_are_accepted_up_to_their_limit():
    world = cluster(2)
    largest = AddSilence(LENGTH_MAX_S, "r" * REASON_BYTES_MAX, "m" * 253, "s" * 32, author="a" * 500)
    for _ in range(ACTIVE_MAX):
        outcome = ask(world, largest)
        assert (outcome.confirmed, len(outcome.silence.author)) == (["n0", "n1"], AUTHOR_BYTES_MAX)
    with pytest.raises(CommandError):
        world.hosts["n0"].core.command(HOUR, 0, world.now)


def test_a_full_table_fits_a_push_pull_and_keeps_what_is_in_effect():
    node = cluster(1).hosts["n0"].core
    active = Silence("m" * 512, "s" * 32, "a", "r" * REASON_BYTES_MAX, "a" * AUTHOR_BYTES_MAX, 10.0, 10.0)
    ended = [replace(active, id=f"{number:08}", length_s=90.0, is_ended=True) for number in range(RECORDS_MAX)]
    node.silences.merge_encoded([b"junk", *(encode_silence(one, 10.0) for one in [active, *ended])], 10.0)
    assert node.silences.active(10.0) == [active]
    assert len(decode_push_pull(node.serf.local_state(False, 10.0)).silences) == RECORDS_MAX
    assert [len(node.silences.encode(now + KEEP_S)) for now in (99.0, 100.0)] == [RECORDS_MAX - 1, 0]


@pytest.mark.parametrize(("since", "kept"), [(5.0, 0.0), (-TOLERANCE_S, 0.0), (-2 * TOLERANCE_S, -2 * TOLERANCE_S)])
def test_only_a_clearly_earlier_start_replaces_the_known_one(since, kept):
    silences = cluster(1).hosts["n0"].core.silences
    for start in (0.0, since):
        silences.merge(Silence(id="a", since=start, length_s=60.0), 10.0)
    assert silences.get("a").since == kept


def test_the_largest_silence_of_a_check_reaches_all_members_and_survives_a_restart():
    world = cluster(2)
    check = "c" * CHECK_BYTES_MAX
    ask(world, AddSilence(LENGTH_MAX_S, "r" * REASON_BYTES_MAX, "m" * 253, author="a" * 500, check=check))
    world.crash("n0")
    restart_with_edit(world, "n1", b"silence", b"silence")
    (silence,) = world.hosts["n1"].core.silences.active(world.now)
    assert (silence.service, silence.check) == (silence_alias(check), check)


@pytest.mark.parametrize("fields", [{"service": "web"}, {"everything": True}, {"check": "c" * (CHECK_BYTES_MAX + 1)}])
def test_an_invalid_silence_of_a_check_is_rejected(fields):
    world = cluster(1)
    with pytest.raises(CommandError):
        world.hosts["n0"].core.command(AddSilence(60.0, "x", **{"check": "disks"} | fields), 0, world.now)


@pytest.mark.parametrize("service", ["", "web", silence_alias("load")])
def test_a_name_that_does_not_match_the_alias_is_not_shown(service):
    encoded = encode_silence(Silence(service=service, id="a", check="disks"), 0.0)
    assert decode_silence(encoded, 0.0).check == ""
