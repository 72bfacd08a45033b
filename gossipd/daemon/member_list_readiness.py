"""Decides whether the member list is complete enough for a `members` handler to generate files from it.

Just after a start, the list contains only this node, and an isolated node sees all others as failed. A file that was
generated at such a time would, for example, remove every backend from a load balancer.

Once a member responds, files are generated again. The members that may only seem to be gone are *doubtful*, and stay in
the files for a while. Doubt thus delays the removal of a member, but never an addition.

The list is also incomplete while a peer's list is being merged. That ends within moments, so it is not reported here:
the handler and `gossipctl render` wait for `Node.is_adding_members` instead.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from copy import copy
from itertools import chain
from math import inf

from gossipd.core.swim.table import Member, Status
from gossipd.daemon.engine import Engine
from gossipd.model.rendering.panic_threshold import without_left_or_displaced

# After the first member is found, the node waits at most this long for half of the known members, for example after a
# power failure.
RETURN_TIMEOUT_S = 60.0

NO_DOUBTS = False, 0


class ViewReadiness:
    """Tracks whether this node has found its cluster since it started, and is still connected to it."""

    def __init__(self, engine: Engine, may_have_cluster: Callable[[], bool]) -> None:
        """`may_have_cluster` returns False for a node that is meant to be alone, whose list is always complete."""
        self._engine = engine
        self.may_have_cluster = may_have_cluster
        self._first_member_at = inf  # This is the monotonic time at which another member was first alive.
        self._was_complete = False
        engine.add_listener(lambda _: self._note_first_member())

    def _note_first_member(self) -> None:
        """Record the time at which another member is first seen alive."""
        if self._first_member_at == inf and self._engine.node.live_addresses():
            self._first_member_at = self._engine.clock()

    def not_ready_reason(self) -> str:
        """Return what must happen before the list is ready, as a clause that follows "until", or "" if it is ready."""
        node = self._engine.node
        if node.has_damaged_snapshot:
            return "this node has rejoined, because its snapshot is damaged"
        if self.awaits_members() and self._first_member_at == inf:
            return "another member is found"
        if node.isolated_since is not None and not node.host.has_lost_all_others:
            return "a member responds again"
        return ""

    def uncertain_reason(self) -> str:
        """Do the same as `not_ready_reason` for readers that must not take a doubtful member for gone or for alive."""
        if reason := self.not_ready_reason():
            return reason
        if self.awaits_members():
            return "half of the members are back"
        if self._engine.node.doubtful_failures(self._engine.clock()):
            return "the members that failed while this node was cut off are back"
        return ""

    def awaits_members(self) -> bool:
        """Return True from the start until half of the expected members are back, or their time is over."""
        if self._was_complete:
            return False
        node = self._engine.node
        self._note_first_member()  # A return that is coalesced with the member's failure causes no event.
        if self._first_member_at == inf:
            self._was_complete = not self.may_have_cluster()
        else:
            is_overdue = self._engine.clock() >= self._first_member_at + RETURN_TIMEOUT_S
            self._was_complete = is_overdue or node.has_found_half()
        return not self._was_complete

    def doubtful(self) -> dict[str, Member]:
        """Return copies of the doubtful members that show them as alive, unless a live member has their address."""
        node = self._engine.node
        members = [copy(member) for member in node.doubtful_failures(self._engine.clock())]
        if self.awaits_members():
            members += [entry.to_member() for entry in node.host.missed_departures.absent()]
        if not members:
            return {}
        members = without_left_or_displaced(members, node.members())
        for member in members:
            member.status = Status.ALIVE
        return {member.name: member for member in members}

    def doubts(self) -> tuple[bool, int]:
        """Return NO_DOUBTS, or a value that changes when a doubt ends, which no member event announces."""
        return self.awaits_members(), len(self.doubtful())

    def with_doubtful(self, members: Iterable[Member]) -> Iterator[Member]:
        """Return `members` as generated files should see them: the doubtful ones as alive, and no secondhand ones."""
        doubtful = self.doubtful()
        members = (member for member in members if not member.is_secondhand)
        return chain((member for member in members if member.name not in doubtful), doubtful.values())
