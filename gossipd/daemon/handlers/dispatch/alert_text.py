"""Words the runs of a `trouble` handler, as text for people and as the ALERT object of docs/json.md."""

from __future__ import annotations

import json
import textwrap
from collections.abc import Iterable, Iterator, Sequence
from time import localtime, strftime

from gossipd.base.text import format_duration, printable, rfc3339
from gossipd.core.alerting.ledger import Alert, Reported
from gossipd.core.alerting.recovery import Ending, Outcome
from gossipd.core.alerting.reports import Described, Report, State, with_observer
from gossipd.core.alerting.sightings import QUIET_S
from gossipd.core.events import TroubleEvent
from gossipd.model.troubles import NAMES_SHOWN, TroubleCause, first_few, traits_of

SUMMARY_MAX = 200  # The characters of a summary, which must fit the subject of a mail.
TEXT_MAX = 30_000  # The characters of a text. The kernel rejects a variable of more than 128 KiB.
NAMES_WIDTH = 100  # A long list of names is broken into lines of this length.
LATE_S = 20.0  # An alert that is sent this long after it was due says so, and sooner if a part of it is over.
_INDENT = "    "


def trouble_event(report: Report, cluster: str, wall_time: float) -> TroubleEvent:
    """Return the event for an alert, a reminder or an all-clear."""
    if report.state is State.OVER:
        summary, lines = _all_clear(report, wall_time)
    else:
        summary, lines = _alert(report, wall_time)
    lines.append(f"As seen from {report.alert.sender}. For the present state, run: gossipctl status")
    return _event(report, cluster, summary, lines, is_test=False)


def trial_events(id: str, node: str, cluster: str, wall_time: float) -> list[TroubleEvent]:
    """Return a test alert and its all-clear."""
    group = Reported(TroubleCause.ALERT, [node], [], int(wall_time), "this is only a test")
    alert = Alert(id, node, frozenset(), (group,))
    lines = [f"This is only a test. It was requested on {node} at {_clock(wall_time)}, with: gossipctl alert test"]
    return [
        _event(Report(state, alert, [Described(group, [])]), cluster, f"Test: {what} from {node}", lines, is_test=True)
        for state, what in ((State.BEGUN, "an alert"), (State.OVER, "an all-clear"))
    ]


def _alert(report: Report, wall_time: float) -> tuple[str, list[str]]:
    """Return the summary and the lines of an alert or a reminder."""
    alert = report.alert
    late_s = QUIET_S if report.endings else LATE_S
    is_late = report.state is State.BEGUN and (report.is_over or wall_time >= alert.reported_at + late_s)
    label = "Trouble" if report.state is State.BEGUN else "Reminder"
    lines = []
    if is_late:
        label += " (late, already over)" if report.is_over else " (late)"
        lines.append(f"This alert is late. It was due at {_clock(alert.reported_at)}, but could not be delivered.")
        if report.is_over:
            lines += [f"The trouble ended at {_clock(alert.ended_at or wall_time)}.", ""]
        else:
            lines += ["There is no all-clear yet.", ""]
    for group, details in report.groups:
        began = f"began {_clock(group.since)}, {format_duration(wall_time - group.since)} ago"
        lines += _section(_title(group, alert.sender), [began, *_all_names(group), *details])
    if not report.is_over:
        if is_late or report.state is State.REMINDER:
            lines += _section("Since then:", _outcomes(report.endings, alert.sender))
        up = (f"{service} on {first_few(names)}" for service, names in report.available.items())
        lines += _section("Up at the moment:", up)
        if report.quiet_s:
            lines += [f"The all-clear will wait for at least {format_duration(report.quiet_s)} without a failure.", ""]
    lines += _section("Also open:", (_headline([group], report) for group in report.others))
    groups = [one.group for one in report.groups]
    if is_late and not report.is_over:  # What still lasts goes into the subject.
        groups = [group for group in groups if all(group != ending.group for ending in report.endings)] or groups
    return f"{label}: {_headline(groups, report)}", lines


