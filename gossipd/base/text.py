"""Small functions for text: lossless conversion from bytes, escaping, width on a terminal, counts and durations.

Names, tags and payloads are arbitrary bytes on the wire. As text, bytes that are not valid UTF-8 become lone surrogates
(`surrogateescape`), so converting back restores the original bytes.
"""

import sys
from time import gmtime, strftime

LOCALE_ERROR = "is not ASCII, and this locale would garble it: set PYTHONUTF8=1, or use a UTF-8 locale"


def to_bytes(text: str) -> bytes:
    """Encode `text` as UTF-8, turning lone surrogates back into the bytes that they stand for."""
    return text.encode("utf-8", "surrogateescape")


def to_text(raw: bytes) -> str:
    """Decode `raw` as UTF-8, keeping invalid bytes as lone surrogates."""
    return raw.decode("utf-8", "surrogateescape")


def is_garbled_by_locale(value: object) -> bool:
    """Return True if the operating system would not exchange the text in `value` as UTF-8.

    The launchers in packaging/bin choose Python's UTF-8 mode, but those of pip cannot.
    """
    return sys.getfilesystemencoding() != "utf-8" and not str(value).isascii()


def display_width(text: str) -> int:
    """Return the number of terminal columns that `text` occupies."""
    if text.isascii():
        return len(text)
    from unicodedata import combining, east_asian_width

    return sum(2 if east_asian_width(character) in "WF" else 1 for character in text if not combining(character))


def printable(text: str) -> str:
    """Return `text` with backslash escapes for invalid bytes and for characters that a terminal might interpret."""
    if text.isprintable():
        return text
    return "".join(character if character.isprintable() else _escape(character) for character in text)


def _escape(character: str) -> str:
    """Return the Python-style backslash escape for `character`."""
    code = ord(character)
    if 0xDC80 <= code <= 0xDCFF:
        return f"\\x{code - 0xDC00:02x}"  # a byte that is not UTF-8
    if code < 0x100:
        return f"\\x{code:02x}"
    if code < 0x10000:
        return f"\\u{code:04x}"
    return f"\\U{code:08x}"


def pluralize(count: int, noun: str) -> str:
    """Return the count followed by the noun in its regular plural if needed: "1 member", "2 members"."""
    return f"{count} {noun}" if count == 1 else f"{count} {noun}s"


def format_duration(seconds: float) -> str:
    """Format a duration with at most two units: 42s, 3m10s, 5h2m, 12d4h. A negative duration becomes 0s."""
    total_s = max(int(seconds), 0)
    for unit, unit_s, subunit, subunit_s in (("d", 86400, "h", 3600), ("h", 3600, "m", 60), ("m", 60, "s", 1)):
        if total_s >= unit_s:
            units = total_s // unit_s
            subunits = total_s % unit_s // subunit_s
            return f"{units}{unit}{subunits}{subunit}" if subunits else f"{units}{unit}"
    return f"{total_s}s"


def format_age(seconds: float, may_be_older: bool) -> str:
    """Format how long something has been so, as a lower bound if its start is not known."""
    return ("at least " if may_be_older else "") + format_duration(seconds)


def rfc3339(moment: float) -> str:
    """Format the Unix time `moment` as an RFC 3339 timestamp in UTC, with milliseconds."""
    seconds, milliseconds = divmod(int(moment * 1000), 1000)
    return f"{strftime('%Y-%m-%dT%H:%M:%S', gmtime(seconds))}.{milliseconds:03d}Z"
