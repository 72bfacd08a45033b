"""`gossipctl events`: follows the cluster's events, or with --since or --until lists past ones."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from difflib import get_close_matches
from itertools import islice
from queue import Empty, Queue
from shlex import quote
from threading import Thread
from time import monotonic, time

from gossipd.base.text import printable, rfc3339
from gossipd.client.blocking import Client, ClientError, ConnectionLost, Event, Member
from gossipd.client.operations.reconnection import reconnect
from gossipd.client.serf_errors import is_invalid_event_filter
from gossipd.ctl import history, journal
from gossipd.ctl.cli.arguments import Arguments, UsageError, options_of
from gossipd.ctl.commands.members.command import member_json, tags_text
from gossipd.ctl.connection import connect, is_local_daemon
from gossipd.ctl.event_lines import Change, ChangeFormatter, change_line, journal_change, line_head
from gossipd.ctl.since import describe_period, future_warning, parse_period
from gossipd.ctl.text.output import CommandFailed, Exit, colors_wanted, json_line, warn
from gossipd.ctl.text.payload import payload_json, payload_lines
from gossipd.ctl.text.progress import Progress, exit_when_reader_closes
from gossipd.ctl.text.reasons import gist_of
from gossipd.ctl.text.tables import note_on_cuts
from gossipd.ctl.text.terminal import COLUMNS_DEFAULT, terminal_size
from gossipd.ctl.text.wrapping import fill_lines
from gossipd.model.health.history import MARKED_AS_LEFT
from gossipd.model.members.tag_changes import describe_tag_changes

COUNT_MAX = 10**9  # the upper limit of --count
KINDS_WITH_REASON = ("member-failed", "member-leave", "isolated", "reconnected")  # their lines show the reason
KIND_SYNONYMS = {"dead": "member-failed", "down": "member-failed", "failure": "member-failed", "left": "member-leave"}
ALL_KINDS = "all"
TIME_FORMAT = "%H:%M:%S"
DETAILS_ARE_CUT = "details are cut"

# On a terminal, an event that needs several lines waits for others like it, so that they can be written together.
QUIET_S = 1.5  # it waits until no event has arrived for this long,
DELAY_MAX_S = 4.0  # but no longer than this
WAITING_EVENTS_MAX = 1000  # with so many events unwritten, the connection is not read any further

# How long to retry when the connection is lost. This can be short, as systemd keeps the socket open during a restart.
RECONNECT_TIMEOUT_S = 2.0

# More short connections in a row than this mean that the daemon is rejecting this client rather than restarting.
SHORT_CONNECTIONS_MAX = 5
SHORT_CONNECTION_S = 1.0  # a connection that ends sooner counts as short


def run(arguments: Arguments) -> int:
    """Print events until --count is reached, the command is interrupted or the daemon stops; return the exit status."""
    limit = arguments.integer("count", default=0, minimum=1, maximum=COUNT_MAX) or None
    if arguments.text("since") or arguments.text("until"):
        return _show_past_events(arguments, limit)
    use_color = colors_wanted()
    exit_when_reader_closes()
    try:
        events = islice(_follow_events(arguments), limit)
        if terminal_size() and not arguments.json:
            _show_on_terminal(events, arguments)
            return Exit.OK
        for event in events:
            sys.stdout.write(json_line(event_json(event)) if arguments.json else _format_event(event, use_color))
            sys.stdout.flush()
    except KeyboardInterrupt:
        pass
    except ConnectionLost as error:
        raise CommandFailed(Exit.UNREACHABLE, str(error)) from None
    return Exit.OK


def _show_on_terminal(events: Iterator[Event], arguments: Arguments) -> None:
    """Print the events on a terminal. Member events whose lines do not fit are delayed briefly, and combined."""
    arrivals = _read_in_background(events)
    formatter = ChangeFormatter(TIME_FORMAT)
    has_explained = False

    def write(text: str) -> None:
        nonlocal has_explained
        if formatter.has_cut and not has_explained:
            has_explained = True
            text += note_on_cuts(DETAILS_ARE_CUT, _width(), arguments)
        sys.stdout.write(text)
        sys.stdout.flush()

    try:
        while True:
            wait_s = None
            if formatter.pending:
                wait_s = min(QUIET_S, formatter.pending[0].moment + DELAY_MAX_S - time())
                if wait_s <= 0 or formatter.fit(formatter.pending, _width()):
                    write(formatter.flush(_width()))
                    continue
            try:
                event = arrivals.get(timeout=wait_s)
            except Empty:
                write(formatter.flush(_width()))
                continue
            if event is None:
                return
            if isinstance(event, Exception):
                raise event
            if event.members:
                write("".join(formatter.add(_as_change(event.kind, member), _width()) for member in event.members))
            else:
                write(formatter.flush(_width()) + _format_event(event, colors_wanted(), _width()))
    finally:
        write(formatter.flush(_width()))


def _read_in_background(events: Iterator[Event]) -> Queue[Event | Exception | None]:
    """Return a queue that a thread fills with the events, and finally with None or the exception that ended them."""
    arrivals: Queue[Event | Exception | None] = Queue(WAITING_EVENTS_MAX)

    def read() -> None:
        try:
            for event in events:
                arrivals.put(event)
        except Exception as error:  # the main thread reports it
            arrivals.put(error)
        else:
            arrivals.put(None)

    Thread(target=read, daemon=True).start()
    return arrivals


def _width() -> int:
    """Return the current width of the terminal."""
    return (terminal_size() or (COLUMNS_DEFAULT, 0))[0]


def _as_change(kind: str, member: Member) -> Change:
    """Return the event about one member in the form that is laid out for a terminal."""
    previous = member.previous or {}
    parts = []
    if reason := _event_reason(kind, member):
        parts.append(gist_of(reason))
    elif "status" in previous:
        parts.append(f"was {previous['status']}")
    if "address" in previous:
        parts.append(f"moved from {previous['address']} to {member.address}")
    if "tags" in previous:
        parts += describe_tag_changes(previous["tags"], member.tags).values()
    return Change(time(), kind, [member.name], member.address + _describe_change(kind, member), ", ".join(parts))


def _show_past_events(arguments: Arguments, limit: int | None) -> int:
    """Print the journal's events from --since to --until, at most `limit` unless that is None; return the status."""
    option = "--since" if arguments.text("since") else "--until"
    if not is_local_daemon(arguments):
        raise UsageError(
            f"option {option} reads the journal of this machine: it cannot be combined with --rpc-addr or GOSSIPCTL_RPC"
        )
    kinds = _past_kinds(arguments, option)
    start, end = parse_period(arguments.text("since"), arguments.text("until"), time())
    if journal.lacks_journal_access(arguments):
        raise ClientError(journal.NO_ACCESS)
    count = 0
    size = None if arguments.json else terminal_size()
    formatter = ChangeFormatter(journal.TIME_FORMAT)
    try:
        with Progress(lambda: "reading the journal") as progress:
            for entry in islice(history.read_period(arguments, start, end, kinds), limit):
                if size:
                    text = formatter.add(journal_change(*entry), size[0])
                else:
                    text = json_line(history.entry_json(*entry)) if arguments.json else change_line(*entry)
                progress.print([text])
                count += 1
    except FileNotFoundError:
        raise ClientError(f"option {option} needs journalctl, which is not installed") from None
    except journal.UnreadableJournal:
        raise
    except ValueError:
        return Exit.ERROR  # journalctl has printed its own error message
    finally:
        if size:
            sys.stdout.write(formatter.flush(size[0]))
            sys.stdout.write(note_on_cuts(DETAILS_ARE_CUT if formatter.has_cut else "", size[0], arguments))
    if not count:
        warn(_explain_no_match(arguments.text("since"), start, end))
    return Exit.OK if count else Exit.NO_MATCH


