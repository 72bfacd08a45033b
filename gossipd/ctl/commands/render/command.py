"""`gossipctl render`: generates a file from a template and the current member list.

This module selects the members, and leaves out those that the template or the --check command rejects, so that one bad
member cannot block updates for the others. `template.py` renders the text, and `managed_file.py` replaces the file
safely.
"""

from __future__ import annotations

import json
import os
import re
import signal
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from time import sleep, time
from typing import NamedTuple

from gossipd.client.blocking import Client, ClientError, ConnectionLost, Member
from gossipd.ctl.cli.arguments import Arguments, UsageError
from gossipd.ctl.commands.members.command import check_expressions, member_json
from gossipd.ctl.commands.render.service import (
    all_instances,
    describe_unknown,
    endangered_servers,
    providers_of,
    record_service,
    undrained_providers,
    used_instances,
)
from gossipd.ctl.connection import connect
from gossipd.ctl.text.names import names_by_reason
from gossipd.ctl.text.output import Exit, json_line, warn, write_error
from gossipd.ctl.text.services import instance_json
from gossipd.model.panic_threshold import KEEPS_FAILED_MEMBERS, Failure, serving_members, without_left_or_displaced
from gossipd.render.jinja_install import jinja2_install_command
from gossipd.render.managed_file import (
    ManagedFile,
    Rejected,
    hidden_sibling,
    lock_directory,
    read_if_exists,
    replace_state_file,
)
from gossipd.text import printable

MERGE_POLL_S = 0.1
MERGE_POLLS_MAX = 100
"""While the daemon merges a peer's list, it is asked again at that interval, at most this many times."""
FETCHES_MAX = 3
"""The most times that the list is fetched. It is fetched again if the number of members has changed meanwhile."""

try:
    import jinja2  # noqa: F401
except ImportError:
    raise ClientError(f"render needs Jinja2: {jinja2_install_command()}") from None
else:
    from gossipd.render.template import Record, Template, TemplateBug

# Members with any other name are left out, because HAProxy would reject the whole file.
HOST_NAME = re.compile(r"[\w.-]+", re.ASCII)

# The suffix of the hidden file that records, between runs, which failed members are still in the generated file.
FAILURES_SUFFIX = "failed"

# A function that returns the file's text for the given members, or raises Rejected.
Renderer = Callable[[list[Record]], str]


class Selection(NamedTuple):
    """The members for one version of the file."""

    records: list[Record]  # what the template gets as `members`
    failures: dict[str, Failure]  # to be recorded for the next run
    everyone: list[Member]  # as from `_fetch_members`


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
    selection = _select_members(arguments, path)
    try:
        _check_service_exists(arguments.service(), selection, template, path)
    except Rejected as error:
        warn(f"without --diff, {path} would not be updated: {error}")
    after = _render_without_rejected(selection.records, template.render)
    sys.stdout.writelines(unified_diff(before.splitlines(True), after.splitlines(True), path, "new"))


def _update_file(arguments: Arguments, template: Template, path: str) -> None:
    """Render and check the text, replace the file at `path` if it differs, and record the failed members."""

    def render_and_check(members: list[Record]) -> str:
        text = template.render(members)
        file.check(text.encode())
        return text

    with ManagedFile(path, arguments.text("check"), arguments.text("reload"), warn) as file:
        selection = _select_members(arguments, path)
        members, failures, _ = selection
        _check_service_exists(arguments.service(), selection, template, path)
        with _signals_as_interrupts():  # unchecked text must not stay installed if the process is terminated
            text = _render_without_rejected(members, render_and_check)
        if file.update(text.encode()):
            sys.stdout.write(f"{path}: written\n")
    # The threshold may keep a member whose instance is not used, for example because it was drained.
    kept = sum(member["name"] in failures for member in members)
    if kept and os.environ.get("SERF_EVENT") == "members":  # the daemon that runs this handler reports it as a trouble
        write_error(f"{KEEPS_FAILED_MEMBERS} {printable(path)}, because they outnumber the live ones: {kept}\n")
    try:
        replace_state_file(hidden_sibling(path, FAILURES_SUFFIX), json.dumps(failures).encode() if failures else None)
    except (Rejected, OSError) as error:
        raise ClientError(f"cannot record which members have failed: {error}") from None
    try:
        record_service(path, arguments.service() if members else "")
    except (Rejected, OSError) as error:
        raise ClientError(f"cannot record which service the file lists: {error}") from None


