"""Announcements, queries and responses, in virtual time and without sockets."""

from __future__ import annotations

import json
from dataclasses import replace
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossipd.core.dns.codec import ANY, PTR, SRV, TXT, A, Question
from gossipd.core.mdns import discovery
from gossipd.core.mdns.discovery import SHARED_QUERY_PAUSE_S, PeersFound, SendQuery, SendResponse
from gossipd.core.mdns.messages import Packet, Record, encode
from gossipd.core.mdns.service import SERVICES, ServiceRecords, service_name
from tests.support.paths import ROOT
from tests.unit.core.mdns.fakes import (
    ETH0,
    ETH0_V6,
    ETH1,
    LO,
    OWN,
    Host,
    announcement_of,
    of_type,
    packet,
    queries_in,
    responses_in,
)

NAME = service_name("app")
SERF_ASKS = encode(Packet(id=0x1234, questions=[Question(NAME, PTR)]))
SERF_PORT = ("192.0.2.2", 40000)
BOTH = ("192.0.2.2", 5353)


def node(number: int = 2) -> ServiceRecords:
    return ServiceRecords("app", f"n{number}", (f"192.0.2.{number}", 7946))


# --- announcements and queries ---


def test_at_start_it_announces_itself_three_times_on_every_link():
    host = Host(ETH0, ETH0_V6)
    actions = of_type(host.run(20.0), SendResponse)
    assert host.when(SendResponse) == [0.0, 0.0, 1.0, 1.0, 3.0, 3.0]
    assert [action.link for action in actions] == 3 * [ETH0, ETH0_V6] and {action.to for action in actions} == {None}
    assert [record.type for record in responses_in(actions)[0].records] == [PTR, SRV, A]


def test_after_a_change_of_address_the_old_records_are_withdrawn_and_the_new_ones_announced():
    host = Host(ETH0, ETH1)
    host.run(10.0)
    actions = []
    host.machine.move(("192.0.2.77", 7946), 10.0, actions)
    assert [action.link for action in actions] == [ETH0, ETH1]
    assert {record.ttl for gone in responses_in(actions) for record in gone.records} == {0}
    announced = responses_in(of_type(host.run(20.0), SendResponse))[::2]
    assert [record.host for one in announced for record in one.records if record.type == A] == 3 * ["192.0.2.77"]


def test_queries_start_at_once_and_back_off_while_alone():
    host = Host()
    actions = host.run(400.0)
    assert set(queries_in(actions)[0].questions) == {Question(NAME, PTR)}
    times = host.when(SendQuery)
    assert 0.02 <= times[0] <= 0.12
    pauses = [later - earlier for earlier, later in pairwise(times)]
    nominal = [1, 2, 4, 8, 16, 32, 60, 60, 60]
    assert [round(pause / wanted, 1) in (0.9, 1.0, 1.1) for pause, wanted in zip(pauses, nominal, strict=False)] == len(
        nominal
    ) * [True]


@pytest.mark.parametrize(("members", "longest"), [((1, 0), 300), ((1, 1), 60), ((250, 0), 500), ((250, 1), 250)])
def test_the_longest_query_interval_depends_on_the_cluster(members, longest):
    host = Host()
    host.members = members
    host.run(5000.0)
    times = host.when(SendQuery)
    assert 0.9 * longest <= times[-1] - times[-2] <= 1.1 * longest


def test_each_query_has_its_own_id_and_is_the_same_on_all_links():
    actions = queries_in(Host(ETH0, ETH1).run(10.0))
    assert [one.id for one in actions[::2]] == [one.id for one in actions[1::2]]
    assert len({one.id for one in actions}) == len(actions) / 2


def test_a_new_link_is_announced_on_and_queried_at_once_unless_it_flaps():
    host = Host()
    host.run(100.0)
    host.machine.set_links([ETH0, ETH1], 100.0)
    assert ETH1 in [action.link for action in of_type(host.run(100.2), SendResponse)]
    host.run(110.0)
    for flap in range(20):
        host.machine.set_links([ETH0, ETH1][: 1 + flap % 2], 110.0 + flap / 100)
        host.run(110.0 + flap / 100)
    assert len([at for at in host.when(SendResponse) if at >= 110.0]) <= 2
    host.machine.set_links([], 120.0)
    assert {type(action) for action in host.run(400.0)} == {PeersFound}


