"""Selecting the targets of a query, sending it to all of them at once, and collecting their results."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from gossipd.client.blocking import ClientError, ConnectionLost, Member, Query, TimedOut
from gossipd.client.operations import query_sender, targets
from gossipd.client.operations.plan import Plan
from gossipd.client.operations.query_sender import QuerySender, Request
from gossipd.client.operations.query_summary import QuerySummary
from gossipd.client.operations.targets import Targets
from tests.support.virtual_cluster import ClusterClient, virtual_cluster
from tests.unit.client.operations.queries import WEB_SERVERS, Caller, groups


@pytest.fixture
def cluster(monkeypatch):
    return virtual_cluster(monkeypatch)


@pytest.fixture
def caller(cluster):
    return Caller(cluster.connect)


def test_the_targets_are_the_named_members_that_match_all_tags(cluster):
    cluster.machines["web2"].listed_status = "failed"
    found = Targets(
        cluster.connect().members(unlisted=True), ["web2", "web1", "lb", "web9"], {"role": "w.*", "service:web": "80"}
    )
    assert (found.alive, found.not_alive, found.expected_back) == (["web1"], ["web2", "web9"], ["web2"])
    assert (found.unknown_names, found.filtered_out, found.filter_error) == (["web9"], ["lb"], "")
    assert found.member_names == {"lb", "web1", "web2", "web3"}


@pytest.mark.parametrize(("name", "tags"), [("other role", {"zone": "a"}), ("other zone", {"role": "web"})])
def test_a_member_that_matches_only_one_of_the_tags_is_no_target(cluster, name, tags):
    cluster.add("both", {"role": "web", "zone": "a"})
    cluster.add(name, tags)
    assert Targets(cluster.connect().members(unlisted=True), [], {"role": "web", "zone": "a"}).alive == ["both"]


def test_unknown_and_excluded_names_are_sorted(cluster):
    for name in "abcdef":
        cluster.add(name, {})
    found = Targets(cluster.connect().members(unlisted=True), list("zyxwvufedcba"), WEB_SERVERS)
    assert (found.unknown_names, found.filtered_out) == (list("uvwxyz"), list("abcdef"))


@pytest.mark.parametrize(("expression", "alive"), [("we", []), ("", ["lb"]), ("db|web", ["web1", "web2", "web3"])])
def test_an_expression_matches_a_whole_value_and_a_missing_tag_is_empty(cluster, expression, alive):
    assert Targets(cluster.connect().members(unlisted=True), [], {"role": expression}).alive == alive


@pytest.mark.parametrize(("status", "is_alive"), [("suspect", True), ("leaving", False), ("left", False)])
def test_a_suspect_is_a_live_target_but_a_member_that_leaves_is_not(cluster, status, is_alive):
    cluster.machines["web2"].listed_status = status
    found = Targets(cluster.connect().members(unlisted=True), ["web2"], {})
    assert (found.alive, found.not_alive) == ((["web2"], []) if is_alive else ([], ["web2"]))


@pytest.mark.parametrize(
    ("status", "since", "is_expected"),
    [("left", 100, True), ("left", 99, False), ("left", None, True), ("leaving", 0, True), ("failed", 0, True)],
)
def test_a_member_that_left_more_than_a_quarter_of_an_hour_ago_is_not_expected(monkeypatch, status, since, is_expected):
    monkeypatch.setattr(targets, "time", lambda: 1000)
    member = Member({"Name": "a", "Status": status})
    member.since = since
    found = Targets([member], [], {})
    assert found.expected_back == (["a"] if is_expected else [])


@pytest.mark.parametrize("options", [{"plan": Plan(1)}, {"is_signed": True}])
def test_a_query_that_needs_the_names_of_its_targets_is_not_sent_without_them(caller, cluster, options):
    caller.run(tags={"role": "("}, **options)
    assert cluster.sent == [] and caller.targets.filter_error.startswith("expression '(': ")


@pytest.mark.parametrize(
    ("outcome", "group", "has_ended", "is_unsuccessful"),
    [
        ("failed", "failed", True, True),
        ("running", "no_result", False, True),
        ("no handler", "no_handler", True, False),
        ("unsupported", "unsupported", True, True),
        ("unknown", "unknown", False, True),
    ],
)
def test_each_member_is_in_the_group_for_its_result(caller, cluster, outcome, group, has_ended, is_unsuccessful):
    cluster.machines["web2"].outcome = outcome
    summary = caller.run(nodes=["web1", "web2"])
    assert (summary.acked, groups(summary)) == (["web1", "web2"], {"done": ["web1"], group: ["web2"]})
    assert summary.unsuccessful(require_handler=False) == (["web2"] if is_unsuccessful else [])
    assert summary.unsuccessful(require_handler=True) == ["web2"]
    assert ("web2" in caller.sender.ended, "web2" in caller.sender.failed) == (has_ended, outcome == "failed")
    assert (summary.interruption, caller.events) == (None, [])


@pytest.mark.parametrize("group", [key for key, value in vars(QuerySummary()).items() if value == []])
def test_any_member_that_was_or_would_have_been_queried_counts_as_live(group):
    summary = QuerySummary()
    setattr(summary, group, ["a"])
    assert summary.has_live_members() == (group not in ("not_alive", "missed", "not_back"))


@pytest.mark.parametrize(
    ("options", "missed"), [({}, []), ({"nodes": ["web1", "web2"]}, ["web2"]), ({"plan": Plan(9)}, ["web2"])]
)
def test_a_dead_member_is_missed_if_it_was_named_or_belongs_to_a_rolling_run(caller, cluster, options, missed):
    cluster.set_status("web2", "failed", lag_s=0)
    cluster.sleep(0)
    summary = caller.run(**options)
    assert (summary.not_alive, summary.missed) == (["web2"], missed)


def test_a_member_that_responds_although_it_is_listed_as_failed_is_not_missed(caller, cluster):
    cluster.machines["web2"].listed_status = "failed"
    assert groups(caller.run(nodes=["web2"])) == {"done": ["web2"]}


@pytest.mark.parametrize(("nodes", "sent"), [(["web1", "new", "gap"], [["web1", "new"]]), (["gap"], [])])
def test_unknown_names_are_sent_unless_they_are_skipped(caller, cluster, nodes, sent):
    caller.run(nodes=nodes, skipped={"gap"})
    assert cluster.batches() == sent


@pytest.mark.parametrize(("sudo_user", "user"), [(None, "root"), ("root", "root"), ("alice", "alice as root")])
def test_the_invoking_user_includes_the_caller_of_sudo(monkeypatch, sudo_user, user):
    monkeypatch.setattr("pwd.getpwuid", lambda uid: SimpleNamespace(pw_name="root"))
    monkeypatch.delenv("SUDO_USER", raising=False)
    if sudo_user:
        monkeypatch.setenv("SUDO_USER", sudo_user)
    assert query_sender.invoking_user() == user


def test_a_user_without_a_name_is_known_by_number(monkeypatch):
    monkeypatch.setattr("pwd.getpwuid", {}.__getitem__)
    monkeypatch.setattr("os.getuid", lambda: 4711)
    monkeypatch.delenv("SUDO_USER", raising=False)
    assert query_sender.invoking_user() == "uid 4711"


def reply_with(monkeypatch, *records):
    """Make each query consist of `records`. Return the list to which the options of each are appended."""
    sent = []

    def query(client, name, payload, **options):
        sent.append(options)
        return Query(record for record in records)

    monkeypatch.setattr(ClusterClient, "query", query)
    return sent


def test_each_batch_has_the_options_of_the_request_and_a_label(caller, monkeypatch):
    monkeypatch.setattr(query_sender, "invoking_user", lambda: "alice")
    sent = reply_with(monkeypatch)
    caller.run(tags=WEB_SERVERS)
    caller.run(Plan(2), tags=WEB_SERVERS, ack=False, relay_factor=2, timeout_s=9)
    assert [list(options.pop("nodes")) for options in sent] == [[], ["web1", "web2"]]
    common = {"results": True, "signature": b""}
    assert sent == [
        common | {"tags": WEB_SERVERS, "ack": True, "relay_factor": 0, "timeout_s": 0, "label": "alice"},
        common | {"tags": {}, "ack": False, "relay_factor": 2, "timeout_s": 9, "label": "alice, batch 1 of 2"},
    ]


@pytest.mark.parametrize(
    ("silent", "expression", "no_ack"),
    [(["new"], "web", ["new"]), ([], "web", []), (None, "web", ["web1", "web2", "web3"]), (None, "(", None)],
)
def test_the_silent_members_are_those_that_the_daemon_names_or_else_the_known_targets(
    caller, monkeypatch, silent, expression, no_ack
):
    reply_with(monkeypatch, {"Type": "done", "Silent": silent})
    assert caller.run(tags={"role": expression}).no_ack == no_ack


@pytest.mark.parametrize(
    ("records", "group"),
    [
        ([{"Type": "ack"}], "unknown"),
        ([{"Type": "response"}], "answered"),
        ([{"Type": "running"}], "no_result"),
        ([{"Type": "result", "Status": 0}], "done"),
        ([{"Type": "result", "Status": 1}], "failed"),
        ([{"Type": "response"}, {"Type": "running"}], "no_result"),
        ([{"Type": "response"}, {"Type": "result", "Status": 0}], "answered"),
        ([{"Type": "response"}, {"Type": "result", "Status": 1}], "failed"),
        ([{"Type": "ack", "Declined": True}, {"Type": "response"}], "answered"),
    ],
)
def test_any_sign_of_life_puts_a_member_into_exactly_one_group(caller, cluster, monkeypatch, records, group):
    cluster.machines["web1"].listed_status = "failed"
    reply_with(monkeypatch, *(record | {"From": "web1"} for record in records))
    assert groups(caller.run(nodes=["web1"])) == {group: ["web1"]}


def test_a_rolling_run_does_not_miss_a_member_that_left_long_ago():
    members = [Member({"Name": status, "Status": status, "Since": 0.0}) for status in ("failed", "left")]
    summary = QuerySummary()
    summary.add_not_alive(Targets(members, [], {}), is_rolling=True)
    assert groups(summary) == {"not_alive": ["failed", "left"], "missed": ["failed"]}


def test_a_sender_closes_the_connection_that_it_replaces_and_its_last_one(caller, cluster):
    with QuerySender(cluster.connect, Request("deploy"), caller) as sender:
        clients = [sender.client, sender.reconnect(1.0, lambda client: client)]
    for client in clients:
        with pytest.raises(ConnectionLost):
            client.stats()


def test_silent_members_add_up_over_the_batches_and_are_unsuccessful():
    summary = QuerySummary()
    summary.add(Query(iter(())), expected=None)
    assert (summary.no_ack, summary.unsuccessful(require_handler=False)) == (None, [])
    for name in "ba":
        summary.add(Query(iter(())), expected=[name])
    assert (summary.no_ack, summary.unsuccessful(require_handler=False)) == (["b", "a"], ["a", "b"])


def test_acknowledgements_and_results_add_up_over_the_batches(caller, cluster):
    cluster.machines["web3"].outcome = "failed"
    summary = caller.run(Plan(2))
    names = ["lb", "web1", "web2", "web3"]
    assert (summary.acked, groups(summary)) == (names, {"done": names[:3], "failed": ["web3"]})
    assert (caller.sender.ended, caller.sender.failed) == (set(names), {"web3"})


def lose_the_daemon(monkeypatch, cluster, first, down_s, error=ConnectionLost):
    """Make the daemon stop after the `first` record of a query. Return the timeouts with which it is resumed."""
    timeouts = []

    def records():
        yield first
        cluster.restart_daemon(after_s=0, down_s=down_s)
        cluster.sleep(0)
        raise error("the daemon has stopped")

    def resume(client, query, timeout_s):
        timeouts.append(timeout_s)
        rest = [{"Type": "result", "From": "web1", "Status": 0}, {"Type": "done", "Silent": []}]
        return Query(record for record in rest)

    monkeypatch.setattr(query_sender, "monotonic", lambda: cluster.now)
    monkeypatch.setattr(ClusterClient, "query", lambda *words, **options: Query(records()))
    monkeypatch.setattr(ClusterClient, "resume_query", resume, raising=False)
    return timeouts


ACK = {"Type": "ack", "From": "web1", "LTime": 1, "ID": 1}


@pytest.mark.parametrize(("timeout_s", "left_s"), [(0, 0), (20, 15)])
def test_a_query_is_resumed_for_the_rest_of_its_time(caller, cluster, monkeypatch, timeout_s, left_s):
    timeouts = lose_the_daemon(monkeypatch, cluster, ACK, down_s=4.95)
    cluster.sleep(100)
    summary = caller.run(tags=WEB_SERVERS, timeout_s=timeout_s)
    assert (summary.acked, groups(summary)) == (["web1"], {"done": ["web1"], "no_ack": ["web2", "web3"]})
    assert (summary.interruption, timeouts) == (None, [pytest.approx(left_s)])
    assert caller.arrivals["web1"].after_ms == 5000
    assert caller.sender.query.done == ["web1"]


def test_a_query_outlasts_a_second_restart_and_keeps_its_deadline(caller, cluster, monkeypatch):
    def records(name):
        yield {"Type": "result", "From": name, "Status": 0}
        if name == "web2":
            cluster.restart_daemon(after_s=0, down_s=2.95)
            cluster.sleep(0)
            raise ConnectionLost("the daemon has stopped again")

    def resume(client, query, timeout_s):
        timeouts.append(timeout_s)
        return Query(records("web2" if len(timeouts) == 1 else "web3"))

    timeouts = lose_the_daemon(monkeypatch, cluster, ACK, down_s=4.95)
    monkeypatch.setattr(ClusterClient, "resume_query", resume)
    summary = caller.run(tags=WEB_SERVERS, timeout_s=20)
    assert (groups(summary), timeouts) == ({"done": ["web2", "web3"], "unknown": ["web1"]}, pytest.approx([15, 12]))


@pytest.mark.parametrize(("timeout_s", "waited_s", "is_interrupted"), [(0, 30, True), (60, 30, True), (9, 9, False)])
def test_a_daemon_that_stays_away_interrupts_a_query_that_has_time_left(
    caller, cluster, monkeypatch, timeout_s, waited_s, is_interrupted
):
    lose_the_daemon(monkeypatch, cluster, ACK, down_s=999)
    cluster.sleep(100)
    summary = caller.run(nodes=["web1"], timeout_s=timeout_s)
    assert (summary.unknown, isinstance(summary.interruption, ConnectionLost)) == (["web1"], is_interrupted)
    assert round(cluster.now) == 100 + waited_s


def test_a_query_is_not_resumed_after_a_timeout(caller, cluster, monkeypatch):
    timeouts = lose_the_daemon(monkeypatch, cluster, ACK, down_s=1, error=TimedOut)
    assert (type(caller.run().interruption), timeouts) == (TimedOut, [])


def test_a_query_that_cannot_be_identified_is_not_resumed(caller, cluster, monkeypatch):
    lose_the_daemon(monkeypatch, cluster, {"Type": "ack", "From": "web1"}, down_s=1)
    with pytest.raises(ConnectionLost):
        caller.run()


@pytest.mark.parametrize("error", [ConnectionLost, TimedOut])
def test_a_batch_that_may_have_been_sent_does_not_count_as_not_asked(caller, cluster, monkeypatch, error):
    cluster.script = lambda name: lose_the_daemon(monkeypatch, cluster, {"Type": "ack", "From": "web2"}, 1, error)
    summary = caller.run(Plan(1), tags=WEB_SERVERS)
    assert groups(summary) == {"done": ["web1"], "no_ack": ["web2"], "not_asked": ["web3"]}


@pytest.mark.parametrize(
    ("error", "rest"),
    [(KeyboardInterrupt, {"no_ack": ["web2"], "not_asked": ["web3"]}), (ClientError, {"not_asked": ["web2", "web3"]})],
)
def test_an_interrupted_request_may_have_been_sent_but_a_rejected_one_has_not(
    caller, cluster, monkeypatch, error, rest
):
    def query(*arguments, **options):
        raise error

    cluster.script = lambda name: monkeypatch.setattr(ClusterClient, "query", query)
    summary = caller.run(Plan(1), tags=WEB_SERVERS)
    assert (groups(summary), type(summary.interruption)) == ({"done": ["web1"], **rest}, error)


def test_a_rolling_run_is_announced_again_before_its_query_is_resumed(caller, cluster, monkeypatch):
    lose_the_daemon(monkeypatch, cluster, ACK, down_s=4.95)
    assert caller.run(Plan(1), nodes=["web1"]).done == ["web1"]
    assert cluster.announcements == [0, pytest.approx(5)]
