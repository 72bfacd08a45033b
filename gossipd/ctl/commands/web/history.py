"""Works out the episodes in which members were failed, suspect or in trouble, and when they joined or left.

There are three sources: the journal, the present state, and the differences between the readings that the server has
made. Only the present says that an episode still lasts. Episodes that several sources report are merged.

A member also stops being listed as failed if it is forgotten or reaped, or if the daemon restarts. A failure is
therefore over only if its member is known to have returned.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum
from math import inf
from operator import attrgetter

from gossipd.ctl import event_lines
from gossipd.ctl.commands.web.cluster import Cluster, State
from gossipd.ctl.commands.web.sources import Change
from gossipd.model.health.history import OUTAGE, OUTAGE_OVER
from gossipd.model.health.troubles import THIS_MACHINE, TroubleCause

SEEN_MAX = 5000  # how many past episodes the server remembers from its own readings
TOLERANCE_S = 1.0  # the journal and the daemon may date one change this far apart


class Ending(StrEnum):
    """How a failure, a suspicion or a trouble has ended."""

    OVER = "over"
    REMOVED = "removed"  # The failed member was forgotten or reaped.
    FAILED = "failed"  # The suspicion or the trouble ended only because its member failed.
    UNKNOWN = "unknown"


_ENDING_BY_EVENT = {"member-join": Ending.OVER, "member-leave": Ending.REMOVED, "member-reap": Ending.REMOVED}


@dataclass(slots=True)
class Episode:
    """A time that one member spent in one state, in Unix seconds. Joining and leaving take no time."""

    name: str
    state: State
    start: float
    end: float  # infinite while the episode lasts
    reason: str | None = None
    group_id: str | None = None  # the present group of troubles that it belongs to
    ending: Ending = Ending.UNKNOWN

    @property
    def lasts(self) -> bool:
        return self.end == inf


class History:
    """The past of `cluster`, from the journal's `changes` and from the `previous` history.

    Attributes:
        episodes: The episodes of all members, sorted by their start.
        lines: The lines of `gossipctl events --since`.
        outages: The episodes in which services were unavailable, each with the name of its service.
        watched_since: The time of the first reading.
    """

    def __init__(self, cluster: Cluster, changes: Sequence[Change], previous: History | None = None) -> None:
        self.cluster = cluster
        self.changes = changes
        self.lines: list[tuple[event_lines.Change, str]]
        if previous and previous.changes is changes:
            self.lines = previous.lines
        else:
            self.lines = list(event_lines.folded_lines(event_lines.journal_change(*change) for change in changes))
        self.watched_since: float = previous.watched_since if previous else cluster.now
        self._present = [*_member_episodes(cluster), *_trouble_episodes(cluster)]
        self._seen: list[Episode] = []
        if previous:
            ended = _ended_episodes(previous._present, previous.cluster, self._present, cluster)
            self._seen = [*previous._seen, *ended, *_arrivals(previous.cluster, cluster)][-SEEN_MAX:]
        journal = [*_journal_membership(changes, cluster), *_journal_troubles(changes)]
        self.episodes = _merge([*journal, *self._seen, *self._present])
        _end_troubles(self.episodes)
        self.outages = _journal_outages(changes, cluster)


def _member_episodes(cluster: Cluster) -> Iterator[Episode]:
    """Yield an episode for each member that is listed as failed, suspect or left."""
    failures = set(cluster.failures)
    for name, member in cluster.members.items():
        state = cluster.states[name]
        start = cluster.now if member.since is None else member.since
        if state is State.FAILED:
            group_id = next((one for one in cluster.groups_of.get(name, ()) if one in failures), None)
            yield Episode(name, state, start, inf, member.reason, group_id)
        elif state is State.SUSPECT:
            yield Episode(name, state, start, inf, member.reason)
        elif state is State.LEFT and member.since is not None:
            # After a force-leave, a member still has the state and the reason of its failure.
            yield Episode(name, state, start, start, member.reason if member.state == "left" else None)


def _trouble_episodes(cluster: Cluster) -> Iterator[Episode]:
    """Yield an episode for each real trouble of each member that is not listed as failed."""
    for group_id, group in cluster.groups.items():
        if group.is_harmless:
            continue
        state = State.FAILED if group.cause == TroubleCause.MISSING else State.TROUBLE
        starts = {name: trouble.since for trouble in group.troubles for name in trouble.members or [THIS_MACHINE]}
        for name, start in starts.items():
            if cluster.states.get(name) is not State.FAILED:
                yield Episode(name, state, start, inf, group.reason, group_id)


def _ended_episodes(
    earlier: Iterable[Episode], before: Cluster, present: Iterable[Episode], cluster: Cluster
) -> Iterator[Episode]:
    """Yield the `earlier` episodes, those of the reading `before`, that are not among the `present` ones."""
    starts = {(episode.state, episode.name): episode.start for episode in present}
    for episode in earlier:
        name = episode.name
        next_start = starts.get((episode.state, name))
        if next_start is not None and next_start <= before.now:
            continue
        if episode.state is State.SUSPECT and cluster.states.get(name) is State.FAILED:
            continue  # the failure stands for both
        last_seen = before.now if next_start is not None else max(before.now, _last_change(cluster, name))
        end = max(episode.start, min(episode.end, last_seen))
        # A member that has returned and failed again between two readings has a higher incarnation.
        has_refuted = 0 < _incarnation(before, name) < _incarnation(cluster, name)
        ending = Ending.OVER if has_refuted else _failure_ending(cluster, name)
        yield Episode(name, episode.state, episode.start, end, episode.reason, ending=ending)


def _arrivals(before: Cluster, cluster: Cluster) -> Iterator[Episode]:
    """Yield an episode for each member that has joined since the reading `before`."""
    for name, state in cluster.states.items():
        if before.states.get(name, State.LEFT) is State.LEFT and state not in (State.FAILED, State.LEFT):
            moment = _last_change(cluster, name) or cluster.now
            yield Episode(name, State.JOINED, moment, moment)


def _last_change(cluster: Cluster, name: str) -> float:
    """Return when a member's status last changed, or 0 if that is unknown."""
    member = cluster.members.get(name)
    return (member and member.since) or 0.0


