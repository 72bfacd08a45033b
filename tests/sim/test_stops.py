"""The kinds of stops: which instances stay in use, when a reboot is overdue, and how the record is passed on."""

from __future__ import annotations

import pytest

from gossipd.core.commands import SetTags
from gossipd.core.serf import messages
from gossipd.errors import WireError
from gossipd.model.members.stops import NO_STOP, STOP_TEXT_MAX, Stop
from tests.sim.histories.checker import new_world
from tests.sim.histories.fleet import Fleet
from tests.sim.histories.model import REBOOT_TIMEOUT_S

pytestmark = pytest.mark.slow


def observer_after(history):
    """Return the process of c. The service web is on a, b and d."""
    fleet = Fleet(new_world(1))
    for step in f"new a b c d; wait 5; {history}".split(";"):
        fleet.apply(step)
    return fleet._processes["c"]


@pytest.mark.parametrize(
    ("history", "used"),
    [
        ("stop_daemon a", "bd"),
        ("stop_daemon a b", "d"),
        ("stop_daemon a; kill b; wait 9", "d"),
        ("stop_daemon a b d", "abd"),
        ("stop_daemon a b; wait 30; poweroff d", "ab"),
        ("drain a; wait 3; reboot b; stop_daemon a d", "d"),
        ("leave b; stop_daemon a; wait 30; reboot d", ""),
        ("leave b; stop_daemon a; wait 30; reboot d; wait 5; restart c", ""),
        ("leave b; stop_daemon a; wait 30; stop_daemon d; wait 5; restart c", "d"),
        ("drain a; drain b; wait 3; stop c; wait 5; stop_daemon d; wait 5; start c", "d"),
        ("drain a; drain b; wait 3; split c; wait 20; stop_daemon d; wait 20; heal; wait 60", "d"),
        ("drain a; drain b; stop_daemon d; wait 5; start d; wait 5; stop d", ""),
        ("drain a; drain b; wait 3; stop c; wait 5; drain d; wait 5; stop_daemon d; wait 9; start c; wait 20", ""),
    ],
)
def test_a_stopped_daemon_is_only_the_last_resort(history, used):
    process = observer_after(f"{history}; wait 3")
    addresses = {f"10.1.0.{'abcd'.index(name) + 1}" for name in used}
    assert set(process.in_dns("web")) == set(process.in_file("web")) == addresses


@pytest.mark.parametrize(
    ("history", "is_overdue"),
    [
        (f"reboot a; wait {REBOOT_TIMEOUT_S - 1}", False),
        (f"reboot a; wait {REBOOT_TIMEOUT_S + 3}", True),
        (f"reboot a; wait {REBOOT_TIMEOUT_S}; restart c; wait 3", True),
        ("stop c; wait 5; reboot a; wait 5; start c; wait 60", True),
        ("reboot a; wait 5; skip 95; wait 20; restart c; wait 20; restart c; wait 20", True),
        ("reboot a; wait 5; stop c; start a; wait 99; reboot a; wait 2; start c; wait 3; restart c; wait 20", False),
        ("reboot a; wait 5; skip 97; wait 20", False),
        ("reboot a; wait 5; stop c; start a; wait 9; poweroff a; wait 60; start c; wait 3", False),
    ],
)
def test_a_reboot_is_a_trouble_from_its_timeout_until_its_record_expires(history, is_overdue):
    overdue = [trouble.members for trouble in observer_after(history).troubles() if trouble.cause == "reboot"]
    assert overdue == ([("a",)] if is_overdue else [])


def test_a_drained_instance_of_a_stopped_daemon_is_out_and_its_outage_is_reported():
    fleet = Fleet(new_world(1))
    fleet.new("a", "c")
    fleet._world.command("c", SetTags({"service:cache": "81", "drain:cache": "yes"}))
    for step in ("wait 5", "stop_daemon c", "wait 5"):
        fleet.apply(step)
    process = fleet._processes["a"]
    assert ([*process.in_dns("cache")], [*process.in_dns("db")]) == ([], ["10.1.0.2"])
    assert [(one.cause, *one.services) for one in process.troubles()] == [("outage", "cache"), ("outage", "db")]


def test_the_longest_record_and_an_unknown_kind_are_kept():
    stop = Stop(2**63 - 1, "x" * 15, 10**12 - 1)
    assert Stop.decode(stop.encode()) == stop and len(stop.encode()) == STOP_TEXT_MAX


@pytest.mark.parametrize("text", [None, 7, b"", b"1,reboot", b"-1,reboot,5", b"1,a\nb,5", b"1," + b"x" * 16 + b",5"])
def test_an_invalid_record_is_an_ordinary_leave(text):
    assert Stop.decode(text) == NO_STOP


def test_the_records_in_a_push_pull_have_a_size_limit():
    state = messages.PushPullState(1, {}, [], 1, 1, stops={"x" * messages.STOPS_BYTES_MAX: NO_STOP})
    with pytest.raises(WireError, match="Stops"):
        messages.decode_push_pull(messages.encode_push_pull(state))


@pytest.mark.parametrize("ending", ["stop", "stop_daemon", "kill"])
def test_a_member_that_is_forgotten_just_after_a_restart_leaves_no_outage_and_no_address(ending):
    fleet = Fleet(new_world(1))
    for step in f"new a b c d; wait 5; {ending} c; wait 9; restart b; wait 1".split(";"):
        fleet.apply(step)
    process = fleet._processes["b"]
    assert "outage" in [trouble.cause for trouble in process.troubles()]
    fleet.forget("a", "c")
    fleet.wait(5)
    assert process.troubles() == [] and process.in_dns("db") == {}


@pytest.mark.parametrize(("kind", "timeout_s"), [("reboot", REBOOT_TIMEOUT_S), ("poweroff", 0), ("stop_daemon", 0)])
def test_only_a_reboot_announces_a_timeout(kind, timeout_s):
    assert observer_after(f"{kind} a; wait 5").node.member("a").last_stop.timeout_s == timeout_s