def test_only_a_new_link_restarts_the_three_announcements():
    host = Host(ETH0, ETH1)
    host.run(10.0)
    host.machine.set_links([ETH0], 10.0)
    assert of_type(host.run(20.0), SendResponse) == []
    host.machine.set_links([ETH1], 20.0)
    assert len(of_type(host.run(30.0), SendResponse)) == 3


def test_a_loopback_address_is_announced_and_joined_on_loopback_only():
    host = Host(ETH0, LO, own=("127.0.0.1", 7946))
    assert {action.link for action in of_type(host.run(5.0), SendResponse)} == {LO}
    assert host.receive(SERF_ASKS, SERF_PORT) == []
    assert len(host.receive(SERF_ASKS, ("127.0.0.1", 40000), LO)) == 1
    host.receive(announcement_of(host="127.0.0.1", port=7947), ("127.0.0.1", 5353), LO)
    assert host.found == [("127.0.0.1", 7947)]


def test_queries_on_demand_are_limited_to_one_a_second():
    host, out = Host(), []
    host.run(30.0)
    for now in (30.0, 30.1, 30.9, 31.0):
        host.machine.query_now(now, out)
    assert len(queries_in(out)) == 2


# --- received queries ---


def test_serfs_question_is_answered_to_its_port_in_serfs_order():
    (answer,) = host_answers = of_type(Host().receive(SERF_ASKS, SERF_PORT), SendResponse)
    assert answer.to == SERF_PORT
    one = responses_in(host_answers)[0]
    assert [record.type for record in one.records] == [PTR, SRV, A, TXT]
    assert (one.id, one.questions) == (0x1234, [Question(NAME, PTR)]), "RFC 6762 §6.7"
    assert b"\x80\x01" not in answer.data, "no bits that only mDNS knows"


def test_queries_from_port_5353_get_one_delayed_multicast_response():
    host = Host()
    host.run(10.0)
    for source in (("192.0.2.2", 5353), ("192.0.2.3", 5353)):
        assert host.receive(SERF_ASKS, source) == []
    answers = of_type(host.run(10.5), SendResponse)
    assert [answer.to for answer in answers] == [None] and responses_in(answers)[0].id == 0
    assert 10.02 <= host.when(SendResponse)[-1] <= 10.12
    host.receive(SERF_ASKS, BOTH)
    host.run(12.0)
    assert host.when(SendResponse)[-1] >= host.when(SendResponse)[-2] + 1.0, "RFC 6762 §6: once a second"


def test_a_later_query_adds_its_records_to_the_delayed_response_without_postponing_it():
    host = Host()
    host.run(10.0)
    service = host.machine.service
    host.receive(encode(Packet(questions=[Question(service.instance, TXT)])), BOTH)
    due_at = host.machine.next_deadline()
    host.receive(encode(Packet(questions=[Question(service.instance, SRV)])), BOTH, at=due_at - 0.001)
    (response,) = responses_in(host.run(due_at))
    assert [record.type for record in response.records] == [TXT, SRV, A]


def test_an_exception_loses_only_one_response(monkeypatch):
    host = Host()
    host.run(10.0)
    host.receive(SERF_ASKS, BOTH)
    with monkeypatch.context() as patch, pytest.raises(TypeError):
        patch.setattr(discovery, "encode", None)
        host.run(11.0)
    host.receive(SERF_ASKS, BOTH)
    assert len(of_type(host.run(12.0), SendResponse)) == 1


def test_several_questions_have_one_answer_without_repetitions():
    service = Host().machine.service
    ask = encode(
        Packet(
            questions=[
                Question(service.instance, SRV),
                Question(service.instance, TXT),
                Question(service.host, A),
                Question(SERVICES, PTR),
            ]
        )
    )
    answers = responses_in(Host().receive(ask, SERF_PORT))
    assert [record.type for record in answers[0].records] == [SRV, A, TXT, PTR]