def _incarnation(cluster: Cluster, name: str) -> int:
    """Return a member's incarnation, or 0 if it is unknown, as after a restart of the daemon."""
    member = cluster.members.get(name)
    return (member and member.incarnation) or 0


def _failure_ending(cluster: Cluster, name: str) -> Ending:
    """Return how an earlier failure of a member has ended, as far as its present state shows that."""
    state = cluster.states.get(name)
    if state is None or state is State.FAILED:
        return Ending.UNKNOWN
    return Ending.REMOVED if state is State.LEFT else Ending.OVER


def _journal_membership(changes: Iterable[Change], cluster: Cluster) -> list[Episode]:
    """Return the failures, joins and leaves in the journal."""
    episodes = []
    unended: dict[str, Episode] = {}
    for moment, kind, names, reason in map(Change.about_members, changes):
        if kind != "member-failed" and kind not in _ENDING_BY_EVENT:
            continue
        for name in names:
            if failure := unended.pop(name, None):
                failure.end = moment
                failure.ending = _ENDING_BY_EVENT.get(kind, Ending.UNKNOWN)
            if kind == "member-failed":
                unended[name] = Episode(name, State.FAILED, moment, moment, reason)
                episodes.append(unended[name])
            elif kind == "member-leave":
                episodes.append(Episode(name, State.LEFT, moment, moment, reason))
            elif kind == "member-join" and not failure:
                episodes.append(Episode(name, State.JOINED, moment, moment, reason))
    for name, failure in unended.items():
        if cluster.states.get(name) is not State.FAILED:  # or else its present failure may be a later one
            failure.end = max(failure.start, _last_change(cluster, name))
            failure.ending = _failure_ending(cluster, name)
    return episodes


