"""Words the runs of a `trouble` handler, as text for people and as the ALERT object of docs/json.md."""

from __future__ import annotations

import json
import textwrap
from collections.abc import Iterable, Iterator, Sequence
from time import localtime, strftime
from typing import NamedTuple

from gossipd.base.text import format_age, format_duration, printable, rfc3339
from gossipd.core.alerting.descriptions import RECURS, Described, recorded_groups, with_observer
from gossipd.core.alerting.incidents import Fact, Incident, Reported, Resolution
from gossipd.core.alerting.messages import Message, State
from gossipd.core.alerting.reports import AlertReport
from gossipd.core.alerting.sightings import GATHER_S
from gossipd.core.alerting.topics import BOOTED, CONTACT, DIED, IMPAIRED, INSTANCE, LOST, OUTAGE, TOPICS_MAX
from gossipd.core.events import TroubleEvent
from gossipd.core.verdicts.table import subject_of
from gossipd.model.health.episodes import QUIET_S
from gossipd.model.health.troubles import NAMES_SHOWN, TroubleCause, first_few, traits_of
from gossipd.model.ranges import name_order
from gossipd.model.services.tags import instance_id

SUMMARY_MAX = 200  # The characters of a summary, which must fit the subject of a mail.
TEXT_MAX = 30_000  # The characters of a text. The kernel rejects a variable of more than 128 KiB.
NAMES_WIDTH = 100  # A long list of names is broken into lines of this length.
LATE_S = 20.0  # An alert that is sent this long after it was due says so.
_INDENT = "    "
_INSTANCE_STATES = {Resolution.RECOVERED: "up", Resolution.REMOVED: "no longer", Resolution.REPLACED: "out of use"}


class _Wording(NamedTuple):
    """A sentence: what precedes the names, and what follows one or several."""

    before: str
    singular: str = ""
    plural: str = ""


def trouble_event(report: AlertReport, cluster: str, wall_time: float) -> TroubleEvent:
    """Return the event for an alert, an update, a reminder or an all-clear."""
    if report.message.state is State.OVER:
        summary, lines = _all_clear(report)
    else:
        summary, lines = _alert(report, wall_time)
    lines.append(f"As seen from {report.node}. For the present state, run: gossipctl status")
    return _event(report, cluster, summary, lines, is_test=False)


def trial_events(id: str, node: str, cluster: str, wall_time: float, is_requested: bool) -> list[TroubleEvent]:
    """Return a test alert and its all-clear."""
    group = Reported(TroubleCause.ALERT, (node,), (), int(wall_time), "this is only a test")
    groups = [Described(group, [])]
    incident = Incident(id, 0, 0)
    lines = [f"This is only a test. It was requested on {node} at {_clock(wall_time)}, with: gossipctl alert test"]
    end = "an all-clear"
    if not is_requested:
        end = "alerts can be sent again"  # It may arrive without the alert.
        lines = [f"This is only a test. {node} has sent it at {_clock(wall_time)}, because its last alert had failed."]
    return [
        _event(
            AlertReport(Message(state, incident), incident, node, groups),
            cluster,
            f"Test: {what} from {node}",
            lines,
            is_test=True,
        )
        for state, what in ((State.BEGUN, "an alert"), (State.OVER, end))
    ]


