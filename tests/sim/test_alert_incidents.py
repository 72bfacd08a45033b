"""Whole incidents: what the person on call reads, and when."""

import re
from datetime import datetime
from fnmatch import fnmatch
from functools import partial

import pytest

from gossipd.core.alerting import member_index, picture
from gossipd.core.alerting.sightings import Sighting
from tests.sim.faults import check
from tests.sim.histories.mails import (
    A_REFUSES,
    C_IS_DOWN,
    C_IS_DOWN_TOO,
    DB_IS_BACK,
    DB_REFUSES,
    START,
    fleet_after,
    mails_of,
)
from tests.sim.histories.model import EPOCH
from tests.sim.histories.promises import Broken

pytestmark = pytest.mark.slow

# Each subject comes with the time by which it must have been sent, counted from the end of START.
INCIDENTS = {
    "a deploy and a reboot": ("service a; wait 9; service a; reboot b; wait 30", {}),
    "one of two instances": (
        "second c steady; service c; wait 50",
        {40: "Trouble: c: db@80 is down: connection refused", 70: "All clear: db@80 is up on c; *"},
    ),
    "both instances of one machine": (
        "second a together; service a; wait 50",
        {40: "Trouble: a: instances of web are down", 70: "All clear: web@80 is up on a; web@81 is up on a; *"},
    ),
    "a power cut": ("cut c; wait 60", {45: C_IS_DOWN, 80: "All clear: db is available; c is back; it lasted 5?s"}),
    "the database returns first from a split": (
        "new d e; wait 10; mail c d e; split c d e; wait 60; split d e; wait 70",
        {
            65: "Trouble: db is unavailable; c, d, e: stopped responding at about the same time",
            120: "Update: db is available; c is back; still open: d, e: *",
            170: "All clear: d, e are back; *",
        },
    ),
    "a machine boots without its database": (
        "cut c; wait 50; start c; service c; wait 50",
        {45: C_IS_DOWN, 90: "Trouble: db is still unavailable; c: *refused*; c is back", 120: DB_IS_BACK},
    ),
    "a machine boots without its daemon": (
        "cut c; wait 50; boot c; wait 110",
        {45: C_IS_DOWN, 160: "Trouble: db is still unavailable; c: gossipd is not running", 180: DB_IS_BACK},
    ),
    "the database fails and then its machine": (
        "service c; wait 50; cut c; wait 50",
        {40: DB_REFUSES, 95: C_IS_DOWN_TOO, 120: DB_IS_BACK},
    ),
    "the daemon is killed and then its machine": (
        "kill c; wait 50; unplug c; wait 110",
        {45: "Trouble: db is unavailable; c: gossipd is not running", 160: C_IS_DOWN_TOO, 180: DB_IS_BACK},
    ),
    "a dead machine is forgotten and replaced": (
        "cut c; wait 50; forget a c; wait 90; new c",
        {45: C_IS_DOWN, 160: DB_IS_BACK},
    ),
    "an instance fails beside a silenced one": (
        "silence c 900 a; service a; wait 9; service b; wait 50; service b; wait 30",
        {50: "Trouble: web is unavailable; *", 80: "All clear: web is available; *; still open: a: * (silenced)"},
    ),
    "one of two instances recovers": (
        "service a; wait 40; service b; wait 40; service b; wait 50",
        {
            40: A_REFUSES,
            80: "Trouble: web is unavailable; *",
            120: "Update: web is available; web is up on b; still open: a: web is down: connection refused",
            150: "All clear: web is up on a; it lasted 2m10s",
        },
    ),
    "a broken instance is drained and another takes over": (
        "drain a; wait 5; service b; wait 50; drain a; drain b; wait 30",
        {45: "Trouble: web is unavailable; b: *", 75: "All clear: web is available; web is up on a; it lasted 50s"},
    ),
    "a crash loop": ("flap a 7 5 25", {130: f"{A_REFUSES}; this keeps happening", 230: "All clear: web is up on a; *"}),
    "a trouble comes and goes while the mail fails": (
        "service a; wait 40; mail *; service c; wait 40; service c; wait 15; mail; wait 40",
        {
            40: A_REFUSES,
            135: "Trouble (late, already over): db was unavailable; *; still open: a: *",
            155: "All clear: web is up on a; *",
        },
    ),
}


