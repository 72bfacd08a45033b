"""`gossipctl forget`: removes members that have failed or left from the lists of all nodes."""

from __future__ import annotations

import re
import sys
import time
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass, field

from gossipd.client.blocking import Client, ClientError, ConnectionLost, TimedOut
from gossipd.client.calls import FORGET_NAMES_MAX, Unsupported
from gossipd.client.reasons import shows_daemon_ended
from gossipd.client.records import Forgotten, Member, Trouble
from gossipd.ctl.cli.arguments import Arguments, UsageError
from gossipd.ctl.connection import connect
from gossipd.ctl.member_names import suggest_members
from gossipd.ctl.text.names import (
    brief_names,
    describe_names,
    name_lines,
)
from gossipd.ctl.text.output import CommandFailed, Exit, show, warn
from gossipd.ctl.text.progress import Progress
from gossipd.ctl.text.terminal import terminal_size
from gossipd.ctl.text.wrapping import wrap
from gossipd.model.ranges import RangeError, fold, name_order, names_for
from gossipd.text import format_duration, pluralize, printable, to_bytes

UNITS_S = {"s": 1, "m": 60, "h": 3600, "d": 86400}
BATCH_BYTES_MAX = 64_000  # the names in one request to the daemon; with longer ones, a request could take minutes
SINGLE_REQUESTS_AT_ONCE = 32  # for an earlier daemon, which forgets one member at a time
NAME_LINES_MAX = 10  # on a terminal, the list of forgotten members is cut after this many lines
INDENT = "    "
DEPARTED = ("failed", "left")
NO_REPLY = (ConnectionLost, TimedOut, KeyboardInterrupt)  # after these, the daemon may still carry out the request
CUT_OFF_MARGIN_S = 120.0  # a member that failed this shortly before contact with all was lost may still be running
CUT_OFF = (
    "no member responds, so this machine may be the one that is cut off; "
    "if these members are really gone, forget them by name"
)


@dataclass
class Outcome:
    """The members that were forgotten or found alive, and the nodes that were asked, by their worst response."""

    forgotten: set[str] = field(default_factory=set)
    alive: set[str] = field(default_factory=set)
    confirmed: set[str] = field(default_factory=set)
    unconfirmed: set[str] = field(default_factory=set)
    silent: set[str] = field(default_factory=set)
    error: BaseException | None = None  # what has stopped the command early
    uncertain: set[str] = field(default_factory=set)  # the members in requests that were sent, but have no reply
    remaining: set[str] = field(default_factory=set)  # those in requests that were rejected, or never sent

    def add(self, names: list[str], nodes: Forgotten) -> None:
        """Add the result of one request for `names`."""
        is_first = not (self.confirmed or self.unconfirmed or self.silent)
        self.forgotten.update(name for name in names if name not in self.alive)
        self.silent.update(nodes.silent)
        self.unconfirmed = self.unconfirmed.union(nodes.unconfirmed) - self.silent
        # A node that fails or joins between two requests has not confirmed both.
        self.confirmed = set(nodes.confirmed) if is_first else self.confirmed.intersection(nodes.confirmed)

    def stop(self, error: BaseException, names: list[str], unanswered: list[str]) -> None:
        """Record that `error` has ended the work on `names`. The daemon may still forget the `unanswered` ones."""
        self.error = error
        undone = set(names) - self.forgotten - self.alive
        self.uncertain = undone.intersection(unanswered)
        self.remaining = undone - self.uncertain


@dataclass
class View:
    """What the daemon knows before anything is changed."""

    members: dict[str, Member]
    failed_s: dict[str, float | None]  # for how long each failed or missing member has been so, if that is known
    forgets_many: bool  # False for Serf's agent and for earlier versions of gossipd

    @property
    def names(self) -> list[str]:
        return list({**self.members, **self.failed_s})