def _check_service_exists(service: str, selection: Selection, template: Template, path: str) -> None:
    """If no member has `service`, warn, or raise Rejected if the file would lose other servers. "" is no service."""
    if not service or providers_of(service, selection.everyone):
        return
    problem = describe_unknown(service, selection.everyone)
    try:
        staying = _members_in_text(template.render([]), selection.everyone)
    except Rejected as error:  # the template needs at least one member
        raise Rejected(f"{error}; {problem}") from None
    disappearing = _members_in_text(_read_text(path), selection.everyone) - staying
    if servers := endangered_servers(service, path, disappearing):
        raise Rejected(f"it would lose {servers} (to allow that, empty it first), because {problem}")
    warn(problem)


@contextmanager
def _signals_as_interrupts() -> Iterator[None]:
    """Make SIGHUP and SIGTERM raise KeyboardInterrupt inside the block, so that clean-up code runs."""
    before = {number: signal.signal(number, signal.default_int_handler) for number in (signal.SIGHUP, signal.SIGTERM)}
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)


# Selecting the members


def _select_members(arguments: Arguments, path: str) -> Selection:
    """Return the members for the file at `path`. Raises ClientError or UsageError."""
    service = arguments.service()
    selected, everyone = _fetch_members(arguments)
    if arguments.warnings and not selected:
        raise UsageError("no member matches --tag, which looks like a list")
    if service:
        selected = providers_of(service, selected)
    if arguments.flag("failed"):
        chosen = without_left_or_displaced(selected, everyone)
        failures: dict[str, Failure] = {}
    else:
        before = _read_failures(hidden_sibling(path, FAILURES_SUFFIX))
        counted = undrained_providers(service, selected) if service else selected
        chosen, failures = serving_members(counted, everyone, before, time(), _failed_members_in_file(path, counted))
    instances = {}
    if service:
        is_all = arguments.flag("failed")
        instances = all_instances(service, everyone) if is_all else used_instances(service, selected, chosen)
        chosen = [member for member in chosen if member.name in instances]
        if not chosen and providers_of(service, everyone):
            among = " that matches --tag" if arguments.texts("tag") else ""
            warn(f"no instance of {service}{among} is in use; see: gossipctl services {service}")
    elif arguments.texts("tag") and not chosen:
        warn("no member matches --tag")
    records = []
    for member in chosen:
        if HOST_NAME.fullmatch(member.name):
            record = member_json(member) | ({"service": instance_json(instances[member.name])} if service else {})
            # The round trip escapes the bytes in tags that are not UTF-8, which could not be written to the file.
            records.append(json.loads(json_line(record)))
    _warn_of_left_out({member.name: "not a host name" for member in chosen if not HOST_NAME.fullmatch(member.name)})
    return Selection(records, failures, everyone)


def _fetch_members(arguments: Arguments) -> tuple[list[Member], list[Member]]:
    """Return the members that match --tag, and the list against which to check their addresses for reuse.

    The second list is the whole cluster with --service, or if a filter is given and a selected member has failed, and
    otherwise the first list again. Raises ClientError if the daemon's member list is not ready.
    """
    tags = arguments.tag_filters()
    with connect(arguments) as client:
        stats = _stats_between_merges(client)
        for _ in range(FETCHES_MAX):
            count_before = stats.get("serf", {}).get("members")
            try:
                selected = client.members(tags=tags, unlisted=True)
            except ConnectionLost:
                check_expressions([*tags.values()])
                raise
            has_failed_member = any(member.status == "failed" for member in selected)
            if tags and arguments.service():
                everyone = client.members(unlisted=True)
            else:
                everyone = client.members() if tags and has_failed_member else selected
            stats = _stats_between_merges(client)
            if stats.get("serf", {}).get("members") == count_before:
                break
    if condition := stats.get("gossipd", {}).get("files_wait_until"):
        raise ClientError(
            f"this node has lost its cluster or has not found it yet: files are not updated until {condition}"
        )
    return selected, everyone