@pytest.mark.parametrize("name", INCIDENTS)
def test_an_incident_is_told_in_time_and_under_one_id(name):
    history, expected = INCIDENTS[name]
    mails = mails_of(f"updates; {START}{history}")
    sent = [(mail["at"], mail["summary"]) for mail in mails]
    assert len(sent) == len(expected) and len({mail["id"] for mail in mails}) <= 1, sent
    for (at, subject), (limit, pattern) in zip(sent, expected.items(), strict=True):
        assert at <= limit and fnmatch(subject, pattern), sent


@pytest.mark.parametrize("name", ["a machine boots without its database", "one of two instances recovers"])
def test_a_handler_without_updates_gets_one_alert_and_one_all_clear_for_each_id(name):
    states = {}
    for mail in mails_of(START + INCIDENTS[name][0]):
        states.setdefault(mail["id"], []).append(mail["state"])
    assert [*states.values()] == [["begun", "over"]] * 2


def test_a_relapse_cancels_an_all_clear_that_could_not_be_sent():
    history = "new c; wait 25; service c; wait 50; mail *; service c; wait 30; service c; wait 50; mail; wait 100"
    assert [mail["state"] for mail in mails_of(history)] == ["begun", "over"]


def test_a_machine_that_returns_without_its_instance_is_not_all_clear():
    last = fleet_after(START + "cut a; wait 50; start a; service a; wait 50").promises.mails[-1].document
    assert last["state"] == "over" and last["summary"].startswith("Update: a is back; still open: a: web is down")


A_IS_STARTING = "reboot a; wait 10; start a; service a; wait 52; "


def test_a_brief_outage_causes_no_alert_while_the_other_instance_is_starting():
    assert not mails_of(f"{START}{A_IS_STARTING}service b; wait 4; service b; wait 20; service a")


def test_the_checker_notices_an_alert_that_does_not_wait_for_the_outage(monkeypatch):
    monkeypatch.setattr(Sighting, "is_starting", False)
    with pytest.raises(Broken, match="8 not early"):
        mails_of(f"{START}{A_IS_STARTING}service b; wait 4; service b")


@pytest.mark.parametrize(
    ("history", "outage_at", "alert_at"),
    [(f"{A_IS_STARTING}service b", 62, 92), ("service a; wait 7; service b", 7, 30)],
)
def test_an_outage_is_dated_from_the_loss_of_its_last_instance(history, outage_at, alert_at):
    begun, _ = mails_of(f"{START}{history}; wait 50")
    [group] = begun["groups"]
    assert (group["cause"], group["members"]) == ("outage", ["a", "b"])
    assert datetime.fromisoformat(group["since"]).timestamp() == EPOCH + 25 + outage_at
    assert alert_at <= begun["at"] <= alert_at + 3


def test_a_late_alert_dates_an_outage_that_is_not_in_the_ledger_yet():
    fleet = fleet_after("new a b c d; wait 45; service d; mail *; reboot b; wait 70; reboot a; mail d; wait 90")
    first = fleet.promises.mails[0].document
    assert first["summary"].startswith("Trouble (late): web is unavailable; d: web is down")
    assert datetime.fromisoformat(first["groups"][0]["since"]).timestamp() == EPOCH + 115


def test_a_second_outage_of_an_incident_is_not_dated_by_the_first():
    first = "updates; new a; mail a; service a; wait 90; new b c; service c; service a; wait 70"
    last = fleet_after(f"{first}; service a; wait 3; stop c; wait 35; service b; wait 5").promises.mails[-1].document
    [since] = (group["since"] for group in last["groups"] if group["services"] == ["web"])
    assert datetime.fromisoformat(since).timestamp() == EPOCH + 198


