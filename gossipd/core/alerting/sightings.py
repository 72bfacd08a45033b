"""Decides when the subjects of troubles have lasted long enough for an alert, and when they have stayed away.

A subject that keeps coming back counts as lasting, so that a crash loop is one alert and not none. One that returns
soon after its all-clear needs a longer calm to end again, so that it is not many alerts either.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from math import inf

from gossipd.core.alerting.subjects import FAILURE, Subject, Topic, subject
from gossipd.model.troubles import Trouble, TroubleCause, traits_of

QUIET_S = 10.0
"""A subject is over when it has been absent for this long."""
PAUSE_MAX_S = 420.0
"""The episodes of a subject are counted as long as they, and the pauses between them, are shorter than this."""
EPISODES_UNSTEADY = 3
QUIET_PAUSES = 1.5
"""From this episode on, a subject must also be absent for so many times its longest pause."""
UNSTEADY_QUIET_MAX_S = 180.0
"""That time has this limit unless the subject is reported as recurring."""
EPISODES_LASTING = 5
"""From this episode on, it counts as present during its pauses. Fewer may be deploys."""
RELAPSE_QUIET_S = 300.0
"""A subject that has returned after its alert had ended must be absent for at least this long."""
BRIEF_S = 10.0
"""A service that has been down for less than this may be restarting, and stays out of an alert about other members."""
REJOIN_S = 5.0
"""When a member that was out of reach shows life, its alert waits this long, once. A rejoin looks like other faults."""
AGREEMENT_S = 30.0
"""After another member has found a subject to be over, this node has this long to find that too."""
KEPT_S = 60.0
"""A subject that is over is kept for at least this long, so that its all-clear can say when it ended."""


@dataclass(slots=True)
class Sighting:
    """The recent history of one subject."""

    topic: Topic
    trouble: Trouble  # The latest one that had the subject.
    first_began: float
    began: float  # The start of the latest episode.
    ended: float | None = None
    episodes: int = 1
    longest_pause_s: float = 0.0
    is_held: bool = False  # Planned work or a silence keeps it out of alerts for now.
    revived_at: float | None = None  # When its member first showed life again.
    cleared_in: float = inf  # The number of the first episode after which its alert has ended.

    @property
    def members(self) -> tuple[str, ...]:
        return (self.topic.member,) if self.topic.member else self.trouble.members

    @property
    def since(self) -> float:
        return self.first_began if self.episodes >= EPISODES_LASTING else self.began

    @property
    def is_recurring(self) -> bool:
        return self.episodes >= EPISODES_LASTING or self.episodes > self.cleared_in

    @property
    def quiet_s(self) -> float:
        """The time for which the subject must be absent."""
        pause_s = QUIET_PAUSES * self.longest_pause_s
        if not self.is_recurring:
            pause_s = min(pause_s, UNSTEADY_QUIET_MAX_S) if self.episodes >= EPISODES_UNSTEADY else 0.0
        return max(pause_s, RELAPSE_QUIET_S if self.episodes > self.cleared_in else QUIET_S)

    def is_over(self, now: float) -> bool:
        return self.ended is not None and now >= self.ended + self.quiet_s

    def is_present(self, now: float) -> bool:
        return self.ended is None or (self.episodes >= EPISODES_LASTING and not self.is_over(now))


class Sightings:
    """The subjects that this node has recently seen."""

    def __init__(self) -> None:
        self._sightings: dict[Subject, Sighting] = {}
        self._reported: set[Subject] = set()

    def observe(self, troubles: Mapping[Topic, Trouble], is_held: Callable[[Topic, Trouble], bool], now: float) -> None:
        """Take `troubles` as all that is wrong now.

        If a trouble of a member gives way to another, as when its machine dies, the wait for the alert continues.
        """
        waiting_since = {}
        for key, seen in list(self._sightings.items()):
            if seen.topic in troubles:
                continue
            if key not in self._reported and (seen.is_held or is_held(seen.topic, seen.trouble)):
                del self._sightings[key]  # Planned work does not count as an episode.
            elif seen.ended is None:
                seen.ended = now
                if key not in self._reported and seen.topic.member:
                    waiting_since[seen.topic.member] = min(seen.began, now)
                if now >= seen.began + PAUSE_MAX_S:
                    self._sightings[key] = Sighting(seen.topic, seen.trouble, seen.began, seen.began, now)
            elif now >= seen.ended + PAUSE_MAX_S and seen.is_over(now - KEPT_S):
                del self._sightings[key]
        for topic, trouble in troubles.items():
            is_held_now = is_held(topic, trouble)  # This may depend on the previous sighting.
            began = waiting_since.get(topic.member, now)
            seen = self._sightings.setdefault(topic.subject, Sighting(topic, trouble, began, began))
            if seen.ended is not None:
                seen.longest_pause_s = min(max(seen.longest_pause_s, now - seen.ended), PAUSE_MAX_S)
                seen.episodes += 1
                seen.began = began
                seen.ended = None
            if seen.revived_at is None and _shows_life(seen.trouble.cause, trouble.cause):
                seen.revived_at = now
            seen.trouble = trouble
            seen.is_held = is_held_now

    def backdate(self, key: Subject, since: float) -> None:
        """Record that a present subject began before this process did."""
        seen = self._sightings[key]
        seen.first_began = seen.began = min(seen.began, since)

    def set_reported(self, reported: set[Subject], now: float) -> None:
        """Take `reported` as the subjects of all open alerts."""
        for seen in self.of(self._reported - reported):
            if seen.is_present(now):
                seen.first_began = seen.began = now + AGREEMENT_S
                seen.episodes = 1
                seen.cleared_in = 1
            seen.cleared_in = min(seen.cleared_in, seen.episodes)
        self._reported = reported

    def of(self, keys: Iterable[Subject]) -> list[Sighting]:
        """Return the sightings of those of these subjects that have one."""
        return [self._sightings[key] for key in sorted(keys) if key in self._sightings]

    def present(self, now: float) -> list[Sighting]:
        """Return the subjects that are present, or whose alert waits to see whether they recur."""
        return [
            seen
            for key, seen in self._sightings.items()
            if seen.is_present(now) or (key in self._reported and seen.is_recurring and not seen.is_over(now))
        ]

    def unreported(self, now: float) -> Iterator[Sighting]:
        """Yield the subjects that are neither over nor in an alert."""
        return (seen for key, seen in self._sightings.items() if key not in self._reported and not seen.is_over(now))

    def is_over(self, key: Subject, now: float) -> bool:
        return key not in self._sightings or self._sightings[key].is_over(now)

    def is_changing(self, now: float) -> bool:
        """Return True if a subject waits for its alert, or for its end."""
        sightings = self._sightings.items()
        return any(not seen.is_held and seen.is_present(now) != (key in self._reported) for key, seen in sightings)

    def due(self, after_s: float, now: float) -> list[Sighting]:
        """Return the unreported subjects, as soon as one of them has lasted for `after_s`.

        The younger ones would soon cause a second alert, and so would subjects of the same members that come and go.
        """
        new = [seen for seen in self.unreported(now) if not seen.is_held and seen.since <= now]
        due = [seen for seen in new if seen.is_present(now)]
        if not any(now >= self._waiting_since(seen) + after_s for seen in due):
            return []
        revived = [seen.revived_at for seen in due if seen.revived_at is not None]
        if revived and now < min(revived) + REJOIN_S:
            return []
        brief_s = min(after_s, BRIEF_S)
        serious = (seen for seen in due if not seen.topic.service or now >= seen.since + brief_s)
        members = {name for seen in serious for name in seen.members}
        due = [seen for seen in due if not members.isdisjoint(seen.members)]
        pausing = (seen for seen in new if seen.episodes > 1 and not seen.is_present(now))
        return due + [seen for seen in pausing if members.issuperset(seen.trouble.members)]

    def _waiting_since(self, seen: Sighting) -> float:
        """Return when the wait for an alert began.

        Brief failures of a member whose contact is reported are no news, and neither are their effects.
        """
        if all(subject(name) in self._reported and subject(name, FAILURE) in self._sightings for name in seen.members):
            return seen.began if seen.ended is None else inf
        return seen.since


def _shows_life(before: TroubleCause, after: TroubleCause) -> bool:
    if after is TroubleCause.ISOLATED:
        return False
    return before is TroubleCause.ISOLATED or (traits_of(before).may_be_gone and not traits_of(after).may_be_gone)
