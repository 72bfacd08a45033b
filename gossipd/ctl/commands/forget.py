"""`gossipctl forget`: removes members that have failed or left from the lists of all nodes."""

from __future__ import annotations

import sys
from collections.abc import Collection
from functools import partial

from gossipd.base.text import format_duration, pluralize, printable
from gossipd.client.blocking import ClientError
from gossipd.client.operations.forget import (
    FailureTimesUnavailable,
    ForgetResult,
    MembersAlive,
    Selection,
    UnknownMembers,
    View,
    forget_members,
    read_view,
    select_by_age,
    select_by_name,
)
from gossipd.client.serf_errors import is_member_unknown
from gossipd.ctl.cli.arguments import Arguments, UsageError
from gossipd.ctl.connection import connect
from gossipd.ctl.member_names import is_range, names_for, suggest_members
from gossipd.ctl.text.names import names_in_lines, names_in_sentence
from gossipd.ctl.text.output import CommandFailed, Exit, fit_prose, show, warn
from gossipd.ctl.text.progress import Progress
from gossipd.ctl.text.terminal import terminal_size
from gossipd.model.ranges import RangeError, fold, name_order

NAME_LINES_MAX = 10  # on a terminal, the list of forgotten members is cut after this many lines
INDENT = "    "
CUT_OFF = (
    "no member responds, so this machine may be the one that is cut off; "
    "if these members are really gone, forget them by name"
)
UNCONFIRMED = "these members have not confirmed it, so check their member lists"


def run(arguments: Arguments) -> int:
    """Forget the selected members, report which nodes confirmed it, and return the exit status."""
    words = arguments.words
    failed_for_s = None
    if arguments.text("failed_for"):
        # Without a unit, someone who writes 24 and means hours would forget members that have just failed.
        failed_for_s = arguments.seconds("failed_for", 0.0, minimum=0.0, require_unit=True)
        if 0 < failed_for_s < 1:  # The same goes for 5ms instead of 5m.
            raise UsageError(f"option --failed-for: {arguments.text('failed_for')!r} is less than a second")
    elif not words:
        raise UsageError("forget needs NAME or --failed-for DURATION")
    is_single = len(words) == 1 and failed_for_s is None and not arguments.flag("dry_run")
    view = read_view(partial(connect, arguments))
    if is_single and words[0] in view.names:
        return _forget_one(words[0], arguments)
    names = _read_names(words, view.names)
    if is_single and not is_range(words[0]) and not view.names.issuperset(names):
        try:  # The daemon may still search for a member that it has reaped.
            return _forget_one(words[0], arguments)
        except ClientError as error:
            if not is_member_unknown(error, words[0]):
                raise
    return _forget_selection(_select(view, names, failed_for_s), failed_for_s, arguments)


def _forget_one(name: str, arguments: Arguments) -> int:
    """Forget a single named member, report it, and return the exit status. The daemon refuses if it is alive."""
    with connect(arguments) as client, Progress(lambda: "waiting for all members"):
        result = client.forget(name)
    confirmed = sorted(result.confirmed)
    unconfirmed = sorted(result.unconfirmed)
    silent = sorted(result.silent)
    count = len(confirmed + unconfirmed + silent)
    show(
        arguments,
        {"name": name, "confirmed": confirmed, "unconfirmed": unconfirmed, "silent": silent},
        f"{name!r} forgotten, confirmed by {len(confirmed)} of {count} members\n",
    )
    _warn_about(unconfirmed, UNCONFIRMED)
    _warn_about(silent, "these members did not respond, and will forget it when they are back")
    return Exit.PARTIAL if silent else Exit.OK


def _select(view: View, names: list[str], failed_for_s: float | None) -> Selection:
    """Return the members that the command line selects. Raises CommandFailed if a safeguard refuses them."""
    try:
        if failed_for_s is None:
            return select_by_name(view, names)
        selection = select_by_age(view, failed_for_s, names or None)
    except UnknownMembers as error:
        raise CommandFailed(Exit.NO_MATCH, _describe_unknown(error.names, names, view.names)) from None
    except MembersAlive as error:
        advice = "is alive: stop it first" if len(error.names) == 1 else "are alive: stop them first"
        raise CommandFailed(Exit.ERROR, f"nothing was forgotten: {names_in_sentence(error.names)} {advice}") from None
    except FailureTimesUnavailable:
        raise CommandFailed(
            Exit.ERROR, "Serf's agent does not say when members failed: use --failed-for on a member that runs gossipd"
        ) from None
    if selection.maybe_running and not selection.names:
        kept = names_in_sentence(selection.maybe_running)
        raise CommandFailed(Exit.ERROR, f"nothing was forgotten: {CUT_OFF}: {kept}")
    return selection


def _read_names(words: list[str], known: set[str]) -> list[str]:
    """Return the names that the arguments stand for, each once. Raises CommandFailed for a malformed range.

    Wildcards are not expanded, because only members that were named may be forgotten.
    """
    names: dict[str, None] = {}
    for word in words:
        try:
            names |= dict.fromkeys(names_for(word, known))
        except RangeError as error:
            text = f"no member is named {word!r}, and it is not a range like 'web[1-3],db1': {error}"
            raise CommandFailed(Exit.NO_MATCH, text) from None
        if len(names) > len(known):  # some of them are unknown, and further ranges would only take time
            break
    return list(names)


