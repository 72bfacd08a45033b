"""Alerts about what follows a first fault: a second one, a restart, or the end of a split."""

from fnmatch import fnmatch

import pytest

from tests.sim.histories.checker import check_alerts
from tests.sim.histories.mails import (
    A_REFUSES,
    C_IS_DOWN,
    START,
    fleet_after,
    mails_of,
)

pytestmark = pytest.mark.slow

TWO_OUTAGES = "service c; wait 40; service c; wait 30; " * 2
TWO_POWER_CUTS = "new d; wait 9; drain a; drain d; wait 5; cut b; wait 50; start b; wait 30; cut b; wait 60; "

# Each of these ends with one message that must be sent before anything else is repaired.
SECOND_FAULTS = {
    "a failure follows a loss of contact": ("split a; wait 60; heal; wait 8; cut c; wait 50", f"{C_IS_DOWN}*"),
    "one machine stays off after a blackout": (
        "cut a b c; wait 30; start a; wait 60; start b; wait 50",
        "Trouble: db is unavailable; c: not seen since *",
    ),
    "an instance fails in the pause of an outage": (f"{TWO_OUTAGES}service a; wait 40", A_REFUSES),
    "a machine boots without its daemon and dies again": (
        "cut b; wait 50; boot b; wait 130; unplug b; wait 130",
        "Trouble: b: its machine or its network is down",
    ),
    "an outage returns beside a machine that has died twice": (
        f"{TWO_POWER_CUTS}drain a; wait 740; drain a; wait 40",
        "Trouble: web is unavailable; *",
    ),
    "the last member loses its instance": (
        "cut b c; wait 50; service a; wait 40",
        "Trouble: *web may be unavailable; a: web is down: *",
    ),
    "a member starts alone with an outdated record": (
        "service c; wait 50; poweroff b; wait 10; service c; wait 30; split b; start b; wait 50",
        "Trouble: db may be unavailable; b has lost contact with a and c; *",
    ),
}


@pytest.mark.parametrize("setting", ["", "updates; "])
@pytest.mark.parametrize("name", SECOND_FAULTS)
def test_an_earlier_message_neither_hides_nor_distorts_the_next_fault(name, setting):
    history, pattern = SECOND_FAULTS[name]
    fleet = fleet_after(setting + START + history)
    since = fleet._world.now - float(history.split()[-1])
    subjects = [mail.document["summary"] for mail in fleet.promises.mails if mail.at > since]
    assert sum(fnmatch(subject, pattern) for subject in subjects) == 1, subjects


def test_an_outage_that_only_the_silent_side_of_a_split_saw_is_not_sent():
    mails = mails_of(f"updates; {START}new d; wait 9; mail c d; split c d; wait 50; service d; wait 50; heal; wait 40")
    assert fnmatch(mails[1]["summary"], "Trouble (late): d: web is down: connection refused*")


@pytest.mark.parametrize(("seconds", "seed"), [(43, 43), (73, 4)])
def test_an_attempt_that_meets_the_end_of_a_split_waits_for_the_other_side(seconds, seed):
    mails = mails_of(f"new a b c d e; wait 25; mail c d; split c d; wait {seconds}; heal; mail; wait 30", seed)
    assert [mail["state"] for mail in mails] == ["begun", "over"]


@pytest.mark.parametrize(
    "history",
    [
        "new c; service c; wait 5; service c; wait 20; flap c 4 5 25",
        START + "poweroff a; wait 9; split a; start a; service a; wait 2; heal; wait 60",
    ],
)
def test_the_start_of_a_service_is_no_failure_even_before_another_instance_is_known(history):
    assert mails_of(history) == []


@pytest.mark.parametrize(
    ("history", "seed"),
    [
        ("new a b; wait 5; stop a; service b; start a; wait 90; service a; service a; flap a 6 50 20", 100220),
        ("new a b c; service a; skip 25; wait 3; service b; wait 70; service b; wait 45; service b; wait 45", 200228),
        ("new a b; wait 5; service a; new c; wait 70; service a; wait 3; cut b; wait 8; service a; wait 35", 903414),
        ("new a b c; kill c; service b; service a; wait 45; cut b; wait 70; start b; wait 45", 1),
    ],
)
def test_an_all_clear_lists_no_outage_of_its_own_as_open(history, seed):
    check_alerts(history, seed)


@pytest.mark.slow
def test_both_sides_of_a_split_may_send_an_overdue_alert_with_different_news():
    history = "new a b; kill b; mail *; wait 60; new c; new d; wait 35; split d; service c; wait 15; mail; wait 45"
    mails = mails_of(history, 2101310)
    assert [mail["state"] for mail in mails if mail["id"] == mails[0]["id"]][:3] == ["begun", "begun", "over"]
    assert fnmatch(mails[3]["summary"], "All clear: a has recovered *; still open: db is unavailable; *")


