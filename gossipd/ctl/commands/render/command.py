"""`gossipctl render`: generates a file from a template and the current member list.

`selection.py` selects the members, and `rejections.py` finds those that the template or the --check command rejects.
In `gossipd/render/`, `template.py` renders the text, and `managed_file.py` replaces the file safely.
"""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager

from gossipd.client.blocking import ClientError
from gossipd.ctl.cli.arguments import Arguments, UsageError
from gossipd.ctl.commands.render.service import (
    describe_unknown,
    endangered_servers,
    providers_of,
    record_service,
)
from gossipd.ctl.text.names import names_by_reason
from gossipd.ctl.text.output import CommandFailed, Exit, warn, write_error
from gossipd.model.panic_threshold import KEEPS_FAILED_MEMBERS
from gossipd.render.jinja_install import jinja2_install_command
from gossipd.render.managed_file import (
    ManagedFile,
    Rejected,
    lock_directory,
    read_if_exists,
)
from gossipd.text import printable

try:
    import jinja2  # noqa: F401
except ImportError:
    raise CommandFailed(Exit.ERROR, "render needs Jinja2:", jinja2_install_command()) from None
else:
    from gossipd.ctl.commands.render.rejections import Renderer, render_without_rejected
    from gossipd.ctl.commands.render.selection import (
        Selection,
        members_in_text,
        read_text,
        record_failures,
        select_members,
    )
    from gossipd.render.template import Record, Template, TemplateBug


def run(arguments: Arguments) -> int:
    """Update FILE from TEMPLATE, or with --diff show the difference, and return the exit status."""
    source = arguments.words[0]
    path = os.path.realpath(arguments.words[1])
    if os.path.realpath(source) == path or (path.endswith(".j2") and not source.endswith(".j2")):
        raise UsageError(f"{arguments.words[1]} is a template: name it first, then the file to write")
    if arguments.words[1] == "-":
        raise UsageError("render needs the name of a file; --diff shows the text without writing it")
    arguments.service()  # an invalid name is reported before anything is locked
    if arguments.flag("diff"):
        _show_difference(arguments, Template(source), path)
        return Exit.OK
    try:
        # Lock before fetching the members, so that an older list can never overwrite a newer one.
        with lock_directory(os.path.dirname(path), warn):
            _update_file(arguments, Template(source), path)
    except (TemplateBug, Rejected, OSError) as error:
        raise ClientError(f"{path} not updated: {getattr(error, 'strerror', error)}") from None
    return Exit.OK


def _show_difference(arguments: Arguments, template: Template, path: str) -> None:
    """Print a unified diff between the file at `path` and the newly rendered text."""
    from difflib import unified_diff

    before = (read_if_exists(path) or b"").decode(errors="backslashreplace")
    selection = select_members(arguments, path)
    try:
        _guard_against_unknown_service(arguments.service(), selection, template, path)
    except Rejected as error:
        warn(f"without --diff, {path} would not be updated: {error}")
    after = _render(selection, template.render)
    sys.stdout.writelines(unified_diff(before.splitlines(True), after.splitlines(True), path, "new"))


def _update_file(arguments: Arguments, template: Template, path: str) -> None:
    """Render and check the text, replace the file at `path` if it differs, and record the failed members."""

    def render_and_check(members: list[Record]) -> str:
        text = template.render(members)
        file.check(text.encode())
        return text

    for warning in arguments.shell_warnings():
        warn(f"warning: {warning}")
    with ManagedFile(path, arguments.text("check"), arguments.text("reload"), warn) as file:
        selection = select_members(arguments, path)
        _guard_against_unknown_service(arguments.service(), selection, template, path)
        with _signals_as_interrupts():  # unchecked text must not stay installed if the process is terminated
            text = _render(selection, render_and_check)
        if file.update(text.encode()):
            sys.stdout.write(f"{path}: written\n")
    # The threshold may keep a member whose instance is not used, for example because it was drained.
    kept = sum(member["name"] in selection.failures for member in selection.records)
    if kept and os.environ.get("SERF_EVENT") == "members":  # the daemon that runs this handler reports it as a trouble
        write_error(f"{KEEPS_FAILED_MEMBERS} {printable(path)}, because they outnumber the live ones: {kept}\n")
    try:
        record_failures(path, selection.failures)
    except (Rejected, OSError) as error:
        raise ClientError(f"cannot record which members have failed: {error}") from None
    try:
        record_service(path, arguments.service() if selection.records else "")
    except (Rejected, OSError) as error:
        raise ClientError(f"cannot record which service the file lists: {error}") from None


def _render(selection: Selection, render: Renderer) -> str:
    """Return the text for the selected members, with a warning about each one that has to be left out."""
    _warn_of_left_out(dict.fromkeys(selection.misnamed, "not a host name"))
    text, rejected = render_without_rejected(selection.records, render)
    _warn_of_left_out(rejected)
    return text


def _warn_of_left_out(reasons: Mapping[str, str]) -> None:
    for names, count, reason in names_by_reason(reasons):
        warn(f"{names} {'is' if count == 1 else 'are'} left out: {reason}")


def _guard_against_unknown_service(service: str, selection: Selection, template: Template, path: str) -> None:
    """If no member has `service`, warn, or raise Rejected if the file would lose other servers. "" is no service."""
    if not service or providers_of(service, selection.everyone):
        return
    unknown = describe_unknown(service, selection.everyone)
    try:
        staying = members_in_text(template.render([]), selection.everyone)
    except Rejected as error:  # the template needs at least one member
        raise Rejected(f"{error}; {unknown}") from None
    disappearing = members_in_text(read_text(path), selection.everyone) - staying
    if servers := endangered_servers(service, path, disappearing):
        raise Rejected(f"it would lose {servers} (to allow that, empty it first), because {unknown}")
    warn(unknown)


@contextmanager
def _signals_as_interrupts() -> Iterator[None]:
    """Make SIGHUP and SIGTERM raise KeyboardInterrupt inside the block, so that clean-up code runs."""
    before = {number: signal.signal(number, signal.default_int_handler) for number in (signal.SIGHUP, signal.SIGTERM)}
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)
