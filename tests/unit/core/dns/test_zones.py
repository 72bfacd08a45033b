"""Which names exist, and which records they have."""

from __future__ import annotations

import dns.flags
import pytest

from tests.support.name_server import WEB, look_up, provider, summary, zones_of

EMPTY = ("NOERROR",)
UNKNOWN = ("NXDOMAIN",)
UNCERTAIN = ("SERVFAIL",)


def answer(members, name=WEB, kind="A", **options):
    return summary(look_up(zones_of(*members, **options), name, kind))


@pytest.mark.parametrize("name", [WEB, "_web._tcp.service.internal", "_web._udp.service.internal"])
def test_a_service_has_the_addresses_and_ports_of_its_used_instances(name):
    members = [
        provider("a", "10.0.0.1"),
        provider("b", "2001:db8::2", "8080"),
        provider("mapped", "::ffff:10.0.0.3"),
        provider("down", "10.0.0.4", "80:down:refused"),
        provider("drained", "10.0.0.5", "80:drained"),
        provider("failed", "10.0.0.6", status="failed"),
        provider("leaving", "10.0.0.7", status="leaving"),
        provider("other", "10.0.0.8", ""),
    ]
    locations = ("1 1 80 a.node.internal.", "1 1 80 mapped.node.internal.", "1 1 8080 b.node.internal.")
    assert answer(members, name) == ("NOERROR", "10.0.0.1", "10.0.0.3")
    assert answer(members, name, "AAAA") == ("NOERROR", "2001:db8::2")
    assert answer(members, name, "SRV") == ("NOERROR", *locations)
    assert answer(members, name, "ANY") == ("NOERROR", *locations, "10.0.0.1", "10.0.0.3", "2001:db8::2")
    assert sorted(map(str, look_up(zones_of(*members), name, "SRV").additional)) == [
        "a.node.internal. 0 IN A 10.0.0.1",
        "b.node.internal. 0 IN AAAA 2001:db8::2",
        "mapped.node.internal. 0 IN A 10.0.0.3",
    ]


@pytest.mark.parametrize(
    ("web", "status", "expected"),
    [
        ("80:down:timeout", "alive", ("NOERROR", "10.0.0.1")),
        ("80", "failed", ("NOERROR", "10.0.0.1")),
        ("80:drained", "alive", EMPTY),
        ("80", "left", UNKNOWN),
        ("http", "alive", UNKNOWN),
    ],
)
def test_a_service_without_an_instance_that_is_up(web, status, expected):
    assert answer([provider("a", "10.0.0.1", web, status)]) == expected


@pytest.mark.parametrize(
    ("name", "kind", "expected"),
    [
        (WEB, "MX", EMPTY),
        (WEB, "AAAA", EMPTY),
        (WEB, "SOA", EMPTY),
        ("service.internal", "A", EMPTY),
        ("_tcp.service.internal", "SRV", EMPTY),
        ("db.service.internal", "A", UNKNOWN),
        ("near.web.service.internal", "A", UNKNOWN),
        ("_web.service.internal", "SRV", UNKNOWN),
        ("web._tcp.service.internal", "SRV", UNKNOWN),
        ("xweb._tcp.service.internal", "SRV", UNKNOWN),
        ("_udp.service.internal", "SRV", EMPTY),
        ("_web._sctp.service.internal", "SRV", UNKNOWN),
        ("\\255.service.internal", "A", UNKNOWN),
        ("node.internal", "NS", EMPTY),
        ("a.example.node.internal", "SRV", EMPTY),
        ("example.node.internal", "A", EMPTY),
        ("a.node.internal", "A", UNKNOWN),
        ("a\\.example.node.internal", "A", UNKNOWN),
    ],
)
def test_a_negative_answer_has_the_soa_of_its_zone_and_is_not_cached(name, kind, expected):
    response = look_up(zones_of(provider("a.example", "10.0.0.1")), name, kind)
    zone = ".".join(name.split(".")[-2:])
    assert summary(response) == expected
    assert response.flags & dns.flags.AA
    assert list(map(str, response.authority)) == [f"{zone}. 0 IN SOA localhost. hostmaster.{zone}. 1 60 60 60 0"]


