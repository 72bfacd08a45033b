"""Polls the members on which a command is running for their new output.

Each of a few threads asks its share of the members, a few at a time, and begins again after the interval or when it
has finished. A call is as slow as its slowest member, so a member whose poll has failed moves to a further thread until
it responds again. A failed poll loses nothing, because the command's result has the output too.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from threading import Event
from time import monotonic
from typing import Protocol

from gossipd.client.blocking import Answer, Client, ClientError
from gossipd.client.daemon_state import DaemonState
from gossipd.client.operations.outputs import KEPT_BYTES_MAX, start_thread
from gossipd.client.operations.query_sender import QuerySender
from gossipd.model.commands.live_output import CANNOT_FOLLOW, Piece, PieceRequest, decode_piece

INTERVAL_S = 1.0
POLLS_PER_INTERVAL_MAX = 500  # with more members, the interval grows, as each poll takes the daemon up to 1 ms
SHARES = 4
CALL_MEMBERS_MAX = 8  # all threads together leave 24 of the daemon's 64 fetches to the results
CALL_BYTES_MAX = KEPT_BYTES_MAX


def interval_s(members: int) -> float:
    return INTERVAL_S * max(members / POLLS_PER_INTERVAL_MAX, 1)


class Watcher(Protocol):
    """Gets what the polls find. Several threads may call it at once, also after a member's result has arrived."""

    def wants_outputs(self) -> bool: ...

    def add_piece(self, node: str, piece: Piece) -> None: ...

    def cannot_follow(self, nodes: list[str], reason: str) -> None: ...


class Follower:
    """Follows the queries of `sender`, from `start` until `stop`."""

    def __init__(self, sender: QuerySender, watcher: Watcher) -> None:
        self._sender = sender
        self._watcher = watcher
        self._own_name = DaemonState(sender.client.stats()).name
        self._offsets: dict[str, int] = {}
        self._errors: dict[str, str] = {}  # of the members whose latest poll has failed
        self._reported: set[str] = set()
        self._stopped = Event()

    def start(self) -> None:
        polls: list[Callable[[], None]] = [partial(self._poll_share, share) for share in range(SHARES)]
        for poll in [*polls, self._poll_failed]:
            if not start_thread(partial(self._repeat, poll)):
                self._stopped.set()
                raise ClientError("cannot start a thread to follow the command, so it was not sent; see ulimit -u")

    def stop(self) -> None:
        self._stopped.set()
        self._report_errors()

    def _repeat(self, poll: Callable[[], None]) -> None:
        started = monotonic()
        while (
            not self._stopped.wait(started + interval_s(len(self._running())) - monotonic())
            and self._watcher.wants_outputs()
        ):
            started = monotonic()
            with suppress(ClientError):  # the daemon may be restarting, and the sender notices if it stays away
                poll()

    def _running(self) -> list[str]:
        return list(self._sender.query.running) if self._sender.query else []

    def _poll_share(self, share: int) -> None:
        self._poll([name for name in self._running() if hash(name) % SHARES == share and name not in self._errors])

    def _poll_failed(self) -> None:
        self._report_errors()
        self._poll([name for name in self._running() if self._errors.get(name) not in (None, CANNOT_FOLLOW)])

    def _report_errors(self) -> None:
        """Name each member whose poll has failed, once."""
        by_reason: dict[str, list[str]] = {}
        for name, reason in self._errors.copy().items():
            if name not in self._reported:
                self._reported.add(name)
                by_reason.setdefault(reason, []).append(name)
        for reason, names in by_reason.items():
            self._watcher.cannot_follow(names, reason)

    def _poll(self, names: list[str]) -> None:
        if not names:
            return
        with self._sender.connect() as client:
            if self._own_name in names:  # the daemon reads its own output only in a call for nothing else
                self._call(client, [self._own_name])
            others = [name for name in names if name != self._own_name]
            for start in range(0, len(others), CALL_MEMBERS_MAX):
                if not self._stopped.is_set():
                    self._call(client, others[start : start + CALL_MEMBERS_MAX])

    def _call(self, client: Client, names: list[str]) -> None:
        wanted = []
        for name in names:
            request = PieceRequest(
                self._sender.request.run_id, self._offsets.get(name, 0), CALL_BYTES_MAX // len(names)
            )
            wanted.append(Answer({"From": name, "Reference": request.encode().hex()}))
        for name, (reply, error) in zip(names, client.outputs(wanted), strict=True):
            if reply is None:
                self._errors[name] = error
                continue
            piece = decode_piece(reply)
            self._offsets[name] = piece.offset + len(piece.data)
            self._watcher.add_piece(name, piece)
            self._errors.pop(name, None)  # only now may another thread poll it