def test_a_known_answer_with_enough_ttl_suppresses_the_response():
    host = Host()
    known = host.machine.service.ptr_record
    for ttl, answers in ((60, 0), (59, 1)):
        ask = encode(Packet(questions=[Question(NAME, PTR)], records=[replace(known, ttl=ttl)]))
        assert len(host.receive(ask, SERF_PORT)) == answers
    stranger = encode(Packet(questions=[Question(NAME, PTR)], records=[node().ptr_record]))
    assert len(host.receive(stranger, SERF_PORT)) == 1
    details = encode(Packet(questions=[Question(host.machine.service.instance, SRV)], records=[known]))
    assert len(host.receive(details, SERF_PORT)) == 1


def test_a_forged_sender_gets_nothing_sent():
    assert Host().receive(SERF_ASKS, ("203.0.113.9", 40000)) == []


def test_unicast_responses_are_rate_limited():
    host = Host()
    answers = sum(
        len(host.receive(encode(Packet(id=n, questions=[Question(NAME, PTR)])), SERF_PORT)) for n in range(1000)
    )
    assert answers == 100
    host.now = 10.0
    assert len(host.receive(SERF_ASKS, SERF_PORT)) == 1


@pytest.mark.parametrize(
    "question",
    [
        Question(service_name("other"), PTR),
        Question(service_name("APP"), PTR),
        Question(NAME, SRV),
        Question((b"_printer", b"_tcp", b"local"), ANY),
        Question(node().instance, ANY),
    ],
)
def test_questions_about_other_names_are_ignored(question):
    assert Host().receive(encode(Packet(questions=[question])), SERF_PORT) == []


# --- received responses ---


def test_all_members_that_are_found_are_joined_until_their_records_expire():
    host = Host()
    assert host.receive(announcement_of(2)) == [PeersFound([("192.0.2.2", 7946)])]
    assert host.receive(announcement_of(3)) == [PeersFound([("192.0.2.2", 7946), ("192.0.2.3", 7946)])]
    assert of_type(host.run(119.0), PeersFound)[-1].addresses == host.found != []
    assert of_type(host.run(200.0), PeersFound)[-1].addresses == host.found == []


@pytest.mark.parametrize(
    ("name", "cluster", "link", "source", "expected"),
    [
        ("discover-ipv4", "test", ETH0, "192.0.2.11", ("192.0.2.11", 7946)),
        ("discover-ipv6", "six", ETH0_V6, "fe80::1%2", ("2001:db8::11", 7946)),
    ],
)
def test_a_serf_agents_answer_is_understood(name, cluster, link, source, expected):
    vectors = json.loads((ROOT / f"tests/vectors/mdns/{name}.json").read_text())["packets"]
    answer = next(vector for vector in vectors if vector["decoded"]["answers"])
    host = Host(link, cluster=cluster)
    host.receive(bytes.fromhex(answer["hex"]), (source, 5353), link, to_group=False)
    assert host.found == [expected]
    (peer,) = host.machine.peers.current(1.0)
    assert peer.name in ("alpha", "alpha6") and peer.interfaces == {"eth0": 0.0} and peer.source == source


def test_an_announcement_with_everything_in_additional_records_is_understood():
    """As other responders send it: only the PTR record is an answer, bits of mDNS are set, the TXT record is empty."""
    records = [*node().records[:3], replace(node().txt_record, text=b"\0")]
    data = bytearray(encode(Packet(response=True, records=records)))
    data[6:8], data[10:12] = b"\0\x01", b"\0\x03"
    host = Host()
    host.receive(bytes(data))
    assert host.found == [("192.0.2.2", 7946)]


def test_an_announcement_and_a_goodbye_are_understood_in_any_letter_case_and_with_dots_in_names():
    name, there = (b"Bob 1", b"example", NAME[0], b"_TCP", b"Local"), (b"HOST", b"LOCAL")
    host = Host()
    host.receive(
        packet(
            replace(node().srv_record, name=name, target=there),
            replace(node().address_record, name=(b"host", b"local")),
        )
    )
    assert [peer.name for peer in host.machine.peers.current(1.0)] == ["Bob 1.example"]
    host.receive(packet(replace(node().ptr_record, name=name[2:], target=name, ttl=0)))
    assert host.found == []


