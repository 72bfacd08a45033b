"""Keeps the ledger of one `trouble` handler in a file and, with `once`, on the first members that have the handler."""

from __future__ import annotations

import logging
import threading
from contextlib import suppress
from functools import partial

import trio

from gossipd.core.alerts.exchange import TIMEOUT_S, SharedLedger
from gossipd.core.alerts.ledger import Ledger
from gossipd.core.serf.tags import has_once_tag
from gossipd.core.swim.table import Member
from gossipd.daemon.engine import Engine
from gossipd.daemon.state.files import read_small_file, replace_file
from gossipd.daemon.state.snapshot import DISK_WAIT_S
from gossipd.daemon.system.threads import in_thread
from gossipd.errors import WireError
from gossipd.text import to_bytes

KEEPERS = 5  # So many members keep the ledger. The others ask them when they need it.
READ_WAIT_S = 10.0  # A disk that hangs holds the first alert up for this long.

log = logging.getLogger("gossipd.handlers")


class AlertRecord:
    """A ledger, its file, and its exchange with the *candidates*, which are the members with the `once` tag."""

    def __init__(self, engine: Engine, key: str, once: str, snapshot_path: str) -> None:
        self.ledger = Ledger()
        self.is_busy = False  # Other candidates do not run the handler while this is True.
        self.is_failing = False  # Other candidates send the all-clears of this one while this is True.
        self.unable: set[str] = set()  # These keepers are failing, or have the tag for another handler.
        self._engine = engine
        self._key = key
        self._once = once
        self._path = f"{snapshot_path}.alerts-{key}" if snapshot_path else ""
        self._saved = self.ledger.alerts
        self._write_lock = threading.Lock()  # A write that hangs leaves its thread behind.
        self._candidates: list[Member] = []
        self._members_version = -1
        if once:
            engine.node.ledger_exchange.responders[key] = self._respond

    def close(self) -> None:
        self._engine.node.ledger_exchange.responders.pop(self._key, None)

    async def load(self) -> None:
        try:
            with trio.move_on_after(READ_WAIT_S):
                if self._path and (encoded := await in_thread(read_small_file, self._path)):
                    self.ledger.merge(encoded)
        except (OSError, WireError) as error:
            log.warning("ignoring %s, so alerts may be repeated error=%r", self._path, str(error))

    async def save(self) -> None:
        """Write the file if it is out of date. Errors are ignored, because the snapshot next to it reports them."""
        alerts = self.ledger.alerts
        if not self._path or alerts == self._saved or self._write_lock.locked():
            return
        encoded = self.ledger.encode()

        def write() -> None:
            with self._write_lock:
                replace_file(self._path, encoded, 0o600)
                self._saved = alerts

        with trio.CancelScope(deadline=trio.current_time() + DISK_WAIT_S, shield=True), suppress(OSError):
            await in_thread(write)

    def candidates(self) -> list[Member]:
        """Return the candidates that are alive or have failed, in the order of their names."""
        node = self._engine.node
        if self._once and node.members_version != self._members_version:
            self._members_version = node.members_version
            members = (one for one in (*node.members(), *node.unlisted()) if one.status in ("alive", "failed"))
            tagged = (member for member in members if has_once_tag(member.meta, self._once))
            self._candidates = sorted(tagged, key=lambda member: to_bytes(member.name))
        return self._candidates

    def live_names(self) -> list[str]:
        return [member.name for member in self.candidates() if member.status == "alive"]

    async def exchange(self) -> bool:
        """Merge the ledger with those of the keepers. Return False if one may be sending, or if none has replied."""
        engine = self._engine
        keepers = [
            one
            for name in self.live_names()[:KEEPERS]
            if name != engine.node.name and (one := engine.node.member(name))
        ]
        if not keepers:
            return True
        replies: dict[str, SharedLedger | None] = {}
        own = self._shared()
        for member in keepers:
            done = partial(replies.__setitem__, member.name)
            engine.run_in_core(partial(engine.node.ledger_exchange.start, member, own, done))
        with trio.move_on_after(2 * TIMEOUT_S):
            await engine.wait_until(lambda: len(replies) == len(keepers))
        received = {name: reply for name, reply in replies.items() if reply is not None}
        for reply in received.values():
            with suppress(WireError):
                self.ledger.merge(reply.ledger)
        self.unable = {name for name, reply in received.items() if not reply.handler}
        is_restarting = any(one.announced_stop and one.name not in received for one in keepers)
        return bool(received) and not is_restarting and not any(reply.is_busy for reply in received.values())

    def _respond(self, request: SharedLedger) -> SharedLedger:
        self.ledger.merge(request.ledger)
        return self._shared()._replace(handler="" if self.is_failing else self._key)

    def _shared(self) -> SharedLedger:
        return SharedLedger(self._key, self.ledger.encode(), self.is_busy)