@pytest.mark.parametrize("preparation", ["", "drain a; wait 3;"])
def test_a_lone_member_also_names_one_that_is_overdue_after_a_reboot(preparation):
    mails = mails_of(f"updates; {START}{preparation} reboot a; wait 3; cut b; wait 150")
    assert [mail["groups"][0]["members"] for mail in mails[:-1]] == [["b"], ["a", "b"]]


def test_the_end_of_an_outage_names_the_instance_of_the_same_member_that_is_still_down():
    mails = mails_of("new a b c; leave c; wait 60; new c; second c steady; service c; wait 35")
    assert fnmatch(mails[1]["summary"], "All clear: db is available; db is up on c; still open: c: db@80 is down*")


def test_a_member_may_return_with_fewer_instances_and_still_be_down():
    history = "updates; new a b; second b together; service a; wait 60; service b; wait 35; leave b; wait 90; start b"
    mails = mails_of(f"{history}; service b; wait 35", 1903033)
    assert fnmatch(mails[1]["summary"], "Trouble: web is still unavailable; *; web@81 is no longer on b")
    assert mails[1]["open"] == []
    assert [(group["members"], group["reason"]) for group in mails[1]["resolved"]] == [(["b"], "web@81 is down")]


def test_a_member_leaves_the_news_of_its_own_return_to_others():
    history = "new a b; wait 60; new c d e f; mail a; service b; cut b; wait 90; start b; wait 12; service b; wait 8"
    check_alerts(f"{history}; cut b; wait 90", 800298)


def test_a_member_waits_for_a_new_turn_when_another_has_recorded_its_news():
    mails = mails_of("updates; new a b c d e f g h i j k; service g; wait 180; service f; wait 50", 800561)
    assert sum(mail["summary"].startswith("Trouble: f, g") for mail in mails) == 1


def test_the_guess_of_a_lone_member_withdraws_no_alert_of_the_others():
    history = "new a b; wait 5; reboot b; poweroff a; start b; wait 35; cut b; new c d; start a; wait 27"
    check_alerts(f"{history}; mail *; wait 70", 901804)
    history = "new a b c; wait 5; cut a; reboot c; wait 8; start a; leave b; wait 45; stop_daemon a"
    check_alerts(f"{history}; mail *; reinstall c; wait 90", 903665)


def test_the_unsent_view_of_the_other_side_of_a_split_displaces_no_real_alert():
    check_alerts("new a b c d e f g h; wait 5; split b c; wait 5; wait 35; mail *; kill g; wait 15; wait 70", 1002184)


def test_a_failure_within_one_side_is_told_although_both_have_reported_the_split():
    history = "new a b c d e f g h i j k l; wait 133; split b d f g; wait 45; split h j; wait 120"
    check_alerts(f"{history}; cut g; mail *; wait 90", 1101254)


def test_an_outage_that_a_member_finds_at_its_return_is_no_effect_of_its_absence():
    check_alerts("new a b c d e; wait 0.3; kill b; wait 35; mail *; reboot c; start b; replace c f; wait 60", 1202131)


def test_an_outage_is_told_although_its_witness_was_lost_before_and_after_it():
    check_alerts("new a b c; reboot b; wait 90; mail *; start b; wait 5; service c; wait 90; cut b; wait 90", 1300619)


def test_a_service_is_not_removed_when_the_search_for_its_member_ends_and_another_one_returns():
    check_alerts("updates; new a b c d; restart a; cut c; cut d; wait 70; skip 100; start d; wait 35", 1403209)


def test_members_that_were_down_in_turn_are_not_taken_for_a_split():
    history = "new a b c d e; leave d; wait 15; reboot b; wait 90; reboot a c e; wait 5; start b; replace e f; wait 35"
    check_alerts(f"{history}; mail *; wait 70", 1404796)


@pytest.mark.parametrize("rack", ["a", "e", "a b", "d e"])
def test_members_that_boot_before_their_network_send_no_late_alert(rack):
    history = f"new a b c d e; wait 60; cut {rack}; wait 90; split {rack}; mail {rack}; start {rack}; wait 100"
    mails = mails_of(f"{history}; heal; mail; wait 60")
    assert [mail["state"] for mail in mails] == ["begun", "over"]


def test_a_member_that_reboots_again_at_once_is_reported_after_a_new_timeout():
    history = "new a b c; wait 1; reboot b; wait 60; start b; wait 0.01; reboot b"
    assert not mails_of(f"{history}; wait 65", 1501675)
    assert "b: has not returned from a reboot" in mails_of(f"{history}; wait 90", 1501675)[0]["summary"]


