"""gossipctl render: a file that follows the members, made from a template and the whole list."""

from __future__ import annotations

import json
import os
import re
import signal
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from time import time

from gossipd.client.blocking import ClientError, ConnectionLost, Member
from gossipd.ctl.arguments import Arguments, UsageError
from gossipd.ctl.commands.members import find_bad_expression, member_json
from gossipd.ctl.commands.render.managed_file import ManagedFile, Refused, beside, locked, read, replace_own
from gossipd.ctl.connection import connect
from gossipd.ctl.output import Exit, json_line, warn
from gossipd.panic_threshold import Failure, serving_members, without_displaced


def _how_to_install() -> str:
    if os.path.exists(os.path.join(sys.prefix, "pipx_metadata.json")) or "/pipx/venvs/" in sys.prefix:
        return f"pipx inject {os.path.basename(sys.prefix)} jinja2"
    return "apt install python3-jinja2" if sys.prefix == sys.base_prefix else f"{sys.prefix}/bin/pip install jinja2"


try:
    import jinja2  # noqa: F401
except ImportError:
    raise ClientError(f"render needs Jinja2: {_how_to_install()}") from None
else:
    from gossipd.ctl.commands.render.template import Mistake, Record, Template

HOST_NAME = re.compile(r"[\w.-]+", re.ASCII)  # with others, HAProxy refuses the whole file
FAILURES = "failed"  # the ending of the hidden file that remembers which failed members are in the file

Make = Callable[[list[Record]], str]
"""Makes the text for these members. Raises Refused."""


def run(arguments: Arguments) -> int:
    source, path = arguments.words[0], os.path.realpath(arguments.words[1])
    if os.path.realpath(source) == path or (path.endswith(".j2") and not source.endswith(".j2")):
        raise UsageError(f"{arguments.words[1]} is a template: name it first, then the file to write")
    if arguments.words[1] == "-":
        raise UsageError("render needs the name of a file; --diff shows the text without writing it")
    if arguments.flag("diff"):
        _show_difference(arguments, Template(source), path)
        return Exit.OK
    try:
        with locked(os.path.dirname(path)):  # before the list is read, so that no older one is written later
            _update(arguments, Template(source), path)
    except (Mistake, Refused, OSError) as error:
        raise ClientError(f"{path} stays as it is: {getattr(error, 'strerror', error)}") from None
    return Exit.OK


def _show_difference(arguments: Arguments, template: Template, path: str) -> None:
    from difflib import unified_diff

    before = (read(path) or b"").decode(errors="backslashreplace")
    after = text_for(_members(arguments, path)[0], template.fill_in)
    sys.stdout.writelines(unified_diff(before.splitlines(True), after.splitlines(True), path, "new"))


def _update(arguments: Arguments, template: Template, path: str) -> None:
    def checked(members: list[Record]) -> str:
        text = template.fill_in(members)
        file.check(text.encode())
        return text

    with ManagedFile(path, arguments.text("check"), arguments.text("reload")) as file:
        members, failures = _members(arguments, path)
        with _signals_interrupt():  # a text that is being checked must not stay
            text = text_for(members, checked)
        if file.update(text.encode()):
            sys.stdout.write(f"{path}: written\n")
    try:
        replace_own(beside(path, FAILURES), json.dumps(failures).encode() if failures else None)
    except (Refused, OSError) as error:
        raise ClientError(f"cannot record which members have failed: {error}") from None


@contextmanager
def _signals_interrupt() -> Iterator[None]:
    """Meanwhile, SIGHUP and SIGTERM raise KeyboardInterrupt."""
    before = {number: signal.signal(number, signal.default_int_handler) for number in (signal.SIGHUP, signal.SIGTERM)}
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)


# --- the members of a file


