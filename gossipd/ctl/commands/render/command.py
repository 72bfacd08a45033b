"""`gossipctl render`: generates a file from a template and the current member list.

`selection.py` selects the members, `rejections.py` finds those that the template or the --check command rejects, and
`empty_result_guard.py` refuses a text that has lost all its servers. In `gossipd/render/`, `template.py` renders the
text, `block.py` fits it between the administrator's own lines, and `managed_file.py` replaces the file safely.
`authorship.py` records who wrote which part of the file.
"""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from difflib import unified_diff
from functools import partial

from gossipd.base.text import printable
from gossipd.client.blocking import ClientError
from gossipd.ctl.cli.arguments import Arguments, UsageError
from gossipd.ctl.cli.render_part import rendered_part
from gossipd.ctl.text.names import names_by_reason
from gossipd.ctl.text.output import CommandFailed, Exit, warn, write_error
from gossipd.files.links import ForeignLink, resolve
from gossipd.files.writer import read_if_exists
from gossipd.model.rendering.generated_files import MARK
from gossipd.model.rendering.left_out import left_out_line
from gossipd.model.rendering.panic_threshold import KEEPS_FAILED_MEMBERS
from gossipd.render.block import Block, Parts
from gossipd.render.jinja_install import jinja2_install_command
from gossipd.render.managed_file import ManagedFile, Rejected, lock_directory

try:
    import jinja2  # noqa: F401
except ImportError:
    raise CommandFailed(Exit.ERROR, "render needs Jinja2:", jinja2_install_command()) from None
else:
    from gossipd.ctl.commands.render.authorship import Authorship
    from gossipd.ctl.commands.render.empty_result_guard import Safeguard
    from gossipd.ctl.commands.render.rejections import render_without_rejected, without, without_bad_values
    from gossipd.ctl.commands.render.selection import record_failures, select_members
    from gossipd.render.jinja_environment import Record, TemplateBug
    from gossipd.render.template import Template


def run(arguments: Arguments) -> int:
    """Update FILE from TEMPLATE, or with --diff show the difference, and return the exit status."""
    source = arguments.words[0]
    try:
        path = resolve(arguments.words[1].rstrip("/") or "/")
    except ForeignLink as error:
        raise ClientError(f"{arguments.words[1]} not updated: {error.strerror}") from None
    if os.path.realpath(source) == path or (path.endswith(".j2") and not source.endswith(".j2")):
        raise UsageError(f"{arguments.words[1]} is a template: name it first, then the file to write")
    if arguments.words[1] in ("", "-"):
        raise UsageError("render needs the name of a file; --diff shows the text without writing it")
    arguments.service()  # an invalid name is reported before anything is locked
    block = _block(arguments)
    for warning in arguments.shell_warnings():
        arguments.warn(warning)
    if arguments.flag("diff"):
        if arguments.texts("check"):
            warn("note: --diff does not run the --check command")
        _show_difference(arguments, path, block)
        return Exit.OK
    try:
        # Lock before fetching the members, so that an older list can never overwrite a newer one.
        with lock_directory(os.path.dirname(path), warn):
            _update_file(arguments, path, block)
    except (TemplateBug, Rejected, OSError) as error:
        raise ClientError(f"{path} not updated: {getattr(error, 'strerror', error)}") from None
    return Exit.OK


def _block(arguments: Arguments) -> Block | None:
    """Return the block that the options ask for, or None for the whole file. Raises UsageError."""
    if marker := arguments.text("marker"):
        if MARK not in marker or marker.splitlines() != [marker]:
            raise UsageError(f"option --marker: {marker!r} is not one line that has {MARK}, such as '; {MARK} members'")
        return Block(marker)
    return Block() if arguments.flag("block") else None


