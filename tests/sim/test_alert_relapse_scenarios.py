"""A relapse around an all-clear: it is news if the all-clear may have been sent, and otherwise cancels it."""

import pytest

from tests.sim.histories import alerts
from tests.sim.histories.checker import check_alerts
from tests.sim.histories.mails import apply, fleet_after

KINDS = ["", "updates; "]
LATE_KEEPERS = "new w x y; wait 25; service y; wait 50; new a b c d e; wait 30; service y"

# In each of these, the service on y fails and is repaired. The value is the member that sends the all-clear.
RECOVERIES = {
    "the witness": ("new a b y; wait 25; service y; wait 50; service y", "a"),
    "another keeper": ("new a b y; wait 25; service y; wait 50; mail a; service y", "b"),
    "a witness that is no keeper": (LATE_KEEPERS, "w"),
    "the last resort": ("new a b c d e f y; wait 25; service y; wait 90; mail a b c d e y; service y", "f"),
}


def sender_of_good_news(fleet):
    """Wait until a script has delivered good news, and return the name of its member before it exits."""
    count = len(fleet.promises.mails)
    for _ in range(1000):
        fleet.wait(0.25)
        if mail := next((one for one in fleet.promises.mails[count:] if one.resolved), None):
            return mail.sender.name
    raise AssertionError("no good news was sent")


def is_reported(fleet, fact):
    """Return True if the last message about a fact says that it lasts."""
    return fact not in next(one for one in reversed(fleet.promises.mails) if fact in one.facts | one.resolved).resolved


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("end", ["cut {0}", "kill {0}; start {0}"])
@pytest.mark.parametrize("name", RECOVERIES)
def test_a_relapse_is_told_if_the_sender_of_the_all_clear_dies_during_its_script(name, end, kind):
    history, sender = RECOVERIES[name]
    fleet = fleet_after(kind + history)
    assert sender_of_good_news(fleet) == sender
    apply(fleet, f"service y; {end.format(sender)}; mail; wait 240")
    assert is_reported(fleet, ("instance", "y"))
    fleet.calm()


@pytest.mark.parametrize("kind", KINDS)
def test_a_single_node_remembers_the_all_clear_that_it_had_begun(kind):
    fleet = fleet_after(f"{kind}new c; wait 25; service c; wait 50; service c")
    sender_of_good_news(fleet)
    apply(fleet, "service c; kill c; start c; wait 90")
    assert is_reported(fleet, ("outage", "db"))


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("others", ["b d", "b d e f g"])
def test_a_member_that_dies_while_it_tells_of_its_own_return_is_reported_again(others, kind):
    fleet = fleet_after(f"{kind}new a {others}; wait 25; cut a; wait 50; mail {others}; start a")
    assert sender_of_good_news(fleet) == "a"
    apply(fleet, "cut a; mail; wait 120")
    assert is_reported(fleet, ("member", "a"))
    fleet.calm()


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
def test_a_relapse_cancels_an_all_clear_that_several_members_have_failed_to_send(kind):
    fleet = fleet_after(f"{kind}new a b y; wait 25; service y; wait 50; mail *; service y; wait 25")
    apply(fleet, "cut a; service y; wait 9; start a; wait 60; mail; wait 150")
    assert [mail.document["state"] for mail in fleet.promises.mails] == ["begun"]


@pytest.mark.slow
def test_failed_runs_that_overlap_leave_no_claim_behind(monkeypatch):
    fleet = fleet_after("new a b c d e; wait 25; service b; wait 50; mail *")
    with monkeypatch.context() as patch:
        patch.setattr(alerts, "SCRIPT_S", 30.0)
        apply(fleet, "service b; wait 480")
    apply(fleet, "wait 60; service b; wait 60; mail; wait 30; calm")
    assert [mail.document["state"] for mail in fleet.promises.mails] == ["begun", "over"]


@pytest.mark.slow
@pytest.mark.parametrize("lives_s", [0, 13])
def test_a_failed_run_does_not_release_the_claim_of_one_that_overlaps_it(lives_s, monkeypatch):
    monkeypatch.setattr(alerts, "SCRIPT_S", 15.0)
    fleet = fleet_after("new a b c d e f y; wait 25; service y; wait 80; mail a b c d e y; service y")
    assert sender_of_good_news(fleet) == "f"
    apply(fleet, f"wait {lives_s}; cut f; wait 20; service y; mail; wait 240")
    assert is_reported(fleet, ("instance", "y"))


def test_an_interrupted_all_clear_is_not_repeated_in_a_short_pause_of_its_trouble():
    fleet = fleet_after("updates; new a b y; wait 25; service y; wait 50; service y")
    assert sender_of_good_news(fleet) == "a"
    apply(fleet, "service y; kill a; start a; wait 15; service y; wait 3; service y; wait 60")
    assert [mail.document["state"] for mail in fleet.promises.mails] == ["begun", "over", "update"]


@pytest.mark.slow
def test_a_brief_relapse_of_one_member_does_not_delay_the_all_clear_for_another():
    history = "new a b d e; wait 25; service b; service e; wait 60; service b; wait 300; service b; wait 3; service b"
    fleet = fleet_after(f"{history}; wait 20; service e; wait 30")
    assert [mail.document["state"] for mail in fleet.promises.mails] == ["begun", "over"]


@pytest.mark.slow
@pytest.mark.parametrize(("step", "is_excused"), [("start", False), ("reinstall", True)])
def test_a_relapse_is_told_unless_the_only_record_of_the_all_clear_is_lost(step, is_excused):
    history = "new a b c; service c; mail b; wait 70; service c; stop_daemon a; cut b; wait 90; reboot c"
    counts = check_alerts(f"{history}; {step} c; service c; start b; wait 115", 2004219)
    assert counts["7 delivered, except: the record of an earlier all-clear was lost"] == is_excused
    assert counts["7 delivered"]


@pytest.mark.slow
@pytest.mark.parametrize("name", "ad")
def test_a_machine_in_a_boot_loop_sends_no_all_clear_about_itself(name):
    loop = f"cut {name}; wait 50; start {name}; wait 8; " * 3
    fleet = fleet_after(f"updates; new a b c d e; wait 25; {loop}wait 52; calm")
    states = [mail.document["state"] for mail in fleet.promises.mails]
    assert (states.count("begun"), states.count("over")) == (1, 1)


@pytest.mark.slow
def test_the_keepers_wait_for_the_slow_all_clear_of_another_candidate(monkeypatch):
    fleet = fleet_after(LATE_KEEPERS)
    monkeypatch.setattr(alerts, "SCRIPT_S", 25.0)
    fleet.wait(90)
    assert [(mail.sender.name, mail.document["state"]) for mail in fleet.promises.mails] == [
        ("w", "begun"),
        ("w", "over"),
    ]