def test_the_addresses_of_one_host_in_a_packet_are_limited():
    """Without the limit, one packet could create ten thousand peers."""
    host, there = Host(), (b"h", b"local")
    servers = [Record((b"n%d" % port, *NAME), SRV, 120, there, port) for port in range(1, 101)]
    addresses = [Record(there, A, 120, host=f"192.0.2.{number}") for number in range(2, 102)]
    host.receive(packet(*servers, *addresses))
    assert len(host.found) == 100 * 8


@pytest.mark.parametrize(("name", "found"), [("other", [("192.0.2.9", OWN[1])]), ("", [])])
def test_another_node_with_this_nodes_address_is_joined_at_the_source_of_its_announcement(name, found):
    host = Host()
    host.receive(ServiceRecords("app", name or host.machine.service.node, OWN).announcement(), ("192.0.2.9", 5353))
    assert host.found == found


@pytest.mark.parametrize(
    ("source", "link"), [(OWN[0], ETH0), ("203.0.113.9", ETH0), ("192.0.2.255", ETH0), ("2001:db8::9", ETH0_V6)]
)
def test_a_node_with_this_nodes_address_is_not_joined_at_an_unusable_source(source, link):
    host = Host(link, families=(False,))
    host.receive(ServiceRecords("app", "other", OWN).announcement(), (source, 5353), link)
    assert host.found == []


def test_a_truncated_packet_is_counted_only_if_it_concerns_the_cluster():
    host = Host()
    host.receive(announcement_of(cluster="other")[:-1])
    assert host.counters.total() == 0
    host.receive(announcement_of()[:-1])
    assert host.counters == {"bad mdns packet": 1}


def test_a_node_does_not_discover_itself():
    host = Host()
    for second in range(10):
        for action in of_type(host.run(float(second)), SendResponse | SendQuery):
            host.receive(action.data, (OWN[0], 5353 if isinstance(action, SendResponse) else 40000))
    host.receive(packet(*host.machine.service.records), (OWN[0], 5353))  # as another program has it
    assert host.found == []
    assert len(of_type([action for _, action in host.done], SendResponse)) == 3, "nor answer itself"


@pytest.mark.parametrize(
    "data",
    [
        ServiceRecords("other", "bob", ("192.0.2.2", 7946)).announcement(),
        ServiceRecords("APP", "bob", ("192.0.2.2", 7946)).announcement(),
        packet(
            Record((b"Laser", b"_printer", b"_tcp", b"local"), SRV, 120, target=node().host, port=631),
            node().address_record,
        ),
        packet(
            Record((b"_serf_app", b"_udp", b"local"), SRV, 120, target=node().host, port=7946), node().address_record
        ),
        packet(Record(NAME, SRV, 120, target=node().host, port=7946), node().address_record),
        packet(node().srv_record, replace(node().address_record, name=(b"elsewhere", b"local"))),
        packet(node().srv_record),
        packet(node().address_record),
        packet(),
        packet(replace(node().srv_record, port=0), node().address_record),
        packet(replace(node().srv_record, ttl=0), node().address_record),
        packet(node().srv_record, replace(node().address_record, ttl=0)),
    ],
    ids=range(12),
)
def test_incomplete_announcements_and_other_clusters_are_not_joined(data):
    host = Host()
    host.receive(data)
    assert host.found == []


@pytest.mark.parametrize(
    ("usable", "addresses"),
    [
        (
            False,
            [
                "0.0.0.0",
                "0.1.2.3",
                "127.0.0.1",
                "224.0.0.251",
                "239.1.1.1",
                "255.255.255.255",
                "240.0.0.1",
                "192.0.2.255",
                "::",
                "::1",
                "ff02::fb",
                "fe80::1",
            ],
        ),
        (True, ["192.0.2.9", "10.0.0.1", "8.8.8.8", "169.254.1.1", "2001:db8::9", "fd00::1"]),
    ],
)
def test_only_addresses_that_a_member_can_have_are_joined(usable, addresses):
    host = Host()
    for address in addresses:
        host.receive(announcement_of(host=address))
    assert host.found == sorted((address, 7946) for address in addresses if usable)
    assert host.counters.get("mdns address of no use", 0) == (0 if usable else len(addresses))


