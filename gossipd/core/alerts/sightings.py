"""Decides when troubles have lasted long enough for an alert, and when they are over.

A trouble changes its cause, wording and members as the diagnosis learns more, and looks different from each member.
Alerts therefore follow *subjects*, which stay the same: the contact with a member, its failure, one kind of fault in
its daemon, its instance of a service, and the outage of a service. A trouble that gets worse gains a subject.

A subject that keeps coming back counts as lasting, so that a crash loop is one alert and not none or many.
"""

from __future__ import annotations

import zlib
from collections.abc import Container, Iterable, Iterator
from dataclasses import dataclass, replace

from gossipd.model.incidents import find_incidents
from gossipd.model.troubles import Trouble, TroubleCause, traits_of
from gossipd.text import to_bytes

QUIET_S = 10.0
"""A subject is over when it has been absent for this long."""
PAUSE_MAX_S = 120.0
"""The episodes of a subject are counted as long as the pauses between them are shorter than this."""
EPISODES_UNSTEADY = 3
"""From this episode on, a subject must also be absent for one and a half times its longest pause."""
EPISODES_LASTING = 5
"""From this episode on, it counts as present during its pauses. Fewer may be deploys."""
AGREEMENT_S = 30.0
"""After another member has found a subject to be over, this node has this long to find that too."""

_RECURS = "; this keeps happening"

Subject = int
"""A checksum of a member's name and an aspect. Members compare them, so the aspects are part of the protocol."""


def subject(member: str, aspect: str = "contact") -> Subject:
    return zlib.crc32(to_bytes(f"{aspect}\n{member}"))


def instance_subject(member: str, service: str) -> Subject:
    return subject(member, f"service {service}")


def subjects_of(trouble: Trouble, failed: Container[str]) -> Iterator[Subject]:
    """Yield the subjects of a trouble that names its members. `failed` has the members that are listed as failed."""
    traits = traits_of(trouble.cause)
    if traits.is_local_fault:
        yield from (subject(name, trouble.cause) for name in trouble.members)
    elif traits.concerns_service:
        is_summary = len(trouble.services) != 1
        if is_summary or trouble.cause is TroubleCause.OUTAGE:
            yield from (subject("", f"{trouble.cause} {service}") for service in trouble.services)
        if trouble.cause is TroubleCause.OUTAGE and not trouble.is_planned:
            yield from (subject("", f"unplanned {service}") for service in trouble.services)
        if not is_summary:
            yield from (instance_subject(name, trouble.services[0]) for name in trouble.members)
    else:
        yield from map(subject, trouble.members)
        yield from (subject(name, "failure") for name in trouble.members if traits.may_be_gone or name in failed)


@dataclass(slots=True)
class _Sighting:
    """The recent history of one subject."""

    trouble: Trouble  # The latest one that had the subject.
    first_began: float
    began: float  # The start of the latest episode.
    ended: float | None = None
    episodes: int = 1
    longest_pause_s: float = 0.0

    @property
    def since(self) -> float:
        return self.first_began if self.episodes >= EPISODES_LASTING else self.began

    def is_over(self, now: float) -> bool:
        quiet_s = max(QUIET_S, 1.5 * self.longest_pause_s if self.episodes >= EPISODES_UNSTEADY else 0.0)
        return self.ended is not None and now >= self.ended + quiet_s

    def is_present(self, now: float) -> bool:
        return self.ended is None or (self.episodes >= EPISODES_LASTING and not self.is_over(now))


class Sightings:
    """The subjects that this node has recently seen."""

    def __init__(self) -> None:
        self._sightings: dict[Subject, _Sighting] = {}
        self._reported: set[Subject] = set()

    def observe(self, troubles: Iterable[Trouble], failed: Container[str], now: float) -> None:
        """Take `troubles` as all that is wrong now."""
        present = {key: trouble for trouble in troubles for key in subjects_of(trouble, failed)}
        for key, seen in list(self._sightings.items()):
            if seen.ended is None:
                seen.ended = None if key in present else now
            elif now >= seen.ended + PAUSE_MAX_S and seen.is_over(now):
                del self._sightings[key]
            elif key in present:
                seen.longest_pause_s = min(max(seen.longest_pause_s, now - seen.ended), PAUSE_MAX_S)
                seen.episodes += 1
                seen.began = now
                seen.ended = None
        for key, trouble in present.items():
            self._sightings.setdefault(key, _Sighting(trouble, now, now)).trouble = trouble

    def backdate(self, key: Subject, since: float) -> None:
        """Record that a present subject began before this process did."""
        seen = self._sightings[key]
        seen.first_began = seen.began = min(seen.began, since)

    def set_reported(self, reported: set[Subject], now: float) -> None:
        """Take `reported` as the subjects of all open alerts."""
        for key in self._reported - reported:
            if (seen := self._sightings.get(key)) and seen.is_present(now):
                self._sightings[key] = _Sighting(seen.trouble, now + AGREEMENT_S, now + AGREEMENT_S, seen.ended)
        self._reported = reported

    def is_over(self, key: Subject, now: float) -> bool:
        return key not in self._sightings or self._sightings[key].is_over(now)

    def is_changing(self, now: float) -> bool:
        """Return True if a subject waits for its alert, or for its end."""
        return any(seen.is_present(now) != (key in self._reported) for key, seen in self._sightings.items())

    def due(self, after_s: float, now: float) -> list[Subject]:
        """Return the unreported subjects of the incidents whose every subject has lasted for `after_s`.

        Subjects of the same members that come and go are added, because they would soon cause a second alert.
        """
        new = {key: seen for key, seen in self._sightings.items() if key not in self._reported}
        incidents = find_incidents((key for key in new if new[key].is_present(now)), lambda key: new[key].since)
        due = [key for keys in incidents if now >= new[keys[-1]].since + after_s for key in keys]
        members = {name for trouble in self.troubles_of(due) for name in trouble.members}
        unsteady = (key for key, seen in new.items() if seen.episodes > 1 and not seen.is_over(now))
        return [*dict.fromkeys([*due, *(key for key in unsteady if members.issuperset(new[key].trouble.members))])]

    def troubles_of(self, keys: Iterable[Subject]) -> list[Trouble]:
        """Return the latest troubles of these subjects, each once. The reason says if one keeps coming back."""
        troubles: dict[object, Trouble] = {}
        for seen in sorted((self._sightings[key] for key in keys), key=lambda seen: seen.episodes):
            one = seen.trouble
            identity = one.cause, one.members[0], one.services, one.reason  # Hashing all members would take long.
            if seen.episodes >= EPISODES_LASTING:
                plural = one.plural_reason or one.reason
                one = replace(one, since=seen.since, reason=one.reason + _RECURS, plural_reason=plural + _RECURS)
            troubles[identity] = one
        return list(troubles.values())
