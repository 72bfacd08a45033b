"""`gossipctl members`: lists the members of the cluster, once or continuously."""

from __future__ import annotations

import sys
from time import sleep, time

from gossipd.base.text import format_duration, printable, rfc3339
from gossipd.client.blocking import ClientError, ConnectionLost, Member
from gossipd.client.daemon_state import DaemonState
from gossipd.ctl.cli.arguments import Arguments, UsageError
from gossipd.ctl.connection import connect
from gossipd.ctl.text.columns import align, table_width
from gossipd.ctl.text.output import PREFIX, Exit, fit_prose, json_line, json_text, warn, wrap_prose
from gossipd.ctl.text.terminal import PROMPT_ROWS, terminal_size

WATCH_INTERVAL_S = 1.0  # how often --watch polls the daemon
CLEAR_SCREEN = "\x1b[H\x1b[J"


def run(arguments: Arguments) -> int:
    """List the members that match the command line, and return the exit status."""
    if arguments.flag("watch"):
        # An upgrade may replace the files while this runs, so load all that a later poll may need.
        import gossipd.ctl.cli.quoting
        import gossipd.ctl.commands.members.details
        import gossipd.ctl.commands.members.terminal_fitting
        import gossipd.ctl.event_lines
        import gossipd.ctl.journal
        import gossipd.ctl.member_names
        import gossipd.ctl.text.reasons
        import gossipd.model.health.shared_tags
        import gossipd.re2.machine  # noqa: F401
        from gossipd.ctl.text.progress import exit_when_reader_closes

        exit_when_reader_closes()
        return _watch(arguments)
    members, names, warning = _fetch_members(arguments)
    if warning:
        warn(warning)
    sys.stdout.write(_format_output(members, names, arguments))
    unmatched = sorted(set(names) - {member.name for member in members})
    if members and not unmatched:
        return Exit.OK
    from gossipd.ctl.commands.members.mismatch import explain_mismatch

    explain_mismatch(arguments, names, unmatched, _fetch_cluster(arguments), is_partial=bool(members))
    return Exit.PARTIAL if members else Exit.NO_MATCH


def _watch(arguments: Arguments) -> int:
    """Print the list again whenever it changes, until interrupted, and return the exit status.

    Each poll uses a new connection, so the command survives a restart of the daemon. Only an error in the first poll
    ends it.
    """
    previous: object = None
    try:
        while True:
            try:
                members, names, warning = _fetch_members(arguments)
            except ClientError as error:
                if previous is None:
                    raise
                state: object = str(error), terminal_size()
                if state != previous:
                    _redraw(fit_prose(printable(str(error)) + "\n"))
            else:
                # Round-trip times and the age in the warning change constantly, so they must not cause a redraw.
                size = terminal_size()
                state = bool(warning), size, [member_json(member) | {"rtt_ms": None} for member in members]
                if state != previous:
                    rows = wrap_prose(printable(warning), size[0], PREFIX).count("\n") if size and warning else 0
                    _redraw(_format_output(members, names, arguments, reserved_rows=rows) or "no member matches\n")
                    if warning:
                        warn(warning)
            previous = state
            sleep(WATCH_INTERVAL_S)
    except KeyboardInterrupt:
        return Exit.OK


def _redraw(text: str) -> None:
    sys.stdout.write(CLEAR_SCREEN + text if sys.stdout.isatty() else text)
    sys.stdout.flush()


def _fetch_members(arguments: Arguments) -> tuple[list[Member], list[str], str]:
    """Return the members that match the command line, the names in it, and a warning if the list may be out of date."""
    status = arguments.text("status")
    name = arguments.text("name")
    if arguments.flag("failed"):
        if status:
            raise UsageError("--failed and --status cannot be combined")
        status = "failed"
    tags = arguments.tag_filters(*(word for word in arguments.words if "=" in word))
    with connect(arguments) as client:
        try:
            members = client.members(status=status, name=name, tags=tags)
        except ConnectionLost:
            validate_expressions([status, name, *tags.values()])
            raise
        names = [word for word in arguments.words if "=" not in word]
        if names and not {member.name for member in members}.issuperset(names):
            cluster = client.members() if status or name or tags else members
            names = _read_names(names, {member.name for member in cluster}, arguments)
        state = DaemonState(client.stats())
    warning = ""
    if state.isolated_s is not None:
        warning = (
            f"{state.name} is isolated: no member has responded for {format_duration(state.isolated_s)}; "
            "the list may be out of date"
        )
    if wanted := set(names):
        members = [member for member in members if member.name in wanted]
    return members, names, warning


def _read_names(words: list[str], known: set[str], arguments: Arguments) -> list[str]:
    """Return the names that the words stand for. A malformed range counts as one name."""
    from gossipd.ctl.member_names import names_for
    from gossipd.model.ranges import RangeError

    names = []
    for word in words:
        try:
            names += names_for(word, known, wildcards=True)
        except RangeError as error:
            arguments.warn(f"{word!r} is neither a member nor a range like 'web[1-3],db1': {error}")
            names.append(word)
    return names


