"""The MessagePack dialect: what is accepted, what is refused, what is written."""

from __future__ import annotations

import tracemalloc

import msgpack
import pytest
from hypothesis import given

from gossipd.config.core_settings import CLUSTER_NAME_BYTES_MAX
from gossipd.core.wire import codec
from gossipd.core.wire.codec import decode, encode
from gossipd.core.wire.messages import Ack, Dead, Err, IndirectPing, Nack, Ping, Suspect
from gossipd.core.wire.reasons import BAD_FIELD, BAD_TYPE, GARBAGE, TOO_DEEP, TOO_LARGE, TRUNCATED
from gossipd.errors import WireError
from tests.unit.core.wire.samples import an_alive, datagram_messages

SEQ, NODE = "a55365714e6f", "a44e6f6465"


def ping(body: str) -> Ping:
    message = decode(bytes.fromhex("00" + body.replace(" ", "")))
    assert isinstance(message, Ping)
    return message


def refusal(data: bytes) -> str:
    with pytest.raises(WireError) as caught:
        decode(data)
    return caught.value.reason


@pytest.mark.parametrize(
    "value",
    [
        "c0",
        "07",
        "81 a1 61 92 01 02",
        "cb 7ff8000000000000",
        "c4 01 61",
        "c7 02 05 6162",
        "d6 ff ffffffff",
        "d7 ff ffffffffffffffff",
        "c7 00 ff",
        "81 90 01",
        "82 81 01 01 01 02 03",
        "dc 0100" + "c0" * 256,
        "91" * 400 + "c0",
        "de 0100" + "c0c0" * 256,
    ],
    ids=lambda value: value[:24],
)
def test_an_unknown_key_is_skipped_whatever_its_value(value):
    assert ping(f"83 {SEQ} 01 a35a7a7a {value} {NODE} a174") == Ping(1, "t")


@pytest.mark.parametrize(
    "body",
    [
        f"83 {SEQ} c0 {NODE} c0 aa536f75726365506f7274 c0",
        "c0",
        "80",
        "90",
        "93 c0 c0 c0",
        "de0000",
        "df00000000",
        "dd00000000",
    ],
)
def test_nil_and_missing_are_zero_values(body):
    assert ping(body) == Ping(0, "")


@pytest.mark.parametrize(
    "one",
    ["01", "cc01", "cd0001", "ce00000001", "cf0000000000000001", "d001", "d10001", "d200000001", "d30000000000000001"],
)
@pytest.mark.parametrize("name", ["a174", "d90174", "da000174", "db0000000174", "c40174", "c5000174", "c60000000174"])
def test_every_width_of_a_number_and_of_a_string_is_read(one, name):
    assert ping(f"82 {SEQ} {one} {NODE} {name}") == Ping(1, "t")


@pytest.mark.parametrize(
    "message, order",
    [
        (Ping(7, "t", b"\x01\x02\x03\x04", 7946, "me"), ["SeqNo", "Node", "SourceAddr", "SourcePort", "SourceNode"]),
        (
            IndirectPing(7, b"\x01\x02\x03\x04", 80, "t", True, b"\x05\x06\x07\x08", 81, "me"),
            ["SeqNo", "Target", "Port", "Node", "Nack", "SourceAddr", "SourcePort", "SourceNode"],
        ),
        (Ack(7, b"pay"), ["SeqNo", "Payload"]),
        (Nack(7), ["SeqNo"]),
        (Suspect(3, "t", "me"), ["Incarnation", "Node", "From"]),
        (Dead(3, "t", "me"), ["Incarnation", "Node", "From"]),
        (an_alive(), ["Incarnation", "Node", "Addr", "Port", "Meta", "Vsn"]),
    ],
)
def test_a_struct_may_come_as_an_array_in_declaration_order(message, order):
    data = encode(message)
    fields = msgpack.unpackb(data[1:], raw=True)
    values = [fields[name.encode()] for name in order]
    for extra in ([], [b"newer", 5]):
        assert decode(data[:1] + codec.pack(values + extra)) == message
    assert decode(data[:1] + codec.pack(values + [{(): 1}])) == message, "an element that Python cannot hold"


