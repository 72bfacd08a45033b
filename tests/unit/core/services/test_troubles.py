"""The troubles that concern services."""

from __future__ import annotations

from gossipd.core.services.troubles import TROUBLES_MAX, Explanation, service_troubles
from tests.support.members import build_member
from tests.unit.model.services.test_catalog import DOWN, DRAINED, UP, catalog_of, member


def troubles(*members, explanations=None, sees_cluster=True):
    found = service_troubles(catalog_of(*members), "m1", explanations or {}, lambda _: 1.0, sees_cluster=sees_cluster)
    return [(trouble.cause, trouble.members, trouble.reason, trouble.advice) for trouble in found]


def test_instances_with_the_same_reason_share_a_trouble_and_this_machine_explains_its_own():
    members = [member(1, DOWN), member(2, DOWN), member(3, DOWN), member(4, "80:odd"), member(5, DRAINED)]
    assert troubles(*members, member(6, UP), explanations={"web": Explanation("no socket", "start it")}) == [
        ("service", ("m1",), "web is down: no socket", "start it"),
        ("service", ("m2", "m3"), "web is down: connection refused", "on m2, run: gossipctl status"),
        ("service", ("m4",), "web is down", "on m4, run: gossipctl status"),
        ("drained", ("m5",), "web is drained", "on m5, run: gossipctl undrain web"),
    ]


def test_no_instance_that_is_up_is_an_outage_unless_all_are_drained_or_the_cluster_is_out_of_sight():
    def causes(*members, **options):
        return [cause for cause, *_ in troubles(*members, **options)]

    assert causes(member(2, DOWN), member(3, DRAINED), member(4, UP, "failed")) == ["outage", "drained"]
    assert causes(member(2, UP, "failed")) == ["outage"]
    assert causes(member(2, DRAINED)) == ["drained"]
    assert causes(member(2, DRAINED, "failed"), member(3, UP)) == []
    assert causes(member(2, UP, "failed"), member(3, UP)) == []
    assert causes(member(1, DOWN), member(2, UP, "failed"), sees_cluster=False) == ["service"]


def test_the_number_of_troubles_is_limited_and_outages_come_first():
    members = [build_member(f"n{n}", bytes([10, 1, 0, n]), {f"service:a{n}": DRAINED}) for n in range(100)]
    found = troubles(*members, member(2, DOWN))
    assert len(found) == TROUBLES_MAX and found[0][0] == "outage"
    cause, names, reason, _ = found[-1]
    assert (cause, len(names)) == ("drained", 100 - (TROUBLES_MAX - 2)) and reason.startswith("further instances")
