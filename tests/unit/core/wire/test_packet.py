"""The layers of a packet: they are added as memberlist adds them, and removed within limits."""

from __future__ import annotations

import tracemalloc
import zlib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossipd.core.wire import codec
from gossipd.core.wire.messages import Ack
from gossipd.core.wire.packet import (
    DECOMPRESSED_MAX,
    LAYERS_MAX,
    PARTS_MAX,
    Envelope,
    compound,
    wrap_compressed,
)
from gossipd.core.wire.reasons import (
    BAD_ALGORITHM,
    BAD_CRC,
    DECRYPT_FAILED,
    TOO_DEEP,
    TOO_LARGE,
    TRUNCATED,
    WRONG_LABEL,
)
from gossipd.core.wire.secure import Keyring
from gossipd.errors import WireError
from tests.unit.core.wire.samples import KEY, OTHER_KEY, an_alive, datagram_messages, envelope

PING = codec.encode(an_alive("n"))  # any message will do
LONG = codec.encode(Ack(1, b"abc" * 200))


def refusal(opener: Envelope, datagram: bytes) -> str:
    with pytest.raises(WireError) as caught:
        opener.open(datagram)
    return caught.value.reason


def opened(datagram: bytes, opener: Envelope | None = None) -> list[bytes]:
    found, errors = (opener or envelope()).open(datagram)
    assert not errors
    return found


def raw_compound(*parts: bytes, lengths: list[int] | None = None) -> bytes:
    lengths = [len(part) for part in parts] if lengths is None else lengths
    return bytes([7, len(lengths)]) + b"".join(n.to_bytes(2, "big") for n in lengths) + b"".join(parts)


envelopes = st.builds(
    envelope,
    st.sampled_from([KEY, OTHER_KEY]),
    label=st.binary(max_size=255),
    compress=st.booleans(),
    nonce=st.binary(min_size=12, max_size=12),
) | st.builds(envelope, label=st.binary(max_size=20), compress=st.booleans())


@given(envelopes, st.lists(datagram_messages.map(codec.encode), min_size=1, max_size=127), st.booleans())
def test_what_is_sealed_opens_again(sealer, parts, crc):
    message = compound(parts) if len(parts) > 1 else parts[0]
    assert opened(sealer.seal(message, crc), sealer) == parts


def test_the_layers_are_in_memberlists_order():
    sealed = envelope(KEY, label=b"blue", compress=True).seal(LONG, crc=True)
    assert sealed[:6] == b"\xf4\x04blue"
    plain = Keyring([KEY]).decrypt(sealed[6:], b"blue")
    assert plain[0] == 12 and int.from_bytes(plain[1:5], "big") == zlib.crc32(plain[5:])
    assert plain[5] == 9 and plain[5:] == wrap_compressed(LONG)


def test_compression_is_used_only_when_it_saves_a_byte():
    sealer = envelope(compress=True)
    incompressible = b"\x08" + bytes(range(200))
    assert sealer.seal(incompressible, crc=False) == incompressible
    assert len(sealer.seal(LONG, crc=False)) < len(LONG)
    candidates = (b"\x08" + bytes(n) + bytes(range(m)) for n in range(40) for m in range(40))
    even = next(message for message in candidates if len(wrap_compressed(message)) == len(message))
    assert sealer.seal(even, crc=False) == even


@given(envelopes, st.binary(min_size=1, max_size=600).map(lambda raw: b"\x08" + raw), st.booleans())
def test_a_sealed_packet_exceeds_its_message_by_the_overhead_and_the_crc_at_most(sealer, message, crc):
    assert len(sealer.seal(message, crc)) <= len(message) + sealer.overhead + 5 * crc


def test_the_overhead_follows_the_keyring():
    sealer = envelope(label=b"blue")
    assert sealer.overhead == 6
    sealer.keyring.add(KEY)
    assert sealer.overhead == 35


# Label


@pytest.mark.parametrize(
    "datagram",
    [
        b"",
        PING,
        b"\xf4",
        b"\xf4\x04",
        b"\xf4\x04blu",
        b"\xf4\x00" + PING,
        b"\xf4\x05blues" + PING,
        b"\xf4\x04grey" + PING,
    ],
)
def test_another_label_or_none_or_half_of_one_is_refused(datagram):
    assert refusal(envelope(label=b"blue"), datagram) == WRONG_LABEL


def test_a_label_has_at_most_255_bytes():
    assert opened(envelope(label=b"x" * 255).seal(PING, crc=False), envelope(label=b"x" * 255)) == [PING]
    with pytest.raises(ValueError):
        envelope(label=b"x" * 256)


# Encryption and CRC


def test_plaintext_passes_a_keyed_node_only_if_it_does_not_verify():
    assert refusal(envelope(KEY), PING) == DECRYPT_FAILED
    assert opened(PING, envelope(KEY, verify_incoming=False)) == [PING]
    assert opened(envelope(KEY).seal(PING, crc=True), envelope(KEY, verify_incoming=False)) == [PING]


def test_a_node_that_does_not_verify_outgoing_sends_plaintext():
    assert envelope(KEY, verify_outgoing=False).seal(PING, crc=False) == PING


def test_an_empty_message_cannot_be_sealed():
    for sealer in (envelope(), envelope(KEY), envelope(compress=True)):
        with pytest.raises(AssertionError):
            sealer.seal(b"", crc=True)