def test_bytes_after_the_map_are_ignored():
    assert ping(f"81 {SEQ} 05 6a756e6b").seq == 5
    assert ping(f"82 {SEQ} 05 a35a7a7a 8190c0 6a756e6b").seq == 5


def test_names_that_are_not_utf8_come_back_unchanged():
    suspect = Suspect(1, b"bad\xff\xfe".decode("utf-8", "surrogateescape"), "é")
    assert b"bad\xff\xfe" in encode(suspect) and decode(encode(suspect)) == suspect


def test_names_are_interned():
    first, second = (decode(encode(Suspect(1, "a-node-of-mine", "x"))) for _ in range(2))
    assert isinstance(first, Suspect) and isinstance(second, Suspect) and first.node is second.node


@pytest.mark.parametrize(
    "code, key, values",
    [
        (
            "00",
            SEQ,
            [
                "ff",
                "d0ff",
                "d1ffff",
                "d3ffffffffffffffff",
                "cf0000000100000000",
                "d30000000100000000",
                "ca3f800000",
                "cb3ff0000000000000",
                "a131",
                "c40131",
                "c2",
                "c3",
                "9101",
                "80",
                "d6ffffffffff",
                "8190c0",
            ],
        ),
        ("01", "a44e61636b", ["02", "ff", "a0", "ca3f800000", "90"]),
        ("00", NODE, ["01", "c3", "90", "80", "d40561", "8190c0"]),
        ("02", "a75061796c6f6164", ["01", "c3", "90", "80", "d40561", "8190c0"]),
    ],
    ids=["number", "boolean", "name", "payload"],
)
def test_a_value_out_of_range_or_of_another_type_drops_the_message(code, key, values):
    for value in values:
        assert refusal(bytes.fromhex(f"{code}81 {key} {value}")) == BAD_FIELD, value


@pytest.mark.parametrize("value, nack", [("c2", False), ("c3", True), ("00", False), ("01", True), ("d10001", True)])
def test_zero_and_one_count_as_booleans(value, nack):
    message = decode(bytes.fromhex(f"0181 a44e61636b {value}"))
    assert isinstance(message, IndirectPing) and message.nack is nack


@pytest.mark.parametrize(
    "body, reason",
    [
        ("", TRUNCATED),
        ("81", TRUNCATED),
        (f"82 {SEQ} 01", TRUNCATED),
        (f"81 {SEQ} cd00", TRUNCATED),
        ("dfffffffff", TOO_LARGE),
        ("ddffffffff", TOO_LARGE),
        ("81 a44e6f6465 dbffffffff", TRUNCATED),
        ("05", GARBAGE),
        ("a174", GARBAGE),
        ("c1", GARBAGE),
        (f"81 {SEQ} c1", GARBAGE),
        ("81 90 01", GARBAGE),
        ("ca3f800000", GARBAGE),
        ("d40561", GARBAGE),
        ("81 a35a7a7a" + "91" * 3000 + "c0", TOO_DEEP),
        ("91" * 3000, TOO_DEEP),
    ],
    ids=lambda text: text[:24],
)
def test_a_message_that_is_not_a_map_is_refused(body, reason):
    assert refusal(bytes.fromhex("00" + body)) == reason


def test_names_and_metadata_have_limits():
    longest = an_alive("n" * 512, meta=b"m" * 512)
    assert decode(encode(longest)) == longest
    assert refusal(encode(an_alive("n" * 513))) == BAD_FIELD
    assert refusal(encode(an_alive(meta=b"m" * 513))) == BAD_FIELD
    assert refusal(encode(Suspect(1, "n" * 513, "me"))) == BAD_FIELD


# gossipd's extensions


