"""The part of a file between two marker lines, which `gossipctl render --block` manages. All other bytes are kept."""

from __future__ import annotations

import re
from codecs import BOM_UTF8
from collections.abc import Collection
from hashlib import sha256
from typing import NamedTuple

from gossipd.model.rendering.generated_files import DEFAULT_MARKER, marker_lines, positions
from gossipd.render.managed_file import Rejected

# Earlier `hosts` recipes marked each of their lines, or wrote the whole file with this heading.
_EARLIER_SUFFIX = b"# by gossipctl render"
_EARLIER_HEADING = b"# written by gossipctl render: change /etc/gossipd/hosts.j2"


class Parts(NamedTuple):
    """A file's content, divided at its block. `block` includes the marker lines, and is empty if there is none yet."""

    before: bytes
    block: bytes
    after: bytes

    def with_block(self, block: bytes) -> bytes:
        """Return the file's content with another block."""
        lacks_newline = block and self.before.removeprefix(BOM_UTF8) and not self.before.endswith(b"\n")
        return self.before + (b"\n" if lacks_newline else b"") + block + self.after

    def own_words(self) -> frozenset[str]:
        """Return the words outside the block and outside # comments, in lower case and without dots at their ends."""
        text = (self.before + self.after).decode("utf-8-sig", "replace")
        return frozenset(word.strip(".") for word in re.sub("#.*", "", text).lower().split())


class Block:
    """Finds and builds the block whose first and last lines are `marker`, with BEGIN and END in place of {mark}."""

    def __init__(self, marker: str = DEFAULT_MARKER) -> None:
        self._begin, self._end = marker_lines(marker)
        self._is_default = marker == DEFAULT_MARKER
        # The names of the hidden files have this suffix, so that each block of a file has its own records.
        self.suffix = "" if self._is_default else f".{sha256(self._begin).hexdigest()[:8]}"

    def is_in(self, content: bytes) -> bool:
        """Return True if `content` has one of the marker lines."""
        lines = content.removeprefix(BOM_UTF8).splitlines()
        return bool(positions(lines, self._begin) or positions(lines, self._end))

    def split(self, content: bytes, member_lines: Collection[bytes] = ()) -> Parts:
        """Divide a file's content. Raises Rejected unless it is clear where the block is.

        The lines of an earlier `hosts` recipe belong to the block. Below its heading, those are the `member_lines`.
        """
        if b"\0" in content:
            raise Rejected("it has NUL bytes, so it is damaged or is UTF-16 text")
        bom = BOM_UTF8 if content.startswith(BOM_UTF8) else b""
        lines = content.removeprefix(bom).splitlines(keepends=True)
        begins = positions(lines, self._begin)
        ends = positions(lines, self._end)
        inside: set[int] = set()
        if len(begins) == len(ends) == 1 and begins < ends:
            inside.update(range(begins[0], ends[0] + 1))
        elif begins or ends:
            begin, end = (marker.decode(errors="replace") for marker in (self._begin, self._end))
            raise Rejected(f"line {max(begins + ends) + 1}: there must be one line {begin!r}, and below it one {end!r}")
        if self._is_default:
            unmarked = {_EARLIER_HEADING, *member_lines} if content.startswith(_EARLIER_HEADING) else set()
            for number, line in enumerate(map(bytes.rstrip, lines)):
                if line.endswith(_EARLIER_SUFFIX) or line in unmarked:
                    inside.add(number)
        position = max(begins or inside, default=len(lines))
        return Parts(
            bom + b"".join(line for number, line in enumerate(lines) if number < position and number not in inside),
            b"".join(lines[number] for number in sorted(inside)),
            b"".join(line for number, line in enumerate(lines) if number > position and number not in inside),
        )

    def wrap(self, text: bytes) -> bytes:
        """Return the block for a rendered text. Raises Rejected if the next run could not read it back."""
        if self.is_in(text) or b"\0" in text:
            raise Rejected("the template's output has a marker line or a NUL byte; render adds the markers itself")
        if _EARLIER_SUFFIX + b"\n" in text:
            raise Rejected(
                "the template is that of the earlier hosts recipe, which writes the whole file: copy it again"
            )
        newline = b"\n" if text and not text.endswith(b"\n") else b""
        return self._begin + b"\n" + text + newline + self._end + b"\n"

    def merge(self, wanted: bytes, present: bytes) -> bytes:
        """Return the `present` content with the block of `wanted`. Raises Rejected."""
        return self.split(present).with_block(self.split(wanted).block)
