"""Finds the instances that are up at the moment, but keep failing."""

from __future__ import annotations

from dataclasses import replace

from gossipd.core.serf.tags import decode_services
from gossipd.core.services.name_tags import instance_label
from gossipd.core.services.troubles import TROUBLES_MAX
from gossipd.core.swim.table import Member
from gossipd.model.health.advice import advise, command, shell_word
from gossipd.model.health.episodes import EPISODES_UNSTEADY, Episodes
from gossipd.model.health.troubles import Trouble, TroubleCause
from gossipd.model.services.tags import STARTING, ServiceState

MEMBERS_MAX = 500  # The failures of so many members are counted. The one that has not changed for longest gives way.


class Recurrence:
    """Counts each instance's failures. A drain, a departure or a start without a failure begins the count anew."""

    def __init__(self, long_s: float) -> None:
        """A failure of `long_s` is too long for a deploy."""
        self._long_s = long_s
        self._episodes: dict[str, dict[str, Episodes]] = {}  # By member and ID.
        self._metas: dict[str, bytes] = {}  # Those of the same members.

    def note_change(self, name: str, member: Member | None, now: float) -> None:
        earlier = self._episodes.pop(name, {})
        self._metas.pop(name, None)
        current = {}
        services = decode_services(member.meta) if member and member.status == "alive" else ()
        for said in (one for service in services for one in service.instances):
            episodes = earlier.get(said.id)
            if episodes and episodes.is_forgotten(now):
                episodes = None
            is_failing = episodes and episodes.ended is None  # A container starts again after each crash.
            if said.state is ServiceState.DOWN and (said.reason != STARTING or is_failing):
                current[said.id] = episodes or Episodes(now, now)
                current[said.id].resume(now)
            elif said.state is ServiceState.UP and episodes:
                current[said.id] = episodes
                if episodes.ended is None:
                    episodes.was_reported |= episodes.is_lasting or now >= episodes.began + self._long_s
                    episodes.end(now)
        if member and current:
            self._episodes[name] = current
            self._metas[name] = member.meta
        if len(self._episodes) > MEMBERS_MAX:
            oldest = next(iter(self._episodes))
            del self._episodes[oldest], self._metas[oldest]

    def troubles(self, now: float) -> list[Trouble]:
        """Return a trouble for each service with instances that are between two failures."""
        by_service: dict[str, dict[str, float]] = {}
        for name, services in self._episodes.items():
            for service, episodes in services.items():
                is_repeated = episodes.was_reported and episodes.count >= EPISODES_UNSTEADY
                if is_repeated and episodes.ended is not None and not episodes.is_over(now):
                    by_service.setdefault(service, {})[name] = episodes.first_began
        return [_trouble(service, by_service[service], self._metas) for service in sorted(by_service)[:TROUBLES_MAX]]


def _trouble(instance_id: str, began: dict[str, float], metas: dict[str, bytes]) -> Trouble:
    names = tuple(sorted(began))
    service, _, place = instance_id.partition("@")
    reason = f"{instance_label(metas[names[0]], instance_id)} keeps failing, but is up at the moment"
    advice = advise(f"on {shell_word(names[0])}, run:", command("journalctl -e"))
    since = min(began.values())
    trouble = Trouble(TroubleCause.RECURRING, names, since, reason, advice, advice_member=names[0], starts=began)
    return replace(trouble, services=(service,), place=place)
