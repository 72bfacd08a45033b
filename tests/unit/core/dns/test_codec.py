"""The DNS codec. The tests of mDNS also check it against Serf's bytes."""

from __future__ import annotations

import pytest

from gossipd.core.dns.codec import ANSWERS, PTR, RESPONSE, SRV, TXT, A, Question, Reader, RecordBody, Writer
from gossipd.errors import WireError
from tests.support.name_server import parse

ADDRESS = RecordBody(A, bytes([192, 0, 2, 1]))


def test_a_record_that_does_not_fit_leaves_nothing_that_later_names_could_point_to():
    writer = Writer(60)
    assert not writer.add_record(ANSWERS, (b"a", b"example"), RecordBody(TXT, b"\x40" + bytes(64)))
    assert writer.add_record(ANSWERS, (b"other", b"example"), ADDRESS)
    assert [str(rrset) for rrset in parse(writer.finish(1, RESPONSE)).answer] == ["other.example. 0 IN A 192.0.2.1"]


def test_a_record_may_fill_the_message_exactly():
    assert [Writer(size).add_record(ANSWERS, (), ADDRESS) for size in (26, 27)] == [False, True]


def test_names_beyond_the_reach_of_pointers_are_written_again():
    writer = Writer()
    names = [(b"host%d" % number, b"example") for number in range(1000)]
    for name in names * 2:
        assert writer.add_record(ANSWERS, name, ADDRESS)
    assert [rrset.name.labels[:-1] for rrset in parse(writer.finish(1, RESPONSE)).answer] == names * 2


def test_what_is_written_is_read_again():
    question = Question((b"Ab", b"c"), PTR, dns_class=3)
    body = RecordBody(PTR, b"", (b"x", b"Ab", b"c"), ttl=7)
    writer = Writer()
    writer.add_question(question)
    writer.add_record(ANSWERS, question.name, body)
    reader = Reader(writer.finish(5, RESPONSE))
    assert (reader.id, reader.flags, reader.counts) == (5, RESPONSE, [1, 1, 0, 0])
    assert (reader.question(), reader.record(), reader.is_at_end) == (question, (question.name, body), True)


@pytest.mark.parametrize("name", [b"\xc0\x0c", b"\xc0\x04", b"\xc0\x0e", b"\x02a\0\xc0\x0e", b"\x40\x0c", b"\x80\x0c"])
def test_a_pointer_must_lead_to_an_earlier_name(name):
    with pytest.raises(WireError, match="invalid pointer"):
        Reader(bytes(12) + name + b"\0\1\0\1").question()


def test_the_target_of_an_srv_record_is_written_in_full_and_that_of_a_ptr_record_is_compressed():
    writer, name = Writer(), (b"a", b"example")
    writer.add_record(ANSWERS, name, RecordBody(SRV, bytes(6), name))
    writer.add_record(ANSWERS, name, RecordBody(PTR, b"", name))
    in_full, pointer = b"\1a\7example\0", b"\xc0\x0c"
    srv = in_full + bytes.fromhex("0021 0001 00000000 0011") + bytes(6) + in_full
    assert writer.finish(1, RESPONSE)[12:] == srv + pointer + bytes.fromhex("000c 0001 00000000 0002") + pointer


def test_a_record_whose_data_is_cut_off_is_refused():
    writer = Writer()
    writer.add_record(ANSWERS, (), ADDRESS)
    with pytest.raises(WireError, match="truncated"):
        Reader(writer.finish(1, RESPONSE)[:-1]).record()


def test_a_message_may_have_4096_labels():
    reader = Reader(bytes(12) + 64 * (64 * b"\1a" + b"\0\0\1\0\1") + b"\1a\0\0\1\0\1")
    assert {reader.question().name for _ in range(64)} == {64 * (b"a",)}
    with pytest.raises(WireError, match="too many labels"):
        reader.question()