@pytest.mark.parametrize(("families", "expected"), [((False,), "192.0.2.2"), ((True,), "2001:db8::2")])
def test_addresses_that_our_sockets_cannot_reach_are_not_joined(families, expected):
    host = Host(families=families)
    host.receive(announcement_of(2))
    host.receive(announcement_of(3, host="2001:db8::2"))
    assert host.found == [(expected, 7946)]


@pytest.mark.parametrize(
    ("source", "to_group", "heard"),
    [
        (("192.0.2.2", 5353), False, True),
        (("169.254.7.7", 5353), False, True),
        (("203.0.113.9", 5353), True, True),
        (("203.0.113.9", 5353), False, False),  # forged: not from this link
        (("192.0.2.2", 40000), True, False),  # not from a responder
    ],
)
def test_answers_come_from_the_link_and_from_port_5353(source, to_group, heard):
    host = Host()
    host.receive(announcement_of(2), source, to_group=to_group)
    assert bool(host.found) == heard
    assert host.counters.get("mdns response not from this link", 0) == (not heard)


def test_packets_on_unknown_links_are_ignored():
    host = Host(ETH0)
    assert host.receive(SERF_ASKS, ("198.51.100.2", 40000), ETH1) == []
    host.receive(announcement_of(2), ("198.51.100.2", 5353), ETH1)
    assert host.found == []


@pytest.mark.parametrize(
    "goodbye",
    [node().goodbye(), packet(replace(node().srv_record, ttl=0), node().address_record)],
    ids=["all records", "the server"],
)
def test_a_withdrawn_peer_is_forgotten(goodbye):
    host = Host()
    host.receive(announcement_of(2))
    host.receive(goodbye)
    assert host.found == []


@pytest.mark.parametrize(
    ("number", "to_group", "after_s", "is_found"),
    [(2, False, 0.0, False), (2, False, 0.9, False), (2, False, 1.0, True), (2, True, 0.0, True), (3, False, 0, True)],
)
def test_a_unicast_response_that_the_goodbye_has_overtaken_is_ignored(number, to_group, after_s, is_found):
    host = Host()
    host.receive(node(2).goodbye(), at=5.0)
    host.receive(announcement_of(number), to_group=to_group, at=5.0 + after_s)
    assert bool(host.found) is is_found


def test_a_delayed_response_does_not_announce_an_address_that_has_been_withdrawn():
    host = Host()
    host.run(10.0)
    host.receive(SERF_ASKS, BOTH)
    host.machine.move(("192.0.2.77", 7946), 10.0, [])
    assert {action.data for action in of_type(host.run(20.0), SendResponse)} == {host.machine.service.announcement()}
    host.receive(SERF_ASKS, BOTH)
    (response,) = responses_in(host.run(21.0))
    assert [record.host for record in response.records if record.type == A] == ["192.0.2.77"]


def test_decoding_is_rate_limited_in_a_flood():
    host = Host()
    for number in range(1000):
        host.receive(packet(replace(node().srv_record, port=1 + number), node().address_record))
    assert len(host.found) == 300 and host.counters["mdns packet dropped"] == 700


def test_large_packets_count_as_several():
    host = Host()
    large = packet(node().address_record, *[replace(node().srv_record, port=port) for port in range(1, 101)])
    for _ in range(500):
        host.receive(large)
    assert host.counters["mdns packet dropped"] == 500 - 300 // (1 + len(large) // 256) > 400


SEEDS = [announcement_of(2), SERF_ASKS, node().goodbye(), packet(node().ptr_record)]


@given(st.sampled_from(SEEDS), st.lists(st.tuples(st.integers(0, 200), st.integers(0, 255)), max_size=6))
def test_no_packet_raises_or_yields_an_address_that_is_not_unicast(data, changes):
    changed = bytearray(data)
    for at, value in changes:
        changed[at % len(changed)] = value
    host = Host()
    host.receive(bytes(changed))
    host.run(1.0)
    for peer in host.machine.peers.current(1.0):
        assert peer.address[1] > 0 and 0 < int(peer.address[0].split(".")[0]) < 224


