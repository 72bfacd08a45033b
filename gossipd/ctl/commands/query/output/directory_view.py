"""`--output-dir`: writes the output of each member to a file of its own."""

from __future__ import annotations

import os
from contextlib import suppress
from errno import ELOOP

from gossipd.base.text import printable, to_bytes
from gossipd.client.operations.arrivals import Arrival
from gossipd.client.operations.query_summary import QuerySummary
from gossipd.ctl.commands.query.output.summary_text import range_rows
from gossipd.ctl.commands.query.views import View, explain_unknown, write_pieces
from gossipd.ctl.text.names import names_in_sentence
from gossipd.ctl.text.output import CommandFailed, Exit, warn_verbatim
from gossipd.files.links import resolve
from gossipd.files.writer import create_file, remove_file, rename_file

SUFFIX = ".out"
FILE_MODE = 0o600
FILE_NAME_BYTES_MAX = 255  # NAME_MAX of Linux
HASH_DIGITS = 32  # how much of its hash stands for the end of a name that is too long
STALE_CHARACTERS_MAX = 200  # where the list of files from earlier runs is cut off
PLAIN_BYTES = frozenset(b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789._-")


class DirectoryView(View):
    """Writes each output as it arrives, and prints only the summary."""

    def __init__(self, path: str, acks_requested: bool) -> None:
        """Create the directory if necessary. Raises CommandFailed if no file can be written there."""
        super().__init__()
        self._path = path
        self._acks_requested = acks_requested
        self._written: set[str] = set()  # the names of files
        self._unwritten: dict[str, list[str]] = {}  # the names of members, by the error
        self._temporary = os.path.join(path, f".gossipctl-{os.urandom(8).hex()}")
        try:
            if not os.path.lexists(path):
                resolve(path)  # This refuses another user's link.
                os.makedirs(path, exist_ok=True)
            self._write_temporary(b"\n")
            remove_file(self._temporary)
        except OSError as error:
            _remove(self._temporary)
            raise CommandFailed(Exit.ERROR, f"--output-dir: cannot write to {path}: {error.strerror}") from None

    def wants_outputs(self) -> bool:
        return True

    def add(self, arrival: Arrival) -> None:
        answer = arrival.answer
        if answer.ack:
            return
        try:
            self._store(answer.node, answer.payload or b"")
        except KeyboardInterrupt:  # the summary will list this member, so its file must exist
            _remove(self._temporary)
            self._store(answer.node, answer.payload or b"")
            raise

    def _store(self, member: str, output: bytes) -> None:
        """Replace the member's file, or record why that is not possible."""
        name = file_name(member)
        if name in self._written and not output:
            return  # an RPC client on the member has responded, and its scripts have nothing to add
        path = os.path.join(self._path, name)
        try:
            if os.path.islink(path):
                raise OSError(ELOOP, "the file is a symbolic link")
            # A new file inherits neither the permissions nor the other hard links of the one that it replaces.
            self._write_temporary(output)
            rename_file(self._temporary, path, sync=False)
            self._written.add(name)
        except OSError as error:
            _remove(self._temporary)
            self._unwritten.setdefault(error.strerror or str(error), []).append(member)

    def _write_temporary(self, data: bytes) -> None:
        create_file(self._temporary, data, FILE_MODE, sync=False)

    def finish(self, summary: QuerySummary, duration_ms: float) -> None:
        rows = range_rows(summary, self._acks_requested)
        if incomplete := {name for names in self._incomplete.values() for name in names}:
            rows["ok"] = [name for name in rows.get("ok", []) if name not in incomplete]
            rows["incomplete"] = list(incomplete)
            rows = {label: names for label, names in rows.items() if names}
        write_pieces([self.format_rows(rows)])
        explain_unknown(summary)
        for error, members in self._unwritten.items():
            names = names_in_sentence(members)
            warn_verbatim(printable(f"cannot write the output of {names} to {self._path}: {error}"))
        if files := self._stale_files():
            shown = names_in_sentence(files, STALE_CHARACTERS_MAX)
            warn_verbatim(printable(f"warning: {self._path} also has files that are not from this run: {shown}"))

    def exit_status(self) -> int:
        if self._unwritten:
            return Exit.ERROR
        # Unlike the other formats, a file has no mark where its beginning is missing.
        return Exit.PARTIAL if self._incomplete else Exit.OK

    def _stale_files(self) -> list[str]:
        """Return the files that could be mistaken for results of this run. A resumed run must not delete them."""
        try:
            return [name for name in os.listdir(self._path) if name.endswith(SUFFIX) and name not in self._written]
        except OSError:
            return []


def file_name(member: str) -> str:
    """Return the name of a member's file. It is neither a path, hidden nor an option, and no other member has it.

    If it would be too long, its end is replaced with "~" and the start of the SHA-256 of the member's name.
    """
    raw = to_bytes(member)
    name = "".join(chr(byte) if byte in PLAIN_BYTES else f"%{byte:02X}" for byte in raw)
    if name.startswith((".", "-")):
        name = f"%{raw[0]:02X}{name[1:]}"
    if len(name + SUFFIX) <= FILE_NAME_BYTES_MAX:
        return name + SUFFIX
    from hashlib import sha256

    end = f"~{sha256(raw).hexdigest()[:HASH_DIGITS]}{SUFFIX}"
    start = name[: FILE_NAME_BYTES_MAX - len(end)]
    if "%" in start[-2:]:  # the cut is inside an escape
        start = start.rpartition("%")[0]
    return start + end


def _remove(path: str) -> None:
    with suppress(OSError):  # it does not exist, or the error that led here is reported instead
        remove_file(path)
