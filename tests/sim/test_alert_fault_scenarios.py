"""The alerts about several troubles of one member: which there are, their subjects, and the times that they state."""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime
from fnmatch import fnmatch
from math import inf

import pytest

from gossipd.core.alerting import descriptions
from gossipd.core.commands import SetTags
from gossipd.core.diagnosis.evidence.hints import TROUBLES_MAX
from tests.sim.histories import alert_promises, alerts
from tests.sim.histories.alert_promises import AlertPromises
from tests.sim.histories.checker import check_alerts
from tests.sim.histories.mails import START, apply, fleet_after, mails_of
from tests.sim.histories.model import EPOCH
from tests.sim.histories.promises import Broken

pytestmark = pytest.mark.slow

X, Y = (f"Trouble: c: handler {subject} fails" for subject in "xy")
X_IS_OVER, Y_IS_OVER = (f"*: c has recovered (was: handler {subject} fails)*" for subject in "xy")
WARNS = "Trouble: a: check disk warns: full"

INCIDENTS = {
    "fault c x; wait 90; fault c y; wait 90; fault c x; wait 90": [X, Y, X_IS_OVER, Y_IS_OVER],
    "fault c x; wait 90; fault c x; fault c y; wait 90": [X, Y, X_IS_OVER, Y_IS_OVER],
    "fault c x; wait 90; fault c y; wait 90; restart c; wait 90; fault c y; wait 60": [X, Y, Y_IS_OVER, X_IS_OVER],
    # A deploy neither gives its subject to the alert that is due, nor gets an all-clear.
    "check a warning; wait 26; service a; wait 15; service a; wait 60": [WARNS, "All clear: check disk passes on a; *"],
    "check a warning; wait 26; service c; wait 60": [WARNS, "Trouble: db is unavailable; *", "*", "*"],
    "service a; wait 15; service c; wait 60": ["Trouble: a: web is down: *", "Trouble: db is unavailable; *", "*", "*"],
    "service a; wait 25; check a warning; wait 60": ["Trouble: a: web is down: connection refused (and 1 more)", "*"],
    "service a; service b; wait 99": ["Trouble: web is unavailable; *", "All clear: web is available; *; it lasted *"],
    "updates; service a; wait 100; check a warning; wait 25; check a critical; wait 60": [
        "Trouble: a: web is down: *",
        "Trouble: a: check disk is critical: full (and 1 more)",
        "All clear: *",
    ],
    "updates; service a; wait 400; service b; wait 74; service a; service b; wait 60": [
        "Trouble: a: web is down: *",
        "Trouble: web is unavailable; *",
        "All clear: web is available; *; the outage lasted 1m1?s",
    ],
}


def start_of(mail):
    return datetime.fromisoformat(mail["groups"][0]["since"]).timestamp() - EPOCH - 25


@pytest.mark.parametrize("history", INCIDENTS, ids=lambda history: history[:70])
def test_the_subjects_of_an_incident(history):
    _, updates, steps = history.rpartition("updates; ")
    subjects = [mail["summary"] for mail in mails_of(updates + START + steps)]
    assert len(subjects) == len(INCIDENTS[history]) and all(map(fnmatch, subjects, INCIDENTS[history])), subjects


def test_each_fault_has_its_id_and_its_start_also_after_the_older_one_has_ended():
    x, y, x_over, y_over = mails_of(START + "fault c x; wait 90; fault c y; wait 90; fault c x; wait 90")
    assert [mail["groups"][0]["ids"] for mail in (x, x_over, y, y_over)] == [[f"c/handler/{one}"] for one in "xxyy"]
    assert [*map(start_of, (x, x_over, y, y_over))] == pytest.approx([0, 0, 90, 90], abs=3)


def test_a_check_that_turns_critical_is_dated_from_then():
    mails = mails_of("updates;" + START + "check a warning; wait 200; check a critical; wait 90")
    assert "is critical" in mails[1]["summary"] and [*map(start_of, mails[:2])] == pytest.approx([0, 200], abs=3)


