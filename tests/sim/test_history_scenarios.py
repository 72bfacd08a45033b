"""Random histories, the histories of known faults, and whether the checker notices each of those faults."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from textwrap import dedent

import pytest

from gossipd.core.node import Node
from gossipd.core.serf import broadcast_queues, messages, state_sync
from gossipd.core.serf.events.handler_runs import HandlerRuns
from gossipd.core.serf.events.history import EventHistory
from gossipd.core.serf.events.user_events import UserEvents
from gossipd.core.serf.members.departure_records import DepartureRecords
from gossipd.core.serf.members.departures import Departures
from gossipd.core.serf.members.missed_departures import MissedDepartures
from gossipd.core.serf.members.rejoin import Rejoiner
from gossipd.core.serf.members.roster import Roster
from gossipd.core.serf.snapshot import file_format
from gossipd.core.serf.snapshot.file_format import SnapshotParser
from gossipd.core.serf.snapshot.recorder import Snapshot
from gossipd.daemon.member_list_readiness import ViewReadiness
from gossipd.daemon.services.catalog import CurrentCatalog
from gossipd.model.services import catalog
from tests.sim.histories import checker
from tests.sim.histories.checker import check_history
from tests.sim.histories.fleet import Fleet
from tests.sim.histories.promises import Broken
from tests.sim.histories.steps import draw_history
from tests.sim.run import Settings
from tests.sim.scenarios import play
from tests.sim.test_scenarios import passing_run
from tests.support.serf import replay
from tests.support.slow import first_is_quick, sized

SEEDS = range(1, sized(25, 150) + 1)


@pytest.mark.slow
def test_random_histories_keep_the_promises_and_no_exception_is_the_rule():
    counts = sum((passing_run("history", seed=seed).counts for seed in SEEDS), Counter())
    assert {what[0] for what in counts} == set("12345")
    for what, count in counts.items():
        promise, _, exception = what.partition(", except: ")
        checks = sum(number for name, number in counts.items() if name.startswith(promise) and "except" not in name)
        assert not exception or count < checks / 2, what


def test_these_histories_have_every_kind_of_step():
    kinds = {step.split()[0] for seed in SEEDS for step in draw_history(seed)}
    assert kinds == {name for name in vars(Fleet) if not name.startswith("_")} - {"apply"}


def unsaved(**fields):
    """Return a patch with which a restart loses these parts of the snapshot."""
    finish = SnapshotParser.finish
    return SnapshotParser, "finish", lambda self: replace(finish(self), **fields)


def with_negated_offset():
    init = SnapshotParser.__init__
    return SnapshotParser, "__init__", lambda self, rejoins, wall_offset_s: init(self, wall_offset_s=-wall_offset_s)


def waiting_while(condition):
    reason = ViewReadiness.not_ready_reason
    return ViewReadiness, "not_ready_reason", lambda self: reason(self) or ("later" if condition(self) else "")


def nothing(*arguments):
    return None


def searching_again():
    record = Snapshot.record_member

    def record_member(self, kind, name, address, meta, expected_back, time):
        record(self, kind, name, address, meta, expected_back or name in self._state.stopped, time)

    return [(Snapshot, "record_member", record_member), (Rejoiner, "_has_expired", nothing)]


NO_AGES = [(EventHistory, "is_old", lambda self, ltime, sent_at: self.joined_at >= 0 and ltime < self.joined_ltime)]
CRASH_AFTER_STOP = "new a b c; wait 5; stop c; wait 70; stop b; wait 5; start c; wait 5; kill c; wait 8; "

# Each fault has a history, the patches that undo its fix, and the promise that is then broken.
FAULTS = {
    "a reinstalled seed runs an old event": (
        "new a; new b; wait 5; event b; wait 5; kill a; wait 8; reinstall a",
        NO_AGES,
        "2 not before creation",
    ),
    "new machines that meet first run an old event": (
        "new a; event a; wait 5; split a; new b c; wait 15",
        NO_AGES,
        "2 not before creation",
    ),
    "an event that has waited for a recipient reaches a new machine": (
        "new a; event a; wait 5; split a; new b; wait 5; new c; wait 3",
        [(broadcast_queues, "LONE_EVENT_S", 1e9)],
        "2 not before creation",
    ),
    "an event runs again after a leave": (
        "new a; new b; wait 5; event a; wait 5; leave a; wait 5; start a",
        NO_AGES,
        "2 not before creation",
    ),
    "an event before the rejoin is lost": (
        "new a b; wait 5; stop a; wait 5; event b; stop b; wait 5; start a; event a; wait 1; restart a; start b",
        [(EventHistory, "add_unsent", nothing)],
        "2 delivered",
    ),
    "an event before the rejoin is sent twice": (
        "new a b; wait 5; kill a; start a; event a; wait 0.1; kill a; start a",
        [(EventHistory, "drop_if_sent", nothing)],
        "2 runs once",
    ),
    "an event hides another with its time": (
        "new a b; wait 5; stop a; wait 5; event b; pause b 30; start a; event a; wait 1; restart a",
        [unsaved(events=None)],
        "2 delivered",
    ),
    "a crash turns into a leave after restarts": (
        CRASH_AFTER_STOP + "restart a; start b",
        [unsaved(status_ltimes={})],
        "1 departures",
    ),
    "a leave that waited on a lone member hides a later crash": (
        "new c d; wait 10; stop c; wait 10; split d; new a; wait 2; start c; wait 5; cut c; wait 0.5; heal; new e",
        [unsaved(leave_incarnation=0)],
        "1 departures",
    ),
    "a member that has left without witnesses comes back after a forget": (
        "new a b c; wait 5; split c; wait 30; stop c; wait 10; heal; stop b; wait 5; forget a c; wait 5; start b",
        [(Roster, "_remember_prune", nothing)],
        "1 departures",
    ),
    "an old leave stays": (
        CRASH_AFTER_STOP + "split b; start b; wait 70",
        [(Roster, "apply_peer_failure", nothing)],
        "1 departures",
    ),
    "an old leave gets later in each push/pull": (
        "new a b c d; wait 5; stop c; wait 5; split b d; wait 15; start c; wait 15; kill c; wait 120",
        [(state_sync, "_listed_ltime", lambda member: member.ltime)],
        "1 departures",
    ),
    "a forgotten member returns": (
        "new a b c; wait 5; stop c; wait 5; stop b; wait 5; forget a c; restart a; start b",
        [unsaved(pruned={})],
        "1 departures",
    ),
    "files wait for doubtful failures": (
        "new a b c; wait 5; cut b c; wait 35; new d",
        [waiting_while(ViewReadiness.doubtful)],
        "3 files",
    ),
    "files wait for stopped members": (
        "new a b c d e; wait 5; stop b c d; wait 5; restart a; new f",
        [waiting_while(ViewReadiness.awaits_members), (Node, "expected_count", Node.missing)],
        "3 files",
    ),
    "a stopped member never expires": (
        "new a b d; wait 5; stop d; wait 5; week restarting",
        searching_again(),
        "5 state",
    ),
    "a stop of the daemon takes the only database out": (
        "new a b c; wait 5; stop_daemon c",
        [(Roster, "apply_stop", nothing)],
        "3 last resort",
    ),
    "a boot takes the last resort out of DNS for a while": (
        "new a c; wait 5; stop_daemon c; wait 5; reboot a; start a",
        [(CurrentCatalog, "_unlisted_providers", lambda self: [])],
        "3 last resort",
    ),
    "a restart hides a reboot that hangs": (
        "new a b; wait 5; reboot b; wait 5; restart a",
        [unsaved(stops={})],
        "1 stops",
    ),
    "an earlier reboot hides a leave": (
        "new a b d; wait 5; reboot d; wait 5; stop b; start d; wait 9; leave d; wait 9; start b",
        [(messages, "_decode_stops", lambda encoded: {})],
        "1 stops",
    ),
    "status hides a reboot that hangs": (
        "new a b d; wait 5; reboot d; wait 5; skip 30; restart a",
        [(Departures, "overdue_reboots", lambda *_: {})],
        "4 status fails",
    ),
    "a new member knows of no failure": (
        "new a b c; wait 5; kill c; wait 70; new d; kill a; reinstall a; wait 20; restart d",
        [(DepartureRecords, "add", nothing)],
        "1 departures",
    ),
    "a new member uses a dead server": (
        "new a c; wait 5; kill c; wait 70; new d; wait 5; restart d",
        [(file_format, "replace", lambda time, is_secondhand: time)],
        "3 removed",
    ),
    "a reboot counts from when a member learns of it": (
        "new a b d e; wait 5; split d e; wait 40; reboot d; wait 120",
        [(Roster, "backdate_leave", nothing)],
        "1 times",
    ),
    "a full disk runs an event at every start": (
        "new a b; wait 5; disk b full; event a; wait 3; restart b; wait 5; reboot b; start b; wait 5",
        [(HandlerRuns, "may_start", lambda *_: True)],
        "2 runs once",
    ),
    "an event runs again after a boot has repaired the disk": (
        "new a b; wait 5; disk b read-only; event a; wait 3; cut b; wait 30; start b; wait 5; restart b",
        [(HandlerRuns, "send_mark", nothing)],
        "2 runs once",
    ),
    "a restart loses an event that waits for its handler": (
        "new a b; wait 5; slow b; event a; event a; event a; wait 3; restart b; wait 3; kill a b; start a b",
        [(file_format, "_run_lines", lambda runs: [])],
        "2 delivered",
    ),
    "a clock that was behind loses the missed events": (
        "new a b; wait 5; stop b; wait 5; event a; wait 70; start_behind b; wait 5; restart b; wait 5",
        [(UserEvents, "note_wall_offset", nothing)],
        "2 delivered",
    ),
    "a crashed member stays in DNS and files": (
        "new a b d; wait 5; kill d",
        [(catalog, "serving_members", lambda members, *_: (members, {}))],
        "3 removed",
    ),
    "failed members are not retried": (
        "seeds temporary; new a b d e; wait 35; split a b; wait 120",
        [(Roster, "reconnect", nothing)],
        "1 members",
    ),
    "a query runs again after a restart": (
        "new a b c d; wait 5; query a; wait 0.01; kill b; start b",
        [unsaved(query_clock=0)],
        "2 runs once",
    ),
    "the offset of the wall clock has the wrong sign": (
        "new a b d; wait 5; kill d; wait 15; restart a; restart b; week restarting",
        [with_negated_offset()],
        "5 state",
    ),
    "status hides a crash": ("new a b d; wait 5; kill d", [(Node, "troubles", lambda *_: [])], "4 status fails"),
    "a restart hides an earlier crash": (
        "new a b d; wait 5; kill d; wait 30; restart a; wait 15",
        [(MissedDepartures, name, lambda *_: []) for name in ("preview", "unreported_as")],
        "4 status after a restart",
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("fault", FAULTS)
def test_a_known_fault_is_fixed_and_the_checker_notices_its_return(monkeypatch, fault):
    history, patches, promise = FAULTS[fault]
    seeds = range(1, 6)
    with monkeypatch.context() as faulty, pytest.raises(Broken, match=promise):
        for patch in patches:
            faulty.setattr(*patch)
        for revealing_seed in seeds:
            check_history(history, revealing_seed)
    for seed in sized([revealing_seed], seeds):
        check_history(history, seed)


@pytest.mark.parametrize(
    "history",
    first_is_quick(
        "new a; event a; restart a; event a",
        "new a b; event a; wait 3; event b",
        "new a b c; wait 5; split a; wait 20; event a; event b; event b; new d; wait 5; event a",
        "new a b c; wait 17; restart b; stop a; wait 0.3; kill b; start b; event b",
        "new x; new a b; wait 5; kill x; wait 20; forget a x; stop b; wait 10; reinstall x; wait 100; event x; wait 3; "
        "kill x; wait 30; start b",
        "new a b c; wait 5; event a; drain b; stop c; wait 1; cut a; start a",
        "new a b c; wait 5; split c; wait 20; new d e f; wait 5; move f; event e",
        "new a b c; stop a; leave b; split c; replace a d; reinstall b; restart d; wait 5; event d; wait 3; kill b",
    ),
    ids=[
        "a cluster of one",
        "founders",
        "both sides of a partition",
        "a restart during a leave",
        "an old forget",
        "a leave that handlers have not seen",
        "a seed that hangs",
        "a node that is dialled while its seed hangs",
    ],
)
def test_a_history_ends_right(history):
    assert check_history(history)["2 runs once"] >= 2


@pytest.mark.parametrize("mode", ["wait 0", "delay_tags"])
@pytest.mark.parametrize(
    "crash",
    first_is_quick(
        "kill a; start a", "cut a b c; wait 5; start a c; wait 20; start b", "kill a; stop b; wait 5; start a"
    ),
)
def test_a_crash_with_unsaved_tags_of_peers_ends_right(mode, crash):
    world = checker.new_world(1)
    fleet = Fleet(world)
    for step in (mode, "new a b c", "wait 12", "drain b", "service c", "wait 3"):
        fleet.apply(step)
    knowing = [name for name in "abc" if b"drain" in replay(world.hosts[name].disk).tags["b"]]
    assert "b" in knowing and ("a" in knowing) == (mode != "delay_tags")
    assert checker.play_steps(fleet, crash)["3 files"]


def test_a_clock_that_is_corrected_during_a_stop_leaves_the_missed_events_to_the_next_start():
    world = checker.new_world(1)
    fleet = Fleet(world)
    for step in ("new a b", "wait 5", "stop b", "wait 5", "event a", "wait 70", "start_behind b", "wait 5"):
        fleet.apply(step)
    with pytest.MonkeyPatch.context() as stopping:
        stopping.setattr(world, "listeners", [])
        fleet.apply("clock b")
    assert checker.play_steps(fleet, "restart b")["2 runs once"] == 2


@pytest.mark.parametrize(
    ("steps", "troubles", "failed"),
    [
        ("kill d; wait 30; cut a", [("missing", ("d",))], ["d"]),
        ("cut a; kill d; wait 30", [("starting", ("d",))], []),
        ("kill d; wait 30; cut a; start d; wait 5", [], []),
        ("kill d; wait 30; cut a; forget b d", [], []),
        ("kill d; wait 30; cut a; start d; wait 5; stop d; wait 5", [], []),
        ("cut a; reboot d; wait 5", [], []),
    ],
)
def test_just_after_a_restart_a_member_of_the_snapshot_is_failed_not_found_or_accounted_for(steps, troubles, failed):
    fleet = Fleet(checker.new_world(1))
    for step in f"new a b d; wait 5; {steps}; start a; wait 4".split(";"):
        fleet.apply(step)
    process = fleet._processes["a"]
    assert [(one.cause, one.members) for one in process.troubles()] == troubles
    assert [one.name for one in process.node.host.missed_departures.still_failed(process.clock())] == failed


# Random histories found these. Most depend on the timing that their seed gives them.
RACES = {
    "a member that has missed an event sends one to a restarted node with a full disk": (
        "new a b c; wait 70; split a c; disk c full; event a; wait 3; cut c; start c; wait 12; event b",
        670446571,
    ),
    "a machine that has left for good returns and dies among strangers": (
        "seeds temporary; new a b; wait 35; leave a; start a; split b; new d; new e; wait 5; kill a",
        670447058,
    ),
    "a machine is drained before the former owner of its address has failed": (
        "new a b c d e f; cut b; wait 8; pause e 0; cut a c e f g; wait 8; replace a h; drain h",
        670445818,
    ),
    "the first member returns while its failure is being coalesced": (
        "new a b c; wait 25; cut a b c; wait 30; start a; wait 60; start b",
        1,
    ),
    "a seed responds while it leaves": ("new a; stop a; new b c; start a", 9203379),
    "the first peer after a restart is leaving": (
        "new a b c; wait 12; stop b; stop c; wait 12; stop a; start b; wait 0.3; split b; wait 70; start c; event c",
        9203139,
    ),
    "the leave message of an address change is late": (
        "new a b c d e f; wait 35; move d; pause a 5; wait 5; cut d",
        9201275,
    ),
    "a reinstalled node is only dialled": (
        "new a b c; wait 6; stop a; wait 15; kill b; wait 0.3; new d; wait 70; stop c; wait 1; new e; reinstall c; "
        "wait 15; replace b f; wait 5; kill c; stop d",
        9200513,
    ),
    "gossip about a drain misses a member": ("new a b c d e f g h; wait 3; skip 100; wait 5; drain d", 9204138),
    "a restart turns the failure at a reused address into a leave": (
        "new a b c; wait 5; kill c; wait 5; kill b; replace c d; restart a",
        444818401,
    ),
    "a second restart loses a member whose address was reused": (
        "new a b c d; split a b; wait 12; poweroff a b c; replace b e; heal; start a; wait 5; stop a; start a",
        898952449,
    ),
    "a late clock hides an event with an early Lamport time": (
        "seeds temporary; new a b c; event c; kill b; replace b d; wait 12; new e; stop_daemon c d e; "
        "reinstall c; reinstall e; event e; wait 70; start_behind d",
        932711490,
    ),
    "an unrecorded event looks younger than the restart": (
        "new a b c d e; wait 0.01; disk a full; event a; wait 0.01; cut a; start a; stop_daemon e; wait 5",
        932712087,
    ),
    "the sender's clock stands still while its event waits": (
        "new a b; stop a; poweroff b; start a; event a; reboot a; wait 5; reinstall b; start_behind a",
        42071711,
    ),
    "the disk of a lone node fails while a run waits": (
        "new a; slow a; event a; event a; wait 5; disk a full; wait 20; restart a",
        42071835,
    ),
    "a disk fills up just before a power cut": (
        "new a b c d e; wait 8; disk d full; event b; cut d; start d; wait 3",
        398165977,
    ),
    "a late clock makes a forget seem later than the next failure": (
        "new a b e f; wait 9; kill f; wait 9; forget a f; kill e; start f; wait 5; kill f; wait 35; start_behind e",
        398166334,
    ),
    "a member with an unrecorded run is forgotten and returns": (
        "new a b c d; wait 8; disk d read-only; event d; wait 3; cut d; wait 15; forget b d; start d",
        398166472,
    ),
    "the kind of a stop arrives after the leave": (
        "seeds temporary; new a b c; wait 5; leave a; new d; restart c; poweroff b; wait 5; stop c; start b; "
        "reboot d; start c",
        398167664,
    ),
    "a node has neither a snapshot nor seeds": (
        "seeds temporary; new a b c; disk c full; wait 35; poweroff c; start c",
        398167412,
    ),
    "a node is created with a late clock and restarts": (
        "new a b c d e f g; split f g; leave c; event f; wait 70; start_behind c; wait 35; kill c; start c",
        398167325,
    ),
    "the only peer moves during a stop": ("new a; new b; wait 5; reboot b; move a", 653066540),
    "gossip about a stop misses the only reachable peer": (
        "new a b c d e f g h i j k l; wait 5; split d i; wait 1; reboot d; wait 8",
        11,
    ),
    "a late copy of a leave arrives just after the member has crashed": (
        "new a b c d e; wait 10; stop a b c e; start b; new a; wait 8; start c; wait 0.01; kill b; wait 3; kill c",
        645418137,
    ),
    "only a paused member hears a leave, and one beyond a split forgets the member": (
        "new a b c d e f g h; poweroff c; poweroff f; poweroff a; stop_daemon d; stop h; wait 70; pause b 15; "
        "split e; forget g d; stop g; wait 5; forget e g",
        645418141,
    ),
    "a node sends a new mark before it has learned of its predecessor's": (
        "seeds temporary; new a b c; new d; wait 12; disk b full; event c; reboot a; wait 12; stop_daemon d; "
        "new e; stop b; wait 5; start a; move c; start_behind b; event e; wait 1",
        731000869,
    ),
    "a node that has never joined boots with its clock before its creation": (
        "new a b; new c; split c; event c; wait 12; kill a; reinstall a; poweroff a; wait 70; start_behind a",
        731000957,
    ),
    "a missing member at this node's own address stays in its snapshot": (
        "new a b c; wait 0.3; kill a; wait 12; replace a d; suspend c; week restarting",
        624542130,
    ),
    "a node with a full disk restarts while only a frozen daemon has its event": (
        "new a b c; wait 35; split b; pause a 70; disk c full; event c; wait 3; restart c; wait 45; new d; wait 24",
        624543897,
    ),
    "the clock of a new machine is stepped after a restart of its daemon": (
        "new a b c d; split a c; event c; wait 8; kill a; replace a e; wait 8; kill e; start e; clock e 7200",
        427634428,
    ),
    "a new node misses a leave message and stalls": (
        "seeds temporary; new a b c d e; wait 5; wait 0.01; move a; wait 5; stop_daemon c; wait 5; poweroff a; new c; "
        "wait 0.3; skip 1",
        624544838,
    ),
    "a member comes and goes beyond a split, and the other side has reaped one": (
        "seeds temporary; new a b c d e; wait 5; restart b; wait 35; split a d; wait 15; kill c; wait 70; new f g h; "
        "wait 1; new i; event e; wait 1; new j; wait 15; poweroff j; wait 5; poweroff e; wait 15; skip 25; wait 105.3; "
        "stop_daemon a; wait 3; leave g; start c; wait 1; start j; start e; start a",
        347862381,
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("race", RACES)
def test_a_race_ends_right(race):
    assert check_history(*RACES[race])["1 members"]


@pytest.mark.slow
@pytest.mark.parametrize(("hours", "excused"), [(5, 0), (25, 2)])
def test_returning_nodes_may_disagree_only_about_a_member_that_the_cluster_has_reaped(hours, excused):
    departure = "new a b c d; wait 15; cut d; wait 30; kill b; wait 30; suspend a; replace b e; wait 5"
    counts = check_history(f"{departure}; skip {hours}; wait 30; restore a; wait 30; start d")
    assert counts["1 agreement"] == 1
    assert counts["1 agreement, except: a returning node keeps a reaped member to itself"] == excused


@pytest.mark.slow
def test_a_failure_is_shrunk_and_can_be_pasted_into_a_test(monkeypatch):
    steps = "new a; tag a; new b; wait 5; query a; event b; wait 5; drain b; kill a; wait 8; reinstall a; tag b"
    monkeypatch.setattr(checker, "draw_history", lambda seed: steps.split("; "))
    monkeypatch.setattr(*NO_AGES[0])
    [problem] = play("history", Settings(7)).problems
    code = dedent(problem.partition("\n")[2])
    assert "seed=7" in code and code.count(";") <= 6
    with pytest.raises(Broken, match="2 not before creation"):
        exec(code)


def test_an_event_that_was_held_during_a_join_does_not_run_on_a_machine_that_was_created_meanwhile():
    history = "new a b; new c; wait 1; poweroff a; wait 70; reinstall a; cut b; wait 5; restart a; wait 0.3; event c"
    assert check_history(f"{history}; wait 3; reinstall b", seed=10457)["2 not before creation"] == 2
