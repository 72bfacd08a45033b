"""The steps and safeguards of a key rotation. test_rotation_simulated.py runs it on real nodes."""

from __future__ import annotations

import pytest

from gossipd.client.blocking import Client, ConnectionLost
from gossipd.client.operations import rotation
from gossipd.client.operations.rotation import (
    Absence,
    ConcurrentKeyChange,
    ConfirmationsUnavailable,
    InstallationTooSlow,
    MembersMissing,
    OldKeysRemain,
    OwnNodeMissing,
    Step,
    rotate_key,
)
from tests.unit.client.operations.keyrings import NEW, OLD, OTHER, Keyrings

# The numbers of the commands in a rotation that meets no obstacle.
INSTALL, LIST_NEW, USE, LIST_OLD, REMOVE = range(2, 7)


@pytest.fixture
def cluster(daemon, monkeypatch):
    daemon.backend = Keyrings(monkeypatch)
    return daemon.backend


@pytest.fixture
def rotate(daemon, cluster):
    def rotate(key=NEW, own_view=True, **options):
        with Client(daemon.path, own_view=own_view) as client:
            return rotate_key(client, key, **options)

    return rotate


def rings(cluster):
    """Return the different keyrings in the cluster."""
    return {tuple(ring) for ring in cluster.rings.values()}


def missing_after(rotate):
    with pytest.raises(MembersMissing) as raised:
        rotate()
    return raised.value.missing


def hang_up():
    raise ConnectionResetError


def test_all_members_end_with_only_the_new_key(rotate, cluster):
    steps = []
    assert rotate(on_progress=steps.append) == {}
    assert (rings(cluster), cluster.sleeps) == ({(NEW,)}, [])
    assert cluster.actions == "list install list use list remove list"
    assert steps == [
        Step.FIND_MEMBERS,
        Step.INSTALL_NEW_KEY,
        Step.FIND_OTHER_NEW_KEYS,
        Step.USE_NEW_KEY,
        Step.FIND_OLD_KEYS,
        Step.REMOVE_OLD_KEYS,
        Step.FIND_OLD_KEYS,
    ]


@pytest.mark.parametrize("moment", ["before", "after"])
@pytest.mark.parametrize("number", range(1, REMOVE + 1))
def test_an_interrupted_rotation_locks_nobody_out_and_can_be_repeated(rotate, cluster, moment, number):
    getattr(cluster, moment)[number] = hang_up
    with pytest.raises(ConnectionLost):
        rotate(OTHER)
    assert all(sender[0] in receiver for sender in rings(cluster) for receiver in rings(cluster))
    assert rotate() == {} and rings(cluster) == {(NEW,)}


# --- members that do not confirm ---


@pytest.mark.parametrize("status", ["failed", "left"])
def test_a_departed_member_stops_the_rotation_at_once(rotate, cluster, status):
    cluster.set_status("beta", status)
    assert missing_after(rotate) == {"beta": Absence(status)}
    assert cluster.actions == "list"


def test_a_member_that_reports_an_error_stops_the_rotation_at_once(rotate, cluster):
    cluster.errors["beta"] = "no space left"
    assert missing_after(rotate) == {"beta": Absence("alive", "no space left")}
    assert cluster.actions == "list"


@pytest.mark.parametrize("status", ["alive", "leaving"])
def test_a_silent_member_is_asked_three_times(rotate, cluster, status):
    cluster.set_status("beta", status)
    cluster.set_status("gamma", "failed")
    cluster.silent = {"beta"}
    assert missing_after(rotate) == {"beta": Absence(status), "gamma": Absence("failed")}
    assert cluster.actions == "list list list"


def test_a_member_needs_to_confirm_a_step_in_only_one_of_its_attempts(rotate, cluster):
    for number, silent in ((INSTALL, {"beta"}), (INSTALL + 1, {"gamma"}), (INSTALL + 2, set())):
        cluster.before[number] = lambda silent=silent: setattr(cluster, "silent", silent)
    assert rotate() == {} and cluster.actions == "list install install list use list remove list"


