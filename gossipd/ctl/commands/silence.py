"""`gossipctl silence`: creates, lists and ends the silences that hold back alerts."""

from __future__ import annotations

import sys
from collections.abc import Collection
from contextlib import suppress
from time import time

from gossipd.base.text import format_duration, pluralize, printable, to_bytes
from gossipd.client.blocking import Client, ClientError, Job, Silence, SilenceChange
from gossipd.client.operations.query_sender import invoking_user
from gossipd.client.services import services_in
from gossipd.ctl.cli.arguments import Arguments, UsageError
from gossipd.ctl.connection import connect
from gossipd.ctl.member_names import reject_range, suggest_members
from gossipd.ctl.service_names import suggest_service
from gossipd.ctl.silences import describe_end, describe_scope, silence_json
from gossipd.ctl.text.columns import KEEP, MINOR, NAMES, TEXT
from gossipd.ctl.text.names import names_in_sentence
from gossipd.ctl.text.output import CommandFailed, Exit, show, show_message, warn
from gossipd.ctl.text.progress import Progress
from gossipd.ctl.text.tables import table
from gossipd.ctl.times import EXAMPLES, read_time
from gossipd.model.health.checks import CERTIFICATE
from gossipd.model.health.silences import LENGTH_MAX_S, LENGTH_MIN_S, REASON_BYTES_MAX, paused_job
from gossipd.model.services.tags import is_job_name

ADD_OPTIONS = ("node", "service", "check", "all", "for", "until", "reason", "force")
EXAMPLE = "gossipctl silence add --node NAME --for 2h --reason 'new disk'"
IF_NEW = "If it does not exist yet,"
WAITING = "waiting for the members to confirm"


def run(arguments: Arguments) -> int:
    """Run the action that the first word names, by default `list`, and return the exit status."""
    has_add_options = any(key in arguments.values for key in ADD_OPTIONS)
    match arguments.words:
        case ["add"]:
            return _add(arguments)
        case [] | ["list"] if not has_add_options:
            return _list(arguments)
        case ["end", id] if not has_add_options:
            return _end(arguments, id)
        case ["end", *_]:
            raise UsageError("silence end takes only one ID. To see the IDs, run:", "gossipctl silence list")
        case ["list", *_]:
            raise UsageError("silence list takes no filters")
        case ["add", word, *_]:
            raise UsageError(f"unexpected argument {word!r}; write it as in:", EXAMPLE)
    raise UsageError("silence needs add, list or end, as in:", EXAMPLE)


def _list(arguments: Arguments) -> int:
    with connect(arguments) as client:
        silences = client.silences()
        has_job = not {one.service for one in silences}.isdisjoint(job.name for job in client.jobs())
    now = time()
    subjects = "SERVICE OR JOB" if has_job else "SERVICE"
    rows = [
        [one.id, one.member or "*", _subject(one), format_duration(one.until - now), one.author, one.reason]
        for one in silences
    ]
    text = table(
        ["ID", "MEMBER", "SUBJECT" if any(one.check for one in silences) else subjects, "ENDS IN", "AUTHOR", "REASON"],
        [[printable(cell) for cell in row] for row in rows],
        roles=[KEEP, NAMES, KEEP, KEEP, MINOR, TEXT],
        arguments=arguments,
    )
    show(arguments, {"silences": [silence_json(one) for one in silences]}, text if rows else "no silences\n")
    return Exit.OK


def _subject(silence: Silence) -> str:
    if job := paused_job(silence.check):
        return f"job {job} (paused)"
    return f"check {silence.check}" if silence.check else silence.service or "*"


def _add(arguments: Arguments) -> int:
    member = arguments.text("node")
    check = _check_name(arguments)
    service = arguments.text("service")
    everything = arguments.flag("all")
    reason = arguments.text("reason")
    if not is_job_name(service):
        arguments.service()  # This rejects any other name that no service can have.
    if everything and (member or service or check):
        raise UsageError("--all cannot be combined with --node, --service or --check")
    if not (everything or member or service or check):
        raise UsageError("silence add needs --node, --service or --check, or --all to silence everything")
    length_s = read_length_s(arguments, "silence add")
    if not reason.strip():
        raise UsageError("silence add needs --reason, so that others can see why there are no alerts")
    if len(to_bytes(reason)) > REASON_BYTES_MAX:
        raise UsageError(f"option --reason: the text is longer than {REASON_BYTES_MAX} bytes")
    with connect(arguments) as client:
        client.silences()  # Serf's agent is reported before any mistake in the names.
        services_of, jobs = _services_by_member(client), client.jobs()
        services = services_of.get(member, set()) if member else set[str]().union(*services_of.values())
        _validate_names(arguments, client, services_of, services | {job.name for job in jobs})
        with Progress(lambda: WAITING):
            change = client.add_silence(
                length_s,
                reason,
                member=member,
                service=service,
                check=check,
                everything=everything,
                author=invoking_user(),
            )
    silence = change.silence
    scope = describe_scope(silence, jobs, services)
    text = f"added silence {printable(silence.id)} for {scope} until {describe_end(silence, time())}"
    code = report_change(arguments, change, text, "may still send these alerts")
    if change.unsupported:
        warn(f"Serf's agents ignore silences: {names_in_sentence(change.unsupported)}")
        return Exit.PARTIAL
    return code


def _end(arguments: Arguments, id: str) -> int:
    with connect(arguments) as client, Progress(lambda: WAITING):
        change = client.end_silence(id)
        jobs: list[Job] = []
        with suppress(ClientError):  # The silence has ended, and only the wording depends on this.
            jobs = client.jobs()
    text = f"ended silence {printable(id)} for {describe_scope(change.silence, jobs)}"
    return report_change(arguments, change, text, "may still hold back these alerts")