def test_an_outage_that_begins_during_a_doubt_is_not_dated_from_an_old_leave():
    fleet = fleet_after("new a b; wait 30; leave a; wait 15; skip 20; service b; unlist b; wait 90")
    [group] = fleet.promises.mails[-1].document["groups"]
    assert group["cause"] == "outage" and datetime.fromisoformat(group["since"]).timestamp() > EPOCH + 20 * 3600


def test_a_drained_instance_is_not_said_to_be_down():
    _, second, *_ = mails_of(f"updates; {START}service a; wait 40; drain a; service c; wait 40")
    assert "a: drained or stopped (was: web is down: connection refused)" in second["text"]


def test_an_outage_names_the_drained_instance_and_has_its_own_duration():
    begun, update, _ = mails_of(f"updates; {START}drain a; wait 5; service b; wait 50; drain a; wait 50")
    assert "web is drained on a; to use it again, on a, run: gossipctl undrain" in begun["groups"][0]["details"]
    assert "The outage of web lasted 50s," in update["text"]


def test_an_unsent_alert_whose_trouble_ends_during_a_restart_is_not_sent_as_lasting():
    begun, _ = mails_of("new c; wait 25; mail *; service c; wait 40; service c; restart c; mail")
    assert begun["summary"].startswith("Trouble (late, already over): db was unavailable")


@pytest.mark.parametrize(("dependent", "cause"), ["ac", "ca"])
def test_a_cascade_quotes_the_service_that_does_not_respond(monkeypatch, dependent, cause):
    def tag(machine):
        reason = "http-500" if machine.name == dependent else "refused"
        return {f"service:{machine.service}": "80" if machine.is_healthy else f"80:down:{reason}"}

    monkeypatch.setattr("tests.sim.histories.fleet.service_tag", tag)
    begun, _ = mails_of("new a c; wait 25; service a; wait 2; service c; wait 40")
    assert fnmatch(begun["summary"], f"Trouble: db, web are unavailable; {cause}: *refused*")


@pytest.mark.parametrize(("failure", "repair"), [("service", "service"), ("kill", "start")])
def test_a_mass_failure_names_all_members_and_hands_over_to_those_that_remain(monkeypatch, failure, repair):
    monkeypatch.setattr(picture, "TOPICS_MAX", 4)
    monkeypatch.setattr(member_index, "CHANGES_MAX", 2)
    history = f"{failure} b; {failure} d; {failure} e; wait 50; {repair} b; wait 20; {repair} d; wait 50"
    begun, update, over = mails_of(f"updates; new a b c d e; wait 25; {history}")
    assert begun["groups"][0]["members"] == ["b", "d", "e"] and over["groups"][0]["members"] == ["e"]
    assert fnmatch(update["summary"], "Update: most affected * have recovered or are gone; still open: e: *")


@pytest.mark.parametrize(("limit", "value"), [("SERVICES_MAX", 0), ("NAME_BYTES", 1)])
def test_too_many_services_or_too_long_names_are_a_mass_failure(monkeypatch, limit, value):
    monkeypatch.setattr(picture, "TOPICS_MAX", 4)
    monkeypatch.setattr(picture, limit, value)
    begun, over = mails_of(START + "service a; wait 40")
    assert begun["summary"] == A_REFUSES and over["summary"].startswith("All clear: the affected ")


@pytest.mark.parametrize(
    ("history", "causes"),
    [
        ("kill b; wait 20", ["crash"]),
        ("kill b; wait 20; unplug b; wait 5", ["down"]),
        ("kill b; wait 20; unplug b; wait 70; boot b; wait 9", ["crash"]),
        ("flap b 4 5 25", []),
        ("flap b 5 5 25", ["recurring"]),
        ("flap b 5 5 25; wait 15", []),
        ("flap b 5 5 25; drain b; wait 1; drain b; wait 1", []),
        ("flap b 2 35 15", []),
        ("flap b 3 35 15", ["recurring"]),
    ],
)
def test_status_agrees_with_the_alerts(history, causes):
    fleet = fleet_after(START + history)
    check(fleet._world, "a", within_s=10.0)
    assert [trouble.cause for trouble in fleet._processes["a"].troubles()] == causes


