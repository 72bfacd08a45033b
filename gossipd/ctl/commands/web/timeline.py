"""Arranges the episodes of a history in incidents, and those in the ranges and rows of the page's timeline."""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Iterator, Sequence
from hashlib import sha256
from itertools import pairwise, takewhile
from math import inf
from operator import attrgetter
from typing import NamedTuple

from gossipd.base.text import to_bytes
from gossipd.ctl.commands.web.cluster import URGENCY, Cluster, State
from gossipd.ctl.commands.web.episodes import Ending, Episode, Kind
from gossipd.ctl.commands.web.history import History
from gossipd.ctl.text.cutting import ELLIPSIS
from gossipd.model.health.incidents import NOTABLE_MEMBERS_MIN, find_incidents
from gossipd.model.health.shared_tags import SharedTag, find_shared_tags

PERIOD_MIN_S = 60.0  # the period of --since is shown at least this long
WEIGHT_HALVED_S = 3600.0  # an incident of this age counts like a new one of half its size
MARGIN_MIN_S = 30.0  # the range of an incident includes at least this much time before and after it
MARGIN_SHARE = 1 / 3  # or else this share of its length
ALL_MARGIN_SHARE = 1 / 20  # the range of everything begins this share of its length early

BAD_STATES = (State.OUTAGE, State.FAILED, State.SUSPECT, State.TROUBLE)


class Range(NamedTuple):
    """A stretch of time, in Unix seconds."""

    start: float
    end: float


class Incident(NamedTuple):
    """Similar episodes that began together. The times are in Unix seconds."""

    state: State
    names: frozenset[str]
    start: float
    latest_start: float
    end: float  # infinite while the episodes last
    ending: Ending | None  # None while they last, and for joins and leaves
    kind: Kind
    reasons: frozenset[str]
    group_id: str | None
    over_by: float  # later than `end` if it is not known when in between the episodes have ended


class Row(NamedTuple):
    """Incidents that share a row, oldest first. `key` identifies the row from one update to the next."""

    key: str
    names: frozenset[str]
    incidents: tuple[Incident, ...]
    is_old: bool  # True if all of them began before the range

    @property
    def state(self) -> State:
        return self.incidents[0].state

    @property
    def lasts(self) -> bool:
        return any(incident.end == inf for incident in self.incidents)

    @property
    def repeats(self) -> bool:
        """True if the same members have had one incident after another."""
        in_turn = all(one.end <= later.start and one.names == later.names for one, later in pairwise(self.incidents))
        return len(self.incidents) > 1 and in_turn


def incidents_of(episodes: Iterable[Episode]) -> list[Incident]:
    """Combine the episodes into incidents, and return those sorted by their start."""
    similar: dict[Hashable, list[Episode]] = {}
    for episode in episodes:
        service = episode.name if episode.state is State.OUTAGE else None
        similar.setdefault((episode.state, _ending(episode), episode.group_id or episode.kind, service), []).append(
            episode
        )
    incidents = [
        _incident(part)
        for alike in similar.values()
        for together in find_incidents(alike, attrgetter("start"))
        for part in _split_at_recoveries(together)
    ]
    return sorted(incidents, key=attrgetter("start"))


def _split_at_recoveries(episodes: Sequence[Episode]) -> Iterator[list[Episode]]:
    """Divide sorted episodes wherever one begins after all before it have ended, or is its member's second."""
    part: list[Episode] = []
    names: set[str] = set()
    over_by = -inf
    for episode in episodes:
        is_repeated = episode.name in names and not episode.lasts
        if part and (is_repeated or episode.start > over_by):
            yield part
            part = []
            names = set()
            over_by = -inf
        part.append(episode)
        names.add(episode.name)
        over_by = max(over_by, inf if _ending(episode) in (None, Ending.UNKNOWN) else episode.over_by)
    yield part


def _ending(episode: Episode) -> Ending | None:
    return episode.ending if episode.state in BAD_STATES and not episode.lasts else None


def _incident(episodes: Sequence[Episode]) -> Incident:
    first = episodes[0]
    names = frozenset(episode.name for episode in episodes)
    end = max(episode.end for episode in episodes)
    over_by = max(episode.over_by for episode in episodes)
    reasons = frozenset(episode.reason or "" for episode in episodes)
    times = first.start, episodes[-1].start, end
    return Incident(first.state, names, *times, _ending(first), first.kind, reasons, first.group_id, over_by)


