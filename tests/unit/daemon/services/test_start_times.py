"""Since when the troubles of services are said to last."""

from __future__ import annotations

from types import SimpleNamespace

from gossipd.core.events import MEMBER_JOIN, MEMBER_UPDATE, MemberEvent
from gossipd.daemon.member_list_readiness import ViewReadiness
from gossipd.daemon.services.catalog import services_of
from gossipd.daemon.services.troubles import ServiceTroubles
from gossipd.model.services.catalog import Catalog
from tests.support.subsystems import FakeReadiness
from tests.unit.daemon.rpc.fakes import a_member

UP = "5432"
DOWN = "5432:down:refused"


class Cluster:
    """Stands in for the engine and the catalog, with the service db on the members a and b."""

    def __init__(self):
        self.now = 0.0
        self.unlisted = []
        missed = SimpleNamespace(unreported=lambda: self.unlisted, preview=lambda now: self.unlisted)
        host = SimpleNamespace(missed_departures=missed)
        host.watch_members = [].append
        self.node = SimpleNamespace(
            name="me", is_adding_members=False, host=host, members=lambda: self.members.values(), live_addresses=set
        )
        self.members = {}
        self.change("a", UP)
        self.change("b", UP)
        self.service_troubles = ServiceTroubles(self, self, FakeReadiness(), dict)

    def clock(self):
        return self.now

    def add_listener(self, listener):
        self.listener = listener

    def get(self):
        return self.catalog

    def change(self, name, tag, status="alive"):
        self.members[name] = a_member(name, 1, status, tags={"service:db": tag})
        self.catalog = Catalog(self.members.values(), services_of)

    def announce(self, kind, name, at):
        self.now = at
        self.listener(MemberEvent(kind, [self.members[name]]))

    def starts(self, at):
        self.node.departures = self.unlisted
        self.now = at
        return [(trouble.cause, trouble.since) for trouble in self.service_troubles.troubles()]


def test_a_late_event_does_not_date_the_next_change_of_its_member():
    cluster = Cluster()
    assert cluster.starts(at=1) == []
    cluster.announce(MEMBER_JOIN, "a", at=2)
    assert cluster.starts(at=6) == []
    cluster.change("a", DOWN)
    assert cluster.starts(at=40) == [("service", 40)]


def test_an_outage_begins_when_the_last_instance_is_lost_and_lasts_until_one_is_up():
    cluster = Cluster()
    cluster.change("a", DOWN)
    cluster.announce(MEMBER_UPDATE, "a", at=10)
    assert cluster.starts(at=11) == [("service", 10)]
    cluster.change("b", DOWN)
    cluster.announce(MEMBER_UPDATE, "b", at=60)
    assert cluster.starts(at=62) == [("outage", 60)]
    cluster.change("b", DOWN, "failed")
    assert cluster.starts(at=90) == [("outage", 60)]
    cluster.change("b", UP)
    assert cluster.starts(at=99) == [("service", 10)]


def test_an_outage_begins_with_the_latest_of_several_events_between_two_readings():
    cluster = Cluster()
    for name, at in (("a", 10), ("b", 12)):
        cluster.change(name, DOWN)
        cluster.announce(MEMBER_UPDATE, name, at)
    assert cluster.starts(at=15) == [("outage", 12)]


def test_a_drain_keeps_its_own_start_and_does_not_prevent_an_outage():
    cluster = Cluster()
    for name, tag, at in (("a", "5432:drained", 10), ("b", DOWN, 60)):
        cluster.change(name, tag)
        cluster.announce(MEMBER_UPDATE, name, at)
        starts = cluster.starts(at + 1)
    assert dict(starts) == {"outage": 60, "drained": 10}