def _members(arguments: Arguments, path: str) -> tuple[list[Record], dict[str, Failure]]:
    """The members for the template, and what to remember for the next run. Raises ClientError or UsageError."""
    selected, everyone = _ask(arguments)
    if arguments.flag("failed"):
        chosen, failures = without_displaced(selected, everyone), dict[str, Failure]()
    else:
        before = _read_failures(beside(path, FAILURES))
        chosen, failures = serving_members(selected, everyone, before, time(), _named_in(path, selected))
    if arguments.warnings and not selected:
        raise UsageError("no member matches --tag, which looks like a list")
    if arguments.texts("tag") and not chosen:
        warn("no member matches --tag")
    for member in chosen:
        if not HOST_NAME.fullmatch(member.name):
            warn(f"{member.name} is left out: not a host name")
    # through JSON, as a tag may have bytes that are not UTF-8: those would fit into no file
    records = [json.loads(json_line(member_json(member))) for member in chosen if HOST_NAME.fullmatch(member.name)]
    return records, failures


def _ask(arguments: Arguments) -> tuple[list[Member], list[Member]]:
    """The members that match, and all of them."""
    tags = arguments.tag_filters()
    with connect(arguments) as client:
        try:
            selected = client.members(tags=tags, unlisted=True)
        except ConnectionLost:
            find_bad_expression([*tags.values()])
            raise
        everyone = client.members() if tags and any(one.status == "failed" for one in selected) else selected
        until = client.stats().get("gossipd", {}).get("files_wait_until")
    if until:
        raise ClientError(f"this node has lost its cluster, or not found it yet: files stay as they are until {until}")
    return selected, everyone


def _named_in(path: str, members: list[Member]) -> set[str]:
    """The failed members whose name or host is a word of the file."""
    failed = [member for member in members if member.status == "failed"]
    text = (read(path) or b"").decode(errors="replace") if failed else ""
    words = {*HOST_NAME.findall(text), *re.findall(r"[0-9a-f:]+", text)}
    return {member.name for member in failed if member.name in words or member.host in words}


def _read_failures(path: str) -> dict[str, Failure]:
    try:
        return {
            name: Failure(*(None if moment is None else float(moment) for moment in moments))
            for name, moments in json.loads(read(path) or b"{}").items()
        }
    except (ValueError, TypeError, AttributeError, RecursionError):
        warn(f"{path} is damaged, and ignored")
        return {}


# --- members that the template or the check refuses


def text_for(members: list[Record], make: Make) -> str:
    """What `make` makes of the members, without those that it refuses: none can keep the others out. Raises Refused."""
    try:
        return make(members)
    except Refused as error:
        refusal = error
    half = len(members) // 2
    samples = [members[:half], members[half:], members[:1], members[-1:]]
    if all(_refusal(sample, make) for sample in [*filter(None, samples), []]):
        raise refusal  # the members are not at fault
    left_out = _misfits(members, make, backwards=False)
    if half < len(left_out) < len(members):  # perhaps one of the first conflicts with all others
        left_out = min(left_out, _misfits(members, make, backwards=True), key=len)
    remaining = len(members) - len(left_out)
    if not remaining:
        raise refusal
    if remaining <= len(left_out):
        # members that are fine alone, but not together, show a mistake in the template, such as a missing comma
        conflicting = sum(not _refusal([member], make) for member in members if member["name"] in left_out)
        if conflicting >= remaining:
            raise refusal
    for name, why in left_out.items():
        warn(f"{name} is left out: {why}")
    return make([member for member in members if member["name"] not in left_out])


def _misfits(members: list[Record], make: Make, backwards: bool) -> dict[str, str]:
    """Why each member is refused beside those before it. By halves: one bad member of a thousand costs 20 attempts."""
    accepted: list[Record] = []
    misfits: dict[str, str] = {}

    def add(part: list[Record]) -> None:
        together = part + accepted if backwards else accepted + part
        why = _refusal(together, make)
        if not why:
            accepted[:] = together
        elif len(part) == 1:
            misfits[part[0]["name"]] = why
        else:
            halves = [part[: len(part) // 2], part[len(part) // 2 :]]
            for half in reversed(halves) if backwards else halves:
                add(half)

    add(members)
    return misfits


def _refusal(members: list[Record], make: Make) -> str:
    """Why `make` refuses these members; "" if it does not."""
    try:
        make(members)
    except Refused as error:
        return str(error)
    return ""
