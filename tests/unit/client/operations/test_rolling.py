"""Rolling runs: the order of batches, pauses, restarts of the daemon, and waiting for members."""

from __future__ import annotations

import re

import pytest

from gossipd.client.blocking import ConnectionLost
from gossipd.client.operations.plan import Plan
from gossipd.client.operations.query_progress import Obstacle, Step, Unready
from gossipd.client.operations.readiness import SETTLE_S, UP_EXPRESSION
from gossipd.client.operations.rolling_order import divide
from gossipd.core.serf.config import SerfConfig
from gossipd.core.serf.messages import QueryMessage, encode_query
from gossipd.core.serf.queries.filters import encode_filters
from gossipd.model.services.tags import Announcement, ServiceState, announcements
from tests.support.virtual_cluster import ClusterClient, virtual_cluster
from tests.unit.client.operations.queries import WEB_SERVERS, Caller, groups

WEB = "service:web"
ALL = [["web1"], ["web2"], ["web3"]]
SUCCESS = {"done": ["web1", "web2", "web3"]}


@pytest.fixture
def cluster(monkeypatch):
    return virtual_cluster(monkeypatch)


@pytest.fixture
def caller(cluster):
    return Caller(cluster.connect)


@pytest.fixture
def roll(caller):
    """Return a function that deploys to the web servers, one at a time, with further fields of the plan."""
    return lambda **pace: caller.run(Plan(1, **pace), tags=WEB_SERVERS)


def obstacles(summary):
    return {member.node: member.obstacle for member in summary.not_back}


# --- batches ---


@pytest.mark.parametrize("pause_s", [None, 0])
def test_batches_follow_the_code_points_of_the_names_however_they_were_given(caller, cluster, pause_s):
    """This order is a promise. It differs from the natural one, in which names are shown."""
    order = ["10", "9", "Web3", "web-1", "web01", "web1", "web1.a", "web10", "web2", "z", "\u00e4", "\udcff"]
    for name in reversed(order):
        cluster.add(name, {})
    caller.run(Plan(5, pause_s=pause_s), nodes=order[5:] + order[:5])
    assert cluster.batches() == [order[:5], order[5:10], order[10:]]


@pytest.mark.parametrize(
    ("plan", "batches"),
    [
        (Plan(1, is_percentage=True), "a b c d e"),
        (Plan(20, is_percentage=True), "a b c d e"),
        (Plan(21, is_percentage=True), "ab cd e"),
        (Plan(50, is_percentage=True), "abc de"),
        (Plan(100, is_percentage=True), "abcde"),
        (Plan(2), "ab cd e"),
        (Plan(101), "abcde"),
    ],
)
def test_a_percentage_is_rounded_up(plan, batches):
    assert divide(plan, list("abcde"), (), None) == [list(batch) for batch in batches.split()]


def test_the_last_member_counts_towards_a_percentage():
    assert divide(Plan(50, is_percentage=True), list("abcde"), (), last="a") == [list("bcd"), ["e"], ["a"]]
    assert divide(Plan(1, is_percentage=True), list("a" * 101), (), None)[0] == ["a", "a"]


@pytest.mark.parametrize("pace", [{"pause_s": 0}, {"wait_s": 0}])
def test_in_a_paced_run_the_own_node_comes_last_and_alone(caller, cluster, pace):
    caller.run(Plan(2, **pace))
    assert cluster.batches() == [["web1", "web2"], ["web3"], ["lb"]]
    assert caller.reported("on_own_node") == [("lb", True)]


def test_in_a_run_that_is_not_paced_the_own_node_keeps_its_place(caller, cluster):
    caller.run(Plan(2))
    assert (cluster.batches(), caller.reported("on_own_node")) == ([["lb", "web1"], ["web2", "web3"]], [])


