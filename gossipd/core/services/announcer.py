"""Announces the verdicts about this machine's services in its tags, at a pace that suits the size of the cluster.

Theory of operation
-------------------

If a dependency of all services fails, every member has news at the same moment, and every member has to receive all
of it. An update carries all of a member's tags, so the announcer puts as many changes into one as it can. Both of its
delays grow with the number of members, and are negligible in a small cluster:

* Every change waits for the *gathering time*, so that services that fail or return together share one update. A stopped
  unit and a drain do not wait, because they are this machine's own affair.
* A service returns no sooner than the *spacing* after the previous return, and a mere change of reason waits for the
  spacing after any update. A failure never waits for the spacing. It can only follow a return, which limits it too.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from math import inf

from gossipd.core.effects import Effect
from gossipd.core.services.tags import SERVICE_PREFIX, STARTING, STOPPED, announcements, service_value
from gossipd.core.services.verdict import Verdict

GATHER_PER_MEMBER_S = 0.001
GATHER_MAX_S = 1.0  # This is the default interval of checks, within which all services notice a shared failure.
SPACING_PER_MEMBER_S = 0.03
SPACING_MAX_S = 30.0

Publish = Callable[[Mapping[str, str], float, list[Effect]], None]
"""Called with (tags, now, out) to announce the tags of the services, as `LocalNode.set_service_states` does."""


class Announcer:
    """Holds the verdict about each service of this machine, and publishes their changes. It is a state machine."""

    def __init__(self, publish: Publish, member_count: Callable[[], int]) -> None:
        self._publish = publish
        self._member_count = member_count
        self._ports: dict[str, int] = {}
        self._verdicts: dict[str, Verdict] = {}
        self._announced: dict[str, str] = {}  # The reason that was last published for each service, or "" for up.
        self._due_at = inf
        self._updated_at = -inf
        self._returned_at = -inf

    def replace(self, managed_tags: Mapping[str, str]) -> None:
        """Adopt the services in the tags that the node announces now. Known ones keep their verdicts."""
        services = list(announcements(managed_tags))
        kept = {name: self._verdicts[name] for name, port, _, _ in services if self._ports.get(name) == port}
        self._verdicts = {name: kept.get(name) or Verdict(reason) for name, _, _, reason in services}
        self._ports = {name: port for name, port, _, _ in services}
        self._announced = {name: reason for name, _, _, reason in services}

    def verdict(self, service: str) -> Verdict:
        """Return the verdict about a service, which may not have been announced yet."""
        return self._verdicts[service]

    def record(self, service: str, reason: str, now: float) -> None:
        """Take the result of a check into account. `reason` is "" for a pass."""
        verdict = self._verdicts[service]
        verdict.record(reason, now)
        if verdict.reason != self._announced[service]:
            self._due_at = min(self._due_at, self._time_to_announce(self._announced[service], verdict.reason, now))

    def reset(self, service: str, now: float) -> None:
        """Discard all results for a service that is drained, so that only a new check can bring it back."""
        self._verdicts[service] = Verdict(STARTING)
        if self._announced[service] != STARTING:
            self._due_at = now

    def next_deadline(self) -> float:
        """Return the time of the next update, or infinity."""
        return self._due_at

    def advance(self, now: float, out: list[Effect]) -> None:
        """Publish all verdicts if an update is due."""
        if now < self._due_at:
            return
        self._due_at = inf
        reasons = {name: verdict.reason for name, verdict in self._verdicts.items()}
        if reasons == self._announced:
            return
        self._updated_at = now
        if any(self._announced[name] and not reason for name, reason in reasons.items()):
            self._returned_at = now
        self._announced = reasons
        tags = {SERVICE_PREFIX + name: service_value(self._ports[name], reason) for name, reason in reasons.items()}
        self._publish(tags, now, out)

    def _time_to_announce(self, old_reason: str, new_reason: str, now: float) -> float:
        """Return the time at which a change that is noticed `now` is announced, unless another takes it along."""
        members = self._member_count()
        gathered_at = now + min(members * GATHER_PER_MEMBER_S, GATHER_MAX_S)
        if not old_reason:
            return now if new_reason == STOPPED else gathered_at
        previous_at = self._updated_at if new_reason else self._returned_at
        return max(gathered_at, previous_at + min(members * SPACING_PER_MEMBER_S, SPACING_MAX_S))
