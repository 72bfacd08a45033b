"""Lays out the text of `gossipctl status`: a headline, and a paragraph for each group of troubles.

There is one layout. Without a limit on the rows, it has all groups with all their names. With one, long lists are cut,
whole groups follow each other until the rows are used up, and a last line says how to see the rest. The first group is
always shown. Names and reasons may come from other members, so all text that this module returns is printable.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from gossipd.base.text import display_width, format_duration, pluralize, printable
from gossipd.client.blocking import Job, Silence, Trouble
from gossipd.client.operations.health import HealthReport
from gossipd.ctl.silences import describe_end, describe_scope
from gossipd.ctl.text.names import names_in_lines
from gossipd.ctl.text.output import BOLD, colored, colors_wanted
from gossipd.ctl.text.wrapping import rows_needed, wrap
from gossipd.model.health.advice import Advice, AdvicePart, advice_text, advise
from gossipd.model.health.incidents import LENGTH_MAX_S
from gossipd.model.health.silences import paused_job
from gossipd.model.health.trouble_groups import TroubleGroup, group_troubles, unchecked_services
from gossipd.model.health.troubles import THIS_MACHINE, TroubleCause, first_few
from gossipd.model.ranges import name_order

INDENT = "    "
PIPE_COLUMNS = 400  # In a pipe, each sentence stays on one line, and only long lists of names are broken.
NAMES_IN_TITLE_MAX = 3  # Up to this many members are named in the title, if it then fits on a line.
NAME_LINES_MAX = 3  # If the rows are limited, the names of a group fill at most this many lines.
REASONS_MAX = 3  # If the rows are limited, a group with more troubles does not list the reason of each.
SERVICES_MAX = 8  # If the rows are limited, a group names at most this many of the services that it took down.
SILENCES_MAX = 3  # If the rows are limited, further silences are only counted.
ADD_ALL = advise("to see everything, add --all")


class Room(NamedTuple):
    """The space for the text. `rows` is None if there is no limit."""

    columns: int = PIPE_COLUMNS
    rows: int | None = None


class _Paragraph(NamedTuple):
    """The lines about one group. `topic` stands for it if it is left out."""

    topic: str
    title: list[str]
    body: list[str]
    is_cut: bool


def headline(report: HealthReport) -> str:
    """Return the one-line summary of the cluster, such as "shop cluster: 3 members, 1 failed, 2 services down"."""
    health = report.health
    states = []
    if health.failed:
        states.append(f"{len(health.failed)} failed")
    elif count := report.trouble_count:
        states.append("still starting" if report.is_starting and count == 1 else pluralize(count, "trouble"))
    unchecked = unchecked_services(health.troubles)
    if services := report.services_down - unchecked:
        states.append(f"{pluralize(len(services), 'service')} down")
    if unchecked:
        states.append(f"{pluralize(len(unchecked), 'service')} not checked")
    if report.members_needed:
        states.append(f"{report.members_needed} more needed")
    if not states and any(trouble.cause == TroubleCause.UNREACHED_SEED for trouble in health.troubles):
        states.append("but not all seeds are reached")
    prefix = f"{printable(health.cluster)} cluster: " if health.cluster else ""
    return f"{prefix}{pluralize(health.members, 'member')}, {', '.join(states) or 'all is well'}"


def when_left(left: Mapping[str, float], now: float) -> str:
    """Return the words that follow "left", for members that left at the given Unix times."""
    age = format_duration(now - max(left.values()))
    return f"{age} ago" if len(left) == 1 else f"recently, the latest {age} ago"


def status_text(report: HealthReport, now: float, room: Room) -> str:
    """Format the headline, the groups of troubles, the silences and recent leaves. `now` is in Unix seconds."""
    health = report.health
    paragraphs = [_group_paragraph(group, now, room) for group in group_troubles(health.troubles, report.members, now)]
    if health.silences:
        paragraphs.append(_silences_paragraph(health.silences, now, room, health.jobs))
    if health.left:
        paragraphs.append(_left_paragraph(health.left, now, room))
    return _fill(wrap(headline(report), room.columns), paragraphs, room, ADD_ALL)


def troubles_text(troubles: Sequence[Trouble], now: float, room: Room, see_all: Advice) -> str:
    """Format only the groups of `troubles`, each after an empty line. `see_all` says how to see what is left out."""
    return _fill([], [_group_paragraph(group, now, room) for group in group_troubles(troubles, [], now)], room, see_all)


def _fill(top: list[str], paragraphs: list[_Paragraph], room: Room, see_all: Advice) -> str:
    """Return the lines `top` and as many paragraphs as fit, with a note if anything is left out."""
    count = len(paragraphs)
    if room.rows is not None:
        count = min(count, room.rows)  # This only saves time if there are thousands.
        while count > 1 and rows_needed(top + _lines(paragraphs, count, room, see_all), room.columns) > room.rows:
            count -= 1
    lines = top + _lines(paragraphs, max(count, 1), room, see_all, is_bold=colors_wanted())
    return "".join(f"{line}\n" for line in lines)


def _lines(paragraphs: list[_Paragraph], count: int, room: Room, see_all: Advice, is_bold: bool = False) -> list[str]:
    """Return the lines of the first `count` paragraphs and of the note about the rest, each after an empty line."""
    lines = []
    for paragraph in paragraphs[:count]:
        lines += ["", *(colored(line, BOLD) if is_bold else line for line in paragraph.title), *paragraph.body]
    if omitted := paragraphs[count:]:
        topics = first_few(list(dict.fromkeys(paragraph.topic for paragraph in omitted)))
        lines += ["", *_advice_lines(advise(f"and {len(omitted)} more ({topics})", *see_all), room.columns, "")]
    elif any(paragraph.is_cut for paragraph in paragraphs):
        lines += ["", *_advice_lines(advise("some details are left out", *see_all), room.columns, "")]
    return lines


def _group_paragraph(group: TroubleGroup[Trouble], now: float, room: Room) -> _Paragraph:
    """Return the title of a group, its shared tags, its names, the reasons that differ, its outages and its advice."""
    columns = room.columns
    reason = printable(group.reason)
    duration = _duration(group, now)
    who = _names_for_title(group.members, f": {reason} {duration}".rstrip(), columns)
    noun = "host" if group.cause == TroubleCause.STRANGER else "member"
    title = _title_lines(f"{who or pluralize(len(group.members), noun)}: {reason}", duration, columns)
    body = [line for tag in group.shared_tags for line in wrap(tag.describe(len(group.members)), columns, INDENT)]

    reasons = group.own_reasons()
    is_cut = room.rows is not None and len(reasons) > REASONS_MAX
    if is_cut:
        reasons = []
    reasons_name_all = bool(reasons) and all(len(trouble.members) == 1 for trouble in group.troubles)
    if not who and not reasons_name_all:
        names, lacks_names = _name_lines(group.members, room)
        body += names
        is_cut = is_cut or lacks_names
    body += [line for reason in reasons for line in wrap(reason, columns, INDENT + "  ", first=INDENT)]
    if outages := group.describe_outages(None if room.rows is None else SERVICES_MAX):
        body += wrap(printable(outages), columns, INDENT + "  ", first=INDENT)
        is_cut = is_cut or (room.rows is not None and len(group.services_down) > SERVICES_MAX)
    body += [line for sentence in group.advice for line in _advice_lines(sentence, columns, INDENT)]
    return _Paragraph(printable(group.cause), title, body, is_cut)


def _silences_paragraph(silences: Sequence[Silence], now: float, room: Room, jobs: Sequence[Job] = ()) -> _Paragraph:
    """Return the lines about the silences, the broadest first. They are no trouble, so they have no title."""
    ordered = sorted(silences, key=lambda silence: bool(silence.member) + bool(silence.service or silence.check))
    shown = ordered if room.rows is None else ordered[:SILENCES_MAX]
    lines = []
    for silence in shown:
        scope = describe_scope(silence, jobs)
        subject = f"{scope} lasts" if paused_job(silence.check) else f"alerts are silenced for {scope}"
        text = f"{subject} until {describe_end(silence, now)}"
        author = f", by {silence.author}" if silence.author else ""
        lines += wrap(text, room.columns, INDENT, first="")
        lines += wrap(printable(f"{silence.reason} (ID {silence.id}{author})"), room.columns, INDENT)
    if omitted := len(silences) - len(shown):
        lines.append(f"and {pluralize(omitted, 'more silence')}")
    return _Paragraph("silences", [], lines, is_cut=omitted > 0)


def _left_paragraph(left: Mapping[str, float], now: float, room: Room) -> _Paragraph:
    """Return the lines about the members that left recently. They are no trouble, so they have no title."""
    names = sorted(left, key=name_order)
    rest = f" left {when_left(left, now)}"
    if who := _names_for_title(names, rest, room.columns):
        return _Paragraph("left", [], wrap(who + rest, room.columns), is_cut=False)
    lines, is_cut = _name_lines(names, room)
    return _Paragraph("left", [], wrap(f"{len(names)} members{rest}", room.columns) + lines, is_cut)


def _title_lines(text: str, duration: str, columns: int) -> list[str]:
    """Return the wrapped `text`, followed by the `duration` in one piece."""
    *lines, last = wrap(text, columns, INDENT, first="")
    if not duration:
        return [*lines, last]
    if display_width(f"{last} {duration}") <= columns:
        return [*lines, f"{last} {duration}"]
    return [*lines, last, INDENT + duration]


def _names_for_title(names: list[str], rest: str, columns: int) -> str:
    """Return the names for a title that goes on with `rest`, or "" if they need lines of their own."""
    who = printable(", ".join(names)) or THIS_MACHINE
    fits = len(names) <= NAMES_IN_TITLE_MAX and display_width(who + rest) <= columns
    return who if fits or len(names) <= 1 else ""


def _name_lines(names: list[str], room: Room) -> tuple[list[str], bool]:
    """Return the indented lines with the names, and whether they lack some."""
    lines, omitted = names_in_lines(names, room.columns, None if room.rows is None else NAME_LINES_MAX, prefix=INDENT)
    return lines, omitted > 0


def _duration(group: TroubleGroup[Trouble], now: float) -> str:
    """Return how long the troubles have lasted, as in "(for 25s)", or "" if they were detected only just now."""
    age = format_duration(now - group.since)
    lasted = "for at least" if any(one.may_be_older for one in group.troubles) else "for"
    if group.latest - group.since > LENGTH_MAX_S:
        return f"({lasted} {format_duration(now - group.latest)} to {age})"
    if group.cause == TroubleCause.OWN_OVERLOAD:  # The overload is over, and its reason says how long it lasted.
        return f"({age} ago)"
    return f"({lasted} {age})" if now - group.since >= 1 else ""


def _advice_lines(advice: Advice, columns: int, indent: str) -> list[str]:
    """Return one sentence of advice. If it needs several lines, each command ends one, so that it can be copied."""
    parts = [AdvicePart(printable(part.text), part.is_command) for part in advice]
    if display_width(line := indent + advice_text(parts)) <= columns:
        return [line]
    lines = []
    prose: list[str] = []
    for part in parts:
        if part.is_command:
            lines += wrap(" ".join(prose), columns, indent, command=part.text)
            prose = []
        else:
            prose.append(part.text)
    return lines + wrap(" ".join(prose), columns, indent) if prose else lines
