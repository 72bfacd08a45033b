"""What a report says, and how the operation waits for one. Time is virtual."""

from __future__ import annotations

import errno
from contextlib import nullcontext

import pytest

from gossipd.client.blocking import ClientError, ConnectionLost, TimedOut, Unreachable
from gossipd.client.operations import health
from gossipd.client.operations.health import HealthReport, HealthUnknown, wait_for_health, with_members
from tests.unit.client.troubles import a_health, a_report, outages, trouble_record

CRASHED = trouble_record("crash", ["web2"])
STARTING = trouble_record("starting")
ABSENT = Unreachable("absent", errno=errno.ENOENT)


class Daemon:
    """A daemon, its client and the clock. Each entry of `changes` sets attributes once its time has passed."""

    def __init__(self):
        self.now = 0.0
        self.changes = {}
        self.troubles = []
        self.found_by_tests = []
        self.alive = 3
        self.connect_error = self.test_error = None
        self.timeouts = []
        self.tested_at = []

    def sleep(self, seconds):
        assert seconds >= 0 and self.now < 1000
        self.now += seconds
        for moment in [moment for moment in self.changes if moment <= self.now]:
            vars(self).update(self.changes.pop(moment))

    def connect(self, timeout_s):
        self.timeouts.append(timeout_s)
        self.timeout_s = timeout_s
        if self.connect_error:
            raise self.connect_error
        return nullcontext(self)

    def health(self):
        return a_health(*self.troubles)

    def check(self):
        self.tested_at.append(self.now)
        if isinstance(self.test_error, TimedOut):
            self.now += self.timeout_s
        if self.test_error:
            raise self.test_error
        return a_health(*self.troubles, *self.found_by_tests)

    def members(self, status=""):
        return ["alive"] * self.alive + ([] if status == "alive" else ["leaving"])

    def wait(self, timeout_s=10.0, **options):
        return wait_for_health(self.connect, timeout_s=timeout_s, **options)


@pytest.fixture
def daemon(monkeypatch):
    daemon = Daemon()
    monkeypatch.setattr(health, "monotonic", lambda: daemon.now)
    monkeypatch.setattr(health, "sleep", daemon.sleep)
    return daemon


def test_harmless_troubles_leave_the_cluster_well():
    report = a_report(trouble_record("restart"), trouble_record("drained", ["a"], services=["web"]))
    assert (report.is_well, report.has_trouble, report.troubles, report.trouble_count) == (True, False, [], 0)
    assert report.services_down == set()


def test_a_trouble_too_few_members_or_missing_tests_keep_the_cluster_from_being_well():
    reports = a_report(CRASHED), a_report(members_needed=1), HealthReport(a_health(), is_tested=False)
    assert [(one.is_well, one.has_trouble) for one in reports] == [(False, True), (False, True), (False, False)]


def test_services_and_troubles_are_counted_even_if_the_daemon_has_summarized_them():
    report = a_report(*outages(50), *outages(1), trouble_record("service", ["a"], services=["web"]))
    assert (len(report.services_down), report.trouble_count) == (50, 52)


@pytest.mark.parametrize(
    ("cause", "members", "starting", "cut_off"),
    [
        ("starting", [], True, False),
        ("starting", ["a"], True, False),
        ("unlisted", [], False, True),
        ("unlisted", ["a"], False, False),
        ("seeds", [], False, False),
        ("key", [], False, False),
    ],
)
def test_a_node_is_starting_while_it_looks_for_members_and_cut_off_only_by_its_own_trouble(
    cause, members, starting, cut_off
):
    report = a_report(CRASHED, trouble_record(cause, members), CRASHED)
    assert (report.is_starting, report.is_cut_off) == (starting, cut_off)


@pytest.mark.parametrize("wait_s", [None, 0])
def test_the_report_includes_what_the_tests_find(daemon, wait_s):
    daemon.found_by_tests = [CRASHED]
    progress = []
    report = daemon.wait(wait_s=wait_s, on_progress=progress.append)
    assert [(one.is_tested, one.trouble_count) for one in progress] == [(False, 0), (True, 1)]
    assert (report, daemon.now) == (progress[-1], 0)


def test_a_node_that_is_starting_is_waited_for(daemon):
    daemon.troubles = [STARTING]
    daemon.changes[1.5] = {"troubles": []}
    assert daemon.wait().is_well and daemon.now == pytest.approx(1.6)


@pytest.mark.parametrize(("options", "waited_s"), [({}, 3), ({"timeout_s": 1}, 0.5), ({"wait_s": 0}, 0)])
def test_a_node_that_is_starting_is_waited_for_only_briefly(daemon, options, waited_s):
    daemon.troubles = [STARTING]
    assert daemon.wait(**options).is_starting and daemon.now == pytest.approx(waited_s)


@pytest.mark.parametrize(
    ("options", "took_s"), [({}, 10), ({"test_extra_s": 3}, 13), ({"wait_s": 12}, 15), ({"wait_s": 1}, 4)]
)
def test_tests_that_do_not_finish_prove_nothing_and_prolong_the_wait_only_a_little(daemon, options, took_s):
    daemon.test_error = TimedOut("no reply")
    assert not daemon.wait(**options).is_tested and daemon.now == pytest.approx(took_s)