@pytest.mark.parametrize(
    ("outcome", "requires_handler", "not_asked"),
    [("failed", False, ["web3"]), ("no handler", True, ["web3"]), ("no handler", False, [])],
)
def test_a_run_stops_after_a_batch_that_has_not_succeeded(roll, cluster, outcome, requires_handler, not_asked):
    cluster.machines["web2"].outcome = outcome
    assert roll(requires_handler=requires_handler).not_asked == not_asked


def test_a_run_that_stops_has_asked_every_member_of_the_batches_so_far(caller, cluster):
    cluster.add("web4", {"role": "web"})
    cluster.machines["web2"].outcome = "failed"
    assert caller.run(Plan(2)).not_asked == ["web4"]


def test_ctrl_c_during_a_batch_that_succeeds_stops_the_run(roll, cluster):
    cluster.interrupt(after_s=0.05)
    summary = roll()
    assert (summary.not_asked, type(summary.interruption)) == (["web2", "web3"], KeyboardInterrupt)


def test_a_run_without_live_targets_is_not_announced(caller, cluster):
    assert groups(caller.run(Plan(1), nodes=["db1"])) == {"not_alive": ["db1"], "missed": ["db1"]}
    assert cluster.announcements == []


@pytest.mark.parametrize(("wait_s", "notices"), [(10, [(["web2"],)]), (None, [])])
def test_a_paced_run_reports_the_members_that_are_not_alive_at_the_start(roll, caller, cluster, wait_s, notices):
    cluster.machines["web2"].listed_status = "failed"
    assert (roll(wait_s=wait_s).missed, cluster.batches()) == (["web2"], [["web1"], ["web3"]])
    assert caller.reported("on_members_left_out") == notices


def test_a_pause_separates_the_batches_and_does_not_follow_the_last(roll, cluster):
    assert groups(roll(pause_s=29.9)) == SUCCESS
    assert [query.at for query in cluster.sent] + [cluster.now] == pytest.approx([0, 30, 60, 60.1])


# --- the daemon ---


@pytest.mark.parametrize("pace", [{"wait_s": 60}, {"pause_s": 20}, {"pause_s": 4}], ids=str)
def test_the_run_outlasts_a_restart_of_the_daemon_and_is_announced_again(roll, caller, cluster, pace):
    cluster.restart_daemon(after_s=3, down_s=8)
    assert groups(roll(**pace)) == SUCCESS and len(caller.steps(Step.RECONNECTING)) > 0
    assert [round(moment) for moment in cluster.announcements] == [0, 11]
    assert cluster.sent[1].at >= 11 + (SETTLE_S if "wait_s" in pace else 0)


@pytest.mark.parametrize(("found_after_s", "sent_at"), [(8, 8), (999, 15)])
def test_a_restarted_daemon_gets_ten_seconds_to_find_the_next_batch(roll, caller, cluster, found_after_s, sent_at):
    cluster.restart_daemon(after_s=3, down_s=1)
    cluster.set_status("web2", "failed", after_s=3, lag_s=0)
    cluster.set_status("web2", "alive", after_s=found_after_s, lag_s=0)
    roll(pause_s=5)
    assert (round(cluster.sent[1].at), len(caller.steps(Step.REJOINING))) == (sent_at, 1)


def test_a_restarted_daemon_has_to_find_the_whole_next_batch_and_no_other_member(caller, cluster):
    cluster.add("web4", {"role": "web"})
    cluster.restart_daemon(after_s=3, down_s=1)
    for name in ("web1", "web4"):
        cluster.set_status(name, "failed", after_s=3, lag_s=0)
    cluster.set_status("web4", "alive", after_s=8, lag_s=0)
    caller.run(Plan(2, pause_s=5), tags=WEB_SERVERS)
    assert round(cluster.sent[1].at) == 8


def test_a_daemon_that_stays_away_after_a_pause_interrupts_the_run(roll, cluster):
    cluster.restart_daemon(after_s=3, down_s=9999)
    summary = roll(pause_s=20)
    assert (summary.not_asked, type(summary.interruption)) == (["web2", "web3"], ConnectionLost)