# Compound


@pytest.mark.parametrize("count", [1, 2, 127])
def test_a_compound_holds_up_to_127_parts(count):
    parts = [bytes([8, n]) for n in range(count)]
    assert opened(compound(parts)) == parts


@pytest.mark.parametrize("parts", [[], [b""], [PING, b""], [PING] * 128], ids=len)
def test_a_compound_that_legacy_peers_cannot_read_is_never_made(parts):
    with pytest.raises(AssertionError):
        compound(parts)


def test_parts_before_the_end_are_kept_and_the_rest_is_reported():
    messages, errors = envelope().open(raw_compound(PING, PING, b"short", b"gone", lengths=[len(PING)] * 2 + [200, 4]))
    assert messages == [PING, PING] and [error.reason for error in errors] == [TRUNCATED]


def test_an_unusable_part_does_not_affect_the_others():
    bad = b"\x09" + codec.pack({b"Algo": 1, b"Buf": b"\0\3\2"})
    messages, errors = envelope().open(raw_compound(PING, bad, b"\x07", LONG))
    assert messages == [PING, LONG]
    assert [error.reason for error in errors] == [BAD_ALGORITHM, TRUNCATED]


# Compression

# Bounds


def nested(depth: int, wrap) -> bytes:
    message = PING
    for _ in range(depth):
        message = wrap(message)
    return message


@pytest.mark.parametrize("wrap", [raw_compound, wrap_compressed], ids=["compound", "compress"])
def test_layers_nest_to_a_limit(wrap):
    assert opened(nested(LAYERS_MAX, wrap)) == [PING]
    datagram = nested(LAYERS_MAX + 1, wrap)
    try:
        messages, errors = envelope().open(datagram)
    except WireError as error:
        messages, errors = [], [error]
    assert messages == [] and [error.reason for error in errors] == [TOO_DEEP]


def test_parts_are_limited_all_compounds_together():
    inner = raw_compound(*[b"\x0801"] * 200)
    messages, errors = envelope().open(raw_compound(*[inner] * 6))
    assert len(messages) <= PARTS_MAX and TOO_LARGE in [error.reason for error in errors]
    assert len(opened(raw_compound(*[inner] * 5))) == 1000


def test_decompressed_bytes_are_limited_all_parts_together():
    half = wrap_compressed(b"\x08" + bytes(DECOMPRESSED_MAX // 2))
    messages, errors = envelope().open(raw_compound(half, half, half))
    assert len(messages) == 1 and [error.reason for error in errors] == [TOO_LARGE] * 2


@pytest.mark.slow
def test_a_bomb_of_compressions_costs_little_memory():
    bomb = wrap_compressed(b"\x08" + bytes(3_000_000))
    assert len(bomb) < 65536
    datagram = raw_compound(*[bomb] * (60000 // len(bomb)))
    tracemalloc.start()
    try:
        messages, errors = envelope().open(datagram)
        assert tracemalloc.get_traced_memory()[1] < 4_000_000
    finally:
        tracemalloc.stop()
    assert messages == [] and {error.reason for error in errors} == {TOO_LARGE}


def test_the_plaintext_flag_describes_the_latest_packet():
    receiver = envelope(KEY, verify_incoming=False)
    assert not receiver.plaintext
    receiver.open(PING)
    assert receiver.plaintext
    receiver.open(envelope(KEY).seal(PING, crc=False))
    assert not receiver.plaintext


@pytest.mark.parametrize(
    ("datagram", "reason"),
    [
        (b"", TRUNCATED),
        (b"\x0c\0\0\0\0", TRUNCATED),
        (b"\x0c\0\0\0\0\x08", BAD_CRC),
        (b"\x07\x02\0\x01\0", TRUNCATED),
        (b"\xf4\x04blue" + PING, WRONG_LABEL),
    ],
)
def test_a_packet_with_a_broken_outer_layer_is_refused(datagram, reason):
    assert refusal(envelope(), datagram) == reason


@pytest.mark.parametrize("parts", [[], [b""], [b"", PING, b"", b"\x08"], [PING] * 255], ids=len)
def test_a_received_compound_may_have_no_parts_empty_parts_or_255_parts(parts):
    assert opened(raw_compound(*parts)) == [part for part in parts if part]


def test_a_packet_may_have_1024_parts_including_its_inner_compounds():
    full = raw_compound(*[b"\x08"] * 255)
    assert len(opened(raw_compound(*[full] * 4))) == 1020
    messages, errors = envelope().open(raw_compound(*[full] * 4, b"\x08"))
    assert (len(messages), [error.reason for error in errors]) == (3 * 255 + 1, [TOO_LARGE])


def test_a_packet_may_have_four_layers_and_expand_to_256_kib():
    assert opened(nested(4, raw_compound)) == [PING]
    assert refusal(envelope(), nested(5, wrap_compressed)) == TOO_DEEP
    largest = bytes(256 * 1024)
    assert opened(wrap_compressed(largest)) == [largest]
    assert refusal(envelope(), wrap_compressed(largest + b"\0")) == TOO_LARGE


def test_a_compress_message_may_come_as_an_array():
    fields = codec.unpack_map(wrap_compressed(PING)[1:])
    assert opened(b"\x09" + codec.pack([0, fields[b"Buf"]])) == [PING]
