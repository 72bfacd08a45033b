"""Keeps the record of who wrote what into a file, and uses it to catch a wrong or missing --block or --marker."""

from __future__ import annotations

import os
import stat
from contextlib import suppress
from shlex import quote

from gossipd.base.text import to_text
from gossipd.ctl.commands.render.empty_result_guard import MEMBERS_SUFFIX, Safeguard, read_members, servers_in
from gossipd.files.writer import PRIVATE_MODE, permissions_of, read_if_exists, recreate_file
from gossipd.model.rendering.generated_files import (
    DEFAULT_MARKER,
    MARK,
    MARKER_ADVICE,
    WHOLE,
    GeneratedPart,
    Written,
    decode_record,
    encode_record,
    hidden_sibling,
    is_same_marker,
    marker_lines,
    part_digest,
    record_path,
)
from gossipd.render.block import Block
from gossipd.render.managed_file import NEW_FILE_MODE, Rejected, create_copy


class Authorship:
    """The record of a file that holds `before`, as a run that writes `part` sees it."""

    def __init__(self, part: GeneratedPart, before: bytes) -> None:
        self.part = part
        self._before = before
        self._path = record_path(part.path)
        self._record: dict[str, Written] = {}
        self._abandoned: set[str] = set()  # the members that stay outside a new block
        with suppress(OSError):
            self._record = decode_record(read_if_exists(self._path) or b"")

    def verify_whole(self, text: bytes) -> None:
        """Raise Rejected if `text` would replace a file of which render manages only a block."""
        for marker in self._blocks():
            if not Block(marker).is_in(text):
                raise Rejected(
                    f"it has a managed block: add {_option(marker)}, "
                    "or remove the marker lines to replace the whole file"
                )

    def verify_new_block(self, text: bytes, safeguard: Safeguard) -> None:
        """Raise Rejected if a new block with `text` would repeat what render has written elsewhere in the file."""
        begin, end = map(to_text, marker_lines(self.part.marker))
        self._abandoned = self._listed_by_whole(text, safeguard)
        if self._abandoned & safeguard.servers(to_text(text)):
            raise Rejected(
                "it was rendered as a whole, so a new block would list the members twice: "
                f"put the lines {begin!r} and {end!r} around the generated lines"
            )
        if self.part.marker == DEFAULT_MARKER and (twins := self._twins()):
            raise Rejected(
                f"this template already has a block in it: add {_option(twins[0])}, "
                f"or for a second block, add the lines {begin!r} and {end!r}"
            )

    def warnings(self) -> list[str]:
        """Return what may be a mistake, but may also be a deliberate change of the command."""
        if self.part.marker == WHOLE:
            return []
        if self._abandoned:
            return ["the file was rendered as a whole, and the members outside the new block are no longer updated"]
        if not Block(self.part.marker).is_in(self._before):
            return [f"this template already has a block in the file, with {_option(twin)}" for twin in self._twins()]
        last = self._record.get(self.part.marker)
        if last and last.source != self.part.source:
            return [f"the block was last written from {last.source}; to keep both, {MARKER_ADVICE}"]
        return []

    def save_edit(self, content: bytes) -> str:
        """If `content` would undo another program's change, save a copy and return its path. Raises OSError."""
        marker = self.part.marker
        known = [written.digest for other, written in self._record.items() if marker in (other, WHOLE)]
        present = part_digest(self._before, marker) if self._before else ""
        if not known or present in ("", *known, part_digest(content, marker)):
            return ""
        copy = hidden_sibling(self.part.path, "edited")
        create_copy(copy, self._before, self.part.path)
        return copy

    def record(self, content: bytes) -> None:
        """Record that this run has written `content`. Raises OSError."""
        path, marker, source = self.part
        record = {
            other: written
            for other, written in self._record.items()
            if other != WHOLE and not is_same_marker(other, marker) and Block(other).is_in(content)
        }
        record[marker] = Written(source, part_digest(content, marker))
        permissions = permissions_of(path)
        if permissions is None:  # The --reload command has moved the file.
            return
        modified_ns = os.stat(path).st_mtime_ns
        if record == self._record and os.stat(self._path).st_mtime_ns == modified_ns:
            return
        # A digest would help to guess a password in the file, so only the file's readers may see it.
        is_public = permissions.mode & stat.S_IROTH

        def prepare(descriptor: int) -> None:
            with suppress(PermissionError):  # Some file systems have neither.
                if is_public:
                    os.fchmod(descriptor, NEW_FILE_MODE)
                os.utime(descriptor, ns=(modified_ns, modified_ns))

        recreate_file(self._path, encode_record(record), PRIVATE_MODE if is_public else permissions, prepare)

    def _listed_by_whole(self, text: bytes, safeguard: Safeguard) -> set[str]:
        """Return the members that the file lists because it was rendered as a whole.

        After an edit, or if a record is missing, only the lines that the new `text` has too count.
        """
        whole = self._record.get(WHOLE)
        has_members_record = self._has_members_record(DEFAULT_MARKER)  # Earlier versions recorded nothing else.
        if not whole and (self._record or self._blocks() or not has_members_record):
            return set()
        lines = self._before.splitlines()
        if not (whole and has_members_record) or whole.digest != part_digest(self._before, WHOLE):
            lines = sorted(set(lines) & set(text.splitlines()))
        former = read_members(hidden_sibling(self.part.path, MEMBERS_SUFFIX))
        generated = to_text(b"\n".join(lines))
        return set(servers_in(generated, "", former)) if former else safeguard.servers(generated)

    def _blocks(self) -> list[str]:
        """Return the markers of render's blocks in the file. Without a record, their other hidden files reveal them."""
        lines = self._before.decode("utf-8-sig", "replace").splitlines()
        guessed = filter(self._has_members_record, (line.replace("BEGIN", MARK) for line in lines if "BEGIN" in line))
        markers = dict.fromkeys((DEFAULT_MARKER, *self._record, *guessed))
        return [marker for marker in markers if marker != WHOLE and Block(marker).is_in(self._before)]

    def _twins(self) -> list[str]:
        """Return the markers of the blocks in the file that have this run's source."""
        same = {marker for marker, written in self._record.items() if written.source == self.part.source}
        return [marker for marker in self._blocks() if marker in same]

    def _has_members_record(self, marker: str) -> bool:
        return os.path.exists(hidden_sibling(self.part.path + Block(marker).suffix, MEMBERS_SUFFIX))


def _option(marker: str) -> str:
    return "--block" if marker == DEFAULT_MARKER else f"--marker {quote(marker)}"