def test_the_wait_ends_as_soon_as_all_is_well_and_tests_are_rare_until_then(daemon):
    daemon.troubles = [CRASHED]
    daemon.changes[10.1] = {"troubles": []}
    assert daemon.wait(wait_s=60).is_well and daemon.now == pytest.approx(10.2)
    assert 9 <= len(daemon.tested_at) <= 12


def test_the_caller_decides_which_report_ends_the_wait(daemon):
    daemon.troubles = [CRASHED]
    assert daemon.wait(wait_s=60, is_acceptable=lambda report: True).has_trouble and daemon.now == 0


def test_the_last_report_is_returned_when_the_time_is_up(daemon):
    report = daemon.wait(wait_s=0.5, members_min=5)
    assert (report.members_needed, daemon.now) == (2, pytest.approx(0.5))


def test_the_wait_goes_on_until_tests_have_finished(daemon):
    daemon.test_error = TimedOut("no reply")
    daemon.changes[1] = {"test_error": None}
    assert daemon.wait(timeout_s=1, wait_s=30).is_well and daemon.tested_at == pytest.approx([0, 1.2])


def test_the_member_list_does_not_get_the_extra_time_of_the_tests(daemon):
    daemon.wait(members_min=1, test_extra_s=3)
    assert daemon.timeout_s == 10


def test_only_live_members_count_towards_the_required_number(daemon):
    daemon.changes[4.9] = {"alive": 9}
    assert daemon.wait(wait_s=30, members_min=4).members_needed == 0 and daemon.now == pytest.approx(5)


def test_a_request_gets_the_time_that_is_left_but_never_none(daemon):
    daemon.troubles = [STARTING]
    daemon.changes[0.1] = {"now": 1.04}
    daemon.changes[1.1] = {"now": 99}
    daemon.wait()
    assert daemon.timeouts == [10, 9, 0.1]


@pytest.mark.parametrize("error", [ABSENT, ConnectionLost("gone"), TimedOut("slow")])
def test_the_wait_outlasts_a_daemon_that_is_not_there(daemon, error):
    daemon.connect_error = error
    daemon.changes[3.9] = {"connect_error": None}
    progress = []
    assert daemon.wait(wait_s=30, on_progress=progress.append).is_well
    assert (daemon.now, progress[0]) == (pytest.approx(4), None)


@pytest.mark.parametrize(
    ("error", "wait_s"), [(Unreachable("denied", errno=errno.EACCES), 30), (ClientError("no"), 30), (ABSENT, None)]
)
def test_an_error_is_final_without_a_wait_or_if_it_will_not_go_away(daemon, error, wait_s):
    daemon.connect_error = error
    with pytest.raises(HealthUnknown) as raised:
        daemon.wait(wait_s=wait_s)
    assert (raised.value.error, raised.value.last_report, daemon.now) == (error, None, 0)


@pytest.mark.parametrize(("error", "is_absent"), [(ABSENT, True), (ConnectionLost(), False), (TimedOut(), False)])
def test_only_a_daemon_that_cannot_be_reached_is_absent(error, is_absent):
    assert HealthUnknown(error, None).is_daemon_absent == is_absent


def test_a_daemon_that_stops_during_the_tests_leaves_an_untested_report(daemon):
    daemon.test_error = ConnectionLost("gone")
    with pytest.raises(HealthUnknown, match="gone") as raised:
        daemon.wait()
    assert raised.value.last_report.is_tested is False


def test_a_daemon_that_does_not_return_leaves_its_last_report(daemon):
    daemon.troubles = [CRASHED]
    daemon.changes[1] = {"connect_error": ABSENT}
    with pytest.raises(HealthUnknown, match="absent") as raised:
        daemon.wait(wait_s=3)
    assert (raised.value.last_report.trouble_count, daemon.now) == (1, pytest.approx(3))


@pytest.mark.parametrize(("troubles", "timeout_s", "timeouts"), [(1, 10, []), (2, 10, [3]), (2, 1, [1])])
def test_the_members_are_fetched_only_if_several_could_share_a_tag(daemon, troubles, timeout_s, timeouts):
    report = with_members(a_report(*[CRASHED] * troubles), daemon.connect, timeout_s)
    assert (daemon.timeouts, len(report.members)) == (timeouts, 4 * len(timeouts))


def test_a_report_does_without_members_that_cannot_be_fetched(daemon):
    daemon.connect_error = ABSENT
    report = a_report(CRASHED, CRASHED)
    assert with_members(report, daemon.connect, 10) is report


@pytest.mark.parametrize(("members", "fetched"), [(["a", "b"], 4), ([], 0)])
def test_it_is_the_members_of_the_troubles_that_count_even_of_harmless_ones(daemon, members, fetched):
    report = a_report(trouble_record("drained", members), STARTING)
    assert len(with_members(report, daemon.connect, 10).members) == fetched