class _Draft:
    """The next version of a file that holds `before`. `text` is the template's output, without those `left_out`."""

    def __init__(self, arguments: Arguments, path: str, block: Block | None, before: bytes) -> None:
        """Fetch the members and render the text. Raises ClientError."""
        self._block = block
        self._parts = block.split(before) if block else Parts(b"", before, b"")
        self.records_path = path + (block.suffix if block else "")
        old_text = self._parts.block.decode(errors="replace")
        self.selection = select_members(arguments, self.records_path, old_text)
        members = self.selection.records
        if block:
            self._parts = block.split(before, [f"{member['host']}\t{member['name']}".encode() for member in members])
        self._template = Template(arguments.words[0], self._parts.own_words() if block else None)
        try:
            self.text, bad_values = without_bad_values(members, self._template.render)
        except TemplateBug as error:  # The template may need at least one member.
            raise TemplateBug("; ".join(filter(None, (str(error), self.selection.why_empty)))) from None
        self.safeguard = Safeguard(arguments, self._template, self.selection, self.records_path, old_text)
        self.authorship = Authorship(rendered_part(arguments, arguments.words[0], path), before)
        if not block:
            self.authorship.verify_whole(self.text.encode())
        elif before == self.text.encode():  # The file was rendered as a whole, and now becomes the block.
            self._parts = Parts(b"", before, b"")
        elif not self._parts.block:
            self.authorship.verify_new_block(self.text.encode(), self.safeguard)
        self.left_out = bad_values | dict.fromkeys(self.selection.misnamed, "not a host name")

    def content(self, text: str) -> bytes:
        """Return the content of the file for an output of the template."""
        return self._parts.with_block(self._block.wrap(text.encode())) if self._block else text.encode()

    def check(self, file: ManagedFile) -> bool:
        """Leave out the members that the check rejects, and return True if there are any. Raises ClientError."""
        members = without(self.selection.records, self.left_out)

        def render(some: list[Record], again: bool = False) -> str:
            text = self.text if some is members else self._template.render(some)
            file.check(self.content(text), again)
            return text

        self.text, rejected = render_without_rejected(members, render, partial(render, again=True))
        if rejected:
            self.safeguard.verify(self.text, rejected, by_check=True)
        self.left_out |= rejected
        return bool(rejected)

    def warn_of_gaps(self) -> None:
        """Say which members the text lacks, and why."""
        if self.selection.why_empty:
            warn(self.selection.why_empty)
        for names, count, reason in names_by_reason(dict(sorted(self.left_out.items()))):
            warn(f"{names} {'is' if count == 1 else 'are'} left out: {reason}")


def _show_difference(arguments: Arguments, path: str, block: Block | None) -> None:
    """Print a unified diff between the file at `path` and the newly rendered text."""
    before = b"" if path == os.devnull else read_if_exists(path) or b""
    draft = _Draft(arguments, path, block, before)
    try:
        draft.safeguard.verify(draft.text, draft.left_out)
        draft.warn_of_gaps()
    except Rejected as error:
        warn(f"without --diff, {path} would not be updated: {error}")
    old, new = (text.decode(errors="backslashreplace").splitlines(True) for text in (before, draft.content(draft.text)))
    sys.stdout.writelines(unified_diff(old, new, path, "new"))


def _update_file(arguments: Arguments, path: str, block: Block | None) -> None:
    """Render and check the text, replace the file at `path` if it differs, and record its members."""
    in_place = arguments.flag("in_place")
    merge = block.merge if block else None
    with ManagedFile(path, arguments.texts("check"), arguments.texts("reload"), warn, merge, in_place) as file:
        draft = _Draft(arguments, path, block, file.before or b"")
        draft.safeguard.verify(draft.text, draft.left_out)
        with _signals_as_interrupts():  # unchecked text must not stay installed if the process is terminated
            has_rejected = draft.check(file)
        draft.warn_of_gaps()
        content = draft.content(draft.text)
        saved_edit = "" if file.interrupted else draft.authorship.save_edit(content)
        if file.update(content):
            sys.stdout.write(f"{path}: written\n")
            for warning in draft.authorship.warnings():
                warn(f"warning: {warning}")
            if saved_edit:
                warn(f"the file had text that render did not write; that version is saved in {saved_edit}")
    try:
        draft.authorship.record(content)
    except OSError as error:
        warn(f"warning: cannot record what was written into {path}: {error.strerror}")
    if os.environ.get("SERF_EVENT") == "members":
        _report_to_daemon(draft, path, has_rejected)
    try:
        draft.safeguard.record(draft.text)
    except (Rejected, OSError) as error:  # Without the record, the safeguard is only less precise.
        warn(f"warning: cannot record which members the file lists: {error}")
    try:
        record_failures(draft.records_path, draft.selection.failures)
    except (Rejected, OSError) as error:
        raise ClientError(f"cannot record which members have failed: {error}") from None


def _report_to_daemon(draft: _Draft, path: str, has_rejected: bool) -> None:
    """Print the lines that the daemon which runs this handler turns into troubles."""
    write_error(draft.authorship.part.line())
    # The threshold may keep a member whose instance is not used, for example because it was drained.
    failed = (member["name"] for member in draft.selection.records if member["status"] == "failed")
    if kept := sum(name in draft.selection.failures for name in failed):
        write_error(f"{KEEPS_FAILED_MEMBERS} {printable(path)}, because they outnumber the live ones: {kept}\n")
    if draft.left_out:
        write_error(left_out_line(draft.left_out, by_check=has_rejected))


@contextmanager
def _signals_as_interrupts() -> Iterator[None]:
    """Make SIGHUP and SIGTERM raise KeyboardInterrupt inside the block, so that clean-up code runs."""
    before = {number: signal.signal(number, signal.default_int_handler) for number in (signal.SIGHUP, signal.SIGTERM)}
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)