def test_a_daemon_that_stays_away_does_not_prolong_the_pause(roll, cluster):
    cluster.restart_daemon(after_s=3, down_s=9999)
    roll(pause_s=5)
    assert cluster.now == pytest.approx(5 + 30, abs=1.5)


def test_without_a_daemon_no_member_is_back(caller, cluster):
    cluster.restart_daemon(after_s=3, down_s=9999)
    error = f"the daemon at {ClusterClient.address} has stopped responding"
    summary = caller.run(Plan(2, wait_s=20), tags=WEB_SERVERS)
    assert summary.not_back == [Unready(name, Obstacle.NO_DAEMON, error=error) for name in ("web1", "web2")]
    assert 20 <= cluster.now < 22


def test_an_error_before_the_first_acknowledgement_is_raised(roll, cluster):
    cluster.add("web1", {"role": "web", WEB: "80:down:starting"})
    cluster.restart_daemon(after_s=1, down_s=9999)
    with pytest.raises(ConnectionLost):
        roll(wait_s=20)


def test_other_runs_are_reported_once(roll, caller, cluster):
    cluster.other_runs = [{"Node": "web2", "Label": "alice", "AgeS": 190.0}]
    cluster.restart_daemon(after_s=1, down_s=1)
    roll(pause_s=5)
    assert [(name, [run.label for run in runs]) for name, runs in caller.reported("on_other_runs")] == [
        ("deploy", ["alice"])
    ]


def test_an_uneventful_run_reports_no_notices(roll, caller, cluster):
    roll(pause_s=0)
    assert caller.reported("on_own_node", "on_members_left_out", "on_other_runs") == caller.steps(Step.REJOINING) == []


def test_a_run_is_not_announced_to_the_agent_of_serf(roll, cluster, monkeypatch):
    monkeypatch.setattr(ClusterClient, "stats", lambda client: {"agent": {"name": "lb"}})
    assert (groups(roll()), cluster.announcements) == (SUCCESS, [])


# --- waiting ---


@pytest.mark.parametrize("wait_s", [0, 60])
def test_healthy_members_cost_only_the_settling_time_even_if_the_wait_is_shorter(roll, caller, cluster, wait_s):
    summary = roll(wait_s=wait_s)
    assert (groups(summary), summary.is_wait_over, caller.reported("on_services_ignored")) == (SUCCESS, False, [])
    assert cluster.now == pytest.approx(3 * 6.1)


def test_a_settling_member_is_pinged_every_two_seconds_and_all_members_before_and_after(caller, cluster):
    caller.run(Plan(1, wait_s=60), nodes=["web1"])
    assert [list(tags) for _, tags in cluster.pings] == [[], *[[WEB]] * 4, []]


def test_a_reboot_that_begins_within_the_pause_is_awaited(roll, cluster):
    def reboot(name):
        cluster.set_status(name, "left", after_s=20)
        cluster.set_tag(name, WEB, "80:down:starting", after_s=50)
        cluster.set_status(name, "alive", after_s=50)
        cluster.set_tag(name, WEB, "80", after_s=60)

    cluster.script = reboot
    assert groups(roll(pause_s=25, wait_s=60)) == SUCCESS
    times = [query.at for query in cluster.sent] + [cluster.now]
    assert all(later - earlier >= 60 + SETTLE_S for earlier, later in zip(times, times[1:], strict=False))


@pytest.mark.parametrize(
    ("value", "announced"),
    [
        ("80:down:refused", Announcement("web", 80, ServiceState.DOWN, "refused")),
        ("80:down:starting", Announcement("web", 80, ServiceState.DOWN, "starting")),
        ("80:drained", Announcement("web", 80, ServiceState.DRAINED, "")),
        (None, None),
    ],
)
def test_a_service_that_breaks_after_the_script_has_returned_stops_the_run(roll, caller, cluster, value, announced):
    cluster.script = lambda name: cluster.set_tag(name, WEB, value, after_s=5.1)
    summary = roll(wait_s=10)
    not_back = [Unready("web1", Obstacle.SERVICES_NOT_UP, not_up=(("web", announced),))]
    assert groups(summary) == {"done": ["web1"], "not_asked": ["web2", "web3"], "not_back": not_back}
    assert summary.is_wait_over and caller.reported("on_poll")[-1] == (not_back,)