def _explain_no_match(since: str, start: float | None, end: float | None) -> str:
    """Return the warning for a period without events. `since` is the text from which `start` was read."""
    if since and (warning := future_warning(since, time())):
        return warning
    period = "" if end is None else f" {describe_period(start, end)}"
    return (
        f"no matching event in this machine's journal{period}; "
        "if gossipd runs on another machine, run this there, and if it is not a service, see its own log"
    )


def _past_kinds(arguments: Arguments, option: str) -> tuple[str, ...]:
    """Return the kinds of entries that --type selects. Raises UsageError, which names the `option` of the period."""
    kinds = tuple(kind for text in arguments.texts("type") for kind in text.split(","))
    if unknown := set(kinds) - {*history.KINDS, ALL_KINDS}:
        raise UsageError(
            f"option {option}: the journal has no {min(unknown)} events, only {', '.join(history.KINDS)}"
            + _suggest_kinds(arguments)
        )
    if arguments.json and not kinds:  # Programs may rely on each record being about members.
        return journal.EVENT_KINDS
    return kinds if kinds and ALL_KINDS not in kinds else history.KINDS


def _follow_events(arguments: Arguments) -> Iterator[Event]:
    """Yield events as they arrive, reconnecting if the daemon restarts. Raises ConnectionLost if it stays away."""
    client = connect(arguments)
    events = _subscribe(client, arguments)
    short_connections = 0
    while True:
        connected_at = monotonic()
        try:
            with client:
                yield from events
        except ConnectionLost:
            short_connections = short_connections + 1 if monotonic() < connected_at + SHORT_CONNECTION_S else 0
            if short_connections > SHORT_CONNECTIONS_MAX:
                raise
            reconnected = reconnect(
                lambda: connect(arguments), RECONNECT_TIMEOUT_S, lambda client: _subscribe(client, arguments)
            )
            if reconnected is None:
                raise
            client, events = reconnected
            if not arguments.json:  # with JSON output, standard error is reserved for errors
                warn("reconnected after a restart of the daemon")


