"""Shares the ledger of a handler with `once` among the *candidates*, which are the members with its tag."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from math import inf

from gossipd.base.text import to_bytes
from gossipd.core.alerting.ledger import Ledger
from gossipd.core.effects import Effect
from gossipd.core.node import Node
from gossipd.core.serf.ledger_exchange import TIMEOUT_S, SharedLedger
from gossipd.core.serf.tags import has_once_tag
from gossipd.core.swim.table import Member
from gossipd.errors import WireError

KEEPERS = 5  # So many candidates keep the ledger. The others ask them when they need it.


class Keepers:
    """Runs one exchange with all keepers at a time, and responds to those of other candidates."""

    def __init__(self, node: Node, key: str, once: str, ledger: Ledger) -> None:
        self.candidates: dict[str, bool] = {}  # True for those that are alive, and False for those that have failed.
        self.is_busy = False  # Other candidates do not run the handler while this is True.
        self.is_failing = False  # While this is True, others look for the ends of what this member has reported.
        self.unable: set[str] = set()  # These keepers are failing, or have the tag for another handler.
        self.merge_listeners: list[Callable[[], None]] = []  # Their changes to the ledger are part of the response.
        self._node = node
        self._key = key
        self._once = once
        self._ledger = ledger
        self._live_names: list[str] | None = None
        self._asked: list[Member] = []
        self._replies: dict[str, SharedLedger | None] = {}
        self._deadline = -inf
        if once:
            node.ledger_exchange.responders[key] = self._respond

    def close(self) -> None:
        self._node.ledger_exchange.responders.pop(self._key, None)

    def note_change(self, name: str, member: Member | None) -> None:
        before = self.candidates.pop(name, None)
        if self._once and member and member.status in ("alive", "failed") and has_once_tag(member.meta, self._once):
            self.candidates[name] = member.status == "alive"
        if self.candidates.get(name) != before:
            self._live_names = None

    def live_names(self) -> list[str]:
        """Return the candidates that are alive, in the order of their turns."""
        if self._live_names is None:
            self._live_names = sorted(filter(self.candidates.get, self.candidates), key=to_bytes)
        return self._live_names

    def rank(self) -> int:
        live = self.live_names()
        return live.index(self._node.name) if self._node.name in live else 0

    def exchange(self, now: float, out: list[Effect]) -> None:
        """Start to merge the ledger with those of the keepers, and of candidates that may be sending good news."""
        node = self._node
        senders = [name for one in self._ledger.told for name in one.claimants if self.candidates.get(name)]
        names = dict.fromkeys(self.live_names()[:KEEPERS] + senders[:KEEPERS])
        self._asked = [one for name in names if name != node.name and (one := node.member(name))]
        self._replies = {}
        self._deadline = now + 2 * TIMEOUT_S
        own = self._shared()
        for member in self._asked:
            node.ledger_exchange.start(member, own, partial(self._on_reply, self._replies, member.name), now, out)

    def is_waiting(self, now: float) -> bool:
        return len(self._replies) < len(self._asked) and now < self._deadline

    def is_another_busy(self) -> bool:
        """Return True if the last exchange has shown that a keeper is at its turn."""
        return any(reply and reply.is_busy for reply in self._replies.values())

    def has_reply(self) -> bool:
        return any(self._replies.values())

    def is_unanswered(self) -> bool:
        """Return True if no keeper has replied in the last exchange, or if one that is restarting has not."""
        silent = [one for one in self._asked if not self._replies.get(one.name)]
        return bool(silent) and (not self.has_reply() or any(one.announced_stop for one in silent))

    def _on_reply(self, replies: dict[str, SharedLedger | None], name: str, reply: SharedLedger | None) -> None:
        replies[name] = reply
        self.unable = {name for name, one in self._replies.items() if one and not one.handler}
        if reply:
            with suppress(WireError):
                self._merge(reply)

    def _respond(self, request: SharedLedger) -> SharedLedger:
        self._merge(request)
        return self._shared()._replace(handler="" if self.is_failing else self._key)

    def _merge(self, shared: SharedLedger) -> None:
        self._ledger.merge(shared.ledger)
        for listener in self.merge_listeners:
            listener()

    def _shared(self) -> SharedLedger:
        return SharedLedger(self._key, self._ledger.encode(), self.is_busy)
