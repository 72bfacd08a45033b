"""Payloads as JSON and as text."""

from __future__ import annotations

import pytest

from gossipd.ctl.text.payload import payload_json, payload_lines


@pytest.mark.parametrize(
    ("payload", "text", "encoded", "lines"),
    [
        (None, None, None, [""]),
        (b"", "", None, [""]),
        (b"\na\tb\r\n\n", "\na\tb\r\n\n", None, ["", "a\tb\\x0d", ""]),
        (b"\xff", None, "/w==", ["\\xff"]),
    ],
)
def test_json_has_the_exact_payload_and_text_has_printable_lines(payload, text, encoded, lines):
    assert payload_json(payload) == {"payload": text, "payload_base64": encoded}
    assert payload_lines(payload) == lines
