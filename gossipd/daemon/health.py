"""Whether this node has found its cluster, and is still connected to it: else its member list is a guess."""

from __future__ import annotations

from collections.abc import Callable
from math import inf

from gossipd.core.events import Event
from gossipd.daemon.engine import Engine

RETURN_S = 60.0  # for most members to come back after a start, as when the power returns


class ViewReadiness:
    def __init__(self, engine: Engine, may_have_cluster: Callable[[], bool]) -> None:
        self._engine, self._may_have_cluster = engine, may_have_cluster
        self._found = inf  # when the first other member was there: seconds, monotonic
        self._complete = False  # since the start, at least half of the known nodes were there
        engine.listeners.append(self._on_event)

    def _on_event(self, event: Event) -> None:
        if self._found == inf and self._engine.node.live_addresses():
            self._found = self._engine.clock()

    def not_ready_reason(self) -> str:
        """What has to happen before files may follow the member list; "" if it is certain."""
        node = self._engine.node
        if not self._complete:
            if self._found == inf and self._may_have_cluster():
                return "another member is found"
            self._complete = (
                len(node.live_addresses()) >= node.missing() + len(node.failed())
                or self._engine.clock() >= self._found + RETURN_S
            )
            if not self._complete:
                return "half of the members are back"
        return "" if node.isolated_since is None else "a member responds again"
