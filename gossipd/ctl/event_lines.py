"""Lays out member events for a terminal, so that the failure of a rack takes a few lines instead of several screens.

Events of one kind that follow each other closely form an incident (model/health/incidents.py). Its members are written
as ranges, under one heading for each reason. A few events whose lines fit the terminal look as they do in a pipe.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from time import localtime, strftime

from gossipd.base.text import display_width, format_duration, printable
from gossipd.ctl import journal
from gossipd.ctl.text.columns import GAP
from gossipd.ctl.text.names import names_in_lines, names_in_sentence
from gossipd.ctl.text.output import COLORS, colored, colors_wanted
from gossipd.ctl.text.reasons import gist_of
from gossipd.ctl.text.wrapping import wrap
from gossipd.model.health.history import SENTENCE_KINDS
from gossipd.model.health.incidents import continues_incident

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

KIND_WIDTH = len("member-failed")  # the longest kind, for aligning the columns
INDENT = "    "
TEXT_START_WIDTH = 20  # with less room after the time and the kind, a longer text begins on the next line
SEPARATE_MEMBERS_MAX = 5  # more members than this are folded even if their lines fit
JOURNAL_NAMES_MAX = 200  # the daemon records no more names than this in one entry of the journal
RANGE_LINES_MAX = 8  # the lines that the members of one incident may take for each reason
SERVICE_PHRASES_MAX = 8  # the changes of services that are listed below those members
LOG_DELAY_S = 10  # a trouble that is logged later than this after its start says when it began
_STOP_REASONS = {"daemon": "gossipd stops", "reboot": "the machine reboots", "poweroff": "the machine powers off"}


class Change:
    """An event about the members `names` at the Unix time `moment`.

    `details` is the end of its line. `gist` is a short form of that, which is equal for events that may be combined.
    `services` has the records of `journal.service_changes`, which are shown after either.
    """

    def __init__(
        self,
        moment: float,
        kind: str,
        names: list[str],
        details: str,
        gist: str,
        services: Sequence[dict[str, Any]] = (),
    ) -> None:
        self.moment = moment
        self.kind = kind
        self.names = names
        self.details = printable(details)
        self.gist = printable(gist)
        self.services = services

    def with_services(self, text: str) -> str:
        """Return `text`, which may be empty, followed by what has happened to the members' services."""
        return printable("; ".join(filter(None, [text, *journal.describe_services(self.services, self.names)])))


class ChangeFormatter:
    """Collects the changes of an incident and formats them. `has_cut` becomes True when something was left out."""

    def __init__(self, time_format: str) -> None:
        self._time_format = time_format
        self.pending: list[Change] = []
        self._pending_names: set[str] = set()
        self.has_cut = False

    def add(self, change: Change, width: int) -> str:
        """Keep `change` for later. Return the text of the previous incident if this ends it, or else ""."""
        text = "" if _continues(self.pending, self._pending_names, change) else self.flush(width)
        self.pending.append(change)
        self._pending_names.update(change.names)
        return text

    def fit(self, changes: list[Change], width: int) -> bool:
        """Return True if each of the changes fits on one line with all its details."""
        return all(self._head_width(change) + display_width(_line(change)) <= width for change in changes)

    def flush(self, width: int) -> str:
        """Return the text of the pending changes, and forget them."""
        changes, self.pending = self.pending, []
        self._pending_names.clear()
        lines = []
        are_few = len(_names(changes)) <= SEPARATE_MEMBERS_MAX
        if are_few and self.fit(changes, width):
            lines = [self._head(change) + _line(change) for change in changes]
        elif are_few and any(change.services for change in changes):  # each change of a service keeps its time
            lines = [line for change in changes for line in self._group_lines([change], width)]
        else:
            for group in _by_gist(changes):
                lines += self._group_lines(group, width)
        return "".join(f"{line}\n" for line in lines)

    def _group_lines(self, group: list[Change], width: int) -> list[str]:
        first = group[0]
        names = _names(group)
        if not names:
            return self.headed(first, first.details, width)
        if len(names) == 1:
            return self._single_lines(first, width)
        ranges, omitted = names_in_lines(names, width, RANGE_LINES_MAX, prefix=INDENT)
        phrases = journal.describe_services([one for change in group for one in change.services], names)
        services = [line for phrase in phrases[:SERVICE_PHRASES_MAX] for line in wrap(printable(phrase), width, INDENT)]
        if omitted or len(phrases) > SERVICE_PHRASES_MAX or any(change.details != change.gist for change in group):
            self.has_cut = True
        return self.headed(first, _summary(group), width) + ranges + services

    def _single_lines(self, change: Change, width: int) -> list[str]:
        if self.fit([change], width):
            return [self._head(change) + _line(change)]
        self.has_cut = self.has_cut or change.details != change.gist
        name = printable(change.names[0])
        gist = change.with_services(change.gist)
        line = GAP.join(filter(None, [name, gist]))
        if self._head_width(change) + display_width(line) <= width:
            return [self._head(change) + line]
        return self.headed(change, name, width) + (wrap(gist, width, INDENT) if gist else [])

    def headed(self, change: Change, text: str, width: int) -> list[str]:
        """Return the time and kind of `change`, followed by all of the printable `text`, wrapped at words."""
        head = self._head(change)
        head_width = self._head_width(change)
        start_width = max(display_width(text.partition(" ")[0]), min(display_width(text), TEXT_START_WIDTH))
        if head_width + start_width > width:
            return [head.rstrip(), *wrap(text, width, INDENT)]
        first, *rest = wrap(text, width, INDENT, " " * head_width)
        return [(head + first[head_width:]).rstrip(), *rest]

    def _head(self, change: Change) -> str:
        return line_head(self._time_format, change.moment, change.kind, colors_wanted())

    def _head_width(self, change: Change) -> int:
        return display_width(line_head(self._time_format, change.moment, change.kind))