@pytest.mark.parametrize(
    ("tag", "value", "is_freed"),
    [("retired:web", None, True), ("retired:db", None, False), ("retired:web", "80:down", False)],
)
def test_a_run_does_not_wait_for_a_service_that_its_member_has_retired(roll, cluster, tag, value, is_freed):
    def lose_service(name):
        if name == "web1":
            cluster.set_tag(name, WEB, "80:down:exited")
            cluster.set_tag(name, WEB, value, after_s=20)
            cluster.set_tag(name, tag, "yes", after_s=20)

    cluster.script = lose_service
    assert obstacles(roll(wait_s=60)) == ({} if is_freed else {"web1": Obstacle.SERVICES_NOT_UP})
    assert cluster.batches() == (ALL if is_freed else ALL[:1])


def test_services_are_pinged_and_reported_in_alphabetical_order(caller, cluster):
    keys = [f"service:{name}" for name in "abcdef"]
    cluster.add("web1", dict.fromkeys(reversed(keys), "80"))
    cluster.after(1, cluster.machines["web1"].listed_tags.clear)
    (member,) = caller.run(Plan(1, wait_s=0), nodes=["web1"]).not_back
    assert [list(tags) for _, tags in cluster.pings] == [[], keys[:4], keys[4:]]
    assert member.not_up == tuple((name, None) for name in "abcdef")


@pytest.mark.parametrize(
    ("lag_s", "obstacle", "detail"),
    [(0, Obstacle.SERVICES_NOT_UP, {"not_up": (("db", None),)}), (999, Obstacle.NO_ACK, {"pinged": ("db", "web")})],
)
def test_each_member_of_a_batch_is_judged_by_its_own_services(caller, cluster, lag_s, obstacle, detail):
    names = ["web2", "web3", "web4"]
    for name in names:
        cluster.add(name, {"role": "web", WEB: "80", "service:db": "5432"})
    for name in names[1:]:
        cluster.set_tag(name, "service:db", None, after_s=0.05, lag_s=lag_s)
    not_back = caller.run(Plan(4, wait_s=0), tags=WEB_SERVERS).not_back
    assert [member for member in not_back if member.obstacle is not Obstacle.UNVERIFIED] == [
        Unready(name, obstacle, **detail) for name in names[1:]
    ]


@pytest.mark.parametrize("change", ["crash", "service"])
def test_a_failure_that_the_member_list_does_not_show_yet_stops_the_run(roll, cluster, change):
    if change == "crash":
        cluster.script = lambda name: cluster.set_status(name, "failed", after_s=SETTLE_S - 0.1, lag_s=999)
    else:
        cluster.script = lambda name: cluster.set_tag(name, WEB, "80:down:timeout", after_s=1, lag_s=999)
    assert roll(wait_s=30).not_back == [Unready("web1", Obstacle.NO_ACK, pinged=("web",))]


def test_the_member_list_explains_a_failed_ping_if_it_has_caught_up(roll, cluster):
    cluster.script = lambda name: cluster.set_status(name, "failed", lag_s=1)
    assert obstacles(roll(wait_s=0)) == {"web1": Obstacle.NOT_ALIVE}


@pytest.mark.parametrize("status", ["suspect", "failed", "left"])
def test_a_member_without_services_must_be_alive(roll, cluster, status):
    cluster.add("web1", {"role": "web"})
    cluster.script = lambda name: cluster.set_status(name, status, after_s=2)
    assert roll(wait_s=10).not_back == [Unready("web1", Obstacle.NOT_ALIVE, status=status)]


def test_a_member_that_has_vanished_from_the_list_is_not_back(roll, cluster):
    cluster.script = cluster.machines.pop
    assert obstacles(roll(wait_s=1)) == {"web1": Obstacle.NOT_LISTED}