def report_change(arguments: Arguments, change: SilenceChange, text: str, risk: str) -> int:
    """Print a change and the members that lack it, and return the exit status."""
    record = {
        "silence": silence_json(change.silence),
        "confirmed": change.confirmed,
        "unconfirmed": change.unconfirmed,
        "unsupported": change.unsupported,
        "failed": change.failed,
        "saved": change.saved,
    }
    show_message(arguments, record, f"{text}; confirmed by {pluralize(len(change.confirmed), 'member')}\n")
    sys.stdout.flush()  # Warnings then follow it in a log that has both streams.
    if change.failed:
        warn(f"failed members receive the change when they are back: {names_in_sentence(change.failed)}")
    if not change.saved:
        warn("this node has not saved the change in a snapshot; after a restart, it depends on the other members")
    if change.unconfirmed:
        warn(f"{names_in_sentence(change.unconfirmed)} did not confirm, and {risk} until the change arrives")
        return Exit.PARTIAL
    return Exit.OK


def _services_by_member(client: Client) -> dict[str, set[str]]:
    """Return the names of the services of each member, including the missing members."""
    services_of: dict[str, set[str]] = {name: set() for name in client.failure_ages()}
    return services_of | {one.name: set(services_in(one.tags)) for one in client.members(unlisted=True)}


def _check_name(arguments: Arguments) -> str:
    """Return the value of --check, or "" if it was not given. Raises UsageError if no check can have it."""
    check, service = arguments.text("check"), arguments.text("service")
    if check and service:
        raise UsageError("--check and --service cannot be combined; add a silence for each")
    if service.startswith(CERTIFICATE):
        raise UsageError(f"{service!r} is the name of a check, so it needs --check instead of --service")
    if "check" in arguments.values and not is_job_name(check.removeprefix(CERTIFICATE)):
        error = f"option --check: {check!a} is not the name of a check. For a list, run:"
        raise UsageError(error, "gossipctl checks")
    return check


def _known_checks(client: Client, member: str) -> tuple[set[str], str]:
    """Return the names of the checks of `member`, and the error if it could not be asked.

    Without a member, they are this node's checks, and those that have a trouble anywhere.
    """
    names = {one.check for one in client.health().troubles if one.check and (not member or member in one.members)}
    try:
        return names | {check.name for check in client.checks(member)}, ""
    except ClientError as error:
        return names, str(error)


def _check_error(client: Client, member: str, check: str) -> str:
    """Return the sentence that says why `check` is not known to exist, or "" if it is."""
    names, failure = _known_checks(client, member)
    if check in names:
        return ""
    similar = [f"{CERTIFICATE}{check}" if f"{CERTIFICATE}{check}" in names else check]
    ending = suggest_service(similar, sorted(names)) or "."
    if failure:
        return f"cannot tell whether there is a check named {check!r}: {failure}{ending} To silence it anyway,"
    if member:
        return f"{member} has no check named {check!r}{ending} {IF_NEW}"
    return f"no check named {check!r} runs on this member or fails on another{ending} If it is elsewhere or new,"


def _validate_names(arguments: Arguments, client: Client, members: Collection[str], subjects: set[str]) -> None:
    """Raise CommandFailed for a range, and without --force for an unknown name.

    `subjects` are the names that --service may have.
    """
    member, service, check = arguments.text("node"), arguments.text("service"), arguments.text("check")
    is_unknown_member = bool(member) and member not in members
    if is_unknown_member:
        reject_range(member, members, arguments)
        if "*" in member:
            raise CommandFailed(Exit.NO_MATCH, f"silence needs one name, but {member!r} has a wildcard")
    if arguments.flag("force"):
        return
    if is_unknown_member:
        error = f"no member is named {member!r}{suggest_members([member], members) or '.'} {IF_NEW}"
    elif service and service not in subjects:
        if service in _known_checks(client, member)[0]:
            raise CommandFailed(Exit.NO_MATCH, f"{service!r} is a check, so it needs --check instead of --service")
        who = f"{member} has no" if member else "no member has a"
        error = f"{who} service or job named {service!r}{suggest_service([service], sorted(subjects)) or '.'} {IF_NEW}"
    else:
        error = check and _check_error(client, member, check)
    if error:
        raise CommandFailed(Exit.NO_MATCH, f"{error} add --force")


def read_length_s(arguments: Arguments, action: str) -> float:
    """Return the length that --for or --until gives. Raises UsageError."""
    if bool(arguments.text("for")) == bool(arguments.text("until")):
        raise UsageError(f"{action} needs either --for, such as 2h, or --until, such as 18:00")
    if arguments.text("for"):
        return arguments.seconds("for", 0.0, minimum=LENGTH_MIN_S, maximum=LENGTH_MAX_S, require_unit=True)
    return seconds_until(arguments.text("until"), time())


def seconds_until(text: str, now: float) -> float:
    """Return the time from `now` to a value of --until. Raises UsageError."""
    end = read_time(text, now, is_end=True)
    if end is None:
        raise UsageError(f"option --until: {text!r} is not a time such as {EXAMPLES}")
    length_s = end - now
    if length_s < LENGTH_MIN_S:
        raise UsageError(f"option --until: {text!r} is in the past")
    if length_s > LENGTH_MAX_S:
        raise UsageError(f"option --until: {text!r} is more than {format_duration(LENGTH_MAX_S)} away")
    return length_s