def test_an_instance_that_an_outage_has_named_is_no_news_later():
    check_alerts("new a b c d; service a; reboot a c d; start a; wait 90; flap b 6 50 130", 1501860)


@pytest.mark.parametrize("kind", ["", "updates; "])
def test_a_relapse_is_told_although_the_sender_of_the_all_clear_stopped_during_its_script(kind):
    history = "new a b c; stop_daemon c; wait 90; start c; wait 12; reboot a b; new d; wait 1; stop c; wait 90"
    check_alerts(kind + history, 1601210)


@pytest.mark.parametrize(("steps", "is_told"), [("split a; reboot b c", False), ("reboot b c; wait 5; split a", True)])
def test_a_drained_member_is_overdue_only_for_those_that_know_of_its_reboot(steps, is_told):
    mails = mails_of(f"new a b c; wait 5; drain c; wait 3; {steps}; wait 135", 1701666)
    lost = {name for mail in mails for one in mail["groups"] if one["cause"] != "outage" for name in one["members"]}
    assert lost == ({"b", "c"} if is_told else {"b"})


def test_a_survivor_learns_the_state_of_a_service_whose_member_has_reused_an_incarnation():
    history = (
        "new a b c d e f g h i j k; service i; mail *; wait 15; service b; wait 45; service f; wait 1; forget i a; "
        "wait 5; mail; forget d d; wait 12; restart h; wait 8; cut a b c e f g h i j k; wait 45; start g"
    )
    assert check_alerts(history, seed=701155)["10 true"]


def test_a_new_failure_is_not_dated_from_the_start_of_a_member_that_had_an_earlier_one_in_its_ledger():
    history = (
        "new a b; wait 5; cut a; flap b 6 8 20; start a; stop_daemon b; wait 70; start b; wait 5; new c; wait 12; "
        "split a; wait 60"
    )
    assert check_alerts(history, seed=712024)["10 true"]


def test_an_outage_that_has_ended_while_its_witness_was_off_gets_an_upper_bound():
    history = "updates; new a b; new c; stop a; service c; wait 35; cut b; cut c; new c; mail *; wait 90; mail"
    assert check_alerts(history, seed=722969)["10 true"]


def test_a_reinstalled_member_that_has_met_only_a_leaving_one_has_not_found_its_cluster():
    history = "new a b c; wait 60; kill b; kill c; wait 90; leave a; reinstall c; wait 12; wait 70"
    assert check_alerts(history, seed=724657)["8 in time"]


@pytest.mark.parametrize(
    ("steps", "subjects"),
    [
        ("reboot a; wait 5; reboot b; wait 5; reboot d; start a; wait 100; start b; wait 100; start d; wait 99", []),
        ("reboot a; wait 5; reboot b d; wait 5; start a; wait 100; start b; wait 100; start d; wait 99", []),
        ("reboot a b d; wait 9; start a b; wait 200; start d; wait 99", []),
        ("poweroff a; wait 5; poweroff b d; wait 9; start a; wait 100; start b d; wait 99", []),
        ("reboot a; wait 5; reboot b; wait 5; reboot d; wait 5; start a b; wait 310", ["d: gossipd is not running"]),
        ("reboot a; wait 5; reboot b; wait 5; reboot d; start a; wait 400", ["b, d: have not returned from a reboot"]),
        ("mail b d; reboot a; wait 5; cut b; wait 20; start a; wait 40", ["b: not seen since a started"]),
        ("reboot a; wait 9; start a; wait 20; cut b d; wait 45", ["a has lost contact with b and d"]),
        ("reboot a; wait 9; start a; wait 20; cut a b d; start a; wait 45", ["a has lost contact with b and d"]),
        ("new e; wait 9; reboot a b; wait 5; reboot d e; wait 9; start a b; wait 250", []),
        ("reboot a b; wait 5; cut d; wait 5; start a b; wait 310", ["d: not seen since a started"]),
        ("new c; wait 9; reboot a; wait 5; reboot b c d; wait 5; start a; wait 45", ["db may be unavailable"]),
        ("stop_daemon a; wait 5; cut b d; start a; wait 45", ["a has lost contact with b and d"]),
    ],
)
def test_after_its_own_shutdown_a_member_waits_only_for_those_that_may_be_booting_too(steps, subjects, monkeypatch):
    for module in "fleet", "alert_promises":
        monkeypatch.setattr(f"tests.sim.histories.{module}.REBOOT_TIMEOUT_S", 300.0)
    monkeypatch.setattr("gossipd.core.serf.members.departure_records.SAMPLE_MAX", 1)
    mails = fleet_after(f"new a b d; wait 25; {steps}").promises.mails
    assert [mail.document["summary"].removeprefix("Trouble: ").partition(";")[0] for mail in mails] == subjects