def test_extensions_round_trip_and_are_omitted_when_empty():
    assert decode(encode(Suspect(1, "t", "me", ("a", "b")))) == Suspect(1, "t", "me", ("a", "b"))
    assert decode(encode(Nack(1, True))) == Nack(1, True)
    assert decode(encode(Dead(1, "t", "me", "port refused"))) == Dead(1, "t", "me", "port refused")
    for named in (Ack(1, cluster="shop"), Nack(1, cluster="shop")):
        assert decode(encode(named)) == named
    assert decode(encode(an_alive(stopping=True))) == an_alive(stopping=True)
    for message in (Suspect(1, "t", "me"), Ack(1), Nack(1), Dead(1, "t", "me"), an_alive()):
        assert not any(key in encode(message) for key in (b"Refused", b"Why", b"Cluster", b"Stopping"))


@pytest.mark.parametrize("value", [None, 5, True, b"text", {b"a": 1}, [1, [], None], {(): 1}, ["x" * 513]])
def test_an_unusable_extension_does_not_invalidate_the_message(value):
    accusation = {"From": b"me", "Incarnation": 1, "Node": b"t"}
    assert decode(b"\x03" + codec.pack(accusation | {"Refused": value})) == Suspect(1, "t", "me")
    if value != b"text":
        assert decode(b"\x05" + codec.pack(accusation | {"Why": value})) == Dead(1, "t", "me")
        assert decode(b"\x02" + codec.pack({"SeqNo": 1, "Cluster": value})) == Ack(1)
    if value is not True:
        assert decode(b"\x0b" + codec.pack({"SeqNo": 1, "Refused": value})) == Nack(1)
        fields = msgpack.unpackb(encode(an_alive())[1:], raw=True)
        assert decode(b"\x04" + codec.pack(fields | {b"Stopping": value})) == an_alive()


def test_extensions_are_truncated_to_their_limits():
    suspect = decode(encode(Suspect(1, "t", "me", tuple("abcdefghijklmnopqrstuvwxyz"))))
    assert isinstance(suspect, Suspect) and suspect.refused == tuple("abcdefghijklmnop")
    dead = decode(encode(Dead(1, "t", "me", "w" * 300)))
    assert isinstance(dead, Dead) and dead.why == "w" * 256
    assert decode(encode(Nack(1, cluster="c" * 65))) == Nack(1, cluster="c" * CLUSTER_NAME_BYTES_MAX)


# Writing


@given(datagram_messages)
def test_what_is_written_is_read_back(message):
    data = encode(message)
    assert decode(data) == message


def test_a_refused_number_leaves_nothing_behind_in_the_next_message():
    with pytest.raises(UnicodeEncodeError):
        encode(Ping(1, "\ud800"))
    assert encode(Ping(1, "t")).hex() == "0082a44e6f6465a174a55365714e6f01"


# Bounds


@pytest.mark.parametrize(
    "bomb",
    [
        b"\xdc\xff\xff" * 20000,
        b"\xdd\x00\x00\xff\xff" * 13000,
        b"\xde\xff\xff\xa1a" * 13000,
        b"\x81\xa1a" * 20000,
        b"\xdc\x00\x40" * 20000,
        b"\x82\xa5SeqNo\x01\xa1a" + b"\xdc\x00\x40" * 20000,
        b"\xdb\xff\xff\xff\xff",
        b"\xdf\xff\xff\xff\xff",
    ],
    ids=lambda bomb: bomb[:12].hex(),
)
def test_announced_lengths_are_not_trusted(bomb):
    tracemalloc.start()
    try:
        with pytest.raises(WireError):
            decode(b"\x00" + bomb)
        assert tracemalloc.get_traced_memory()[1] < 2_000_000
    finally:
        tracemalloc.stop()


# Helpers for the layer above


