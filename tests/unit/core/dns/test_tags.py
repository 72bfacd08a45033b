"""The names TAG.SERVICE.service.DOMAIN."""

from __future__ import annotations

from random import Random

import pytest

from gossipd.core.addresses import pack_ip
from gossipd.daemon.services.catalog import services_of
from gossipd.model.services.catalog import Catalog
from gossipd.model.services.tags import instance_tags
from tests.support.members import build_member
from tests.support.name_server import WEB, look_up, summary, zones_of

DOWN = "80:down:refused"


def tagged(number, tags, web="80", status="alive"):
    announced = {"service:web": web, "service:db": "5432", "tags:web": tags, "tags:gone": "canary"}
    return build_member(f"web{number}", pack_ip(f"10.0.0.{number}"), announced, status, incarnation=1)


def test_a_tag_selects_among_the_instances_of_its_service():
    zones = zones_of(tagged(1, "canary,v2", "81"), tagged(2, "v2"), tagged(3, ""), tagged(4, "old", status="left"))
    assert summary(look_up(zones, f"CANARY.{WEB}")) == ("NOERROR", "10.0.0.1")
    assert summary(look_up(zones, f"canary.{WEB}", "SRV")) == ("NOERROR", "1 1 81 web1.node.internal.")
    assert summary(look_up(zones, f"v2.{WEB}")) == ("NOERROR", "10.0.0.1", "10.0.0.2")
    for name in ("v.web", "old.web", "canary.db", "canary.gone", "canary.v2.web"):
        assert summary(look_up(zones, f"{name}.service.internal")) == ("NXDOMAIN",)


@pytest.mark.parametrize(
    ("canary", "other", "certain", "uncertain"),
    [
        ("80", DOWN, ("NOERROR", "10.0.0.1"), ("NOERROR", "10.0.0.1")),
        (DOWN, "80", ("NOERROR",), ("SERVFAIL",)),
        (DOWN, DOWN, ("NOERROR", "10.0.0.1"), ("SERVFAIL",)),
        ("80:drained", DOWN, ("NOERROR",), ("SERVFAIL",)),
    ],
)
def test_a_tag_fails_open_only_with_its_service(canary, other, certain, uncertain):
    members = tagged(1, "canary", canary), tagged(2, "", other)
    assert summary(look_up(zones_of(*members), f"canary.{WEB}")) == certain
    assert summary(look_up(zones_of(*members, uncertain=True), f"canary.{WEB}")) == uncertain
    assert summary(look_up(zones_of(*members, uncertain=True), f"unknown.{WEB}")) == ("SERVFAIL",)


def test_invalid_and_repeated_tags_are_skipped():
    assert instance_tags({"tags:web": f"b,,A,a.b,-,a,b,{'x' * 33},{'x' * 32}"}, "web") == ("b", "a", "x" * 32)


@pytest.mark.parametrize("seed", range(1, 6))
def test_after_any_changes_a_tag_has_the_used_instances_with_it(seed):
    rng = Random(seed)
    catalog = Catalog([], services_of)
    zones = zones_of(catalog=catalog)
    tags = {}
    for now in range(150):
        number = rng.randint(1, 4)
        tags[f"web{number}"] = chosen = rng.sample("abc", rng.randint(0, 2))
        status = rng.choice(["alive", "alive", "failed", "left"])
        member = tagged(number, ",".join(chosen), rng.choice(["80", "80", DOWN, "80:drained", ""]), status)
        catalog.update({member.name: member if rng.random() < 0.9 else None}, now)
        tag = rng.choice("abc")
        used = [one.member.address[0] for one in catalog.instances("web") if one.used and tag in tags[one.member.name]]
        assert list(summary(look_up(zones, f"{tag}.{WEB}"))[1:]) == used


def test_each_listed_instance_has_a_target_of_its_own_and_appears_once():
    outside = "0:::80@10.0.0.2,80@fd00--9"
    lists = tagged(1, "v2", "81:::80/refused,81,82"), tagged(2, ""), tagged(3, "", outside), tagged(4, "", outside)
    zones = zones_of(*lists)
    names = ["80.0a000002", f"80.fd{'0' * 29}9", "81.0a000001", "82.0a000001"]
    records = [f"1 1 {name[:2]} {name}.addr.node.internal." for name in names]
    assert summary(look_up(zones, WEB, "SRV")) == ("NOERROR", *records)
    assert summary(look_up(zones, f"v2.{WEB}", "SRV")) == ("NOERROR", *records[2:])
    assert summary(look_up(zones, WEB)) == ("NOERROR", "10.0.0.1", "10.0.0.2")
    assert summary(look_up(zones, f"{names[1]}.addr.node.internal", "AAAA")) == ("NOERROR", "fd00::9")
    assert summary(look_up(zones, "0a000001.addr.node.internal")) == ("NOERROR",)
    for name in ("83.0a000001", "x.0a000001", "81.0a000009"):
        assert summary(look_up(zones, f"{name}.addr.node.internal")) == ("NXDOMAIN",)
