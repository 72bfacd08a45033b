"""When the member list is complete enough for `members` handlers."""

from __future__ import annotations

from gossipd.core.events import MEMBER_JOIN, MemberEvent
from gossipd.core.node import Node
from gossipd.daemon.member_list_readiness import RETURN_TIMEOUT_S, ViewReadiness

NOT_FOUND = "another member is found"
TOO_FEW = "half of the members are back"


class Cluster:
    """Replaces the engine and its node. The attributes count the other members."""

    has_damaged_snapshot = has_lost_all_others = False
    has_found_half = Node.has_found_half

    def __init__(self, in_snapshot=0, failed=0, may_have_cluster=True):
        self.node = self.host = self
        self.now = 100.0
        self.alive = 0
        self.in_snapshot = in_snapshot
        self.failed_count = failed
        self.isolated_since = None
        self.doubtful = []
        self.reason = ViewReadiness(self, lambda: may_have_cluster).uncertain_reason

    def add_listener(self, listener):
        self.listener = listener

    def clock(self):
        return self.now

    def live_addresses(self):
        return range(self.alive)

    def expected_count(self):
        return self.in_snapshot + self.failed_count

    def doubtful_failures(self, now):
        return self.doubtful

    def join(self):
        self.alive += 1
        self.listener(MemberEvent(MEMBER_JOIN))


def test_a_node_that_is_meant_to_be_alone_is_ready_at_once():
    assert Cluster(may_have_cluster=False).reason() == ""


def test_a_node_waits_for_its_first_member_however_long_it_takes():
    cluster = Cluster()
    cluster.listener(MemberEvent(MEMBER_JOIN))  # This is the node's own join.
    cluster.now += 10 * RETURN_TIMEOUT_S
    assert cluster.reason() == NOT_FOUND
    cluster.join()
    assert cluster.reason() == ""


def test_a_first_member_counts_even_if_it_causes_no_event():
    cluster = Cluster()
    cluster.alive = 1
    assert cluster.reason() == ""


def test_failed_members_and_those_in_the_snapshot_both_count_as_absent():
    for cluster in (Cluster(in_snapshot=3), Cluster(failed=3), Cluster(in_snapshot=1, failed=2)):
        reasons = []
        for _ in range(3):
            cluster.join()
            reasons.append(cluster.reason())
        assert reasons == [TOO_FEW, TOO_FEW, ""]


def test_the_wait_for_absent_members_is_counted_from_the_first_member():
    cluster = Cluster(in_snapshot=9)
    cluster.now += 1000
    cluster.join()
    cluster.now += RETURN_TIMEOUT_S - 1
    cluster.join()
    assert cluster.reason() == TOO_FEW
    cluster.now += 1
    assert cluster.reason() == ""


def test_a_list_that_was_complete_stays_ready_unless_the_node_is_isolated():
    cluster = Cluster()
    cluster.join()
    assert cluster.reason() == ""
    cluster.alive = 0
    cluster.failed_count = 5
    assert cluster.reason() == ""
    cluster.isolated_since = cluster.now
    assert cluster.reason() == "a member responds again"


def test_after_an_isolation_the_list_waits_for_the_members_that_failed_during_it():
    cluster = Cluster(may_have_cluster=False)
    cluster.doubtful = ["web1"]
    assert cluster.reason() == "the members that failed while this node was cut off are back"
    cluster.doubtful = []
    assert cluster.reason() == ""