def test_the_keys_from_all_attempts_at_a_listing_count(rotate, cluster):
    def lose_the_responses_of(name):
        cluster.silent = {name}

    cluster.before[LIST_NEW] = lambda: (cluster.rings["beta"].append(OTHER), lose_the_responses_of("gamma"))
    cluster.before[LIST_NEW + 1] = lambda: lose_the_responses_of("beta")
    with pytest.raises(ConcurrentKeyChange):
        rotate()


def test_a_forced_rotation_returns_the_members_that_missed_any_step(rotate, cluster):
    cluster.set_status("beta", "failed")
    cluster.before[REMOVE] = lambda: cluster.errors.update(gamma="no space left")
    cluster.after[REMOVE] = cluster.errors.clear
    assert rotate(force=True) == {"beta": Absence("failed"), "gamma": Absence("alive", "no space left")}
    assert cluster.rings == {"alpha": [NEW], "beta": [OLD], "gamma": [NEW, OLD]}


def test_a_forced_rotation_does_not_take_a_member_that_kept_the_old_key_for_another_rotation(rotate, cluster):
    cluster.before[USE] = lambda: cluster.rings["beta"].remove(NEW)
    assert list(rotate(force=True)) == ["beta"]
    assert cluster.rings == {"alpha": [NEW], "beta": [OLD], "gamma": [NEW]}


@pytest.mark.parametrize("force", [False, True])
def test_the_daemon_never_cuts_itself_off(rotate, cluster, force):
    cluster.before[INSTALL] = lambda: cluster.errors.update(alpha="no space left")
    with pytest.raises(OwnNodeMissing) as raised:
        rotate(force=force)
    assert (raised.value.name, raised.value.absence) == ("alpha", Absence("alive", "no space left"))
    assert {ring[0] for ring in rings(cluster)} == {OLD}


def test_the_members_switch_back_for_one_that_has_joined_without_the_new_key(rotate, cluster):
    cluster.before[USE] = lambda: cluster.rings["beta"].remove(NEW)
    assert list(missing_after(rotate)) == ["beta"]
    assert {ring[0] for ring in rings(cluster)} == {OLD}
    assert rotate(OTHER) == {} and rings(cluster) == {(OTHER,)}


def test_the_members_do_not_switch_back_if_they_used_different_keys(rotate, cluster):
    cluster.rings = {"alpha": [OLD, OTHER], "beta": [OTHER, OLD], "gamma": [OLD, OTHER]}
    cluster.before[USE + 1] = lambda: cluster.rings["beta"].remove(NEW)
    assert list(missing_after(rotate)) == ["beta"]
    assert cluster.actions == "list list install list use"


def test_a_serf_agent_cannot_rotate(rotate, cluster):
    with pytest.raises(ConfirmationsUnavailable):
        rotate(own_view=False)
    assert cluster.actions == "list"


# --- other rotations ---


@pytest.mark.parametrize(("numbers", "wait_s"), [({"query_timeout_s": "9"}, 70.0), ({}, 29.4)])
def test_with_several_keys_a_rotation_first_waits_as_long_as_another_could_take(rotate, cluster, numbers, wait_s):
    cluster.numbers = numbers
    cluster.change("install", OTHER)
    steps = []
    assert rotate(on_progress=steps.append) == {} and rings(cluster) == {(NEW,)}
    assert cluster.sleeps == [pytest.approx(wait_s)]  # three attempts at each of two steps, and one query more
    assert steps[:3] == [Step.FIND_MEMBERS, Step.WAIT_FOR_OTHER_ROTATION, Step.FIND_MEMBERS]


def test_a_rotation_waits_again_if_a_key_was_installed_during_the_wait(rotate, cluster):
    cluster.change("install", OTHER)
    cluster.after[1] = lambda: cluster.change("install", bytes(32))
    assert rotate() == {} and len(cluster.sleeps) == 2


