"""This node's mDNS records, and Serf's table of questions and answers."""

from __future__ import annotations

from dataclasses import replace

import pytest

from gossipd.core.dns.codec import AAAA, ANY, PTR, SRV, TXT, A, Question
from gossipd.core.mdns.messages import Packet, decode, encode
from gossipd.core.mdns.service import SERVICES, ServiceRecords, service_name

SERVICE = ServiceRecords("app", "ann", ("192.0.2.1", 7946))
IPV6 = ServiceRecords("app", "ann", ("2001:db8::1", 7946))


def answers(name, kind, service=SERVICE):
    return [record.type for record in service.answer(Question(name, kind))]


@pytest.mark.parametrize(
    ("name", "kind", "expected"),
    [
        (SERVICE.name, PTR, [PTR, SRV, A, TXT]),
        (SERVICE.name, ANY, [PTR, SRV, A, TXT]),
        (SERVICE.name, SRV, []),
        (SERVICE.instance, ANY, [SRV, A, TXT]),
        (SERVICE.instance, SRV, [SRV, A]),
        (SERVICE.instance, TXT, [TXT]),
        (SERVICE.instance, PTR, []),
        (SERVICE.host, A, [A]),
        (SERVICE.host, AAAA, []),
        (SERVICE.host, ANY, [A]),
        (SERVICES, PTR, [PTR]),
        (SERVICES, ANY, [PTR]),
        (SERVICES, TXT, []),
        (service_name("App"), PTR, []),
        (service_name("ap"), PTR, []),
        ((b"local",), ANY, []),
        ((), ANY, []),
    ],
)
def test_each_question_has_serfs_answers(name, kind, expected):
    assert answers(name, kind) == expected


@pytest.mark.parametrize(
    ("name", "kind"),
    [
        ((b"_serf_app", b"_TCP", b"Local"), PTR),
        ((b"ANN", b"_serf_app", b"_Tcp", b"local"), SRV),
        (tuple(label.upper() for label in SERVICE.host), A),
        ((b"_Services", b"_DNS-SD", b"_udp", b"local"), PTR),
    ],
)
def test_names_are_case_insensitive_except_for_the_cluster(name, kind):
    assert answers(name, kind) == answers(tuple(label.lower() for label in name), kind) != []
    assert SERVICE.may_concern(encode(Packet(questions=[Question(name, kind)])))


def test_an_ipv6_address_is_announced_in_an_aaaa_record():
    assert answers(IPV6.host, AAAA, IPV6) == [AAAA] and answers(IPV6.host, A, IPV6) == []


def test_the_records_contain_the_advertised_address():
    pointer, server, place, about = SERVICE.records
    assert pointer.target == server.name == about.name == (b"ann", b"_serf_app", b"_tcp", b"local")
    assert (server.port, server.target) == (7946, place.name)
    assert (place.host, about.text) == ("192.0.2.1", b"\x12Serf 'app' cluster")
    assert not pointer.flush and server.flush and place.flush and about.flush
    assert {record.ttl for record in SERVICE.records} == {120}


def test_two_nodes_never_share_a_host_name():
    others = [
        ServiceRecords("app", "bob", ("192.0.2.1", 7946)),
        ServiceRecords("app", "ann", ("192.0.2.2", 7946)),
        ServiceRecords("app", "ann", ("192.0.2.1", 7947)),
    ]
    assert len({service.host for service in [SERVICE, *others]}) == 4


@pytest.mark.parametrize("node", ["a", "x" * 63, "x" * 64, "y" * 255, "ann.example.org", "Ann's node", "\udcff\x00ü"])
@pytest.mark.parametrize("cluster", ["a", "c" * 57, "a.b", "x.y" * 19, "größe"])
def test_any_name_of_node_and_cluster_fits_into_a_packet(node, cluster):
    service = ServiceRecords(cluster, node, ("192.0.2.1", 7946))
    pointer = decode(service.announcement()).records[0]
    assert pointer.name == service_name(cluster) and len(pointer.target[0]) <= 63


def test_long_names_with_a_common_prefix_stay_distinct():
    one, other = (ServiceRecords("app", "x" * 70 + end, ("192.0.2.1", 7946)) for end in "ab")
    assert one.instance != other.instance


def test_packets_of_other_services_are_filtered_without_decoding():
    assert SERVICE.may_concern(SERVICE.announcement())
    assert SERVICE.may_concern(ServiceRecords("app", "bob", ("192.0.2.2", 7946)).announcement())
    assert not SERVICE.may_concern(ServiceRecords("application", "bob", ("192.0.2.2", 7946)).announcement())
    assert not SERVICE.may_concern(b"\x08_printer\x04_tcp\x05local\0")


@pytest.mark.parametrize(
    ("changes", "names"),
    [({}, ["ann"]), ({"ttl": 1}, []), ({"type": SRV}, []), ({"name": service_name("other")}, [])],
)
def test_only_a_ptr_record_of_the_service_without_a_ttl_withdraws_a_node(changes, names):
    record = replace(SERVICE.ptr_record, **{"ttl": 0} | changes)
    assert list(SERVICE.withdrawn(Packet(records=[record]))) == names


def test_only_srv_and_address_records_announce_a_member():
    others = [replace(SERVICE.txt_record, name=SERVICE.host), replace(SERVICE.srv_record, type=PTR)]
    announced = SERVICE.announced(Packet(records=[*others, *SERVICE.records]))
    assert list(announced) == [("ann", "192.0.2.1", SERVICE.srv_record)]


def test_a_name_is_shortened_only_if_it_exceeds_a_label():
    fitting, longer = (ServiceRecords("app", "x" * size, ("192.0.2.1", 7946)).instance[0] for size in (63, 64))
    assert (fitting, longer[:55], len(longer)) == (b"x" * 63, b"x" * 54 + b"-", 63)


def test_a_cluster_with_capitals_and_dots_is_listed_and_recognizes_its_packets():
    service = ServiceRecords("App.EU", "ann", ("192.0.2.1", 7946))
    (record,) = service.answer(Question((b"_services", b"_dns-sd", b"_udp", b"local"), PTR))
    assert (record.name, record.target, record.ttl) == (SERVICES, (b"_serf_App", b"EU", b"_tcp", b"local"), 120)
    assert service.may_concern(encode(Packet(questions=[Question(service.name, PTR)])))
    assert answers(service_name("App.eu"), PTR, service) == []