def test_each_zone_has_an_soa_record():
    assert answer([], "node.internal", "SOA") == ("NOERROR", "localhost. hostmaster.node.internal. 1 60 60 60 0")


@pytest.mark.parametrize("name", [".", "internal", "x.internal", "web.service.consul", f"{WEB}.example", "service"])
def test_other_zones_are_refused(name):
    response = look_up(zones_of(), name)
    assert summary(response) == ("REFUSED",)
    assert not response.flags & dns.flags.AA and not response.authority


@pytest.mark.parametrize("domain", ["consul", "dc1.consul"])
@pytest.mark.parametrize(("prefix", "expected"), [("", EMPTY), ("db.", UNKNOWN), ("www.example.com.", UNKNOWN)])
def test_other_names_in_consuls_domain_do_not_exist_even_while_the_list_is_uncertain(domain, prefix, expected):
    response = look_up(zones_of(domain=domain, uncertain=True), prefix + domain)
    assert summary(response) == expected
    assert [str(rrset.name) for rrset in response.authority] == [f"{domain}."]


def test_the_domain_may_have_several_labels_capitals_and_a_final_dot():
    result = answer([provider("a", "10.0.0.1")], "web.service.dc1.example", "SRV", domain="DC1.Example.")
    assert result == ("NOERROR", "1 1 80 a.node.dc1.example.")


@pytest.mark.parametrize("status", ["alive", "leaving", "failed", "left"])
def test_a_member_has_its_name_until_it_has_left(status):
    result = answer([provider("Db_1.Example.COM", "10.0.0.1", "", status)], "dB_1.eXample.com.node.internal")
    assert result == (UNKNOWN if status == "left" else ("NOERROR", "10.0.0.1"))


def test_a_failed_member_loses_its_name_when_another_member_has_its_address():
    members = [provider("old", "10.0.0.1", status="failed"), provider("new", "10.0.0.1")]
    assert answer(members, "old.node.internal") == UNKNOWN


def test_a_name_may_also_be_the_suffix_of_another():
    members = [provider("a.b", "10.0.0.1"), provider("b", "10.0.0.2"), provider("c.b", "10.0.0.3")]
    assert answer(members, "b.node.internal") == ("NOERROR", "10.0.0.2")


LONGEST = ".".join(["x" * 63] * 3 + ["x" * 47])  # With .node.internal, it has 255 bytes on the wire.


def test_the_longest_name_that_fits_is_served():
    members = [provider(LONGEST, "10.0.0.1")]
    assert answer(members, kind="SRV") == ("NOERROR", f"1 1 80 {LONGEST}.node.internal.")
    assert answer(members, f"{LONGEST}.node.internal") == ("NOERROR", "10.0.0.1")


@pytest.mark.parametrize(
    "name", ["a b", "jürgen", "a..b", "a..", "0A000002.addr", "*", "a\n", "\udcff", "\u212a", "x" * 64, LONGEST + "x"]
)
def test_a_member_without_a_host_name_has_an_srv_target_that_is_made_from_its_address(name):
    members = [provider(name, "10.0.0.1")]
    assert answer(members) == ("NOERROR", "10.0.0.1")
    assert answer(members, kind="SRV") == ("NOERROR", "1 1 80 0a000001.addr.node.internal.")
    assert answer(members, "0a000001.addr.node.internal") == ("NOERROR", "10.0.0.1")
    assert answer(members, "0a000002.addr.node.internal") == UNKNOWN
    assert answer(members, "addr.node.internal") == EMPTY


def test_a_trailing_dot_in_the_name_of_a_member_is_ignored():
    members = [provider("web2.shop.test.", "10.0.0.1")]
    assert answer(members, kind="SRV") == ("NOERROR", "1 1 80 web2.shop.test.node.internal.")
    assert answer(members, "web2.shop.test.node.internal") == ("NOERROR", "10.0.0.1")