def test_an_outage_begins_only_when_this_node_sees_the_whole_cluster():
    cluster, readiness = Cluster(), FakeReadiness(lambda: "another member is found")
    cluster.service_troubles = ServiceTroubles(cluster, cluster, readiness, dict)
    cluster.change("a", DOWN)
    cluster.change("b", DOWN)
    assert "outage" not in dict(cluster.starts(at=10))
    readiness.not_ready_reason = str
    assert cluster.starts(at=20) == [("outage", 20)]


def test_no_start_survives_a_time_without_services_and_a_member_without_any_dates_nothing():
    cluster = Cluster()
    for at, names, cause in ((10, "a", "service"), (20, "a", "service"), (30, "ab", "outage"), (40, "ab", "outage")):
        for name in names:
            cluster.change(name, DOWN)
        cluster.listener(MemberEvent(MEMBER_JOIN, [a_member("plain", 2)]))
        assert cluster.starts(at) == [(cause, at)]
        cluster.catalog = Catalog((), services_of)
        cluster.announce(MEMBER_UPDATE, "a", at + 1)
        assert cluster.starts(at + 2) == []


def test_each_state_of_each_instance_has_its_own_start():
    cluster = Cluster()
    cluster.change("c", UP)
    for name, tag, at in (("a", "5432:drained", 10), ("b", DOWN, 12)):
        cluster.change(name, tag)
        cluster.announce(MEMBER_UPDATE, name, at)
    assert dict(cluster.starts(at=15)) == {"drained": 10, "service": 12}
    cluster.change("a", DOWN)
    cluster.change("b", "5432:drained")
    cluster.now = 20
    cluster.listener(MemberEvent(MEMBER_UPDATE, [cluster.members[name] for name in "ab"]))
    assert dict(cluster.starts(at=25)) == {"drained": 20, "service": 20}


def test_an_outage_is_known_right_after_a_restart_and_dates_from_the_leave():
    cluster = Cluster()
    cluster.unlisted = [a_member("c", 1, "left", tags={"service:db": UP, "service:cache": UP}, since=-50.0)]
    assert cluster.starts(1) == [("outage", -50.0)]


def test_an_outage_by_drains_begins_with_the_last_one():
    cluster = Cluster()
    for name, at in (("a", 10), ("b", 60)):
        cluster.change(name, "5432:drained")
        cluster.announce(MEMBER_UPDATE, name, at)
        starts = cluster.starts(at + 1)
    assert starts == [("outage", 60)]


def test_an_outage_by_leaves_before_a_restart_begins_with_the_last_one():
    cluster = Cluster()
    tags = {"service:cache": UP}
    cluster.unlisted = [a_member(name, 1, "left", tags=tags, since=at) for name, at in (("c", -90.0), ("d", -50.0))]
    assert cluster.starts(1) == [("outage", -50.0)]


def test_an_outage_by_the_removal_of_the_last_live_instance_does_not_date_from_an_earlier_leave():
    cluster = Cluster()
    cluster.members["a"] = a_member("a", 1, "left", tags={"service:db": UP}, since=5.0)
    cluster.change("b", UP)
    assert cluster.starts(at=10) == []
    cluster.catalog = Catalog([cluster.members["a"]], services_of)
    assert cluster.starts(at=60) == [("outage", 60)]


def test_a_drain_keeps_its_start_through_a_failure_of_its_member():
    cluster = Cluster()
    for at, status, expected in (10, "alive", [("drained", 10)]), (20, "failed", []), (30, "alive", [("drained", 10)]):
        cluster.change("a", "5432:drained", status)
        assert cluster.starts(at) == expected


def test_a_lone_node_without_services_still_awaits_the_seeds_that_it_gets_after_a_poll():
    cluster = Cluster()
    cluster.catalog = Catalog((), services_of)
    seeds = []
    readiness = ViewReadiness(cluster, lambda: bool(seeds))
    cluster.service_troubles = ServiceTroubles(cluster, cluster, readiness, dict)
    assert cluster.starts(at=1) == []
    seeds.append("a")
    assert readiness.awaits_members()