def _all_clear(report: Report, wall_time: float) -> tuple[str, list[str]]:
    """Return the summary and the lines of an all-clear."""
    alert = report.alert
    began = min(group.since for group in alert.groups)
    ended = alert.ended_at or wall_time
    duration = format_duration(ended - began)
    outcomes = _outcomes(report.endings, alert.sender)
    summary = _cut("; ".join(outcomes[:2]), SUMMARY_MAX // 2, "...") + _more(len(outcomes) - 2)
    if report.others:
        summary += f"; still open: {_headline(report.others, report)}"
    else:
        summary += f"; it lasted {duration}"
    lines = [*outcomes, *(_INDENT + line for ending in report.endings for line in _all_names(ending.group)), ""]
    lines += [f"The trouble lasted {duration}, from {_clock(began)} to {_clock(ended)}.", ""]
    lines += _section("Still open:", (_headline([group], report) for group in report.others))
    return f"All clear: {summary}", lines


def _headline(groups: Sequence[Reported], report: Report) -> str:
    """Return what clients lose, followed by the most important group."""
    down = {name for group in groups if group.cause != TroubleCause.ISOLATED for name in group.services_down}
    down.difference_update(report.unchecked)
    doubtful = {name for group in groups for name in group.services_down} - down
    losses = [
        *_sentence(sorted(down), "is unavailable", "are unavailable"),
        *_sentence(sorted(doubtful), "may be unavailable", "may be unavailable"),
    ]
    first = min(groups, key=lambda group: not group.services_down)
    return "; ".join([*losses, _title(first, report.alert.sender)]) + _more(len(groups) - 1)


def _outcomes(endings: Sequence[Ending], sender: str) -> list[str]:
    """Return sentences that say how troubles have ended, with those about outages first."""
    back, removed = _by_outcome({name: how for ending in endings for name, how in ending.services.items()})
    sentences = [
        *_sentence(sorted(back), "is available", "are available"),
        *_sentence(removed, "has been removed", "have been removed"),
    ]
    for ending in endings:
        sentences += _member_outcomes(ending, sender)
    return [*dict.fromkeys(sentences)]


def _member_outcomes(ending: Ending, sender: str) -> Iterator[str]:
    group = ending.group
    traits = traits_of(group.cause)
    back, removed = _by_outcome(ending.members)
    if traits.concerns_service and not traits.is_local_fault:
        for names, state in (back, "up on"), (removed, "no longer on"):
            place = f"{state} {first_few(names)}"
            yield from _sentence(group.services if names else [], f"is {place}", f"are {place}")
        return
    if back and _is_lost_contact(group, sender):
        yield f"{sender} is in contact with {first_few(back)} again"
    elif traits.may_be_gone:
        yield from _sentence(back, "is back", "are back")
    else:
        was = f"recovered (was: {with_observer(group.reason, sender)})"
        yield from _sentence(back, f"has {was}", f"have {was}")
    yield from _sentence(removed, "is no longer in the cluster", "are no longer in the cluster")


def _by_outcome(outcomes: dict[str, Outcome]) -> tuple[list[str], list[str]]:
    back = [name for name, how in outcomes.items() if how is Outcome.RECOVERED]
    return back, [name for name, how in outcomes.items() if how is Outcome.REMOVED]


def _event(report: Report, cluster: str, summary: str, lines: list[str], *, is_test: bool) -> TroubleEvent:
    summary = _cut(printable(f"[{cluster}] {summary}" if cluster else summary), SUMMARY_MAX, "...")
    text = _cut("\n".join(map(printable, lines)), TEXT_MAX, "...\nTo see everything, run: gossipctl status --all")
    document = {
        "id": report.alert.id,
        "state": report.state.value,
        "cluster": cluster,
        "node": report.alert.sender,
        "summary": summary,
        "text": text,
        "groups": [_group_document(*one) for one in report.groups],
        "open": [_group_document(group, []) for group in report.others],
        "ended": rfc3339(report.alert.ended_at) if report.is_over and report.alert.ended_at else None,
        "test": is_test,
    }
    return TroubleEvent(report.state.value, summary, text, json.dumps(document).encode())


def _group_document(group: Reported, details: list[str]) -> dict[str, object]:
    return {
        "cause": group.cause,
        "members": group.members,
        "services": group.services,
        "since": rfc3339(group.since),
        "reason": group.reason,
        "details": [*map(printable, details)],
    }


def _is_lost_contact(group: Reported, sender: str) -> bool:
    return group.cause == TroubleCause.ISOLATED and sender not in group.members


def _title(group: Reported, sender: str) -> str:
    return group.reason if _is_lost_contact(group, sender) else f"{first_few(group.members)}: {group.reason}"


def _all_names(group: Reported) -> list[str]:
    names = printable(", ".join(group.members)) if len(group.members) > NAMES_SHOWN else ""
    return textwrap.wrap(names, NAMES_WIDTH, break_long_words=False, break_on_hyphens=False)


def _section(heading: str, lines: Iterable[str]) -> list[str]:
    indented = [_INDENT + line for line in lines]
    return [heading, *indented, ""] if indented else []


def _sentence(names: Sequence[str], singular: str, plural: str) -> list[str]:
    """Return one sentence about the names, or none if there are none."""
    return [f"{first_few(names)} {singular if len(names) == 1 else plural}"] if names else []


def _more(count: int) -> str:
    return f" (and {count} more)" if count > 0 else ""


def _clock(wall_time: float) -> str:
    return strftime("%Y-%m-%d %H:%M:%S %Z", localtime(wall_time))


def _cut(text: str, length_max: int, mark: str) -> str:
    return text if len(text) <= length_max else text[: length_max - len(mark)] + mark
