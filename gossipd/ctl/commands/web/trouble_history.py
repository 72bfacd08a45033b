"""Works out the episodes in which members were in trouble, from the journal and from the server's readings.

A member can have several troubles at once, and one trouble several times, so each episode has a topic. The journal
has every start and end, and therefore decides how many episodes there were. The readings add what it lacks, and say
which episodes still last.

An instance that is down has no `trouble` entry, but its changes are in the entries of member events. The daemon's start
time for it is only a hint: it is that of the first of several members, or of the outage, and may miss a short recovery.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import accumulate, chain
from math import inf
from operator import attrgetter

from gossipd.client.blocking import Trouble
from gossipd.ctl.commands.web.cluster import Cluster, State
from gossipd.ctl.commands.web.episodes import TOLERANCE_S, Ending, Episode, Topic
from gossipd.ctl.commands.web.sources import Change
from gossipd.ctl.journal import service_changes
from gossipd.model.health.checks import words_of
from gossipd.model.health.history import STARTED
from gossipd.model.health.troubles import THIS_MACHINE, TroubleCause, traits_of
from gossipd.model.services.tags import STARTING, ServiceState, announced_instances, describe_reason

LOG_DELAY_MAX_S = 6.0  # the daemon looks for troubles that have ended every 5 s

_ENDING_BY_STATE = {
    ServiceState.UP.value: Ending.OVER,
    ServiceState.DRAINED.value: Ending.DRAINED,
    ServiceState.FAILED.value: Ending.FAILED,
    "removed": Ending.REMOVED,
}


# The readings


def present_troubles(cluster: Cluster, earlier: Iterable[Episode], before: Cluster | None) -> list[Episode]:
    """Return an episode for each real trouble of each live member. `earlier` are those of the reading `before`."""
    starts = {(one.name, one.topic): one.start for one in earlier}
    episodes: dict[tuple[str, str, Topic], Episode] = {}
    for group_id, group in cluster.groups.items():
        if group.is_harmless or group.cause == TroubleCause.MISSING:
            continue
        for trouble in group.troubles:
            topic = _topic(trouble)
            for name in trouble.members or [THIS_MACHINE]:
                if cluster.states.get(name) is State.FAILED:
                    continue
                start = trouble.since
                if before and topic.cause == TroubleCause.SERVICE:
                    start = _instance_start(name, trouble, starts.get((name, topic)), before, cluster)
                reason = trouble.reason if trouble.check else group.reason
                episode = Episode(name, State.TROUBLE, start, inf, reason, group_id, topic=topic)
                episodes.setdefault((group_id, name, topic), episode)
    return list(episodes.values())


def _topic(trouble: Trouble) -> Topic:
    """Return a trouble's topic. An instance that is down keeps it when its service loses or regains the others.

    A check has a trouble for each status line, which keeps its topic while only its numbers change.
    """
    if trouble.check:
        return Topic(trouble.cause, " ".join([trouble.check, *sorted(words_of(trouble.reason))]))
    cause = TroubleCause.SERVICE if trouble.cause == TroubleCause.OUTAGE and not trouble.planned else trouble.cause
    return Topic(cause, trouble.job or " ".join(trouble.services))


def _instance_start(name: str, trouble: Trouble, earlier: float | None, before: Cluster, cluster: Cluster) -> float:
    """Return since when a member's instance is down. `earlier` is the answer for the reading `before`, if any."""
    if earlier is None:
        return trouble.since if before.doubt or name not in before.members else max(trouble.since, before.now)
    has_same_tags = 0 < before.incarnation(name) == cluster.incarnation(name)
    return earlier if has_same_tags or trouble.since <= before.now else trouble.since


def ended_troubles(
    earlier: Iterable[Episode], before: Cluster, present: Iterable[Episode], cluster: Cluster
) -> Iterator[Episode]:
    """Yield the `earlier` episodes, those of the reading `before`, that have ended at some time since then."""
    starts = {(one.name, one.topic): one.start for one in present}
    for episode in earlier:
        next_start = starts.get((episode.name, episode.topic))
        if episode.topic.cause == TroubleCause.RECURRING:
            continue  # It only sums up failures, which have episodes of their own.
        if next_start is not None and next_start <= max(before.now, episode.start):
            continue
        end = max(episode.start, before.now)
        unseen_s = max((next_start or cluster.now) - end, 0.0)
        ending = _present_ending(episode, cluster) if next_start is None else Ending.OVER
        yield replace(episode, end=end, unseen_s=unseen_s, ending=ending, group_id=None)