def _describe_unknown(unknown: list[str], names: list[str], known: set[str]) -> str:
    """Return the error for those of the `names` that are `unknown`, with suggestions."""
    suggestion = suggest_members(unknown, sorted(known.difference(names)))
    if len(unknown) > 1:
        return f"nothing was forgotten: no members are named {names_in_sentence(unknown)}{suggestion}"
    text = f"no member is named {unknown[0]!r}{suggestion}"
    return f"nothing was forgotten: {text}" if len(names) > 1 else text


def _forget_selection(selection: Selection, failed_for_s: float | None, arguments: Arguments) -> int:
    """Forget the members, report the fate of each even after an error, and return the exit status."""
    outcome = ForgetResult()

    def keep_outcome(latest: ForgetResult) -> None:
        nonlocal outcome
        outcome = latest

    def describe_progress() -> str:
        done = len(outcome.forgotten) + len(outcome.alive)
        state = f"{done} done" if done else "waiting for all nodes"
        return f"forgetting {pluralize(len(selection.names), 'member')}: {state}"

    try:
        if arguments.flag("dry_run"):
            outcome.forgotten.update(selection.names)
        else:
            with Progress(describe_progress):
                forget_members(partial(connect, arguments), selection, keep_outcome)
    except (ClientError, KeyboardInterrupt):
        if outcome.forgotten or outcome.alive:
            _show_outcome(outcome, failed_for_s, arguments)
        if outcome.forgotten or outcome.alive or outcome.uncertain:
            _warn_of_gaps(outcome, selection)
        raise
    _show_outcome(outcome, failed_for_s, arguments)
    _warn_of_gaps(outcome, selection)
    # A member that has returned no longer matches --failed-for.
    is_unverified = outcome.silent or outcome.unconfirmed
    is_any_kept = selection.maybe_running or (outcome.alive and failed_for_s is None)
    return Exit.PARTIAL if is_unverified or is_any_kept else Exit.OK


def _show_outcome(outcome: ForgetResult, failed_for_s: float | None, arguments: Arguments) -> None:
    """Write a summary and below it the names as ranges, or the FORGOTTEN object of docs/json.md."""
    record = {
        "names": sorted(outcome.forgotten, key=name_order),
        "alive": sorted(outcome.alive, key=name_order),
        "uncertain": sorted(outcome.uncertain, key=name_order),
        "remaining": sorted(outcome.remaining, key=name_order),
        "dry_run": arguments.flag("dry_run"),
        "confirmed": sorted(outcome.confirmed),
        "unconfirmed": sorted(outcome.unconfirmed),
        "silent": sorted(outcome.silent),
    }
    text = fit_prose(f"{_summary(outcome, failed_for_s, arguments)}\n")
    if size := terminal_size():
        lines_max = None if arguments.flag("dry_run") else NAME_LINES_MAX
        lines, _ = names_in_lines(outcome.forgotten, size[0], lines_max, prefix=INDENT)
        text += "".join(f"{line}\n" for line in lines)
    elif outcome.forgotten:
        text += f"{INDENT}{printable(fold(outcome.forgotten))}\n"
    show(arguments, record, text)
    sys.stdout.flush()  # so that the warnings follow it in a log that has both streams


def _summary(outcome: ForgetResult, failed_for_s: float | None, arguments: Arguments) -> str:
    if not outcome.forgotten and not outcome.alive:
        assert failed_for_s is not None
        subject = "none of these members" if arguments.words else "no member"
        age = format_duration(failed_for_s)
        return f"nothing to forget: since its start, this daemon has seen {subject} stay failed for {age}"
    if not outcome.forgotten:
        return "no member is known to have been forgotten" if outcome.uncertain else "nothing was forgotten"
    count = pluralize(len(outcome.forgotten), "member")
    if arguments.flag("dry_run"):
        return f"would forget {count}:"
    asked = len(outcome.confirmed) + len(outcome.unconfirmed) + len(outcome.silent)
    return f"forgot {count}, confirmed by {len(outcome.confirmed)} of {pluralize(asked, 'live member')}:"


def _warn_of_gaps(outcome: ForgetResult, selection: Selection) -> None:
    """Report the members that may not be forgotten, and the nodes that did not confirm."""
    _warn_about(outcome.alive, "these members have returned or are alive at another node, and were kept")
    _warn_about(outcome.unconfirmed, UNCONFIRMED)
    _warn_about(outcome.silent, "these members did not respond, and will forget them when they are back")
    _warn_about(outcome.uncertain, "these members may or may not have been forgotten")
    _warn_about(outcome.remaining, "these members were not forgotten")
    _warn_about(selection.maybe_running, CUT_OFF)


def _warn_about(names: Collection[str], text: str) -> None:
    """Write `text` and the names as a warning, unless there are none."""
    if names:
        warn(f"{text}: {names_in_sentence(names)}")