def test_status_counts_the_failures_of_a_limited_number_of_members(monkeypatch):
    monkeypatch.setattr("gossipd.core.services.recurrence.MEMBERS_MAX", 1)
    assert not fleet_after(START + "flap b 5 1 9; flap c 1 1 1")._processes["a"].troubles()


@pytest.mark.parametrize(
    ("down", "up", "lasting"),
    [("service b; wait 2", "service b", "kill b"), ("cut b; wait 12", "start b", "service b")],
)
def test_an_alert_leaves_out_a_trouble_of_its_member_that_has_ended_after_a_few_episodes(down, up, lasting):
    history = f"{down}; {up}; wait 120; " * 2 + f"{down}; {up}; wait 20; {lasting}; wait 45"
    (mail,) = fleet_after(START + history).promises.mails
    assert len(mail.document["groups"]) == 1 and not mail.document["open"]


@pytest.mark.parametrize(
    ("history", "title"),
    [
        (
            "mail *; flap a 5 5 25; mail; wait 5",
            "a: web keeps failing, but works at the moment (was: web is down: connection refused)",
        ),
        ("mail *; service b; wait 40; cut b; wait 15; mail; wait 30", "b: no recovery seen yet (was: web is down: "),
    ],
)
def test_a_trouble_that_is_not_seen_at_the_moment_is_worded_as_past(history, title):
    assert title in fleet_after(START + history).promises.mails[0].document["text"]


def test_an_all_clear_does_not_call_a_machine_down_that_has_booted_since():
    fleet = fleet_after(START + "cut b; wait 45; service c; wait 75; boot b; wait 5; service c; wait 25")
    over = next(mail.document for mail in fleet.promises.mails if mail.document["state"] == "over")
    assert over["summary"].endswith("still open: b: gossipd is not running")


@pytest.mark.parametrize("second", ["service b", "cut a"])
def test_a_second_trouble_is_not_dated_from_the_first(second):
    last = fleet_after(f"new a b c d; wait 25; service a; wait 60; {second}; wait 50").promises.mails[-1].document
    assert last["groups"][0]["since"].startswith("2027-01-15T08:01:2")


def test_neither_is_one_that_was_reported_together_with_an_older_one():
    history = "updates; new a b c d; wait 25; cut b; wait 20; cut d; wait 50; start b; wait 100"
    *_, update = fleet_after(history).promises.mails
    assert [(one["members"], one["since"][:18]) for one in update.document["groups"]] == [(["d"], "2027-01-15T08:00:4")]


def test_a_failure_is_not_dated_later_for_an_outage_that_came_before_it():
    alert, *_ = mails_of("new a b c; wait 25; service c; wait 22; cut c; wait 60")
    assert alert["groups"][0]["since"].startswith("2027-01-15T08:00:5")


def test_a_late_alert_keeps_members_together_that_failed_one_after_the_other():
    history = "new a b c d; wait 25; mail *; cut b; wait 15; cut c; wait 70; start b c; wait 30; mail; wait 150"
    assert [group["members"] for group in mails_of(history)[0]["groups"]] == [["b", "c"]]


def test_a_member_that_has_not_seen_the_end_gives_an_upper_bound_for_the_duration():
    _, over = mails_of("new c; wait 25; service c; wait 40; service c; kill c; wait 100; start c")
    assert fnmatch(over["summary"], "All clear: *; it lasted at most 2m2?s")


