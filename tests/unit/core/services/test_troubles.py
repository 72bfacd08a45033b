"""The troubles that concern services."""

from __future__ import annotations

import pytest

from gossipd.core.services.troubles import TROUBLES_MAX, Explanation, service_troubles
from gossipd.model.health.advice import advice_text, advise, command
from gossipd.model.health.trouble_groups import group_troubles
from tests.support.members import build_member
from tests.unit.model.services.test_catalog import DOWN, DRAINED, UP, catalog_of, member


def troubles(*members, explanations=None, sees_cluster=True):
    found = service_troubles(catalog_of(*members), "m1", explanations or {}, lambda _: 1.0, sees_cluster=sees_cluster)
    return [(trouble.cause, trouble.members, trouble.reason, trouble.advice) for trouble in found]


def test_instances_with_the_same_reason_share_a_trouble_and_this_machine_explains_its_own():
    members = [member(1, DOWN), member(2, DOWN), member(3, DOWN), member(4, "80:odd"), member(5, DRAINED)]
    assert troubles(*members, member(6, UP), explanations={"web": Explanation("no socket", advise("start it"))}) == [
        ("service", ("m1",), "web is down: no socket", "start it"),
        ("service", ("m2", "m3"), "web is down: connection refused", "on m2, run: gossipctl status"),
        ("service", ("m4",), "web is down", "on m4, run: gossipctl status"),
        ("drained", ("m5",), "web is drained", "on m5, run: gossipctl undrain web"),
    ]


def test_no_instance_that_is_up_is_an_outage_unless_the_cluster_is_out_of_sight():
    def causes(*members, **options):
        return [cause for cause, *_ in troubles(*members, **options)]

    assert causes(member(2, DOWN), member(3, DRAINED), member(4, UP, "failed")) == ["outage", "drained"]
    assert causes(member(2, UP, "failed")) == ["outage"]
    assert causes(member(2, DRAINED)) == ["outage"]
    assert causes(member(2, DRAINED, "failed"), member(3, UP)) == []
    assert causes(member(2, UP, "failed"), member(3, UP)) == []
    assert causes(member(1, DOWN), member(2, UP, "failed"), sees_cluster=False) == ["service"]


def test_a_drained_member_that_has_failed_is_part_of_an_outage_only_if_no_live_one_shows_that():
    gone = member(2, DRAINED, "failed")
    assert troubles(gone)[0][:3] == ("outage", ("m2",), "web is down: its member has failed; no instance is up")
    assert [one[:3] for one in troubles(gone, member(3, DRAINED))] == [
        ("outage", ("m3",), "web is drained; no instance is up")
    ]


def test_a_trouble_has_its_service_its_plural_and_the_member_of_its_advice_as_values():
    def values(*members):
        (trouble,) = service_troubles(catalog_of(*members), "m1", {}, lambda _: 1.0, sees_cluster=True)
        assert trouble.services == ("web",)
        return trouble.reason, trouble.plural_reason, trouble.advice_member, trouble.advice_parts[-1]

    one = "web is down: its member has failed; no instance is up"
    several = "web is down: these members have failed; no instance is up"
    show = command("gossipctl services web")
    assert values(member(2, UP, "failed")) == (one, several, "", show)
    assert values(member(2, UP, "failed"), member(3, UP, "failed")) == (several, several, "", show)
    drained, undrain = "web is drained", command("gossipctl undrain web")
    assert values(member(1, DRAINED), member(9, UP)) == (drained, drained, "", undrain)
    assert values(member(2, DRAINED), member(3, DRAINED), member(9, UP)) == (drained, drained, "m2", undrain)
    assert values(member(1, DOWN), member(2, UP))[2:] == ("", command("gossipctl services web; gossipctl tags list"))


def troubles_of_many(outages, down=0, drained=0):
    """Return the troubles of a cluster in which so many services have an outage, or one instance that is not up."""
    tags = [{f"service:out{n}": DOWN} for n in range(outages)]
    tags += [{f"service:down{n}": state} for n in range(down) for state in (DOWN, UP)]
    tags += [{f"service:drained{n}": state} for n in range(drained) for state in (DRAINED, UP)]
    members = [build_member(f"n{n}", bytes([10, 1, 0, n]), one) for n, one in enumerate(tags)]
    return service_troubles(catalog_of(*members), "m1", {}, lambda _: 1.0, sees_cluster=True)


@pytest.mark.parametrize("counts", [(TROUBLES_MAX, 0, 0), (50, 0, 0), (50, 40, 30), (1, 0, 100), (30, 2, 1)])
def test_the_troubles_are_limited_in_number_but_name_every_service_under_its_own_cause(counts):
    found = troubles_of_many(*counts)
    assert len(found) <= TROUBLES_MAX and found[0].cause == "outage"
    for cause, count in zip(("outage", "service", "drained"), counts, strict=True):
        assert sum(len(trouble.services) for trouble in found if trouble.cause == cause) == count
        assert sum(len(trouble.members) for trouble in found if trouble.cause == cause) == count


def test_a_summary_appears_only_beyond_the_limit():
    assert len(troubles_of_many(TROUBLES_MAX)) == TROUBLES_MAX == 32
    summary = troubles_of_many(TROUBLES_MAX + 1)[-1]
    assert summary.reason == "further services have no instance that is up: out6, out7, out8 and 1 more"
    assert summary.members == ("n6", "n7", "n8", "n9")


def test_a_trouble_and_a_summary_date_from_their_earliest_instance():
    tags = [{f"service:s{n:02}": DOWN} for n in range(40) for _ in range(2)]
    members = [build_member(str(n), bytes([10, 1, 0, n]), one) for n, one in enumerate(tags)]
    found = service_troubles(catalog_of(*members), "m1", {}, lambda one: float(one.member.name), sees_cluster=True)
    assert [trouble.since for trouble in found] == [2.0 * n for n in range(30)]