def _stats_between_merges(client: Client) -> dict[str, dict[str, str]]:
    """Return the daemon's statistics once it has no half-merged list, or when the wait for that has timed out."""
    stats = client.stats()
    for _ in range(MERGE_POLLS_MAX):
        if "adding_members" not in stats.get("gossipd", {}):
            break
        sleep(MERGE_POLL_S)
        stats = client.stats()
    return stats


def _failed_members_in_file(path: str, members: list[Member]) -> set[str]:
    """Return the names of the failed `members` whose name or IP address appears as a word in the file at `path`."""
    failed = [member for member in members if member.status == "failed"]
    return _members_in_text(_read_text(path), failed) if failed else set()


def _members_in_text(text: str, members: list[Member]) -> set[str]:
    """Return the names of the `members` whose name or IP address appears as a word in `text`."""
    words = {*HOST_NAME.findall(text), *re.findall(r"[0-9a-f:]+", text)}
    return {member.name for member in members if member.name in words or member.host in words}


def _read_text(path: str) -> str:
    return (read_if_exists(path) or b"").decode(errors="replace")


def _read_failures(path: str) -> dict[str, Failure]:
    """Return the failures that the previous run recorded at `path`, or none if that file is missing or damaged."""
    try:
        return {
            name: Failure(*(None if moment is None else float(moment) for moment in moments))
            for name, moments in json.loads(read_if_exists(path) or b"{}").items()
        }
    except (ValueError, TypeError, AttributeError, RecursionError):
        warn(f"{path} is damaged; ignoring it")
        return {}


# Leaving out the members that the template or the check rejects


def _render_without_rejected(members: list[Record], render: Renderer) -> str:
    """Return the text for `members`, leaving out with a warning those that cause `render` to reject it.

    Raises Rejected if the fault appears to lie with the template or the check rather than with particular members.
    """
    try:
        return render(members)
    except Rejected as error:
        rejection = error
    half = len(members) // 2
    samples = [members[:half], members[half:], members[:1], members[-1:]]
    if all(_rejection_reason(sample, render) for sample in [*filter(None, samples), []]):
        raise rejection  # the members are not at fault
    left_out = _find_rejected(members, render, backwards=False)
    if half < len(left_out) < len(members):  # an early member may conflict with all the others
        left_out = min(left_out, _find_rejected(members, render, backwards=True), key=len)
    remaining = len(members) - len(left_out)
    if not remaining:
        raise rejection
    if remaining <= len(left_out):
        # Members that are accepted alone but not together point to a bug in the template, such as a missing comma.
        conflicting = [
            member for member in members if member["name"] in left_out and not _rejection_reason([member], render)
        ]
        if len(conflicting) >= remaining:
            raise rejection
    _warn_of_left_out(left_out)
    return render([member for member in members if member["name"] not in left_out])


def _warn_of_left_out(reasons: Mapping[str, str]) -> None:
    for names, count, reason in names_by_reason(reasons):
        warn(f"{names} {'is' if count == 1 else 'are'} left out: {reason}")


def _find_rejected(members: list[Record], render: Renderer, backwards: bool) -> dict[str, str]:
    """Return the name of each member that `render` rejects, with the reason.

    Members are added to those accepted so far, from the first or, with `backwards`, from the last. Rejected groups are
    bisected, so finding one bad member in a thousand takes about 20 attempts.
    """
    accepted: list[Record] = []
    rejected: dict[str, str] = {}

    def add(part: list[Record]) -> None:
        together = part + accepted if backwards else accepted + part
        reason = _rejection_reason(together, render)
        if not reason:
            accepted[:] = together
        elif len(part) == 1:
            rejected[part[0]["name"]] = reason
        else:
            halves = [part[: len(part) // 2], part[len(part) // 2 :]]
            for half in reversed(halves) if backwards else halves:
                add(half)

    add(members)
    return rejected


def _rejection_reason(members: list[Record], render: Renderer) -> str:
    """Return the reason why `render` rejects these members, or "" if it accepts them."""
    try:
        render(members)
    except Rejected as error:
        return str(error)
    return ""