@pytest.mark.parametrize("name", ["web1", "web3"])
def test_the_settling_time_starts_again_after_a_break(roll, cluster, name):
    cluster.set_tag(name, WEB, "80:down:refused", after_s=4)
    cluster.set_tag(name, WEB, "8080", after_s=10)
    assert groups(roll(wait_s=60)) == SUCCESS and cluster.sent[1].at >= 10 + SETTLE_S


def test_a_service_that_keeps_flapping_stops_the_run_in_time(roll, cluster):
    for second in range(2, 200, 4):
        cluster.set_tag("web1", WEB, "80:down:refused", after_s=second)
        cluster.set_tag("web1", WEB, "80", after_s=second + 1)
    assert roll(wait_s=30).not_asked == ["web2", "web3"] and 30 <= cluster.now < 30 + SETTLE_S


def test_services_that_were_not_up_before_do_not_count_but_are_reported(roll, caller, cluster):
    cluster.add("web2", {"role": "web", WEB: "80", "service:db": "5432:down:refused", "service:new": "1:down:starting"})
    cluster.add("web3", {"role": "web", "service:db": "5432:drained"})
    assert groups(roll(wait_s=60)) == SUCCESS and cluster.sent[0].at == SETTLE_S
    assert caller.reported("on_services_ignored") == [({"db": ["web2", "web3"], "new": ["web2"]},)]


@pytest.mark.parametrize("value", ["80:drained", "80:down:refused"])
def test_only_a_service_that_has_not_been_checked_yet_delays_the_start(roll, caller, cluster, value):
    cluster.add("web2", {"role": "web", WEB: value})
    assert groups(roll(wait_s=1, is_forced=True)) == SUCCESS and cluster.sent[0].at == 0
    assert caller.reported("on_services_ignored") == [({"web": ["web2"]},)]


def test_the_run_starts_as_soon_as_the_first_checks_have_ended(roll, cluster):
    cluster.add("web2", {"role": "web", WEB: "80:down:starting"})
    cluster.set_tag("web2", WEB, "80", after_s=1)
    assert groups(roll(wait_s=1)) == SUCCESS and cluster.sent[0].at == 1.25


@pytest.mark.parametrize("value", ["8090", "80:", "80::", "80::later", "80:down", "80:drained", "80:new:x", ""])
def test_a_ping_selects_exactly_the_values_that_mean_up(value):
    is_up = [service.state for service in announcements({WEB: value})] == [ServiceState.UP]
    assert bool(re.fullmatch(UP_EXPRESSION, value)) == is_up


@pytest.mark.parametrize(("name", "state"), [("web1", "80:down:starting"), ("web2", "80:down:refused")])
def test_a_service_that_comes_up_before_its_batch_counts(roll, cluster, name, state):
    cluster.add(name, {"role": "web", WEB: state})
    cluster.set_tag(name, WEB, "80", after_s=2)
    cluster.script = lambda node: cluster.set_tag(name, WEB, "80:down:refused") if node == name else None
    assert obstacles(roll(wait_s=10, is_forced=True)) == {name: Obstacle.SERVICES_NOT_UP}


def test_the_last_batch_is_verified_too_after_its_pause(roll, cluster):
    cluster.script = lambda name: cluster.set_status(name, "left", after_s=15) if name == "web3" else None
    assert (obstacles(roll(pause_s=20, wait_s=10)), cluster.batches()) == ({"web3": Obstacle.NOT_ALIVE}, ALL)


@pytest.mark.parametrize("victim", ["web1", "web3"])
def test_a_member_of_another_batch_that_has_just_died_stops_the_run(roll, cluster, victim):
    cluster.script = lambda name: cluster.set_status(victim, "failed", SETTLE_S - 1, 20) if name == "web2" else None
    assert (obstacles(roll(wait_s=30)), cluster.batches()) == ({victim: Obstacle.NOT_ALIVE}, ALL[:2])