def ranges_of(history: History, incidents: Sequence[Incident], period_start: float) -> dict[str, Range]:
    """Return the ranges among which the user chooses. `period_start` is the time of --since."""
    now = history.cluster.now
    period = Range(min(period_start, now - PERIOD_MIN_S), now)
    first = min(period.start, incidents[0].start) if incidents else period.start
    everything = Range(first - (now - first) * ALL_MARGIN_SHARE, now)
    return {"incident": _incident_range(incidents, period), "period": period, "all": everything}


def _incident_range(incidents: Sequence[Incident], period: Range) -> Range:
    """Return the time around the largest recent failure, or else trouble, those after it, and all outages."""
    now = period.end
    bad = [incident for incident in incidents if incident.state in BAD_STATES]
    recent = [incident for incident in bad if incident.start >= period.start]
    candidates = [incident for incident in recent if incident.state is State.FAILED] or recent or bad
    if not candidates:
        return period

    def weight(incident: Incident) -> float:
        return len(incident.names) / (1 + max(now - incident.start, 0.0) / WEIGHT_HALVED_S)

    start = max(reversed(candidates), key=weight).start
    start = min([start, *(incident.start for incident in recent if incident.state is State.OUTAGE)])
    end = min(max(incident.end for incident in bad if incident.start >= start), now)
    margin = max((end - start) * MARGIN_SHARE, MARGIN_MIN_S)
    return Range(min(start, now) - margin, min(end + margin, now))


def rows_of(cluster: Cluster, incidents: Iterable[Incident], shown: Range) -> list[Row]:
    """Return the rows for a range: failures first, and among those the new, the large, the lasting and the latest."""
    by_key: dict[str, list[Incident]] = {}
    for incident in incidents:
        if incident.end >= shown.start and incident.start <= shown.end:
            by_key.setdefault(_row_key(cluster, incident, shown), []).append(incident)
    rows = [
        Row(key, frozenset().union(*(part.names for part in parts)), tuple(parts), parts[-1].start < shown.start)
        for key, parts in by_key.items()
    ]
    return sorted(
        rows, key=lambda row: (URGENCY[row.state], row.is_old, -len(row.names), not row.lasts, -row.incidents[0].start)
    )


def _row_key(cluster: Cluster, incident: Incident, shown: Range) -> str:
    """Return the key of an incident's row. Old and small incidents share rows, so that the others stand out."""
    state = incident.state
    if state not in BAD_STATES:
        return state
    is_old = incident.start < shown.start
    is_small = len(incident.names) < NOTABLE_MEMBERS_MIN
    group = cluster.groups.get(incident.group_id or "")
    is_whole_group = group and len(group.members) == len(incident.names)  # its row keeps its key while the group grows
    if group and (is_old or is_small or is_whole_group):
        return f"{state} group {incident.group_id}"
    if state is State.FAILED and incident.end == inf and is_old and is_small:
        return "failed earlier"
    if state is State.TROUBLE and not group:  # A deploy gives the same trouble to one member after another.
        return f"{state} kind {_digest((incident.kind, incident.end == inf))}"
    # Members that flap have one row.
    return f"{state} members {_digest((sorted(incident.names), incident.group_id if state is State.TROUBLE else None))}"


def _digest(value: object) -> str:
    return sha256(to_bytes(repr(value))).hexdigest()[:16]


def row_reason(cluster: Cluster, row: Row) -> str | None:
    """Return words that are true of all troubles in a row. Those of one member are not attributed to another."""
    reasons = {reason for incident in row.incidents for reason in incident.reasons}
    group = cluster.groups.get(row.incidents[-1].group_id or "")
    if group and max(len(row.names), len(reasons)) > 1:
        return group.reason
    if len(reasons) == 1:
        return reasons.pop() or None
    columns = zip(*(reason.split(" ") for reason in reasons), strict=False)
    shared = [words[0] for words in takewhile(lambda words: len(set(words)) == 1, columns)]
    return " ".join([*shared, ELLIPSIS]) if shared else None


def row_tag(cluster: Cluster, row: Row) -> SharedTag | None:
    """Return the tag that all members of a row have, and that sets them apart from the others, if there is one."""
    group = cluster.groups.get(row.incidents[0].group_id or "")
    if group and len(group.members) == len(row.names):
        tags = group.shared_tags
    elif row.state in BAD_STATES and len(row.names) >= NOTABLE_MEMBERS_MIN and row.names <= cluster.members.keys():
        # Only the tags that all of them have can be the result, and searching just those is much faster.
        first, *rest = (cluster.members[name].tags for name in row.names)
        common = {key: value for key, value in first.items() if all(tags.get(key) == value for tags in rest)}
        tags = find_shared_tags([common] * len(row.names), cluster.index.live - row.names, cluster.index)
    else:
        return None
    return next((tag for tag in tags if tag.affected == len(row.names)), None)