def _subscribe(client: Client, arguments: Arguments) -> Iterator[Event]:
    """Subscribe to the kinds of event that --type selects. Raises UsageError if the daemon does not know one."""
    kinds = arguments.texts("type")
    # Only the JSON output shows the number that `gossipctl respond` needs. In any other case this client cannot
    # respond, so queries must not wait for it.
    may_respond = arguments.json and any(kind.partition(":")[0] == "query" for kind in kinds)
    try:
        return client.events(*kinds, watch=not may_respond)
    except ClientError as error:
        if is_invalid_event_filter(error):
            raise UsageError(
                f"option --type: {', '.join(kinds)}: unknown kind of event{_suggest_kinds(arguments)}"
            ) from None
        raise


def _suggest_kinds(arguments: Arguments) -> str:
    """Return "; did you mean --type KINDS?" with the values of --type corrected, or "" if there is no good guess."""
    known = options_of(arguments.command)["--type"].hint
    spellings = {kind.removeprefix("member-"): kind for kind in known} | KIND_SYNONYMS
    given = [kind for text in arguments.texts("type") for kind in text.split(",")]
    meant = []
    for text in given:
        kind, colon, name = text.partition(":")
        word = kind.lower().replace("_", "-").removeprefix("member-")
        close = get_close_matches(word, spellings, n=1, cutoff=0.7)
        if not close or (colon and spellings[close[0]] not in ("user", "query")):
            return ""
        meant.append(spellings[close[0]] + colon + name)
    return "" if meant == given else f"; did you mean --type {quote(','.join(meant))}?"


def _format_event(event: Event, use_color: bool, width: int | None = None) -> str:
    """Format an event as text: one line for each member of a member event, or one line with name and payload.

    If `width` is given, a payload is wrapped at its spaces. It is data, so nothing in it is treated as a command.
    """
    head = line_head(TIME_FORMAT, time(), event.kind, use_color)
    if event.members:
        return "".join(
            f"{head}{printable(member.name)}  {member.address}{_describe_change(event.kind, member)}\n"
            for member in event.members
        )
    payload = "\\n".join(payload_lines(event.payload))
    text = f"{printable(event.name)}  {payload}".rstrip()
    if width is not None:
        margin = " " * len(line_head(TIME_FORMAT, time(), event.kind))
        lines = fill_lines((margin + text).expandtabs()[len(margin) :].split(" "), width, margin)
        text = "\n".join(line.rstrip() for line in lines)[len(margin) :]
    return f"{head}{text}".rstrip() + "\n"


def _describe_change(kind: str, member: Member) -> str:
    """Return the end of a member's event line: its previous values and the reason for the event, or "" if none."""
    previous = member.previous or {}
    parts = [f"was {previous['status']}"] if "status" in previous else []
    if "address" in previous:
        parts.append(f"was at {previous['address']}")
    if "tags" in previous:
        parts.append(f"tags were {tags_text(previous['tags']) or 'none'}")
    if reason := _event_reason(kind, member):
        parts.append(reason)
    return "  " + printable(", ".join(parts)) if parts else ""


def _event_reason(kind: str, member: Member) -> str | None:
    """Return the reason for an event about a member, if its line shows one."""
    if kind == "member-leave" and (member.previous or {}).get("status") == "failed":
        return MARKED_AS_LEFT  # The member still has the reason of its failure.
    return member.reason if kind in KINDS_WITH_REASON else None


def event_json(event: Event) -> dict[str, object]:
    """Return the JSON record of an event, as docs/json.md describes it. Keys may be added, but never removed."""
    record: dict[str, object] = {"time": rfc3339(time()), "event": event.kind}
    if event.members:
        return record | {"members": [member_json(member) for member in event.members]}
    record |= {"name": event.name, **payload_json(event.payload), "ltime": event.ltime}
    if event.kind == "user":
        return record | {"coalesce": event.coalesce}
    return record | {"id": event.id, "query": event.query, "source": event.source}