def run(arguments: Arguments) -> int:
    """Forget the selected members, report which nodes confirmed it, and return the exit status."""
    failed_for_s = parse_age(arguments.text("failed_for")) if arguments.text("failed_for") else None
    words = arguments.words
    if not words and failed_for_s is None:
        raise UsageError("forget needs NAME or --failed-for DURATION")
    is_single = len(words) == 1 and failed_for_s is None and not arguments.flag("dry_run")
    with connect(arguments) as client:
        members = {member.name: member for member in client.members(unlisted=True)}
    if is_single and words[0] in members:  # an earlier daemon would log an error for the requests of `_read_view`
        return _forget_one(words[0], arguments)
    view = _read_view(members, arguments)
    names = _named_members(words, view.names)
    doubtful: set[str] = set()
    if failed_for_s is not None:
        names = _failed_for(failed_for_s, names, view)
        if names and not words:
            doubtful = _maybe_only_cut_off(names, view, arguments)
            names = [name for name in names if name not in doubtful]
        if doubtful and not names:
            raise CommandFailed(Exit.ERROR, f"nothing was forgotten: {CUT_OFF}: {brief_names(doubtful)}")
    elif is_single and names == words:  # a missing member
        return _forget_one(names[0], arguments)
    else:
        _require_departed(names, view)
    if arguments.flag("dry_run") or not names:
        outcome = Outcome(forgotten=set(names))
    else:
        outcome = (_forget_in_batches if view.forgets_many else _forget_singly)(names, arguments)
    if outcome.error is None or outcome.forgotten or outcome.alive:
        show(arguments, _outcome_json(outcome, arguments), _outcome_text(outcome, failed_for_s, arguments))
        sys.stdout.flush()  # so that the warnings follow it in a log that has both streams
    elif not outcome.uncertain:
        raise outcome.error
    status = _warn_of_gaps(outcome, view, is_by_age=failed_for_s is not None)
    if doubtful:
        warn(f"{CUT_OFF}: {brief_names(doubtful)}")
    if outcome.error is not None:
        raise outcome.error
    return Exit.PARTIAL if doubtful else status


# Selecting members


def parse_age(text: str) -> float:
    """Return a value of --failed-for, such as "90s", "1h30m" or "1.5d", in seconds. Raises UsageError.

    A unit is required, because someone who writes 24 and means hours would forget members that have just failed.
    """
    part = r"([0-9]{1,9}(?:\.[0-9]{1,9})?) *(s(?:ec(?:ond)?s?)?|m(?:in(?:ute)?s?)?|h(?:(?:ou)?rs?)?|d(?:ays?)?) *"
    if text != "0" and not re.fullmatch(f"(?:{part})+", text.strip()):
        raise UsageError(f"option --failed-for: {text!r} is not a duration with a unit, such as 90s, 5m, 1h30m or 2d")
    return sum(float(number) * UNITS_S[unit[0]] for number, unit in re.findall(part, text))


def _read_view(members: dict[str, Member], arguments: Arguments) -> View:
    """Add the ages of the failures to the member list."""
    with connect(arguments) as client:
        try:
            return View(members, {**client.failure_ages()}, forgets_many=True)
        except Unsupported:
            pass
    with connect(arguments) as client:  # the daemon has closed the first connection
        failed_s: dict[str, float | None] = {
            member.name: None if member.since is None else time.time() - member.since
            for member in client.members()
            if member.status == "failed"
        }
        missing = [name for trouble in _troubles(client) if trouble.cause == "missing" for name in trouble.members]
    return View(members, dict.fromkeys(missing) | failed_s, forgets_many=False)


def _troubles(client: Client) -> list[Trouble]:
    """Return the daemon's troubles, or nothing if it does not report troubles."""
    try:
        return client.health().troubles
    except Unsupported:
        return []


def _named_members(words: list[str], known: list[str]) -> list[str]:
    """Return the names that the arguments stand for, each once. Raises CommandFailed unless all are `known`."""
    known_set = set(known)
    names: dict[str, None] = {}
    for word in words:
        try:
            names |= dict.fromkeys(names_for(word, known_set))
        except RangeError as error:
            text = f"no member is named {word!r}, and it is not a range like 'web[1-3],db1': {error}"
            raise CommandFailed(Exit.NO_MATCH, text) from None
        if len(names) > len(known):  # some of them are unknown, and further ranges would only take time
            break
    unknown = [name for name in names if name not in known_set]
    if len(unknown) > 1:
        suggestion = suggest_members(unknown, known_set.difference(names))
        raise CommandFailed(
            Exit.NO_MATCH, f"nothing was forgotten: no members are named {brief_names(unknown)}{suggestion}"
        )
    if unknown:
        text = f"no member is named {unknown[0]!r}{suggest_members(unknown, known)}"
        raise CommandFailed(Exit.NO_MATCH, f"nothing was forgotten: {text}" if len(names) > 1 else text)
    return list(names)