def test_unpack_front_returns_the_second_struct_as_the_rest():
    assert codec.unpack_map_and_rest(b"\x81\xa1a\x01\x06rest") == ({b"a": 1}, b"\x06rest")
    assert codec.unpack_map_and_rest(b"\x92\x01\x02\x06rest", (b"a", b"b")) == ({b"a": 1, b"b": 2}, b"\x06rest")
    assert codec.unpack_map_and_rest(b"\xc0") == ({}, b"")
    fields, rest = codec.unpack_map_and_rest(b"\x82\xa1a\x01\xa1b\x81\x90\xc0rest")
    assert (fields[b"a"], rest) == (1, b"rest")


def test_a_map_and_a_list_split_into_packed_values():
    assert codec.split_map(b"\x82\xa1a\x92\x01\x02\xa1b\xc0x") == ({b"a": b"\x92\x01\x02", b"b": b"\xc0"}, b"x")
    assert codec.split_map(b"\xc0x") == ({}, b"x")
    assert codec.split_list(b"\x93\x01\xa1a\x80x", 3) == [b"\x01", b"\xa1a", b"\x80"]
    assert codec.split_list(b"\xc0", 0) == []
    for broken in (b"", b"\x93\x01", b"\x05"):
        with pytest.raises(WireError):
            codec.split_list(broken, 9)


def test_a_value_longer_than_its_limit_is_refused_only_when_asked_for():
    fields = codec.unpack_map(codec.pack({b"a": [1] * 100, b"b": 2}), items_max=99)
    assert codec.take_uint(fields, b"b") == 2
    with pytest.raises(WireError):
        codec.take_list(fields, b"a")
    assert codec.take_list(codec.unpack_map(codec.pack({b"a": [1] * 100}), items_max=100), b"a") == [1] * 100


def test_floats_lists_and_maps_are_taken_or_refused():
    fields: dict[bytes, object] = {b"f": 1.5, b"i": 2, b"l": [1], b"m": {b"k": 1}, b"t": True, b"n": None}
    assert [codec.take_float(fields, key) for key in (b"f", b"i", b"n")] == [1.5, 2, 0]
    assert (codec.take_list(fields, b"l"), codec.take_list(fields, b"n")) == ([1], [])
    assert (codec.take_map(fields, b"m"), codec.take_map(fields, b"n")) == ({b"k": 1}, {})
    assert (codec.take_bytes(fields, b"n"), codec.take_str({b"s": b"hi"}, b"s", 2)) == (b"", "hi")
    for take in (codec.take_float, codec.take_list, codec.take_map, codec.take_bytes, codec.take_str):
        with pytest.raises(WireError):
            take(fields, b"t")
    with pytest.raises(WireError):
        codec.take_str({b"s": b"hi!"}, b"s", 2)


def test_a_struct_of_very_many_fields_is_refused_at_its_header():
    many = b"\xdf" + (1 << 20).to_bytes(4, "big") + b"\xa0\xc0" * (1 << 20)
    with pytest.raises(WireError) as caught:
        codec.split_map(many)
    assert caught.value.reason == TOO_LARGE
    with pytest.raises(WireError):
        codec.split_list(b"\xdc\x00\x03\x01\x01\x01", 2)


@pytest.mark.parametrize(("data", "reason"), [(b"", TRUNCATED), (b"\x06\x80", BAD_TYPE), (b"\x63\x80", BAD_TYPE)])
def test_a_message_needs_the_type_byte_of_a_packet_message(data, reason):
    assert refusal(data) == reason


@pytest.mark.parametrize(
    "message",
    [
        Ping(1, "t", source_port=65536),
        Ping(1, "n" * 513),
        Ping(1, "t", source_node="n" * 513),
        IndirectPing(1, b"", 65536, "t"),
        IndirectPing(1, b"", 1, "n" * 513),
        Dead(1, "t", "n" * 513),
        Dead(2**32, "t", "me"),
        an_alive(port=65536),
        an_alive(incarnation=2**32),
    ],
)
def test_a_field_just_beyond_its_range_drops_the_message(message):
    assert refusal(encode(message)) == BAD_FIELD