def line_head(time_format: str, moment: float, kind: str, use_color: bool = False) -> str:
    """Return the columns with which the line of every event begins: its local time and its kind."""
    cell = printable(kind).ljust(KIND_WIDTH)
    if use_color and kind in COLORS:
        cell = colored(cell, COLORS[kind])
    return strftime(time_format, localtime(moment)) + GAP + cell + GAP


def change_line(moment: float, fields: dict[str, Any]) -> str:
    """Format a journal event as one line of text that starts with its local date and time."""
    return f"{line_head(journal.TIME_FORMAT, moment, fields['event'])}{_line(journal_change(moment, fields))}\n"


def journal_change(moment: float, fields: dict[str, Any]) -> Change:
    """Return an event from `journal.read_events` as a change."""
    reason = fields.get("reason", "")
    kind = fields["event"]
    if kind in SENTENCE_KINDS:
        return Change(moment, kind, [], reason, reason)
    services = journal.service_changes(fields)
    if kind == "member-update" and not (reason or services):
        reason = "tags or address changed"
    elif kind == "member-leave":
        reason = _STOP_REASONS.get(str(fields.get("stop")), reason)
    elif kind == "trouble-over" and reason:
        reason = f"no longer reported: {reason}"
    elif (began := journal.start_of(moment, fields)) < moment - LOG_DELAY_S:
        reason += f"; began {strftime(journal.TIME_FORMAT, localtime(began))}"
    gist = reason if kind in ("member-update", "trouble", "trouble-over") else gist_of(reason)
    return Change(moment, kind, journal.member_names(fields), reason, gist, services)


def folded_lines(changes: Iterable[Change]) -> Iterator[tuple[Change, str]]:
    """Yield the first change and the text of each line for a page, where large incidents are folded but not wrapped."""
    for incident in _incidents(changes):
        are_few = len(_names(incident)) <= SEPARATE_MEMBERS_MAX
        for group in [[change] for change in incident] if are_few else _by_gist(incident):
            names = _names(group)
            if len(names) <= 1:
                yield group[0], _line(group[0])
                continue
            phrases = journal.describe_services([one for change in group for one in change.services], names)
            parts = [_summary(group), names_in_sentence(sorted(names)), *phrases[:SERVICE_PHRASES_MAX]]
            yield group[0], printable("; ".join(parts))


def _incidents(changes: Iterable[Change]) -> Iterator[list[Change]]:
    incident: list[Change] = []
    names: set[str] = set()
    for change in changes:
        if incident and not _continues(incident, names, change):
            yield incident
            incident = []
            names = set()
        incident.append(change)
        names.update(change.names)
    yield incident


def _continues(incident: list[Change], names: set[str], change: Change) -> bool:
    """Return True if `change` belongs to the incident, whose members have these `names`."""
    # An incident is sorted by gist, which could put two changes of one member out of order.
    if not incident or not change.names or not names.isdisjoint(change.names):
        return False
    first, latest = incident[0], incident[-1]
    return change.kind == first.kind and continues_incident(first.moment, latest.moment, change.moment)


def _summary(group: list[Change]) -> str:
    """Say how many members a group of changes has, in what time, and for what reason."""
    count = len(_names(group))
    may_lack_names = any(len(change.names) >= JOURNAL_NAMES_MAX for change in group)
    summary = f"at least {count} members" if may_lack_names else f"{count} members"
    if (span_s := group[-1].moment - group[0].moment) >= 1:
        summary += f" in {format_duration(span_s)}"
    if explained := [change for change in group if change.gist]:
        summary += f": {explained[0].gist}"
        if len(_names(explained)) < count:  # the journal has the reasons of only the first members
            summary += f" ({len(_names(explained))} of them)"
    return summary


def history_lines(change: Change, width: int) -> str:
    """Format an event in the history of one member. If it needs several lines, the name is left out."""
    formatter = ChangeFormatter(journal.TIME_FORMAT)
    if formatter.fit([change], width):
        return formatter.add(change, width) + formatter.flush(width)
    company = "with other members" if len(change.names) > 1 else ""
    text = ": ".join(filter(None, [company, change.with_services(change.details)]))
    return "".join(f"{line}\n" for line in formatter.headed(change, text, width))


def _line(change: Change) -> str:
    return GAP.join(filter(None, [printable(", ".join(change.names)), change.with_services(change.details)]))


def _names(changes: list[Change]) -> set[str]:
    return {name for change in changes for name in change.names}


def _by_gist(changes: list[Change]) -> list[list[Change]]:
    """Group the changes by their gist. If there is only one, those without any belong to its group."""
    groups: dict[str, list[Change]] = {}
    for change in changes:
        groups.setdefault(change.gist, []).append(change)
    return [changes] if len(groups.keys() - {""}) == 1 else list(groups.values())