def _require_departed(names: list[str], view: View) -> None:
    """Raise CommandFailed if one of the members is still up."""
    if up := [name for name in names if name in view.members and view.members[name].status not in DEPARTED]:
        advice = "is alive: stop it first" if len(up) == 1 else "are alive: stop them first"
        raise CommandFailed(Exit.ERROR, f"nothing was forgotten: {brief_names(up)} {advice}")


def _failed_for(failed_for_s: float, named: list[str], view: View) -> list[str]:
    """Return the members that failed at least that long ago. If any members are `named`, only those are considered."""
    if any(member.since is None for member in view.members.values()):
        raise CommandFailed(
            Exit.ERROR, "Serf's agent does not say when members failed: use --failed-for on a member that runs gossipd"
        )
    ages = {name: view.failed_s[name] for name in named or view.failed_s if name in view.failed_s}
    if undated := [name for name, age_s in ages.items() if age_s is None]:
        warn(f"this daemon does not say since when these members are missing, so name them: {brief_names(undated)}")
    return [name for name, age_s in ages.items() if age_s is not None and age_s >= failed_for_s]


def _maybe_only_cut_off(selected: list[str], view: View, arguments: Arguments) -> set[str]:
    """Return those of the failed members that may be running, because it is this machine that has lost contact.

    While no other member responds, a failure is believed only if it came well before that, or if the member's machine
    showed that its daemon had ended.
    """
    with connect(arguments) as client:
        isolated_s = [time.time() - trouble.since for trouble in _troubles(client) if trouble.cause == "isolated"]
    # The trouble appears before all members have failed, but not if the cause is known, such as a wrong key.
    if not isolated_s and sum(member.status not in DEPARTED for member in view.members.values()) > 1:
        return set()
    latest_failure_s = min(age_s for age_s in view.failed_s.values() if age_s is not None)
    alone_s = max([latest_failure_s, *isolated_s])
    ended = {name for name, member in view.members.items() if shows_daemon_ended(member.reason or "")}
    return {name for name in selected if (view.failed_s[name] or 0.0) <= alone_s + CUT_OFF_MARGIN_S} - ended


# Forgetting


def _forget_one(name: str, arguments: Arguments) -> int:
    """Forget a single named member, report it, and return the exit status."""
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
    if unconfirmed:
        warn(f"these members run Serf, which sends no confirmation: {describe_names(unconfirmed)}")
    if silent:
        warn(f"these members did not respond, and will forget it when they are back: {describe_names(silent)}")
        return Exit.PARTIAL
    return Exit.OK


def split_into_batches(names: list[str]) -> list[list[str]]:
    """Divide the names into lists that each fit one request to the daemon."""
    batches: list[list[str]] = [[]]
    size = 0
    for name in sorted(names):
        size += len(to_bytes(name))
        if len(batches[-1]) == FORGET_NAMES_MAX or size > BATCH_BYTES_MAX:
            batches.append([])
            size = len(to_bytes(name))
        batches[-1].append(name)
    return batches


def _progress(names: list[str], outcome: Outcome) -> Progress:
    def describe() -> str:
        done = len(outcome.forgotten) + len(outcome.alive)
        return f"forgetting {pluralize(len(names), 'member')}: {f'{done} done' if done else 'waiting for all nodes'}"

    return Progress(describe)


def _forget_in_batches(names: list[str], arguments: Arguments) -> Outcome:
    outcome = Outcome()
    batch: list[str] = []
    try:
        with connect(arguments) as client, _progress(names, outcome):
            for batch in split_into_batches(names):
                result = client.forget_many(batch)
                outcome.alive.update(result.alive)
                outcome.add(batch, result)
    except (ClientError, KeyboardInterrupt) as error:
        outcome.stop(error, names, batch if isinstance(error, NO_REPLY) else [])
    return outcome