def test_a_rotation_gives_up_if_the_key_in_use_keeps_changing(rotate, cluster):
    cluster.change("install", OTHER)
    cluster.before = dict.fromkeys(range(30), lambda: cluster.change("use", cluster.rings["alpha"][1]))
    with pytest.raises(ConcurrentKeyChange):
        rotate()
    assert cluster.actions.split() == ["list"] * 20


@pytest.mark.parametrize("force", [False, True])
def test_a_rotation_that_sees_another_new_key_removes_its_own(rotate, cluster, force):
    cluster.before[LIST_NEW] = lambda: cluster.change("install", OTHER)
    with pytest.raises(ConcurrentKeyChange):
        rotate(force=force)
    assert rings(cluster) == {(OLD, OTHER)}


def test_a_failure_to_remove_the_new_key_does_not_hide_the_other_rotation(rotate, cluster):
    cluster.before = {LIST_NEW: lambda: cluster.change("install", OTHER), LIST_NEW + 1: hang_up}
    with pytest.raises(ConcurrentKeyChange):
        rotate()


def test_no_key_is_removed_once_another_client_has_changed_the_key_in_use(rotate, cluster):
    cluster.before[LIST_OLD] = lambda: (cluster.change("install", OTHER), cluster.change("use", OTHER))
    with pytest.raises(ConcurrentKeyChange):
        rotate()
    assert rings(cluster) == {(OTHER, NEW, OLD)}


def test_no_key_is_removed_if_any_attempt_at_the_listing_shows_a_member_that_uses_another(rotate, cluster):
    cluster.before[LIST_OLD] = lambda: (cluster.rings["beta"].reverse(), setattr(cluster, "silent", {"gamma"}))
    cluster.before[LIST_OLD + 1] = lambda: setattr(cluster, "silent", {"beta"})
    with pytest.raises(ConcurrentKeyChange):
        rotate()
    assert "remove" not in cluster.actions


def test_a_stalled_rotation_removes_its_key(rotate, cluster):
    cluster.numbers = {"query_timeout_s": "9"}
    cluster.after[INSTALL] = lambda: cluster.stall(61.0)
    with pytest.raises(InstallationTooSlow) as raised:
        rotate()
    assert (raised.value.took_s, raised.value.limit_s, rings(cluster)) == (61.0, 60.0, {(OLD,)})


@pytest.mark.parametrize(("stall_s", "force"), [(60.0, False), (61.0, True)])
def test_a_stall_is_tolerated_within_the_limit_or_by_force(rotate, cluster, stall_s, force):
    cluster.numbers = {"query_timeout_s": "9"}
    cluster.after[INSTALL] = lambda: cluster.stall(stall_s)
    assert rotate(force=force) == {} and rings(cluster) == {(NEW,)}


# --- old keys ---


@pytest.mark.parametrize("force", [False, True])
def test_all_old_keys_are_removed_even_if_they_do_not_fit_one_response(rotate, cluster, force):
    for number in range(30):
        cluster.change("install", bytes([number]) * 32)
    assert rotate(force=force) == {} and rings(cluster) == {(NEW,)}


def test_a_rotation_gives_up_if_an_old_key_keeps_coming_back(rotate, cluster):
    cluster.after = dict.fromkeys(range(REMOVE, 100), lambda: cluster.change("install", OLD))
    with pytest.raises(OldKeysRemain):
        rotate()
    assert cluster.actions.count("remove") == rotation.LISTINGS_MAX


def test_a_departed_member_counts_even_if_the_repetition_of_a_step_does_not_name_it(rotate, cluster):
    cluster.departed["db"] = ("left", "beta")
    cluster.silent.add("gamma")
    cluster.after[1] = cluster.departed.clear
    cluster.before[2] = cluster.silent.clear
    assert missing_after(rotate) == {"db": Absence("left", listed_by="beta")}
    assert cluster.actions == "list list"