def test_names_that_differ_only_in_case_share_their_records():
    members = [provider("web1", "10.0.0.1"), provider("WEB1", "10.0.0.2")]
    assert answer(members, "web1.node.internal") == ("NOERROR", "10.0.0.1", "10.0.0.2")
    assert answer(members, kind="SRV") == ("NOERROR", "1 1 80 web1.node.internal.")


@pytest.mark.parametrize("web", ["", "81", "80:drained"])
def test_a_shared_name_is_no_srv_target_if_it_also_leads_elsewhere(web):
    members = [provider("web1", "fd00::1"), provider("WEB1", "10.0.0.2", web)]
    target = f"fd00{1:028}.addr.node.internal."
    other = ["1 1 81 0a000002.addr.node.internal."] if web == "81" else []
    assert answer(members, kind="SRV") == ("NOERROR", f"1 1 80 {target}", *other)
    assert answer(members, target, "AAAA") == ("NOERROR", "fd00::1")


def test_a_live_member_does_not_share_its_name_with_a_failed_one():
    members = [provider("web1", "10.0.0.1"), provider("WEB1", "10.0.0.2", status="failed")]
    assert answer(members, "web1.node.internal") == ("NOERROR", "10.0.0.1")


def test_an_address_that_two_members_have_is_listed_once():
    members = [provider("a", "10.0.0.1"), provider("b", "10.0.0.1", "81")]
    assert answer(members) == ("NOERROR", "10.0.0.1")
    assert answer(members, kind="SRV") == ("NOERROR", "1 1 80 a.node.internal.", "1 1 81 b.node.internal.")


def test_link_local_addresses_are_served_as_they_are_advertised():
    members = [provider("a", "fe80::1%2"), provider("b", "169.254.0.1")]
    assert answer(members, kind="AAAA") == ("NOERROR", "fe80::1")
    assert answer(members) == ("NOERROR", "169.254.0.1")


def test_while_the_list_is_uncertain_only_what_is_known_is_answered():
    members = [provider("a", "10.0.0.1")]
    assert answer(members, "db.service.internal", uncertain=True) == UNCERTAIN
    assert answer(members, "b.node.internal", uncertain=True) == UNCERTAIN
    assert answer(members, "a.node.internal", uncertain=True) == ("NOERROR", "10.0.0.1")
    assert answer(members, uncertain=True) == ("NOERROR", "10.0.0.1")
    assert answer(members, kind="AAAA", uncertain=True) == EMPTY  # Some resolvers fail if either family does.


@pytest.mark.parametrize("web", ["80:down:starting", "80:drained"])
def test_while_the_list_is_uncertain_a_service_is_not_declared_down_or_empty(web):
    assert answer([provider("a", "10.0.0.1", web)], uncertain=True) == UNCERTAIN


def test_an_isolated_node_keeps_answering_with_the_members_that_it_has_lost():
    assert answer([provider("a", "10.0.0.1", status="failed")], uncertain=True) == ("NOERROR", "10.0.0.1")


def test_a_service_is_not_answered_while_most_of_its_instances_are_awaited():
    members = [provider("a", "10.0.0.1")]
    assert answer(members, uncertain=True, awaited=["web", "db", "db"]) == ("NOERROR", "10.0.0.1")
    assert answer(members, uncertain=True, awaited=["web", "web"]) == UNCERTAIN


@pytest.mark.parametrize(("first", "second"), [("failed", "failed"), ("alive", "leaving")])
def test_members_share_a_name_unless_only_some_of_them_have_failed(first, second):
    members = [provider("web1", "10.0.0.1", status=first), provider("WEB1", "10.0.0.2", status=second)]
    assert answer(members, "web1.node.internal") == ("NOERROR", "10.0.0.1", "10.0.0.2")


def test_every_suffix_of_a_host_name_exists():
    members = [provider("web-1.eu.example", "10.0.0.1")]
    names = ("web-1.eu.example", "eu.example", "example", "eu")
    assert [answer(members, f"{name}.node.internal") for name in names] == [
        ("NOERROR", "10.0.0.1"),
        EMPTY,
        EMPTY,
        UNKNOWN,
    ]