def _alert(report: AlertReport, wall_time: float) -> tuple[str, list[str]]:
    """Return the summary and the lines of an alert, an update or a reminder."""
    message = report.message
    news = [fact for draft in message.drafts for fact in draft.facts]
    is_over = bool(news) and all(fact.outcome for fact in news)
    outcomes = _outcomes(report)
    remark, lines = _lateness(
        message, max(fact.ended for fact in message.ended or news) if is_over else None, wall_time
    )
    # The recorded end of a service that was removed and has returned since is not the time of its return.
    removed = {fact.topic for fact in report.incident.facts if fact.outcome is Resolution.REMOVED}
    timed = (fact for fact in message.ended if fact.topic not in removed)
    lines += _section("What is better:", [*outcomes, *_outage_times(report, timed)])
    lasting = {fact.topic for fact in report.incident.lasting}
    for group, details, topics, _ in report.groups:
        title = _title(group, report.node) + (" (already over)" if lasting.isdisjoint(topics) else "")
        began = f"began {_clock(group.since)}, {format_age(wall_time - group.since, group.may_be_older)} ago"
        lines += _section(title, [began, *_all_names(group), *details])
    if report.incident.lasting:
        up = (f"{service} on {first_few(names)}" for service, names in report.available.items())
        lines += _section("Up at the moment:", up)
        if report.quiet_s:
            quiet = format_duration(report.quiet_s)
            lines += [f"Unless gossipd restarts, the all-clear waits for at least {quiet} without a failure.", ""]
    lines += _section("Also open:", (_headline([group], report) for group in report.others))
    groups = [one.group for one in report.groups if not lasting.isdisjoint(one.topics)]
    if message.is_good_news:
        return f"Update: {_brief(outcomes, [*groups, *report.others], report)}", lines
    if is_over:
        summary = _headline([one.group for one in recorded_groups(news)], report)
        return f"Trouble{remark}: {_brief([summary], groups, report) if groups else summary}", lines
    label = "Trouble" if news else "Reminder"
    better = f"; {outcomes[0]}" if outcomes else ""
    # The first group is the news. It is young only if it has taken over the wait of an earlier trouble.
    due = [one for one in groups if one.since <= report.young_since or groups[0].since > report.young_since]
    return f"{label}{remark}: {_headline(due, report, len(groups) - len(due))}{better}", lines


def _lateness(message: Message, ended: int | None, wall_time: float) -> tuple[str, list[str]]:
    """Return a remark for the summary and the first lines, if the news is late or has already `ended`."""
    due_at = min((draft.reported_at for draft in message.drafts), default=wall_time)
    held_until = message.incident.reported_at + GATHER_S if message.state is State.UPDATE else due_at
    line = f"This alert is late. It was due at {_clock(due_at)}, but could not be delivered."
    if ended is not None:
        return " (late, already over)", [line, f"The trouble had ended by {_clock(ended)}.", ""]
    if wall_time >= max(due_at, held_until) + LATE_S:
        return " (late)", [line, "The incident is not over yet.", ""]
    return "", []


def _all_clear(report: AlertReport) -> tuple[str, list[str]]:
    """Return the summary and the lines of the last message of an incident."""
    began, ended = report.incident.began, _end_of(report)
    duration = _qualifier(report, report.incident.facts) + format_duration(ended - began)
    outcomes = _outcomes(report)
    summary = _brief(outcomes, report.others, report) + ("" if report.others else _duration_of_named(report))
    lines = [*outcomes, *(_INDENT + line for group in report.resolved for line in _all_names(group)), ""]
    if report.is_clear:
        lines.append(f"The incident lasted {duration}, from {_clock(began)} to {_clock(ended)}.")
    else:
        lines.append("What remains of this trouble has an alert of its own, or will get one if it lasts.")
    shorter = (fact for fact in report.incident.facts if fact.ended - fact.group.since < ended - began - QUIET_S)
    lines += [*_outage_times(report, shorter), ""]
    lines += _section("Still open:", (_headline([group], report) for group in report.others))
    return f"{'All clear' if report.is_clear else 'Update'}: {summary}", lines


def _duration_of_named(report: AlertReport) -> str:
    """Return the end of an all-clear's summary: the duration of all that it names, or else of its outages, or ""."""
    named = _named_ends(report)
    for what, facts in ("it", named), ("the outage", [fact for fact in named if fact.topic.is_outage]):
        kinds: dict[object, list[Fact]] = {}
        for fact in facts:
            _, aspect, service, place = fact.topic
            kinds.setdefault((aspect in CONTACT or aspect, service, subject_of(place)), []).append(fact)
        if facts and all(_span_s(kind) >= _span_s(facts) - QUIET_S for kind in kinds.values()):
            return f"; {what} lasted {_qualifier(report, facts)}{format_duration(_span_s(facts))}"
    return ""


def _span_s(facts: Sequence[Fact]) -> int:
    return max(fact.ended for fact in facts) - min(fact.group.since for fact in facts)


