"""Lossless conversion between bytes and text, and the width of text on a terminal.

Names, tags and payloads are arbitrary bytes on the wire. As text, bytes that are not valid UTF-8 become lone surrogates
(`surrogateescape`), so converting back restores the original bytes.
"""


def to_bytes(text: str) -> bytes:
    """Encode `text` as UTF-8, turning lone surrogates back into the bytes that they stand for."""
    return text.encode("utf-8", "surrogateescape")


def to_text(raw: bytes) -> str:
    """Decode `raw` as UTF-8, keeping invalid bytes as lone surrogates."""
    return raw.decode("utf-8", "surrogateescape")


def display_width(text: str) -> int:
    """Return the number of terminal columns that `text` occupies."""
    if text.isascii():
        return len(text)
    from unicodedata import combining, east_asian_width

    return sum(2 if east_asian_width(character) in "WF" else 1 for character in text if not combining(character))