def test_an_earlier_member_whose_service_breaks_during_the_last_batch_is_not_back(roll, cluster):
    cluster.script = lambda name: cluster.set_tag("web1", WEB, "80:down:refused") if name == "web3" else None
    summary = roll(wait_s=10)
    assert (obstacles(summary), summary.is_wait_over) == ({"web1": Obstacle.SERVICES_NOT_UP}, True)


def test_nothing_is_sent_while_a_member_that_is_listed_as_alive_does_not_respond(roll, cluster):
    cluster.machines["web2"].is_running = False
    assert (roll(wait_s=10).not_back, cluster.sent) == ([Unready("web2", Obstacle.NO_ACK)], [])


@pytest.mark.parametrize(
    ("after_s", "latest", "not_asked"),
    [(5, "web1", ["web2", "web3"]), (12, "web1", ["web2", "web3"]), (20, "web2", ["web3"])],
)
def test_after_ctrl_c_the_latest_batch_is_not_verified(roll, cluster, after_s, latest, not_asked):
    cluster.interrupt(after_s)
    summary = roll(pause_s=10, wait_s=60)
    assert (obstacles(summary), type(summary.interruption)) == ({latest: Obstacle.UNVERIFIED}, KeyboardInterrupt)
    assert (summary.not_asked, summary.is_wait_over) == (not_asked, False)


@pytest.mark.parametrize("outcome", ["failed", "no handler"])
def test_in_a_failed_batch_only_the_members_that_have_succeeded_are_not_verified(caller, cluster, outcome):
    cluster.machines["web2"].outcome = outcome
    cluster.machines["web3"].outcome = "failed"
    assert obstacles(caller.run(Plan(3, wait_s=60), tags=WEB_SERVERS)) == {"web1": Obstacle.UNVERIFIED}


@pytest.mark.parametrize(("batch_size", "has_names"), [(3, True), (4, False)])
def test_pings_fit_a_query_whatever_the_names_and_services(caller, cluster, batch_size, has_names):
    tags = {f"service:{'s' * 30}{number:02}": "80" for number in range(10)}
    names = [f"{'n' * 96}{number}" for number in range(batch_size)]
    for name in names:
        cluster.add(name, tags)
    assert groups(caller.run(Plan(batch_size, wait_s=60), nodes=names)) == {"done": names}
    for nodes, filters in cluster.pings:
        encoded = encode_filters(nodes or [], {key: f"^(?:{value})$" for key, value in filters.items()})
        query = QueryMessage(1 << 40, 1 << 30, bytes(16), 7946, "s" * 128, "_serf_ping", None, 1 << 40, encoded)
        assert len(encode_query(query)) <= SerfConfig().query_bytes and bool(nodes) == has_names
    assert {key for _, filters in cluster.pings for key in filters} == set(tags)


def test_settling_ends_with_a_ping_even_if_none_is_due(roll, cluster, monkeypatch):
    monkeypatch.setattr("gossipd.client.operations.readiness.PING_INTERVAL_S", 99.0)
    cluster.script = lambda name: cluster.set_tag(name, WEB, "80:down:timeout", after_s=SETTLE_S - 0.1, lag_s=999)
    assert (obstacles(roll(wait_s=0)), cluster.batches()) == ({"web1": Obstacle.NO_ACK}, ALL[:1])


# --- the damage of an earlier run ---

DOWN = {"role": "web", WEB: "80:down:refused"}
DRAINED = {"role": "web", WEB: "80:drained"}


@pytest.mark.parametrize("size", [1, 2, 3])
@pytest.mark.parametrize("after", ["80:down:refused", "80:drained", None])
def test_a_member_whose_service_is_down_goes_first_alone_and_must_come_back(caller, cluster, size, after):
    cluster.add("web3", DOWN)
    cluster.script = lambda name: cluster.set_tag(name, WEB, after, lag_s=0)
    summary = caller.run(Plan(size, wait_s=10), tags=WEB_SERVERS)
    assert (cluster.batches(), obstacles(summary)) == ([["web3"]], {"web3": Obstacle.SERVICES_NOT_UP})
    assert (summary.not_asked, caller.reported("on_down_first")) == (["web1", "web2"], [({"web": ["web3"]},)])


