"""Signs of life, and the senders to which they can be attributed."""

from __future__ import annotations

from math import inf

from gossipd.core.diagnosis.evidence.signs import NO_SIGN, SENDER_KEPT_S, SENDERS_MAX, Sign, remember
from tests.unit.core.diagnosis.rig import ELSEWHERE, OWN, Rig

ANN = ("10.0.0.1", 7946)


def test_the_latest_of_a_named_message_a_packet_and_a_stream_counts():
    signs = Rig("ann").signs
    assert signs.latest("ann", ANN) == NO_SIGN
    signs.note_sender("ann", ELSEWHERE, 1.0)
    signs.note_packet(ANN, 1.0)
    signs.note_stream((ANN[0], 40000), 1.0)
    assert signs.latest("ann", ANN) == Sign(1.0, ELSEWHERE[0])
    signs.note_packet(ANN, 2.0, "garbage")
    assert signs.latest("ann", ANN) == Sign(2.0, ANN[0], "garbage")
    signs.note_stream((ANN[0], 40000), 3.0, "no key")
    assert signs.latest("ann", ANN) == Sign(3.0, ANN[0], "no key") and signs.now == 3.0


def test_input_that_another_live_member_may_have_sent_is_no_sign():
    rig = Rig("ann")
    rig.add("bea", (ANN[0], 8000))
    rig.signs.note_packet(ANN, 1.0)
    rig.signs.note_stream(ANN, 2.0)
    assert (rig.signs.latest("ann", ANN).at, rig.signs.latest("cal", ANN).at) == (1.0, -inf)
    rig.fail("bea")
    assert rig.signs.latest("ann", ANN).at == 2.0


def test_an_address_leads_back_if_it_is_this_nodes_or_has_recently_echoed_a_ping():
    signs = Rig().signs
    signs.note_packet(ELSEWHERE, 1.0)
    assert signs.leads_back(OWN) and not signs.leads_back(ELSEWHERE)
    assert not signs.leads_back((OWN[0], 8000))
    signs.note_echo(ELSEWHERE, 1.0)
    signs.now = 60.9
    assert signs.latest("ann", ELSEWHERE) == NO_SIGN
    signs.now = 61.0
    assert signs.latest("ann", ELSEWHERE).at == 1.0


def test_a_tick_forgets_the_senders_that_have_long_been_silent():
    rig = Rig()
    start = rig.now
    for name, source, at in (("ann", ANN, start), ("bea", ELSEWHERE, start), ("ann", ANN, start + 1)):
        rig.signs.note_ping(name, source, at)
        rig.signs.note_packet(source, at)
    rig.now = start + 1 + SENDER_KEPT_S
    rig.tick()
    assert (rig.signs.by_name("ann").at, rig.signs.latest("cal", ANN).at) == (start + 1, start + 1)
    assert (rig.signs.pinged_at("ann"), rig.signs.pinged_at("bea")) == (start + 1, -inf)
    assert rig.signs.latest("bea", ELSEWHERE) == NO_SIGN


def test_only_a_ping_by_udp_counts_as_a_ping():
    signs = Rig().signs
    signs.note_ping("ann", ANN, 1.0)
    signs.note_sender("bea", ANN, 2.0)
    assert (signs.pinged_at("ann"), signs.pinged_at("bea"), signs.by_name("ann")) == (1.0, -inf, Sign(1.0, ANN[0]))


def test_a_host_has_been_heard_if_anything_or_the_given_rejection_has_come_from_it_since():
    signs = Rig().signs
    signs.note_packet(ANN, 0.0)
    signs.note_packet(ELSEWHERE, 1.0)
    signs.note_packet(ANN, 2.0, "wrong label")
    assert signs.has_heard_host(ANN[0], 2.0) and signs.has_heard_host(ANN[0], 2.0, "wrong label")
    assert not signs.has_heard_host(ANN[0], 2.0, "no key") and not signs.has_heard_host(ELSEWHERE[0], 1.1)
    signs.note_packet((ANN[0], 8000), 3.0)
    assert signs.has_heard_host(ELSEWHERE[0], 1.0) and signs.has_heard_host(ANN[0], 1.0, "wrong label")


def test_another_member_at_an_address_is_one_that_is_up():
    rig = Rig("ann", "bea")
    other_at = rig.signs.other_member_at
    assert [other_at("ann", ANN), other_at("bea", ANN), other_at("new", ANN), other_at("new", OWN)] == [
        "",
        "ann",
        "ann",
        "me",
    ]
    rig.add("neighbour", (ANN[0], 8000))
    rig.add("cal", ANN)
    assert other_at("ann", ANN) == "cal"
    rig.fail("ann")
    assert (other_at("ann", ANN), other_at("cal", ANN)) == ("cal", "")


def test_a_full_table_drops_its_older_half():
    table = dict.fromkeys(range(SENDERS_MAX))
    remember(table, 0, None)
    assert len(table) == SENDERS_MAX == 4096
    remember(table, "new", None)
    assert list(table) == [*range(SENDERS_MAX // 2 + 1, SENDERS_MAX), 0, "new"]
