"""Who wrote what into a generated file, as `gossipctl render` records it and tells it to the daemon that runs it.

A part of a file is named by its marker, and the whole file by WHOLE. The hidden file `.FILE.written` has the source and
the digest of each part. It also has the file's modification time as its own, for a daemon that may read neither.
"""

from __future__ import annotations

import json
import re
from codecs import BOM_UTF8
from collections.abc import Mapping
from contextlib import suppress
from hashlib import sha256
from typing import NamedTuple

from gossipd.base.text import to_bytes

MARK = "{mark}"
DEFAULT_MARKER = f"# {MARK} gossipctl render"
WHOLE = ""
MARKER_ADVICE = f"give each its own block, with an option such as --marker '# {MARK} web'"

_PREFIX = "gossipctl: maintains "
_LINE = re.compile(re.escape(_PREFIX).encode() + rb"(\[.*\])")


class Written(NamedTuple):
    """The record of one part."""

    source: str  # The template, and the options that select the members.
    digest: str


class GeneratedPart(NamedTuple):
    """A part of a file that a command maintains."""

    path: str
    marker: str
    source: str

    def clashes_with(self, other: GeneratedPart) -> bool:
        """Return True if the two write different texts to the same place."""
        overlaps = WHOLE in (self.marker, other.marker) or is_same_marker(self.marker, other.marker)
        return self.path == other.path and overlaps and self.source != other.source

    def line(self) -> str:
        return f"{_PREFIX}{json.dumps(self)}\n"


def parts_in_output(output: bytes) -> list[GeneratedPart]:
    """Return the parts that the lines of render in a script's output name."""
    parts = []
    for text in _LINE.findall(output):
        with suppress(ValueError, TypeError, RecursionError):
            part = GeneratedPart(*json.loads(text))
            if b"\0" not in to_bytes("".join(part)):
                parts.append(part)
    return list(dict.fromkeys(parts))


def hidden_sibling(path: str, suffix: str) -> str:
    """Return the path of the hidden file `.FILE.SUFFIX` in the same directory as `path`."""
    directory, slash, name = path.rpartition("/")
    return f"{directory}{slash}.{name}.{suffix}"


def record_path(path: str) -> str:
    return hidden_sibling(path, "written")


def encode_record(record: Mapping[str, Written]) -> bytes:
    entries = {marker: {"source": part.source, "sha256": part.digest} for marker, part in record.items()}
    return json.dumps(entries, indent=2, sort_keys=True).encode() + b"\n"


def decode_record(data: bytes) -> dict[str, Written]:
    """Return the record of each part by its marker. A damaged record is empty."""
    with suppress(ValueError, TypeError, LookupError, AttributeError, RecursionError):
        return {marker: Written(str(part["source"]), str(part["sha256"])) for marker, part in json.loads(data).items()}
    return {}


def part_digest(content: bytes, marker: str) -> str:
    """Return the digest of a part of a file, whatever its line endings, or "" if the file lacks that part."""
    content = content.removeprefix(BOM_UTF8).replace(b"\r\n", b"\n")
    if marker != WHOLE:
        lines = content.splitlines()
        begins, ends = (positions(lines, line) for line in marker_lines(marker))
        if not (begins and ends):
            return ""
        content = b"\n".join(lines[begins[0] + 1 : ends[-1]])
    return sha256(content).hexdigest()


def marker_lines(marker: str) -> tuple[bytes, bytes]:
    """Return the first and the last line of a block."""
    return to_bytes(marker.replace(MARK, "BEGIN")), to_bytes(marker.replace(MARK, "END"))


def is_same_marker(one: str, other: str) -> bool:
    return "".join(one.split()) == "".join(other.split())


def positions(lines: list[bytes], marker_line: bytes) -> list[int]:
    """Return the indices of the lines that equal `marker_line`, whatever an editor has done to their white space."""
    wanted = b"".join(marker_line.split())
    return [number for number, line in enumerate(lines) if b"".join(line.split()) == wanted]