def settled(seen: Iterable[Episode], present: Iterable[Episode], cluster: Cluster) -> Iterator[Episode]:
    """Yield the past episodes, with the endings of troubles that were unknown, and that the present shows."""
    lasting = {(one.name, one.topic) for one in present}
    for one in seen:
        if one.state is State.TROUBLE and one.ending is Ending.UNKNOWN and (one.name, one.topic) not in lasting:
            yield replace(one, unseen_s=max(cluster.now - one.end, 0.0), ending=_present_ending(one, cluster))
        else:
            yield one


def _present_ending(episode: Episode, cluster: Cluster) -> Ending:
    """Return how a trouble that is no longer reported has ended, as far as the present shows that."""
    if cluster.states.get(episode.name) is State.FAILED:
        return Ending.FAILED
    if cluster.doubt or not (episode.name in cluster.members or episode.name == THIS_MACHINE):
        return Ending.UNKNOWN
    if episode.topic.cause != TroubleCause.SERVICE:
        return Ending.OVER
    states = _instance_states(episode, cluster)
    if ServiceState.DOWN in states:
        return Ending.UNKNOWN
    return _ENDING_BY_STATE[states[0]] if states else Ending.REMOVED


def _instance_states(episode: Episode, cluster: Cluster) -> list[ServiceState]:
    """Return the states that the member of an episode now announces for the service of its topic."""
    member = cluster.members.get(episode.name)
    services = episode.topic.subject.split()
    return [one.state for one in announced_instances(member.tags if member else {}) if one.service in services]


# The journal


def journal_troubles(changes: Sequence[Change]) -> list[Episode]:
    """Return the troubles in the journal, sorted by their start. Those without an end have an unknown ending."""
    merged = []
    latest: dict[tuple[str, Topic], Episode] = {}
    for one in sorted([*_logged_troubles(changes), *_instance_failures(changes)], key=attrgetter("start")):
        last = latest.get((one.name, one.topic))
        if last is None or one.start > last.end:
            latest[one.name, one.topic] = one
            merged.append(one)
        elif one.end > last.end:
            last.end_like(one)
    for one in merged:
        if one.lasts:
            one.end = one.start  # Only the present says that an episode lasts.
    return merged


def _logged_troubles(changes: Iterable[Change]) -> list[Episode]:
    """Return the episodes of `trouble` entries. An end belongs to the latest start of its member.

    A start with the same reason is preferred, but a reason may change while the trouble lasts.
    """
    episodes = []
    unended: dict[str, list[Episode]] = {}
    interrupted: dict[tuple[str, Topic], Episode] = {}  # A restarted daemon logs those that last once more.
    for moment, kind, names, reason in map(Change.about_members, changes):
        topic = Topic(subject=reason or "")
        if kind == STARTED:
            for one in (one for own in unended.values() for one in own):
                one.end = one.start
                interrupted[one.name, one.topic] = one
            unended = {}
        elif kind in ("trouble", "isolated"):
            for name in names:
                episode = interrupted.pop((name, topic), None)
                if episode is None:
                    episode = Episode(name, State.TROUBLE, moment, inf, reason, topic=topic)
                    episodes.append(episode)
                episode.end = inf
                unended.setdefault(name, []).append(episode)
        elif kind in ("trouble-over", "reconnected"):
            for own in filter(None, map(unended.get, names)):
                episode = own.pop(_position_of_start(own, topic))
                episode.end = moment
                episode.ending = Ending.OVER
    return episodes


def _position_of_start(unended: Sequence[Episode], topic: Topic) -> int:
    """Return the index of the latest episode with this reason, or else with its gist, or else of the latest of all."""
    latest_first = range(len(unended) - 1, -1, -1)
    same = (at for at in latest_first if unended[at].topic == topic)
    similar = (at for at in latest_first if words_of(unended[at].reason or "") == words_of(topic.subject))
    return next(chain(same, similar), -1)


