"""The size of a member's tags, computed without encoding them."""

from __future__ import annotations

from collections.abc import Mapping

from gossipd.base.text import to_bytes

TAGS_BYTES_MAX = 512  # memberlist's limit for a member's metadata


def encoded_size(tags: Mapping[str, str]) -> int:
    """Return the number of bytes that `tags` occupy in a member's metadata.

    The encoding is one marker byte and a map in the old MessagePack format, which has no one-byte string length.
    """
    sizes = [len(to_bytes(text)) for item in tags.items() for text in item]
    map_header = 1 if len(tags) < 16 else 3
    return 1 + map_header + sum(size + (1 if size < 32 else 3) for size in sizes)