def _format_output(members: list[Member], names: list[str], arguments: Arguments, reserved_rows: int = 0) -> str:
    """Return the command's output: the list in the requested format, plus details if a single member was named.

    With --watch on a terminal, a table leaves `reserved_rows` of the screen free.
    """
    format = arguments.text("output") or "table"
    is_single = len(names) == len(members) == 1
    size = terminal_size()
    if size and members and format in ("table", "wide"):
        text = _format_for_terminal(members, arguments, is_single, size[0], size[1] - reserved_rows)
    else:
        text = _format_list(members, format) if members or format == "json" else ""
    if is_single and format == "table":
        from gossipd.ctl.commands.members.details import format_details

        text += format_details(members[0], arguments)
    return text


def _format_for_terminal(members: list[Member], arguments: Arguments, is_single: bool, width: int, height: int) -> str:
    """Format the table for a terminal of this size. A single member that was named is shown completely."""
    from gossipd.model.ranges import name_order

    members = sorted(members, key=lambda member: name_order(member.name))
    heading, rows = _table_cells(members, wide=arguments.text("output") == "wide")
    if is_single:
        from gossipd.ctl.commands.members.details import format_fields

        return format_fields(heading, rows[0], members[0], width)
    if 1 + len(rows) + PROMPT_ROWS <= height and table_width(heading, rows) <= width:
        return align(heading, rows, heading.index("STATUS"))
    from gossipd.ctl.commands.members.terminal_fitting import MemberView

    is_filtered = arguments.words or arguments.values.keys() & {"status", "name", "tag", "failed"}
    view = MemberView(
        heading,
        dict(zip(members, rows, strict=True)),
        arguments,
        lambda: (is_filtered and _fetch_cluster(arguments)) or members,
    )
    return view.one_screen(width, height) if arguments.flag("watch") else view.scrolling(width)


def _fetch_cluster(arguments: Arguments) -> list[Member]:
    """Return all members, or none if the daemon has gone away. They only improve the layout and the messages."""
    try:
        with connect(arguments) as client:
            return client.members()
    except ClientError:
        return []


def validate_expressions(expressions: list[str]) -> None:
    """Raise a ClientError that names the first invalid regular expression, if there is one.

    Call this after losing the connection, because the daemon closes it without a reply if an expression is invalid.
    """
    from gossipd.re2.machine import Regex
    from gossipd.re2.parser import RegexError

    for expression in filter(None, expressions):
        try:
            Regex(expression)
        except RegexError as error:
            raise ClientError(f"expression {expression!r}: {error}") from None


def _format_list(members: list[Member], format: str) -> str:
    """Format the members in the given --output format, completely."""
    if format == "json":
        return json_text({"members": [member_json(member) for member in members]})
    if format == "jsonl":
        return "".join(json_line(member_json(member)) for member in members)
    if format == "name":
        return "".join(printable(member.name) + "\n" for member in members)
    return align(*_table_cells(members, wide=format == "wide"), color_column=2)


def _table_cells(members: list[Member], wide: bool) -> tuple[list[str], list[list[str]]]:
    """Return the heading and the rows of the table, with additional columns if `wide` is set."""
    now = time()
    heading = ["NAME", "ADDRESS", "STATUS", "TAGS"]
    if wide:
        heading[3:] = ["SINCE", "INCARNATION", "RTT", "PROTOCOL", "TAGS", "REASON"]
    rows = []
    for member in members:
        row = [printable(member.name), member.address, printable(member.shown_status), tags_text(member.tags)]
        if wide:
            bound = ">=" if member.may_be_older else ""  # Scripts split the row at spaces.
            row[3:] = [
                "-" if member.since is None else bound + format_duration(now - member.since),
                "-" if member.incarnation is None else str(member.incarnation),
                "-" if member.rtt_s is None else f"{member.rtt_s * 1000:.1f}ms",
                str(member.protocol[2]),
                tags_text(member.tags) or "-",
                printable(member.reason or "-"),
            ]
        rows.append(row)
    return heading, rows


def tags_text(tags: dict[str, str]) -> str:
    """Format tags as printable KEY=VALUE pairs, sorted by key and separated by commas."""
    return printable(",".join(f"{key}={tags[key]}" for key in sorted(tags)))


def member_json(member: Member) -> dict[str, object]:
    """Return the JSON record of a member, as docs/json.md describes it. Keys may be added, but never removed."""
    lowest, highest, current = member.protocol
    previous = member.previous
    return {
        "name": member.name,
        "host": member.host,
        "port": member.port,
        "address": member.address,
        "status": member.status,
        "tags": dict(sorted(member.tags.items())),
        "protocol": {"min": lowest, "max": highest, "version": current},
        "state": member.state,
        "since": None if member.since is None else rfc3339(member.since),
        "may_be_older": member.may_be_older,
        "reason": member.reason,
        "stop": member.stop,
        "incarnation": member.incarnation,
        "rtt_ms": None if member.rtt_s is None else round(member.rtt_s * 1000, 3),
        "previous": None if previous is None else {key: previous.get(key) for key in ("status", "address", "tags")},
    }
