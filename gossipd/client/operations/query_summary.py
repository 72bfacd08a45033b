"""The result of a query for each of its members."""

from __future__ import annotations

from gossipd.client.blocking import Query
from gossipd.client.operations.targets import Targets
from gossipd.errors import GossipdError

TYPE_CHECKING = False
if TYPE_CHECKING:
    from gossipd.client.operations.query_progress import Unready
    from gossipd.client.operations.signing_key import SigningKey


class QuerySummary:
    """The names of a query's members, grouped by result and accumulated over all batches.

    `acked` lists every member that acknowledged the query. Apart from that, `missed` and `not_back`, each member is
    in one list only.
    """

    def __init__(self) -> None:
        self.acked: list[str] = []
        self.answered: list[str] = []  # sent a response
        self.done: list[str] = []  # succeeded without a response that fits a packet
        self.differs: list[str] = []  # succeeded, and has found a difference in a comparison
        self.failed: list[str] = []
        self.no_result: list[str] = []  # its handlers were still running at the end, or its machine went down
        self.no_handler: list[str] = []
        self.unsupported: list[str] = []  # ran nothing, because Serf cannot receive large or signed queries
        self.unknown: list[str] = []  # acknowledged and reported nothing else, as members that run Serf do
        self.no_ack: list[str] | None = []  # None if it is unknown which members should have acknowledged
        self.not_alive: list[str] = []
        self.not_asked: list[str] = []  # belongs to a batch that was not sent
        self.missed: list[str] = []  # those of `not_alive` without which the query has not done its job
        self.not_back: list[Unready] = []  # the members that a rolling run has not seen ready when it ended
        self.needs_force = False  # whether a forced run would not have waited for those that are not back
        self.is_wait_over = False  # whether they have used up the time that the run waits for them
        self.signing_key: SigningKey | None = None
        self.interruption: KeyboardInterrupt | GossipdError | None = None  # what has ended the query early

    def add(self, query: Query, expected: list[str] | None) -> None:
        """Record the results of one finished query or batch.

        Those of the `expected` members from which nothing arrived go into `no_ack`. Pass None if it is unknown which
        members should have responded.
        """
        self.acked += query.acked
        assigned: set[str] = set()
        # A member that is in several of the query's lists counts only for the first.
        for group, names in (
            (self.failed, query.failed),
            (self.no_result, query.running),
            (self.answered, query.answered),
            (self.done, query.done),
            (self.no_handler, query.declined),
            (self.unsupported, query.unsupported),
            (self.unknown, query.acked),
        ):
            group += [name for name in names if name not in assigned]
            assigned.update(names)
        if expected is None:
            self.no_ack = None
        else:
            self.no_ack = (self.no_ack or []) + [name for name in expected if name not in assigned]

    def set_differing(self, names: set[str]) -> None:
        """Move these members from the successes to `differs`."""
        self.differs = [name for name in self.answered + self.done if name in names]
        self.answered = [name for name in self.answered if name not in names]
        self.done = [name for name in self.done if name not in names]

    def add_not_alive(self, targets: Targets, *, is_signed: bool = False, is_rolling: bool = False) -> None:
        """Record the targets that were not alive when the query started, except those that responded after all."""
        reached = {*self.acked, *self.answered, *self.done, *self.failed, *self.no_result}
        self.not_alive = [name for name in targets.not_alive if name not in reached]
        required = targets.required(is_signed=is_signed, is_rolling=is_rolling)
        self.missed = [name for name in required if name not in reached]

    @property
    def unsure(self) -> list[str]:
        """The queried members that have not said whether they run the script."""
        return self.unknown + (self.no_ack or [])

    def unsuccessful(self, require_handler: bool) -> list[str]:
        """Return the sorted names of the queried members that are not known to have succeeded.

        A member without a handler is included only if `require_handler` is set.
        """
        without_handler = self.no_handler if require_handler else []
        return sorted([*self.failed, *self.no_result, *self.unsupported, *self.unsure, *without_handler])

    def has_live_members(self) -> bool:
        """Return True if any list other than `not_alive` has a member."""
        groups = (self.acked, self.answered, self.done, self.failed, self.no_result, self.no_handler, self.unknown)
        return any(groups) or bool(self.differs or self.unsupported or self.no_ack or self.not_asked)
