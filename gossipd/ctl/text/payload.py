"""Formats the binary payloads of events and queries as JSON or text."""

from __future__ import annotations

from binascii import b2a_base64

from gossipd.base.text import printable, to_text


def payload_json(payload: bytes | None) -> dict[str, str | None]:
    """Return the JSON fields for a payload: "payload" if it is UTF-8, otherwise "payload_base64".

    The unused field is null. Both are null if `payload` is None.
    """
    if payload is None:
        return {"payload": None, "payload_base64": None}
    try:
        return {"payload": payload.decode(), "payload_base64": None}
    except UnicodeDecodeError:
        return {"payload": None, "payload_base64": b2a_base64(payload, newline=False).decode()}


def payload_lines(payload: bytes | None) -> list[str]:
    """Split a payload into at least one printable line. Tabs are kept, and a final newline is dropped."""
    text = to_text(payload or b"").removesuffix("\n")
    return ["\t".join(map(printable, line.split("\t"))) for line in text.split("\n")]
