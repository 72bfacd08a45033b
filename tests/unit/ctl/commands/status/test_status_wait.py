"""How `gossipctl status` passes its options to the wait, and reports the outcome. Time is virtual."""

from __future__ import annotations

import errno
import json

import pytest

from gossipd.client.blocking import Client, TimedOut, Unreachable
from gossipd.client.operations import health
from gossipd.client.operations.health import POLL_INTERVAL_S, STARTING_WAIT_S
from gossipd.core.commands import CheckPaths
from gossipd.daemon.rpc.commands import COMMANDS
from tests.unit.client.troubles import a_report, check_trouble, trouble_record
from tests.unit.ctl.commands.status.test_status import CRASHED, FAILED, OVERLOADED

STARTING = trouble_record("starting")
WELL = (0, "3 members, all is well\n", "")


class Clock:
    """Virtual time for the command. `actions` maps a time to a function that is called once it has passed."""

    def __init__(self) -> None:
        self.now = 0.0
        self.actions = {}

    def sleep(self, seconds: float) -> None:
        self.now += seconds
        assert self.now < 1000
        for moment in sorted(self.actions):
            if moment <= self.now:
                self.actions.pop(moment)()


@pytest.fixture(autouse=True)
def clock(monkeypatch, machine):
    clock = Clock()
    monkeypatch.setattr(health, "monotonic", lambda: clock.now)
    monkeypatch.setattr(health, "sleep", clock.sleep)
    return clock


def fail_to_connect(monkeypatch, error, when=lambda: True):
    def connect(address, **options):
        if when():
            raise error
        return Client(address, **options)

    monkeypatch.setattr("gossipd.ctl.connection.Client", connect)


def let_tests_time_out(monkeypatch, clock):
    def check(client):
        clock.now += client.timeout_s
        raise TimedOut("no reply")

    monkeypatch.setattr(Client, "check", check)


@pytest.mark.parametrize(("options", "code"), [([], 4), (["--nagios"], 1), (["--wait", "0"], 4)])
def test_the_status_includes_what_the_tests_find(ctl, daemon, clock, options, code):
    def submit(command, done):
        assert command == CheckPaths()
        daemon.backend.troubles = [OVERLOADED]
        done([], "")

    daemon.backend.submit = submit
    found, out, _ = ctl("status", *options)
    assert (found, clock.now) == (code, 0) and "alpha: responds late" in out


@pytest.mark.parametrize(
    ("options", "code", "waited_s"),
    [([], 4, STARTING_WAIT_S), (["--timeout=1"], 4, 0.5), (["--wait=0"], 4, 0), (["--nagios"], 1, 2.5)],
)
def test_a_node_that_is_still_starting_is_not_well(ctl, daemon, clock, options, code, waited_s):
    daemon.backend.troubles = [STARTING]
    found, out, err = ctl("status", *options)
    assert (found, err, clock.now) == (code, "", pytest.approx(waited_s)) and "3 members, still starting" in out


def test_tests_that_do_not_finish_prove_nothing(ctl, daemon, clock, monkeypatch):
    let_tests_time_out(monkeypatch, clock)
    code, out, err = ctl("status", "--timeout=1")
    assert (code, out, clock.now) == (5, "", 1) and "did not finish in time" in err
    assert ctl("status", "--nagios")[0] == 3
    assert 6 < clock.now - 1 < 10, "tests take up to 6 s with the wan profile, and NRPE gives a plug-in 10 s"
    started = clock.now
    assert ctl("status", "--nagios", "--timeout=1")[0] == 3 and clock.now == pytest.approx(started + 1)
    code, _, err = ctl("status", "--wait=1")
    assert code == 5 and "while waiting for the tests of the other members\n" in err
    daemon.backend.troubles = [CRASHED]
    code, out, _ = ctl("status")
    assert code == 4 and "web2: gossipd is not running" in out


def test_a_plug_in_waits_only_until_its_state_is_ok(ctl, daemon, clock):
    daemon.backend.member_list.append(FAILED)
    daemon.backend.troubles = [CRASHED, OVERLOADED]
    clock.actions[10.1] = daemon.backend.troubles.pop
    code, out, _ = ctl("status", "--wait=1m", "--nagios", "--warn-failed=2")
    assert code == 0 and out.startswith("OK: 4 members, 1 failed") and 10.1 < clock.now < 10.1 + POLL_INTERVAL_S


@pytest.mark.parametrize("options", [["--warn-failed=1"], ["--crit-failed=2"], ["--warn-failed=2", "--members=4"]])
def test_a_plug_in_keeps_waiting_while_its_state_is_a_warning(ctl, daemon, clock, options):
    daemon.backend.member_list.append(FAILED)
    daemon.backend.troubles = [CRASHED]
    assert ctl("status", "--wait=2s", "--nagios", *options)[0] == 1 and clock.now == pytest.approx(2)


def test_a_tolerated_failure_does_not_make_up_for_unfinished_tests(ctl, daemon, clock, monkeypatch):
    let_tests_time_out(monkeypatch, clock)
    daemon.backend.member_list.append(FAILED)
    daemon.backend.troubles = [CRASHED]
    code, out, _ = ctl("status", "--nagios", "--warn-failed=2")
    assert code == 3 and "did not finish in time" in out


