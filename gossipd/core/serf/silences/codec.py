"""Encodes a silence for queries, push/pulls and the snapshot. It has an age, so the members' clocks need not agree."""

from __future__ import annotations

from gossipd.core.wire.codec import pack, take_bool, take_name, take_str, take_uint, unpack_map
from gossipd.core.wire.reasons import BAD_FIELD
from gossipd.errors import WireError
from gossipd.model.health.checks import CERTIFICATE, silence_alias
from gossipd.model.health.silences import AUTHOR_BYTES_MAX, LENGTH_MAX_S, REASON_BYTES_MAX, Silence
from gossipd.model.services.tags import NAME_LENGTH_MAX

ID_DIGITS = 8
CHECK_BYTES_MAX = len(CERTIFICATE) + NAME_LENGTH_MAX
RECORDS_MAX = 256
"""How many silences a node keeps, including those that are over."""
RECORDS_BYTES_MAX = RECORDS_MAX * 1024
"""Their encoded size in a push/pull."""


def encode_silence(silence: Silence, now: float) -> bytes:
    """Encode a silence. Its age is rounded down, so that no number of exchanges makes it end earlier."""
    return pack(
        {
            "AgeMs": max(int((now - silence.since) * 1000), 0),
            "Author": silence.author,
            **({"Check": silence.check} if silence.check else {}),
            "Ended": silence.is_ended,
            "ID": silence.id,
            "LengthMs": round(silence.length_s * 1000),
            "Member": silence.member,
            "Reason": silence.reason,
            "Restored": silence.is_restored,
            "Service": silence.service,
        }
    )


def decode_silence(encoded: bytes, now: float) -> Silence:
    """Decode a silence. Raises WireError."""
    fields = unpack_map(encoded)
    service = take_str(fields, b"Service", NAME_LENGTH_MAX)
    check = take_str(fields, b"Check", CHECK_BYTES_MAX)
    silence = Silence(
        member=take_name(fields, b"Member"),
        service=service,
        id=take_str(fields, b"ID", ID_DIGITS),
        reason=take_str(fields, b"Reason", REASON_BYTES_MAX),
        author=take_str(fields, b"Author", AUTHOR_BYTES_MAX),
        since=now - take_uint(fields, b"AgeMs", 63) / 1000,
        length_s=take_uint(fields, b"LengthMs", 63) / 1000,
        is_ended=take_bool(fields, b"Ended"),
        is_restored=take_bool(fields, b"Restored"),
        check=check if silence_alias(check) == service else "",  # A list must not misstate what is silenced.
    )
    has_selector = b"Member" in fields and b"Service" in fields  # A damaged key must not silence everything.
    if not (has_selector and silence.id.isascii() and silence.id.isalnum() and silence.length_s <= LENGTH_MAX_S):
        raise WireError(BAD_FIELD, "Silence")
    return silence