def test_this_machine_is_grouped_with_the_others_unless_it_can_explain_why_it_is_down():
    assert [names for _, names, *_ in troubles(member(1, DOWN), member(2, DOWN))] == [("m1", "m2")]
    explanations = {"web": Explanation("no socket", advise("start it"))}
    assert troubles(member(1, DRAINED), member(2, DRAINED), member(9, UP), explanations=explanations) == [
        ("drained", ("m1", "m2"), "web is drained", "on m1, run: gossipctl undrain web")
    ]


def test_a_machine_that_is_drained_as_a_whole_is_undrained_as_a_whole():
    drained = build_member("m1", bytes([10, 1, 0, 1]), {"service:web": DRAINED, "drain": "yes"})
    assert troubles(drained, member(9, UP)) == [("drained", ("m1",), "web is drained", "run: gossipctl undrain")]


def test_each_cause_has_its_own_summary_in_the_order_of_importance():
    assert [(one.cause, one.reason, one.advice) for one in troubles_of_many(30, 2, 1)[29:]] == [
        ("outage", "further services have no instance that is up: out9", "run: gossipctl services"),
        ("service", "further instances are down: down0, down1", "run: gossipctl services"),
        ("drained", "further instances are drained: drained0", "run: gossipctl services"),
    ]


def test_a_members_name_is_quoted_in_the_advice():
    ((*_, advice),) = troubles(build_member("a b", bytes([10, 1, 0, 2]), {"service:web": DOWN}))
    assert advice == "on 'a b', run: gossipctl status"


@pytest.mark.parametrize(
    ("members", "expected"),
    [
        ([(DRAINED, "alive"), (UP, "left")], [(("m2",), True, "gossipctl undrain web")]),
        ([(UP, "left"), (DOWN, "leaving")], [(("m2", "m3"), True, "gossipctl forget m2")]),
        ([(DRAINED, "failed")], [(("m2",), True, "gossipctl services web")]),
        ([(UP, "left"), (UP, "failed")], [(("m3",), False, "gossipctl services web")]),
        ([(UP, "left"), (UP, "alive")], []),
    ],
)
def test_an_outage_is_planned_if_only_drains_and_leaves_have_caused_it(members, expected):
    catalog = catalog_of(*(member(number, *state) for number, state in enumerate(members, 2)))
    found = service_troubles(catalog, "m1", {}, lambda _: 1.0, sees_cluster=True)
    assert [(one.members, one.is_planned, one.advice_parts[-1].text) for one in found] == expected


def checker(number, reason="", status="alive", host="10.9.9.9"):
    return member(number, f"0:down:{reason}:80@{host}/{reason}" if reason else f"0:::80@{host}", status)


def found_by_m1(*members, explanations=None):
    return service_troubles(catalog_of(*members), "m1", explanations or {}, lambda _: 1.0, sees_cluster=True)


def test_an_outside_service_whose_members_fail_is_not_checked_and_not_known_to_be_down():
    [trouble] = found_by_m1(checker(2, status="failed"), checker(3, status="failed"))
    assert trouble.reason == "web is not checked: these members have failed; no instance is known to be up"
    assert (trouble.cause, trouble.unchecked) == ("outage", True)
    neighbours = {
        "80": False,
        "80:::80,80@10.9.9.9": True,
        "80:::80,80@10.9.9.9/refused": False,
        "0:::80@127.0.0.1": False,
        f"0:::80@{member(2, UP).address[0]}": False,
        "0:drained::80@10.9.9.9": False,
    }
    assert {value: found_by_m1(member(2, value, "failed"))[0].unchecked for value in neighbours} == neighbours
    assert [one.unchecked for one in found_by_m1(member(2, UP, "failed"), checker(3, status="failed"))] == [False, True]
    [trouble] = found_by_m1(checker(2, status="left"))
    assert (trouble.reason, trouble.unchecked) == (
        "web is not announced: its member has left; no instance is up",
        False,
    )


def test_the_members_that_reach_the_same_server_are_named():
    others = checker(4), checker(3), checker(5, status="failed"), checker(6, host="10.9.9.8"), member(7, UP)
    assert troubles(checker(2, "timeout"), *others) == [
        (
            "service",
            ("m2",),
            "web@10.9.9.9:80 fails its check: the check timed out; m3, m4 can reach it",
            "check the route and the firewalls between m2 and 10.9.9.9",
        )
    ]
    for same in (checker(2, "exited"), checker(3)), (checker(2, "refused", host="--1"), checker(3, host="--1")):
        assert "can reach it" not in troubles(*same)[0][2]


def test_every_member_and_the_mail_advise_to_check_the_server():
    explanations = {"web@10.9.9.9:80": Explanation("refused (secret)", advise("check its port"))}
    own, other = found = found_by_m1(checker(1, "refused"), checker(2, "refused"), explanations=explanations)
    public = own.without_secrets(advise("see the details"))
    assert other.advice == "check the server at 10.9.9.9, and that m2 may connect to it"
    assert public.advice == other.advice.replace("m2", "m1") and "secret" not in public.reason
    [group] = group_troubles(found, [], 2.0)
    assert [*map(advice_text, group.advice)] == ["for example, check its port"]


def test_a_member_whose_check_alone_fails_keeps_its_own_advice_unless_it_cannot_connect():
    explanations = {"web@10.9.9.9:80": Explanation("failed", advise("own"))}
    found = (found_by_m1(checker(1, reason), checker(2), explanations=explanations) for reason in ("tls", "timeout"))
    assert [one.advice for [one] in found] == ["own", "check the route and the firewalls between m1 and 10.9.9.9"]