def test_a_new_link_restarts_the_backoff_of_the_queries():
    host = Host()
    host.run(100.0)
    host.machine.set_links([ETH1], 100.0)
    assert len(queries_in(host.run(104.0))) == 3


def test_queries_continue_a_minute_after_an_exception():
    host = Host()
    host.members = None
    with pytest.raises(TypeError):
        host.run(1.0)
    host.members = 0, 0
    host.run(60.5)
    assert host.when(SendQuery) == [pytest.approx(60.07, abs=0.05)]


def test_after_a_change_of_address_the_node_keeps_its_name_and_cluster():
    host = Host()
    host.machine.move(("192.0.2.77", 7000), 0.0, [])
    (announcement,) = host.run(0.0)
    assert announcement.data == ServiceRecords("app", "ann", ("192.0.2.77", 7000)).announcement()


def test_the_limits_on_packets_and_unicast_responses_recover_at_their_rates():
    host = Host()
    for now, responses, dropped in ((0.0, 100, 10), (1.0, 20, 10 + 210)):
        assert sum(len(host.receive(SERF_ASKS, SERF_PORT, at=now)) for _ in range(310)) == responses
        assert host.counters == {"mdns packet dropped": dropped}


def test_only_a_ptr_record_is_a_known_answer_and_a_legacy_response_repeats_only_the_first_question():
    host = Host()
    questions = [Question(NAME, PTR), Question(SERVICES, PTR)]
    known = Record(NAME, SRV, 120, target=host.machine.service.instance)
    (response,) = responses_in(host.receive(encode(Packet(questions=questions, records=[known])), SERF_PORT))
    assert (response.response, response.questions) == (True, questions[:1])


def test_delayed_responses_and_goodbyes_are_marked_as_responses():
    host = Host()
    host.run(10.0)
    host.receive(SERF_ASKS, BOTH)
    host.machine.goodbye(11.0, actions := host.run(11.0))
    assert [one.response for one in responses_in(actions)] == [True, True]


def test_the_first_query_on_demand_is_sent_at_once_and_the_echo_of_an_announcement_is_ignored():
    host, out = Host(), []
    host.machine.query_now(0.0, out)
    assert len(queries_in(out)) == 1
    assert host.receive(host.machine.service.announcement(), (OWN[0], 5353)) == []


def test_the_pause_between_queries_differs_from_node_to_node():
    hosts = [Host(seed=seed) for seed in (1, 2)]
    for host in hosts:
        host.run(1.5)
    one, other = (second - first for first, second in (host.when(SendQuery) for host in hosts))
    assert one != pytest.approx(other)


def test_a_node_that_is_alone_sends_every_query_from_the_mdns_port_too():
    queries = of_type(Host().run(300.0), SendQuery)
    assert len(queries) > 8 and all(query.shared for query in queries)


def test_a_query_from_the_mdns_port_serves_all_members_on_its_link_for_a_while():
    host = Host(ETH0, ETH1)
    host.members = 50, 0
    host.receive(encode(Packet(questions=[Question(host.machine.service.name, PTR)])))
    pause_s = 50 * SHARED_QUERY_PAUSE_S
    assert [query.link for query in of_type(host.run(pause_s - 1), SendQuery) if query.shared] == [ETH1]
    assert [query.link for query in of_type(host.run(2 * pause_s), SendQuery) if query.shared] == [ETH0, ETH1]
    requested = []
    host.machine.query_now(host.now, requested)
    assert [query.shared for query in requested] == [True, True]


def test_the_text_record_is_multicast_only_on_request():
    host = Host()
    host.run(10.0)
    service = host.machine.service
    for question, types in ((Question(service.name, PTR), [PTR, SRV, A]), (Question(service.instance, TXT), [TXT])):
        host.receive(encode(Packet(questions=[question])))
        (response,) = responses_in(host.run(host.now + 2))
        assert [record.type for record in response.records] == types