def _journal_troubles(changes: Iterable[Change]) -> list[Episode]:
    """Return the troubles in the journal. An end belongs to the latest start with the same members.

    A start with the same reason is preferred, but a reason may change while the trouble lasts.
    """
    episodes = []
    unended: dict[tuple[str, ...], list[list[Episode]]] = {}
    for moment, kind, names, reason in map(Change.about_members, changes):
        if kind in ("trouble", "isolated"):
            trouble = [Episode(name, State.TROUBLE, moment, moment, reason) for name in names]
            unended.setdefault(tuple(names), []).append(trouble)
            episodes += trouble
        elif kind in ("trouble-over", "reconnected") and (troubles := unended.get(tuple(names))):
            position = next((at for at in reversed(range(len(troubles))) if troubles[at][0].reason == reason), -1)
            for episode in troubles.pop(position):
                episode.end = moment
    return episodes


def _journal_outages(changes: Iterable[Change], cluster: Cluster) -> list[Episode]:
    """Return the outages in the journal."""
    episodes = []
    unended: dict[str, Episode] = {}
    for moment, fields in changes:
        service = str(fields.get("service"))
        if fields["event"] == OUTAGE:
            unended[service] = Episode(service, State.OUTAGE, moment, moment)
            episodes.append(unended[service])
        elif fields["event"] == OUTAGE_OVER and (outage := unended.pop(service, None)):
            outage.end = moment
            outage.ending = Ending.OVER if fields.get("member") else Ending.REMOVED
    present = {name for one in cluster.health.troubles if one.cause == TroubleCause.OUTAGE for name in one.services}
    for service in present & unended.keys():
        unended[service].end = inf
    return episodes


def _merge(episodes: Iterable[Episode]) -> list[Episode]:
    """Return copies of the episodes, sorted by their start, in which those that continue each other are one."""
    merged = []
    latest: dict[tuple[State, str], Episode] = {}
    for one in sorted(episodes, key=attrgetter("start")):
        failure = latest.pop((State.FAILED, one.name), None) if one.state is State.JOINED else None
        if failure and failure.ending is Ending.UNKNOWN:
            failure.end = max(failure.end, one.start)
            failure.ending = Ending.OVER
        last = latest.get((one.state, one.name))
        if last and _continues(last, one):
            if last.ending is Ending.UNKNOWN or one.end > last.end + TOLERANCE_S:
                last.ending = one.ending
            last.end = max(last.end, one.end)
            last.group_id = last.group_id or one.group_id
            last.reason = last.reason or one.reason
        else:
            copy = Episode(one.name, one.state, one.start, one.end, one.reason, one.group_id, one.ending)
            latest[one.state, one.name] = copy
            merged.append(copy)
    return merged


def _continues(earlier: Episode, later: Episode) -> bool:
    """Return True if two episodes of one member in one state are really one."""
    if earlier.group_id and later.group_id:
        return False  # the member has two troubles at once
    has_not_returned = earlier.state is State.FAILED and earlier.ending is not Ending.OVER
    return has_not_returned or later.start <= earlier.end + TOLERANCE_S


def _end_troubles(episodes: Sequence[Episode]) -> None:
    """Set the ending of each past trouble and suspicion, which depends on whether its member was failed at the time."""
    failures: dict[str, list[Episode]] = {}
    for episode in episodes:
        if episode.state is State.FAILED:
            failures.setdefault(episode.name, []).append(episode)
    for episode in episodes:
        if episode.state in (State.TROUBLE, State.SUSPECT) and not episode.lasts:
            own = failures.get(episode.name, ())
            was_failed = any(failure.start - TOLERANCE_S <= episode.end < failure.end for failure in own)
            episode.ending = Ending.FAILED if was_failed else Ending.OVER