@pytest.mark.parametrize(("down", "order"), [("23", "231"), ("123", "123")])
def test_a_run_that_repairs_the_service_reaches_all_members(roll, cluster, down, order):
    for number in down:
        cluster.add(f"web{number}", DOWN)
    cluster.script = lambda name: cluster.set_tag(name, WEB, "80", after_s=2)
    assert groups(roll(wait_s=10)) == {"done": [f"web{number}" for number in order]}


@pytest.mark.parametrize("pace", [{"wait_s": 1, "is_forced": True}, {"pause_s": 0}])
def test_a_run_that_is_forced_or_does_not_wait_passes_services_that_are_down(roll, cluster, pace):
    cluster.add("web2", DOWN)
    cluster.add("web3", DOWN)
    assert groups(roll(**pace)) == SUCCESS


def test_a_forced_run_still_stops_at_a_service_that_it_has_broken(roll, cluster):
    cluster.script = lambda name: cluster.set_tag(name, WEB, "80:down:refused")
    assert roll(wait_s=1, is_forced=True).not_asked == ["web2", "web3"]


def test_a_drained_member_keeps_its_place_and_stops_the_run_only_if_it_is_down_afterwards(roll, cluster):
    cluster.add("web2", DRAINED)
    assert groups(roll(wait_s=1)) == SUCCESS
    cluster.script = lambda name: cluster.set_tag(name, WEB, "80:down:refused") if name == "web2" else None
    assert roll(wait_s=1).not_asked == ["web3"]


def test_the_own_node_with_a_service_down_precedes_the_healthy_members(caller, cluster):
    cluster.add("lb", DOWN)
    cluster.add("web3", DOWN)
    cluster.script = lambda name: cluster.set_tag(name, WEB, "80")
    caller.run(Plan(2, wait_s=5))
    assert cluster.batches() == [["web3"], ["lb"], ["web1", "web2"]]
    assert caller.reported("on_own_node") == [("lb", False)]


@pytest.mark.parametrize(("tags", "status"), [(DOWN, "alive"), (DRAINED, "alive"), ({WEB: "80"}, "failed")])
def test_the_last_instances_get_no_script_until_another_one_is_up(caller, cluster, tags, status):
    cluster.add("web1", tags)
    cluster.machines["web1"].listed_status = status
    names = ["web2", "web3"]
    held = [Unready(name, Obstacle.LAST_INSTANCE, needed=("web",)) for name in names]
    assert (caller.run(Plan(2, wait_s=5), nodes=names).not_back, cluster.sent) == (held, [])
    state = "down" if tags is DOWN else "drained" if tags is DRAINED else status
    assert caller.reported("on_holds") == [([(1, "web", names, {state: ["web1"]})], 5)]
    assert caller.reported("on_delay") == [(held, 5)]
    for plan in (Plan(1, wait_s=5), Plan(3, wait_s=5), Plan(100, is_percentage=True, wait_s=5)):
        assert groups(caller.run(plan, nodes=names)) == {"done": names}
    cluster.after(3, lambda: cluster.add("web1", {WEB: "80"}))
    assert groups(caller.run(Plan(2, wait_s=5), nodes=names)) == {"done": names}


def test_drained_members_precede_the_last_instance_so_that_a_good_deploy_gets_through(roll, cluster):
    cluster.add("web2", DRAINED)
    cluster.add("web3", DRAINED)
    assert obstacles(roll(wait_s=1)) == {"web1": Obstacle.LAST_INSTANCE}
    cluster.script = lambda name: cluster.set_tag(name, WEB, "80")
    assert groups(roll(wait_s=1)) == {"done": ["web2", "web3", "web1"]}
