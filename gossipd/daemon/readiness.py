"""Decides whether the member list is complete enough for a `members` handler to generate files from it.

Just after a start, the list contains only this node, and an isolated node sees all others as failed, also just
after it has reconnected. A file that was generated at such a time would, for example, remove every backend from a load
balancer.

The list is also incomplete while a peer's list is being merged. That ends within moments, so it is not reported here:
the handler and `gossipctl render` wait for `Node.is_adding_members` instead.
"""

from __future__ import annotations

from collections.abc import Callable
from math import inf

from gossipd.core.events import Event
from gossipd.daemon.engine import Engine

# After the first member is found, the node waits at most this long for half of the known members, for example after a
# power failure.
RETURN_TIMEOUT_S = 60.0


class ViewReadiness:
    """Tracks whether this node has found its cluster since it started, and is still connected to it."""

    def __init__(self, engine: Engine, may_have_cluster: Callable[[], bool]) -> None:
        """`may_have_cluster` returns False for a node that is meant to be alone, whose list is always complete."""
        self._engine = engine
        self.may_have_cluster = may_have_cluster
        self._first_member_at = inf  # This is the monotonic time at which another member was first alive.
        self._was_complete = False
        engine.add_listener(self._note_first_member)

    def _note_first_member(self, event: Event) -> None:
        """Record the time of the first event at which another member is alive."""
        if self._first_member_at == inf and self._engine.node.live_addresses():
            self._first_member_at = self._engine.clock()

    def not_ready_reason(self) -> str:
        """Return what must happen before the list is ready, as a clause that follows "until", or "" if it is ready."""
        node = self._engine.node
        if node.has_damaged_snapshot:
            return "this node has rejoined, because its snapshot is damaged"
        if not self._was_complete:
            if self._first_member_at == inf and self.may_have_cluster():
                return "another member is found"
            half_are_up = len(node.live_addresses()) >= node.missing() + len(node.failed())
            if not half_are_up and self._engine.clock() < self._first_member_at + RETURN_TIMEOUT_S:
                return "half of the members are back"
            self._was_complete = True
        if node.isolated_since is not None:
            return "a member responds again"
        if node.doubtful_failures(self._engine.clock()):
            return "the members that failed while this node was cut off are back"
        return ""