@pytest.mark.parametrize(
    "message",
    [
        Ping(2**32 - 1, "n" * 512, b"addr", 65535, "m" * 512, b"\xff" * 600),
        Ack(1, b"p" * 600, "c" * 64, b"\xff" * 600),
        Nack(1, hints=b"\xff" * 600),
        Suspect(2**32 - 1, "t", "me", ("n" * 512,)),
        Err("e" * 600),
    ],
)
def test_the_largest_values_are_read_whole(message):
    assert decode(encode(message)) == message


def test_an_empty_check_or_hint_is_not_written_and_an_unusable_one_is_ignored():
    assert b"Check" not in encode(Ack(1)) and b"Hints" not in encode(Nack(1))
    for code, message in enumerate([Ping(1, ""), IndirectPing(1, b"", 0, ""), Ack(1)]):
        assert decode(bytes([code]) + codec.pack({"SeqNo": 1, "Check": 5})) == message
    assert decode(b"\x0b" + codec.pack({"SeqNo": 1, "Hints": 5, "Refused": 1})) == Nack(1)


def test_a_reason_that_is_cut_inside_a_character_ends_with_a_replacement():
    assert decode(encode(Dead(1, "t", "me", "w" * 255 + "é"))).why == "w" * 255 + "\ufffd"


def test_a_map_of_scalars_has_placeholders_for_other_values():
    values = codec.unpack_scalar_map(codec.pack({"a": 1, "b": [1], "c": "x"}), 3)
    assert (list(values), values[b"a"], values[b"c"]) == ([b"a", b"b", b"c"], 1, b"x")
    with pytest.raises(WireError, match=BAD_FIELD):
        codec.take_list(values, b"b")
    assert codec.unpack_scalar_map(b"\xc0", 0) == {}


@pytest.mark.parametrize("read", [codec.split_map, codec.unpack_scalar_map])
@pytest.mark.parametrize(
    ("body", "reason"),
    [("81 01 01", GARBAGE), ("91 01", GARBAGE), ("82 a161 01 a162 02", TOO_LARGE), ("81 a161", TRUNCATED)],
)
def test_a_map_must_be_complete_and_have_a_limited_number_of_string_keys(read, body, reason):
    with pytest.raises(WireError) as caught:
        read(bytes.fromhex(body), items_max=1)
    assert caught.value.reason == reason


@pytest.mark.parametrize(
    ("take", "largest", "too_large"),
    [
        (codec.take_list, [1] * 64, [1] * 65),
        (codec.take_map, {b"%d" % n: n for n in range(32)}, {b"%d" % n: n for n in range(33)}),
        (codec.take_map, {b"a": 1}, {b"a": 1, 2: 1}),
    ],
)
def test_a_field_may_hold_64_values_with_string_keys(take, largest, too_large):
    fields = codec.unpack_map(codec.pack({"a": too_large, "b": largest}))
    assert take(fields, b"b") == largest
    with pytest.raises(WireError, match=BAD_FIELD):
        take(fields, b"a")


def test_a_struct_may_have_1024_fields():
    fields = {b"%d" % number: None for number in range(1024)}
    assert decode(b"\0" + codec.pack(fields)) == Ping(0, "")
    assert refusal(b"\0" + codec.pack(fields | {b"x": None})) == TOO_LARGE


def test_mdns_names_are_limited_and_those_that_could_forge_snapshot_lines_are_ignored():
    def read(value: object) -> tuple[str, ...]:
        return decode(b"\x0b" + codec.pack({"SeqNo": 0, "Mdns": value})).mdns_names

    names = tuple(f"site{number}" for number in range(codec.MDNS_NAMES_MAX + 1))
    assert read(names) == names[:-1]
    assert read(["a\nleave", "a b", "", 5, b"\xff", "c" * 65, "c" * 64, "é"]) == ("c" * 64, "é")
    assert read("prod") == ()
    assert b"Mdns" not in encode(Nack(1))
