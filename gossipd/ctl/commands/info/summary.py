"""What `gossipctl info` shows on a terminal: the part of the daemon's state that an administrator needs."""

from __future__ import annotations

from gossipd.base.text import display_width, format_duration, printable
from gossipd.client.blocking import Member
from gossipd.client.daemon_state import DaemonState
from gossipd.ctl.text.cutting import cut_end, ellipsis
from gossipd.ctl.text.output import BOLD, colored, colors_wanted
from gossipd.ctl.text.wrapping import wrap
from gossipd.model.services.tags import DRAIN_ALL, YES

LABEL_WIDTH = 12  # the longest label and two spaces
VALUE_WIDTH_MIN = 20  # a terminal that leaves less room has to wrap the lines itself
# How many lines each list may fill. Together they fit a screen of 24 rows.
TAG_LINES_MAX = 4
SEED_LINES_MAX = 3
ERROR_LINES_MAX = 3
HARMLESS_COUNTERS = ("handler runs", "invitations used")  # each other counter counts a kind of error
BUG_COUNTER = "internal error"


def summary(state: DaemonState, own: Member | None, columns: int) -> str:
    """Return the text for a terminal with so many `columns`. `own` is the daemon's entry in its member list."""
    width = max(columns - LABEL_WIDTH, VALUE_WIDTH_MIN)

    def prose(text: str) -> list[str]:
        return wrap(printable(text), width) if text else []

    essentials = {
        "name": [printable(state.name or "unknown")],
        "address": prose(_address(state, own)),
        "state": prose(_condition(state, own)),
        "encryption": prose({True: "on", False: "off", None: "unknown"}[state.encrypted]),
        "version": prose(_version(state)),
    }
    details = {
        "cluster": prose(state.cluster),
        "members": prose(_member_counts(state)),
        "waiting": prose(_waiting(state)),
        "seeds": _fill(_seeds(state), "; ", width, SEED_LINES_MAX),
        "tags": _fill([f"{key}={value}" for key, value in state.tags.items()], " ", width, TAG_LINES_MAX),
        "handlers": _fill(state.handlers, ", ", width, 1),
        "queued": prose(_queued(state)),
        "errors": _fill(_errors(state), ", ", width, ERROR_LINES_MAX),
    }
    footer = wrap("For runtime statistics, clocks and all counters, run:", columns, command="gossipctl info -o json")
    paragraphs = [_labeled(essentials), _labeled(details), footer]
    return "\n\n".join("\n".join(lines) for lines in paragraphs if lines) + "\n"


def _labeled(fields: dict[str, list[str]]) -> list[str]:
    """Return the lines of all fields, with the label before the first of each. A field without lines is left out."""
    lines = []
    for label, values in fields.items():
        prefix = (colored(label, BOLD) if colors_wanted() else label) + " " * (LABEL_WIDTH - len(label))
        for value in values:
            lines.append(prefix + value)
            prefix = " " * LABEL_WIDTH
    return lines


def _fill(items: list[str], separator: str, width: int, lines_max: int) -> list[str]:
    """Fill at most `lines_max` lines with items, and count those that do not fit. An item that is too wide is cut."""
    lines: list[str] = []
    ending = separator.rstrip()
    for index, item in enumerate(map(printable, items)):
        following = len(items) - index - 1
        # The last line keeps room for the count of what follows.
        count_width = len(f"{separator}and {following} more") if following else 0
        room = width - (count_width if len(lines) == lines_max else len(ending))
        if lines and display_width(lines[-1] + separator + item) <= room:
            lines[-1] += separator + item
        elif len(lines) == lines_max:
            lines[-1] += f"{separator}and {following + 1} more"
            break
        else:
            if lines:
                lines[-1] += ending
            room = width - (count_width if len(lines) + 1 == lines_max else len(ending))
            lines.append(cut_end(item, room, ellipsis()))
    return lines


def _address(state: DaemonState, own: Member | None) -> str:
    """Return the advertised address, and the reason for it if that is known."""
    if state.waiting_for:
        return "none"
    address = state.address or (own.address if own else "unknown")
    return f"{address} ({state.address_reason})" if state.address_reason else address


def _condition(state: DaemonState, own: Member | None) -> str:
    """Describe this node: whatever is unusual about it, or else its status as a member."""
    phrases = []
    if state.waiting_for:
        phrases.append(f"waiting for {state.waiting_for}")
    if state.name_conflict:
        phrases.append(state.name_conflict)
    if state.isolated_s is not None:
        phrases.append(f"isolated: no member has responded for {format_duration(state.isolated_s)}")
    if not phrases or (own and own.status != "alive"):
        phrases.insert(0, own.status if own else "running")
    if state.live == 1:
        phrases.append("no other member is alive")
    if state.tags.get(DRAIN_ALL) == YES:
        phrases.append("drained")
    if state.health_score:
        phrases.append(f"health score {state.health_score} (0 is best)")
    return "; ".join(phrases)


def _version(state: DaemonState) -> str:
    """Return the daemon's version. In its place, Serf's agent reports only that of its compiler."""
    if not state.version:
        return "unknown"
    return state.version if state.is_gossipd else f"Serf agent, built with {state.version}"


def _member_counts(state: DaemonState) -> str:
    """Return a text such as "268 live, 32 failed"."""
    if state.live is None:
        return ""
    gone = {"failed": state.failed, "left": state.left}
    return ", ".join([f"{state.live} live", *(f"{count} {status}" for status, count in gone.items() if count)])


def _waiting(state: DaemonState) -> str:
    """Say what the daemon has put off."""
    if state.files_wait_until:
        return f"generated files are not updated until {state.files_wait_until}"
    return "more members are still being added" if state.is_adding_members else ""


def _seeds(state: DaemonState) -> list[str]:
    """Return each seed with its state. Those that have not been joined come first."""
    order = sorted(state.seeds, key=lambda seed: seed not in state.pending_seeds)
    return [f"{seed}: {state.seeds[seed]}" for seed in order]


def _queued(state: DaemonState) -> str:
    """Return the lengths of the broadcast queues that are not empty."""
    queues = {"joins and leaves": state.intent_queue, "events": state.event_queue, "queries": state.query_queue}
    return ", ".join(f"{noun}: {length}" for noun, length in queues.items() if length)


def _errors(state: DaemonState) -> list[str]:
    """Return the error counters that are not zero: bugs first, and then the largest."""
    counts = {key: count for key, count in state.counters.items() if key not in HARMLESS_COUNTERS}
    counts |= {f"failures of handler {key}": count for key, count in state.handler_failures.items()}
    order = sorted(counts, key=lambda key: (key != BUG_COUNTER, -counts[key]))
    return [f"{key}: {counts[key]}" for key in order if counts[key]]