def test_faults_beyond_the_limit_are_counted_and_none_gets_a_false_all_clear(monkeypatch):
    subjects = [f"s{number}" for number in range(TROUBLES_MAX + 2)]
    monkeypatch.setattr(alert_promises, "OWN_TROUBLES", {f"fault {one}" for one in subjects})
    fleet = fleet_after(START + "".join(f"fault c {one}; wait 1;" for one in subjects) + "wait 400")
    text = "".join(mail.document["text"] for mail in fleet.promises.mails)
    assert "c: has 3 further faults" in text and {mail.document["state"] for mail in fleet.promises.mails} == {"begun"}
    apply(fleet, "calm")


@pytest.mark.parametrize("updates", ["", "updates;"])
def test_an_alert_that_is_stored_without_a_subject_is_neither_repeated_nor_ended(monkeypatch, updates):
    """The ledger is filled as by version 0.5, which knew one fault of each cause, and no subjects."""
    faults = alerts.Channel._faults
    is_old = True

    def shared(channel):
        return [replace(one, subjects=()) for one in faults(channel)[:1]] if is_old else faults(channel)

    def subjects_after(history):
        known = len(fleet.promises.mails)
        apply(fleet, history)
        return [mail.document["summary"] for mail in fleet.promises.mails[known:]]

    monkeypatch.setattr(alerts.Channel, "_faults", shared)
    monkeypatch.setattr(AlertPromises, "_check_all_clear", lambda *_: None)
    fleet = fleet_after(updates + START + "wait 0")
    fleet.promises.silences = [("", "", inf)]  # The old version loses an alert.
    assert subjects_after("fault c x; wait 90; fault c y; wait 90") == [X]
    is_old = False
    assert [one.removesuffix(" (and 1 more)") for one in subjects_after("restart c; wait 200")] == [Y]
    assert fnmatch(subjects_after("fault c x; wait 200; fault c y; wait 200")[-1], "All clear: c has recovered*")
    is_old = True
    # The restart for an upgrade cures the fault that is open, and leaves the hidden one.
    assert subjects_after("wait 900; fault c x; wait 90; fault c y; wait 90") == [X]
    fleet._model.machines["c"].faults.pop("x")
    is_old = False
    told = " ".join(subjects_after("restart c; wait 200"))
    assert Y in told and "c has recovered (was: handler x fails)" in told


@pytest.mark.parametrize(
    ("promise", "history", "patch"),
    [
        ("8 whatever else is open", "fault c x; wait 60; fault c y; wait 99", "one fault"),
        ("10 beginning", "fault c x; wait 60", "late start"),
        ("10 beginning", "service a; wait 60", "late start"),
    ],
)
def test_the_checker_notices_a_lost_alert_and_a_false_beginning(monkeypatch, promise, history, patch):
    if patch == "one fault":
        faults = alerts.Channel._faults
        monkeypatch.setattr(alerts.Channel, "_faults", lambda channel: faults(channel)[:1])
    else:
        monkeypatch.setattr(descriptions, "start_of", lambda survey, seen: survey.now)
    with pytest.raises(Broken, match=promise):
        check_alerts(START + history)


def test_status_dates_each_instance_and_a_drain_by_their_own_starts():
    fleet = fleet_after(START + "service a; service c; wait 40; service b; wait 10; drain c; wait 10")
    process = fleet._processes["b"]
    ages = {
        one.services[0]: [process.clock() - at for at in (one.since, *one.starts.values())]
        for one in process.troubles()
    }
    assert ages == {"web": pytest.approx([20, 60, 20], abs=2), "db": pytest.approx([10, 10], abs=2)}


def test_an_alert_of_another_member_names_the_unit_of_a_crashed_container():
    fleet = fleet_after(START + "mail c")
    fleet._world.command("c", SetTags({"run-by:db": "db.service"}, ()))
    apply(fleet, "wait 5; service c; wait 60")
    assert "c: db (db.service) is down" in fleet.promises.mails[0].document["summary"]
