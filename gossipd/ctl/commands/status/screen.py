"""Lays out groups of troubles for a terminal, so that the most urgent one is never scrolled out of sight.

The first group is shown with its names and advice. Each of the others gets its title and its best shared tag, as far as
the rows last. The rows that remain are then spent on details, in the order of the groups. The empty lines between the
groups are left out if the essentials do not fit otherwise.
"""

from __future__ import annotations

from collections import Counter
from enum import IntEnum
from typing import NamedTuple

from gossipd.ctl.commands.status.groups import DOWN, SPLIT, TroubleGroup, reason_for
from gossipd.ctl.commands.status.troubles import describe_duration
from gossipd.ctl.text.names import name_lines
from gossipd.ctl.text.output import BOLD, colored, colors_wanted
from gossipd.ctl.text.wrapping import rows_needed, wrap
from gossipd.text import display_width, format_duration, pluralize, printable

INDENT = "    "
NAMES_IN_TITLE_MAX = 3  # a group of up to this many is named in its title, if that fits on a line
REASONS_MAX = 3  # a group of up to this many troubles lists their own reasons, if those differ
SPAN_MIN_S = 120.0  # if a group's troubles began further apart than this, the title gives both durations
CAUSES_IN_NOTE_MAX = 3


class Detail(IntEnum):
    """How much of a group is shown. Each level includes those before it."""

    TITLE = 0
    TAG = 1  # the best shared tag
    ESSENTIALS = 2  # the names of a small group, and for one group the advice on forgetting its members
    NAMES = 3  # one line of names
    ADVICE = 4  # the advice, and all shared tags
    MORE_NAMES = 5
    EVERYTHING = 6


NAME_LINES = {Detail.ESSENTIALS: 1, Detail.NAMES: 1, Detail.ADVICE: 1, Detail.MORE_NAMES: 4}
# The order in which spare rows are spent: on which detail, and for how many groups. None stands for all.
UPGRADES = (
    (Detail.ESSENTIALS, None),
    (Detail.MORE_NAMES, 1),
    (Detail.NAMES, None),
    (Detail.ADVICE, None),
    (Detail.MORE_NAMES, None),
)


class _Block(NamedTuple):
    """The lines of one group. If it `is_complete`, more detail would not show anything else that matters."""

    title: list[str]
    body: list[str]
    is_complete: bool
    is_brief: bool  # It has only a title, which names its members. After "7 members", a name would seem to be theirs.


def groups_text(groups: list[TroubleGroup], now: float, columns: int, rows: int | None, see_all: str = "") -> str:
    """Format the groups in at most `rows` rows of a terminal, or in full if that is None. `now` is in Unix seconds.

    If anything is left out, the last line says so and ends with `see_all`. The first title is never left out.
    """
    if rows is None:
        return _join([_block(group, Detail.EVERYTHING, now, columns) for group in groups])
    cache: dict[tuple[int, Detail], _Block] = {}
    to_forget = max(groups, key=lambda group: len(group.members) if group.forget_advice else 0, default=None)

    def blocks(details: list[Detail]) -> list[_Block]:
        for index, detail in enumerate(details):
            if (index, detail) not in cache:
                cache[index, detail] = _block(groups[index], detail, now, columns, groups[index] is to_forget)
        return [cache[key] for key in enumerate(details)]

    def note(shown: list[_Block]) -> list[str]:
        return _note(groups[len(shown) :], all(block.is_complete for block in shown), see_all, columns)

    def fits(details: list[Detail]) -> bool:
        shown = blocks(details)
        return rows_needed([*_lines(shown, is_dense, bold=False), *note(shown)], columns) <= rows

    is_dense = False
    details = [Detail.MORE_NAMES] * len(groups)
    if groups and (len(groups) > rows or not fits(details)):
        is_dense = len(groups) > rows or not fits([Detail.ADVICE] + [Detail.ESSENTIALS] * (len(groups) - 1))
        first_choices = (Detail.ADVICE, Detail.NAMES, Detail.TAG)
        details = [next((detail for detail in first_choices if fits([detail])), Detail.TITLE)]
        while len(details) < len(groups) and fits([*details, Detail.TAG]):
            details.append(Detail.TAG)
        for wanted, count in UPGRADES:
            for index in range(len(details))[:count]:
                better = [*details[:index], max(details[index], wanted), *details[index + 1 :]]
                if fits(better):
                    details = better
    shown = blocks(details)
    return _join(shown, is_dense) + "".join(f"{line}\n" for line in note(shown))


def _join(blocks: list[_Block], is_dense: bool = False) -> str:
    return "".join(f"{line}\n" for line in _lines(blocks, is_dense, bold=colors_wanted()))


def _lines(blocks: list[_Block], is_dense: bool, bold: bool) -> list[str]:
    """Return the lines of the blocks. An empty line separates two, unless both are brief or the layout `is_dense`."""
    lines = []
    for index, block in enumerate(blocks):
        if index == 0 or not (is_dense or (block.is_brief and blocks[index - 1].is_brief)):
            lines.append("")
        lines += [colored(line, BOLD) if bold else line for line in block.title]
        lines += block.body
    return lines