def _named_ends(report: AlertReport) -> Sequence[Fact]:
    return [fact for fact in report.message.ended if fact.outcome is not Resolution.REPLACED] or report.message.ended


def _end_of(report: AlertReport) -> int:
    return max((fact.ended for fact in report.incident.facts), default=0)


def _qualifier(report: AlertReport, facts: Sequence[Fact]) -> str:
    """Return the words that precede the duration of these facts, if their start or end may have been earlier."""
    last = max(facts, key=lambda fact: fact.ended, default=None)
    may_be_shorter = last is not None and last.topic in report.unseen_ends
    if any(fact.group.may_be_older for fact in facts):
        return "about " if may_be_shorter else "at least "
    return "at most " if may_be_shorter else ""


def _outage_times(report: AlertReport, facts: Iterable[Fact]) -> Iterator[str]:
    for fact in facts:
        if fact.topic.is_outage and fact.outcome is Resolution.RECOVERED and not fact.is_guess:
            duration = _qualifier(report, [fact]) + format_duration(fact.ended - fact.group.since)
            yield f"The outage of {fact.topic.service} lasted {duration}, until {_clock(fact.ended)}."


def _brief(outcomes: Sequence[str], rest: Sequence[Reported], report: AlertReport) -> str:
    summary = "; ".join(outcomes)
    if len(summary) > SUMMARY_MAX // 2:
        summary = _cut("; ".join(outcomes[:2]), SUMMARY_MAX // 2, "...") + _more(len(outcomes) - 2)
    worst_first = sorted(rest, key=lambda group: not group.services_down)
    return f"{summary}; still open: {_headline(worst_first, report)}" if rest else summary


def _headline(groups: Sequence[Reported], report: AlertReport, further: int = 0) -> str:
    """Return what clients lose, followed by the first group and a count of the other and the `further` ones."""
    down = {name for group in groups if group.cause != TroubleCause.ISOLATED for name in group.services_down}
    news = {fact.topic.service for draft in report.message.drafts for fact in draft.facts if fact.topic.is_outage}
    past = down.intersection(report.paused, news).difference(report.unchecked)
    named = {name for group in groups for name in group.services_down}
    past_guesses = named.intersection(report.paused, news) - past
    down.difference_update(report.unchecked, report.paused)
    doubtful = named.difference(down, report.paused)
    told = {
        fact.topic.service for fact in report.message.incident.lasting if fact.topic.is_outage and not fact.is_guess
    }
    still = "still " if report.message.drafts and down <= told else ""
    losses = [
        *_sentence(sorted(down), f"is {still}unavailable", f"are {still}unavailable"),
        *_sentence(sorted(doubtful), "may be unavailable", "may be unavailable"),
        *_sentence(sorted(past), "was unavailable", "were unavailable"),
        *_sentence(sorted(past_guesses), "may have been unavailable", "may have been unavailable"),
    ]
    return "; ".join([*losses, _title(groups[0], report.node)]) + _more(len(groups) - 1 + further)


def _outcomes(report: AlertReport) -> list[str]:
    """Return sentences that say how troubles have ended, with those about outages first."""
    ended = _named_ends(report)
    back = {fact.topic.member for fact in ended if fact.topic.aspect == LOST}
    remaining = {fact.topic.mass for fact in report.incident.lasting}
    names: dict[_Wording, dict[str, None]] = {}
    for fact in sorted(ended, key=lambda fact: (not fact.topic.is_outage, bool(fact.topic.service), fact.outcome)):
        member, aspect, service, _ = fact.topic
        if job := fact.topic.job:
            names[_Wording(f"the job {job} {report.jobs[job]}")] = {}
        elif fact.topic.is_mass:
            names.setdefault(_mass_outcome(fact, "most" if fact.topic in remaining else "the"), {})[service] = None
        elif fact.topic.verdict and fact.outcome is Resolution.RECOVERED:
            names.setdefault(_verdict_outcome(fact, report), {})[member] = None
        elif aspect not in (IMPAIRED, DIED, BOOTED) or member not in back:
            names.setdefault(_outcome(fact), {})[member or service] = None
    if all(fact.topic.is_outage for fact in ended):
        for service in filter(report.restored.get, (fact.topic.service for fact in ended)):
            names[_Wording(f"{service} is up on ")] = dict.fromkeys(report.restored[service])
    return [
        before + first_few(sorted(who, key=name_order)) + (plural if len(who) > 1 else singular)
        for (before, singular, plural), who in names.items()
    ]


def _outcome(fact: Fact) -> _Wording:
    member, aspect, service, _ = fact.topic
    is_removed = fact.outcome is Resolution.REMOVED
    if not member and is_removed:
        return _Wording("", " has been removed", " have been removed")
    if not member:
        return _Wording("", " is available", " are available")
    if aspect == INSTANCE:
        return _Wording(f"{instance_id(service, fact.topic.place)} is {_INSTANCE_STATES[fact.outcome]} on ")
    if is_removed:
        return _Wording("", " is no longer in the cluster", " are no longer in the cluster")
    if _is_lost_contact(fact.group, fact.witness):
        return _Wording(f"{fact.witness} is in contact with ", " again", " again")
    if traits_of(fact.group.cause).may_be_gone:
        return _Wording("", " is back", " are back")
    was = f"recovered (was: {with_observer(fact.group.reason.removesuffix(RECURS), fact.witness)})"
    return _Wording("", f" has {was}", f" have {was}")


def _verdict_outcome(fact: Fact, report: AlertReport) -> _Wording:
    if words := report.recoveries.get((fact.topic.member, subject_of(fact.topic.verdict))):
        return _Wording(words)
    reason = fact.group.reason.removesuffix(RECURS)
    return _Wording("", f' no longer reports "{reason}"', f' no longer report "{reason}"')


def _mass_outcome(fact: Fact, share: str) -> _Wording:
    who = "services" if fact.topic.aspect in (INSTANCE, OUTAGE) else "members"
    ending = " have recovered or are gone"
    return _Wording(f"{share} affected {'instances of ' if fact.topic.service else who}", ending, ending)


def _event(report: AlertReport, cluster: str, summary: str, lines: list[str], *, is_test: bool) -> TroubleEvent:
    summary = _cut(printable(f"[{cluster}] {summary}" if cluster else summary), SUMMARY_MAX, "...")
    text = _cut("\n".join(map(printable, lines)), TEXT_MAX, "...\nTo see everything, run: gossipctl status --all")
    resolved = [_group_document(group, []) for group in report.resolved]
    is_over = report.message.state is State.OVER or not report.incident.lasting
    document = {
        "id": report.incident.id,
        "state": report.message.state.value,
        "cluster": cluster,
        "node": report.node,
        "summary": summary,
        "text": text,
        "groups": [_group_document(one.group, one.details) for one in report.groups] or (resolved if is_over else []),
        "resolved": resolved,
        "open": [_group_document(group, []) for group in report.others],
        "ended": rfc3339(_end_of(report)) if is_over and not is_test else None,
        "test": is_test,
    }
    return TroubleEvent(report.message.state.value, summary, text, json.dumps(document).encode())


def _group_document(group: Reported, details: list[str]) -> dict[str, object]:
    return {
        "ids": group.ids,
        "cause": group.cause,
        "members": group.members,
        "services": group.services,
        "since": rfc3339(group.since),
        "may_be_older": group.may_be_older,
        "reason": group.reason,
        "details": [*map(printable, details)],
    }


def _is_lost_contact(group: Reported, sender: str) -> bool:
    return group.cause == TroubleCause.ISOLATED and sender not in group.members


def _title(group: Reported, sender: str) -> str:
    if _is_lost_contact(group, sender):
        return group.reason
    more = len(group.members[NAMES_SHOWN:]) + group.unnamed
    return ", ".join(group.members[:NAMES_SHOWN]) + (f" and {more} more" if more else "") + f": {group.reason}"


def _all_names(group: Reported) -> list[str]:
    names = printable(", ".join(group.members)) if NAMES_SHOWN < len(group.members) <= TOPICS_MAX else ""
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
