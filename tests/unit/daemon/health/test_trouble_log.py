"""The entries that the history gets when troubles begin, change and end."""

import logging
from dataclasses import replace
from types import SimpleNamespace

import pytest

from gossipd.core.alerting.survey import SETTLE_S
from gossipd.core.swim.table import ALIVE, SUSPECT
from gossipd.daemon.health.trouble_log import CASES_MAX, TroubleLog
from gossipd.model.health.advice import advise
from gossipd.model.health.troubles import Trouble, TroubleCause

JOURNALD_FIELDS_MAX = 1024


class Bench:
    def __init__(self, caplog):
        caplog.set_level(logging.INFO, "gossipd")
        self.caplog = caplog
        self.unusual = {}
        self.unshared = set()
        diagnosis = SimpleNamespace(hints=SimpleNamespace(may_lack=lambda *fault: fault[2] in self.unshared))
        node = SimpleNamespace(name="ann", member=lambda name: self.unusual.get(name, member()), diagnosis=diagnosis)
        self._log = TroubleLog(node)

    def read(self, *troubles, now=100.0):
        """Return the new lines, without their advice."""
        self.caplog.clear()
        self._log.update(troubles, now)
        return [message.partition(" advice=")[0] for message in self.caplog.messages]

    def values(self, key):
        return [[value for name, value in record.fields if name == key] for record in self.caplog.records]


@pytest.fixture
def bench(caplog):
    return Bench(caplog)


def member(status="alive", state=ALIVE, since=0.0):
    return SimpleNamespace(status=status, state=state, since=since)


def line(state="warning", text="var 91", subjects=("disks/1",)):
    return Trouble(TroubleCause.CHECK, ("a",), 1.0, text, check="disks", check_state=state, subjects=subjects)


def test_a_trouble_is_logged_when_it_begins_and_ends_but_not_when_its_text_changes(bench):
    disk = Trouble(TroubleCause.DISK, (), 1.0, "full", advise("free space"))
    key = Trouble(TroubleCause.KEY, ("bea", "cal"), 1.0, "wrong key", advise("invite them"))
    other_key = replace(key, members=("dan",))
    bench.read(disk, other_key)
    bench.read(key, replace(other_key, reason="reworded"))
    assert [(record.levelname, record.getMessage()) for record in bench.caplog.records] == [
        ("WARNING", "trouble name=bea,cal why='wrong key' advice='invite them'"),
        ("INFO", "trouble-over name=- why='full' advice='free space'"),
    ]
    assert bench.values("GOSSIPD_MEMBER") == [["bea", "cal"], ["this machine"]]
    assert bench.values("GOSSIPD_TROUBLE_ID") == [["bea/key/", "cal/key/"], ["ann/disk/"]]


def test_a_change_of_a_group_is_logged_only_for_the_members_whose_trouble_begins_or_ends(bench):
    readings = [["a"], ["ab"], ["a", "b"], ["abc"], ["bd"], []]
    troubles = [[Trouble(TroubleCause.DISK, tuple(names), 1.0, "full") for names in groups] for groups in readings]
    assert [one.partition(" why=")[0] for reading in troubles for one in bench.read(*reading)] == [
        *(f"trouble name={name}" for name in "abcd"),
        "trouble-over name=a,c",
        "trouble-over name=b,d",
    ]


def test_troubles_of_the_same_members_are_told_apart_by_their_causes_and_subjects(bench):
    deploy, backup = (Trouble(TroubleCause.HANDLER, ("a",), 1.0, "fails", subjects=(one,)) for one in "db")
    bench.read(deploy)
    bench.read(deploy, backup, replace(deploy, cause=TroubleCause.DISK))
    assert bench.values("GOSSIPD_TROUBLE_ID") == [["a/handler/b"], ["a/disk/d"]]


def test_each_member_has_its_own_age(bench):
    bench.read(Trouble(TroubleCause.DISK, ("a", "b", "c"), 10.0, "full", starts={"b": 70.0, "c": 70.0}))
    assert bench.values("GOSSIPD_MEMBER") == [["a"], ["b", "c"]]
    assert bench.values("GOSSIPD_AGE") == [["90"], ["30"]]


def test_each_status_line_of_a_check_is_logged_in_each_state_but_not_for_its_numbers(bench):
    home = line(text="home 91", subjects=("disks/2",))
    bench.read(line())
    assert bench.read(line(text="var 92"), home) == ["trouble name=a why='home 91'"]
    assert bench.read(line("critical", "var 99"), home) == ["trouble name=a why='var 99'"]
    assert bench.values("GOSSIPD_STATE") == [["critical"]]


def test_a_status_line_that_gains_a_failure_ends_none(bench):
    bench.read(line())
    assert bench.read(line(text="var home", subjects=("disks/1", "disks/2"))) == ["trouble name=a why='var home'"]
    assert bench.values("GOSSIPD_TROUBLE_ID") == [["a/check/disks:2"]]


@pytest.mark.parametrize("absent", [member("failed"), member("left"), member(state=SUSPECT), member(since=100.0)])
def test_the_end_of_a_trouble_is_logged_only_when_its_member_has_had_time_to_report_it(bench, absent):
    bench.read(line())
    bench.unusual["a"] = absent
    assert bench.read() == bench.read(now=99.0 + SETTLE_S) == []
    bench.unusual["a"] = member(since=100.0)
    assert bench.read(now=100.0 + SETTLE_S) == ["trouble-over name=a why='var 91'"]
    assert bench.read(now=200.0) == []


def test_a_trouble_that_returns_with_its_member_is_logged_again(bench):
    bench.read(line())
    bench.unusual["a"] = member("failed")
    bench.read()
    bench.unusual.clear()
    assert bench.read(line()) == ["trouble name=a why='var 91'"]
    assert bench.read(line()) == []


def test_a_forgotten_member_ends_being_missing_but_nothing_is_known_of_its_check(bench):
    bench.read(line(), Trouble(TroubleCause.MISSING, ("a",), 1.0, "long gone"))
    bench.unusual["a"] = None
    assert bench.read() == ["trouble-over name=a why='long gone'"]
    bench.unusual.clear()
    assert bench.read() == []


def test_a_trouble_of_very_many_members_fits_the_entries_of_the_journal(bench):
    names = tuple(f"n{number}" for number in range(6 * CASES_MAX + 1))
    bench.read(replace(line(), members=names))
    assert max(len(record.fields) for record in bench.caplog.records) < JOURNALD_FIELDS_MAX / 2
    assert [name for some in bench.values("GOSSIPD_MEMBER") for name in some] == [*names]


def test_a_fault_that_has_no_room_in_the_hints_is_not_logged_as_over(bench):
    bench.read(Trouble(TroubleCause.HANDLER, ("a",), 1.0, "fails", subjects=("ninth",)))
    bench.unshared.add("ninth")
    assert bench.read() == []
    bench.unshared.clear()
    assert bench.read() == ["trouble-over name=a why='fails'"]