def _instance_failures(changes: Iterable[Change]) -> list[Episode]:
    """Return an episode for each time that an instance was down. Waiting for the first check is no failure."""
    episodes = []
    unended: dict[tuple[str, str], Episode] = {}
    for moment, fields in changes:
        for change in service_changes(fields):
            key = name, instance = change["member"], str(change["id"])
            if change["state"] != ServiceState.DOWN:
                if episode := unended.pop(key, None):
                    episode.end = moment
                    episode.ending = _ENDING_BY_STATE.get(change["state"], Ending.UNKNOWN)
            elif key not in unended and change["reason"] != STARTING:
                why = f": {describe_reason(str(change['reason']))}" if change["reason"] else ""
                topic = Topic(TroubleCause.SERVICE, str(change["name"]))
                unended[key] = Episode(name, State.TROUBLE, moment, inf, f"{instance} is down{why}", topic=topic)
                episodes.append(unended[key])
    return episodes


# Both together


def merge_troubles(journal: Iterable[Episode], read: Iterable[Episode], cluster: Cluster) -> list[Episode]:
    """Return copies of the journal's episodes, completed by those that the server has `read`, which are in order."""
    episodes = [replace(one) for one in journal]
    logged: dict[str, list[Episode]] = {}
    for one in episodes:
        logged.setdefault(one.name, []).append(one)
    # A member that flaps has thousands of episodes on both sides, so only those near each other are compared.
    starts = {name: [one.start for one in own] for name, own in logged.items()}
    reaches = {name: list(accumulate((one.end for one in own), max)) for name, own in logged.items()}
    unended = {name: [at for at, one in enumerate(own) if _is_unended(one)] for name, own in logged.items()}
    for one in _without_interruptions(read):
        first = bisect_right(reaches.get(one.name, []), one.start)
        stop = bisect_right(starts.get(one.name, []), min(one.over_by, cluster.now) + TOLERANCE_S)
        places = [*(at for at in unended.get(one.name, ()) if at < min(first, stop)), *range(first, stop)]
        same = _in_journal(one, [logged[one.name][at] for at in places])
        if not same:
            episodes.append(one)
            continue
        last = same[-1]
        if _is_unended(last) or (one.lasts and last.end >= cluster.now):
            last.end_like(one)
            last.reason = one.reason if one.lasts else last.reason
        elif one.end > last.end + TOLERANCE_S:  # The journal does not have the next start yet.
            episodes.append(replace(one, start=max(one.start, last.end)))
        if one.topic.cause != TroubleCause.SERVICE:
            same[0].start = min(same[0].start, one.start)  # A trouble is logged only when it is confirmed.
    for one in episodes:
        # With very many troubles, the daemon reports only a summary.
        is_open = one.topic.cause == TroubleCause.SERVICE and _is_unended(one) and not cluster.doubt
        if is_open and cluster.states.get(one.name) is State.TROUBLE:
            one.end = inf if ServiceState.DOWN in _instance_states(one, cluster) else one.end
    return episodes


def _without_interruptions(read: Iterable[Episode]) -> list[Episode]:
    """Return copies of the episodes, in which a trouble that was only unreported for a while is one."""
    episodes = []
    latest: dict[tuple[str, Topic], Episode] = {}
    for one in read:
        last = latest.get((one.name, one.topic))
        if last and not last.lasts and (one.start < last.over_by or last.ending is Ending.UNKNOWN):
            last.end_like(one)
            last.reason = one.reason
        else:
            latest[one.name, one.topic] = replace(one)
            episodes.append(latest[one.name, one.topic])
    return episodes


def _is_unended(logged: Episode) -> bool:
    return logged.ending is Ending.UNKNOWN and logged.end == logged.start


def _in_journal(read: Episode, logged: Iterable[Episode]) -> list[Episode]:
    """Return those of a member's episodes in the journal that overlap one that was read, and have its topic."""
    candidates = [one for one in logged if not one.lasts and (_is_unended(one) or one.end > read.start)]
    if not (traits_of(read.topic.cause).is_logged or read.topic.cause == TroubleCause.ISOLATED):
        return [one for one in candidates if one.topic == read.topic]
    # The entries name no cause. If the reason has changed as well, only the times show which trouble it is.
    candidates = [one for one in candidates if not one.topic.cause]
    if read.topic.cause == TroubleCause.CHECK and (
        similar := [one for one in candidates if words_of(one.reason or "") == words_of(read.reason or "")]
    ):
        return similar
    return [one for one in candidates if one.reason == read.reason] or [
        one for one in candidates if one.start >= read.start - TOLERANCE_S and _ends_with(one, read)
    ][:1]


def _ends_with(logged: Episode, read: Episode) -> bool:
    return _is_unended(logged) or read.end - TOLERANCE_S <= logged.end <= read.over_by + LOG_DELAY_MAX_S