def _note(omitted: list[TroubleGroup], is_complete: bool, see_all: str, columns: int) -> list[str]:
    """Return the lines that say what is left out: the `omitted` groups, or details of the others."""
    if omitted:
        counts = Counter(printable(group.cause) for group in omitted)
        causes = ", ".join(cause for cause, _ in counts.most_common(CAUSES_IN_NOTE_MAX))
        causes += ", ..." if len(counts) > CAUSES_IN_NOTE_MAX else ""
        return ["", *wrap(f"and {len(omitted)} more ({causes}); {see_all}", columns)]
    return [] if is_complete else ["", *wrap(f"some details are left out; {see_all}", columns)]


def _block(group: TroubleGroup, detail: Detail, now: float, columns: int, urges_forgetting: bool = False) -> _Block:
    """Return the lines of one group. If it `urges_forgetting`, that advice is among its essentials."""
    title, names_in_title = _title(group, now, columns)
    tags = group.shared_tags
    if detail < Detail.ADVICE:
        tags = tags[:1] if detail >= Detail.TAG else []
    body = [line for tag in tags for line in _indented(tag.describe(len(group.members)), columns)]
    is_complete = len(tags) == len(group.shared_tags)

    reasons = _own_reasons(group, detail)
    shows_reasons = bool(reasons) and detail >= Detail.ADVICE
    if not names_in_title and not (shows_reasons and len(reasons) == len(group.members)):
        names, has_all = _names(group.members, detail, columns)
        body += names
        is_complete = is_complete and has_all
    if shows_reasons:
        body += [line for reason in reasons for line in wrap(reason, columns, INDENT + "  ", first=INDENT)]
    if detail >= Detail.ADVICE:
        body += [line for sentence in group.advice for line in _indented(printable(sentence), columns)]
    elif detail >= Detail.ESSENTIALS and urges_forgetting and group.forget_advice:
        body += _indented(group.forget_advice, columns)
    is_complete = is_complete and (shows_reasons or not _reasons_differ(group))
    is_complete = is_complete and (detail >= Detail.ADVICE or not group.advice)
    return _Block(title, body, is_complete, is_brief=names_in_title and not body)


def _indented(text: str, columns: int) -> list[str]:
    return wrap(text, columns, INDENT)


def _title(group: TroubleGroup, now: float, columns: int) -> tuple[list[str], bool]:
    """Return the lines of "WHO: REASON (for DURATION)", and whether they name all members."""
    reason = printable(group.reason)
    duration = _duration(group, now)
    who = printable(", ".join(group.members)) or "this machine"
    is_named = len(group.members) <= 1 or (
        len(group.members) <= NAMES_IN_TITLE_MAX and display_width(f"{who}: {reason} {duration}".rstrip()) <= columns
    )
    if not is_named:
        who = pluralize(len(group.members), "host" if group.cause == "stranger" else "member")
    lines = wrap(f"{who}: {reason}", columns, INDENT, first="")
    if duration and display_width(f"{lines[-1]} {duration}") <= columns:
        lines[-1] += f" {duration}"
    elif duration:
        lines.append(INDENT + duration)
    return lines, is_named


def _duration(group: TroubleGroup, now: float) -> str:
    """Return how long the troubles have lasted: as for a single one, or as a span if they began far apart."""
    if group.latest - group.since > SPAN_MIN_S:
        return f"(for {format_duration(now - group.latest)} to {format_duration(now - group.since)})"
    return describe_duration(group.cause, now - group.since)


def _reasons_differ(group: TroubleGroup) -> bool:
    """Return True if the reasons of a group's troubles say more than its own. Silent members differ only in address."""
    return group.cause not in (DOWN, SPLIT) and len({trouble.reason for trouble in group.troubles}) > 1


def _own_reasons(group: TroubleGroup, detail: Detail) -> list[str]:
    """Return "WHO: REASON" for each trouble of a group, if the reasons differ and there is room for them."""
    troubles = group.troubles
    if not _reasons_differ(group) or (detail < Detail.EVERYTHING and len(troubles) > REASONS_MAX):
        return []
    subjects = [one.members[0] if len(one.members) == 1 else f"{len(one.members)} members" for one in troubles]
    return [
        printable(f"{who}: {reason_for(one.members, one.reason)}") for who, one in zip(subjects, troubles, strict=True)
    ]


def _names(members: list[str], detail: Detail, columns: int) -> tuple[list[str], bool]:
    """Return the lines with the names of a group, and whether they have all names."""
    if detail < (Detail.ESSENTIALS if len(members) <= NAMES_IN_TITLE_MAX else Detail.NAMES):
        return [], False
    width = columns - len(INDENT)
    lines_max = NAME_LINES.get(detail)  # without a limit, no name is left out or abbreviated
    lines, omitted = name_lines(members, width, lines_max)
    if omitted:
        lines, omitted = name_lines(members, width - len(f" and {len(members)} more"), lines_max)
    if omitted:
        lines[-1] += f" and {omitted} more"
    return [INDENT + line for line in lines], not omitted