def test_an_end_that_another_member_has_recorded_during_a_suspension_is_an_upper_bound():
    history = "new a; mail *; flap a 6 8 20; wait 60; new b; wait 3; suspend a; wait 15; skip 25; restore a; wait 50"
    assert "The outage of web lasted at most 3m2" in mails_of(history)[0]["text"]


def test_a_relapse_that_a_member_has_missed_does_not_end_before_it_began():
    first = "new a b c d; service c; kill a; wait 60; service c; wait 90"
    _, _, relapse, *later = mails_of(f"{first}; suspend c; wait 60; restore c; cut b; wait 400")
    (over,) = (mail for mail in later if mail["id"] == relapse["id"])
    assert "the all-clear waits for at least 5m without a failure" in relapse["text"]
    assert "The incident lasted at most " in over["text"] and "lasted 0s" not in over["text"]


def test_a_member_that_wakes_up_sends_no_all_clear_from_before_its_stall():
    history = "new a b c d e f; wait 5; reboot a b c d f; wait 35; start c; wait 20; skip 20; cut c; wait 60"
    assert "over" not in [mail.document["state"] for mail in fleet_after(history).promises.mails]


def test_a_lone_member_that_dismisses_its_instance_reports_no_outage_that_it_cannot_see():
    history = "new a b; wait 5; split a; wait 90; stop_daemon a; service b; unlist b dismissal; wait 90"
    assert not any("unavailable" in mail.document["summary"] for mail in fleet_after(history).promises.mails)


def test_the_end_of_an_outage_does_not_clear_an_instance_that_has_only_just_returned():
    outage = "updates; new a b c; mail b; stop_daemon a; service b; wait 90"
    _, update, *_ = mails_of(f"{outage}; start a; service c; wait 27; service b; wait 35; service b; wait 90")
    assert [(group["cause"], group["members"]) for group in update["resolved"]] == [("outage", ["a"])]
    assert "web is up on a\n" in update["text"]


def test_news_follows_30_seconds_after_an_update_whose_sender_still_held_it():
    starting = "updates; new a b c; service b; wait 60; new d; service d; wait 1; new e; wait 0.01; service a; wait 87"
    *_, back, news = fleet_after(f"{starting}; cut a; wait 35; start a; wait 120", seed=624541721).promises.mails
    assert ("instance", "d") in news.facts - back.facts and 30 <= news.at - back.at < 40


@pytest.mark.parametrize(("wait_s", "durations"), [(45, ["at least 1m45s"]), (200, [])])  # 200 s record the removal.
def test_an_outage_does_not_last_until_a_dismissal_after_which_the_service_has_returned(wait_s, durations):
    late, *_ = mails_of(f"new a; wait 5; mail a; service a; wait 60; unlist a dismissal; wait {wait_s}; service a")
    assert "web is available" in late["text"] and re.findall(r"outage of web lasted (.+?),", late["text"]) == durations


def test_nor_does_a_later_all_clear_say_so():
    dismissal = "updates; new a b c; mail *; service c; wait 60; unlist c dismissal; wait 90; cut b; wait 20; service c"
    late, *_, over = mails_of(f"{dismissal}; wait 20; mail; wait 150; start b; wait 60")
    assert "db is available" in late["text"] and over["state"] == "over" and "outage of db" not in over["text"]


def test_a_drained_member_is_not_said_to_have_failed_with_another_drained_one():
    first, *_ = mails_of(f"{START}drain a; drain b; wait 5; kill a; wait 60")
    assert first["summary"] == "Trouble: web is unavailable; b: web is drained; no instance is up"


def test_instances_that_restart_slowly_in_turn_send_no_alert():
    fleet = fleet_after(START + "second c steady")
    announce = fleet._processes["c"].node.serf.local_node.set_service_states
    for value in ["81:::80/stopped,81", "80:::80,81/stopped"] * 3 + ["80:::80,81"]:
        fleet._world.run_in_core(fleet._world.hosts["c"], partial(announce, {"service:db": value}))
        fleet.wait(22)
    assert fleet.promises.mails == []