def _forget_singly(names: list[str], arguments: Arguments) -> Outcome:
    """Forget the members through an earlier daemon. The requests overlap, because a silent node delays each of them."""

    def forget(name: str) -> Forgotten | None:
        with connect(arguments) as client:
            try:
                return client.forget(name)
            except ClientError as error:
                if str(error).startswith(f"{name!r} is alive"):  # these words of earlier versions are fixed
                    return None
                if str(error).startswith("no member is named"):  # another command has forgotten it meanwhile
                    return Forgotten({"Confirmed": [], "Unconfirmed": [], "Silent": []})
                raise

    outcome = Outcome()
    requests: dict[str, Future[Forgotten | None]] = {}

    def collect(name: str) -> None:
        result = requests[name].result()
        if result is None:
            outcome.alive.add(name)
        elif result.confirmed or result.unconfirmed or result.silent:
            outcome.add([name], result)
        else:
            outcome.forgotten.add(name)

    pool = ThreadPoolExecutor(SINGLE_REQUESTS_AT_ONCE)
    try:
        with _progress(names, outcome):
            for name in names:
                requests[name] = pool.submit(forget, name)
            for name in names:
                collect(name)
    except (ClientError, KeyboardInterrupt) as error:
        unanswered = []
        for name in [name for name, request in requests.items() if not request.cancel()]:
            if not requests[name].done() or isinstance(requests[name].exception(), NO_REPLY):
                unanswered.append(name)
            elif requests[name].exception() is None:
                collect(name)
        outcome.stop(error, names, unanswered)
    finally:
        pool.shutdown(wait=False, cancel_futures=True)
    return outcome


# Reporting


def _outcome_json(outcome: Outcome, arguments: Arguments) -> dict[str, object]:
    return {
        "names": sorted(outcome.forgotten, key=name_order),
        "alive": sorted(outcome.alive, key=name_order),
        "uncertain": sorted(outcome.uncertain, key=name_order),
        "remaining": sorted(outcome.remaining, key=name_order),
        "dry_run": arguments.flag("dry_run"),
        "confirmed": sorted(outcome.confirmed),
        "unconfirmed": sorted(outcome.unconfirmed),
        "silent": sorted(outcome.silent),
    }


def _outcome_text(outcome: Outcome, failed_for_s: float | None, arguments: Arguments) -> str:
    """Return a summary, and below it the names as ranges."""
    count = pluralize(len(outcome.forgotten), "member")
    if not outcome.forgotten and not outcome.alive:
        assert failed_for_s is not None
        subject = "none of these members" if arguments.words else "no member"
        age = format_duration(failed_for_s)
        summary = f"nothing to forget: since its start, this daemon has seen {subject} stay failed for {age}"
    elif not outcome.forgotten:
        summary = "no member is known to have been forgotten" if outcome.uncertain else "nothing was forgotten"
    elif arguments.flag("dry_run"):
        summary = f"would forget {count}:"
    else:
        asked = len(outcome.confirmed) + len(outcome.unconfirmed) + len(outcome.silent)
        summary = f"forgot {count}, confirmed by {len(outcome.confirmed)} of {pluralize(asked, 'live member')}:"
    size = terminal_size()
    if size is None:
        lines = [summary, INDENT + printable(fold(outcome.forgotten))] if outcome.forgotten else [summary]
    else:
        lines_max = None if arguments.flag("dry_run") else NAME_LINES_MAX
        ranges, omitted = name_lines(outcome.forgotten, size[0] - len(INDENT), lines_max)
        if omitted:
            ranges.append(f"and {omitted} more")
        lines = wrap(summary, size[0]) + [INDENT + line for line in ranges]
    return "".join(f"{line}\n" for line in lines)


def _warn_of_gaps(outcome: Outcome, view: View, *, is_by_age: bool) -> int:
    """Report the members that may not be forgotten and the nodes that did not confirm, and return the exit status.

    A member that has returned no longer matches --failed-for, so keeping it is no failure there.
    """
    if outcome.alive:
        warn(f"these members have returned or are alive at another node, and were kept: {brief_names(outcome.alive)}")
    if outcome.unconfirmed and view.forgets_many:
        warn(
            "these members may still list them; to check, run gossipctl members or serf members there: "
            + brief_names(outcome.unconfirmed)
        )
    elif outcome.unconfirmed:
        warn(f"these members run Serf, which sends no confirmation: {brief_names(outcome.unconfirmed)}")
    if outcome.silent:
        warn(f"these members did not respond, and will forget them when they are back: {brief_names(outcome.silent)}")
    for names, fate in ((outcome.uncertain, "may or may not have been"), (outcome.remaining, "were not")):
        if names:
            warn(f"these members {fate} forgotten: {describe_names(names, fold(names))}")
    is_unverified = outcome.silent or (outcome.unconfirmed and view.forgets_many)
    return Exit.PARTIAL if is_unverified or (outcome.alive and not is_by_age) else Exit.OK