@pytest.mark.parametrize(
    ("troubles", "options", "headline", "goal"),
    [
        ([CRASHED], [], "1 trouble", "1 trouble to end"),
        ([CRASHED, OVERLOADED, trouble_record("restart")], [], "2 troubles", "2 troubles to end"),
        ([STARTING | {"Members": ["db3"]}], [], "still starting", "the former members to be found"),
        ([], ["--members=5"], "2 more needed", "5 live members (3 so far)"),
        (
            [STARTING],
            ["--members=4"],
            "still starting, 1 more needed",
            "4 live members (3 so far) and for this node to join",
        ),
    ],
)
def test_a_timeout_shows_the_last_status_and_the_goal(ctl, daemon, clock, troubles, options, headline, goal):
    daemon.backend.troubles = troubles
    code, out, err = ctl("status", "--wait=2s", *options)
    assert (code, out.splitlines()[0], clock.now) == (4, f"3 members, {headline}", pytest.approx(2))
    assert err == f"gossipctl: timed out after 2 s while waiting for {goal}\n"


def test_too_few_members_are_reported_at_once_without_wait(ctl, clock):
    assert ctl("status", "--members=3") == WELL
    assert ctl("status", "--members=4") == (4, "3 members, 1 more needed\n", "")
    assert ctl("status", "--members=4", "--nagios")[1].startswith("WARNING: 3 members, 1 more needed | ")
    document = json.loads(ctl("status", "--members=4", "--json")[1])
    assert (document["ok"], document["members_needed"], clock.now) == (False, 1, 0)


def test_a_daemon_that_does_not_return_is_reported_after_its_last_status(ctl, daemon, clock, monkeypatch):
    daemon.backend.troubles = [CRASHED]
    fail_to_connect(monkeypatch, Unreachable("absent", errno=errno.ENOENT), when=lambda: clock.now > 1)
    code, out, err = ctl("status", "--wait=3s")
    assert code == 6 and out.startswith("3 members, 1 trouble\n")
    assert err.startswith("gossipctl: timed out after 3 s while waiting for gossipd to respond\n")
    assert ctl("status", "--wait=3s", "--nagios") == (2, "CRITICAL: gossipd is not running\n", "")


def test_a_last_status_without_troubles_is_not_shown_because_it_is_untested(ctl, monkeypatch):
    def give_up(*arguments, **options):
        raise health.HealthUnknown(TimedOut("slow"), a_report())

    monkeypatch.setattr("gossipd.ctl.commands.status.command.wait_for_health", give_up)
    assert ctl("status") == (5, "", "gossipctl: slow\n")


def test_errors_that_will_not_go_away_end_the_wait_at_once(ctl, clock, monkeypatch):
    assert ctl("status", "--wait=30s", "--rpc-addr=localhost:port")[0] == 6
    monkeypatch.delitem(COMMANDS, "health")
    assert ctl("status", "--wait=30s")[0] == 1
    fail_to_connect(monkeypatch, Unreachable("denied", errno=errno.EACCES))
    code, _, err = ctl("status", "--wait=30s")
    assert (code, clock.now) == (6, 0) and "timed out" not in err


def test_an_interrupted_wait_prints_nothing(ctl, daemon, clock):
    def interrupt():
        raise KeyboardInterrupt

    clock.actions[1] = interrupt
    assert ctl("status", "--wait=30s", "--members=9") == (130, "", "")


@pytest.mark.parametrize(("text", "seconds"), [("2", 2), ("1.5", 1.5), ("500ms", 0.5), ("0.1m", 6), ("0s", 0)])
def test_the_time_to_wait_may_have_a_unit(ctl, clock, text, seconds):
    assert ctl("status", "--wait", text, "--members=9")[0] == 4 and clock.now == pytest.approx(seconds)


@pytest.mark.parametrize(
    "option", ["--wait=", "--wait=-1", "--wait=soon", "--wait=inf", "--wait=nan", "--members=", "--members=0"]
)
def test_invalid_values_are_usage_errors(ctl, option):
    assert ctl("status", option)[:2] == (2, "")


@pytest.mark.parametrize(
    ("state", "options", "code"),
    [
        ("critical", "", 4),
        ("critical", "--wait 0", 4),
        ("critical", "--wait 30s", 0),
        ("critical", "--wait 30s --members 2", 0),
        ("critical", "--wait 30s --nagios", 2),
        ("critical", "--nagios --warn-failed 1", 2),
        ("warning", "--wait 30s --nagios", 1),
        ("unknown", "--nagios", 1),
    ],
)
def test_a_check_is_shown_but_not_waited_for(ctl, daemon, clock, state, options, code):
    daemon.backend.troubles = [check_trouble(state=state)]
    found, out, err = ctl("status", *options.split())
    assert (found, clock.now, err.count("\n")) == (code, 0, int(code == 0))
    assert "/var 97% full" in out and "members that were gone" not in err


def test_a_failed_alert_is_not_waited_for_either(ctl, daemon, clock):
    daemon.backend.troubles = [trouble_record("alert", ["beta"])]
    assert (ctl("status")[0], ctl("status", "--wait", "5s")[0], clock.now) == (4, 0, 0)
    assert "not waiting for" in ctl("status", "--wait", "5s")[2]


def test_the_check_of_a_service_that_cannot_run_is_still_waited_for(ctl, daemon, clock):
    daemon.backend.troubles = [check_trouble(), trouble_record("check", ["beta"], services=["web"])]
    code, _, err = ctl("status", "--wait", "5s")
    assert (code, clock.now) == (4, pytest.approx(5)) and "1 trouble to end" in err
