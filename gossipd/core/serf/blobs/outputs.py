"""Fetches the long outputs of scripts for clients.

A client asks for a few outputs at a time, so the reader sets the pace and the node stores no output for it. The
requests of all clients start in order, as soon as there are enough connections and memory for a whole request.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field
from functools import partial

from gossipd.core.commands import FetchOutputs
from gossipd.core.effects import Effect, Reply
from gossipd.core.serf.blobs.blobs import Blobs, FetchFailure
from gossipd.core.serf.blobs.references import is_reference, referenced_bytes
from gossipd.core.swim.config import SwimConfig
from gossipd.errors import CommandError

OUTPUTS_MAX = 32
OUTPUTS_BYTES_MAX = 4 << 20
"""The limits for one request."""

FETCHES_MAX = 64
FETCHED_BYTES_MAX = 16 << 20
"""The limits for all requests that have started."""

REQUEST_TIMEOUT_S = 30.0
"""A request is answered within this time, including its wait. Each fetch also ends after `SwimConfig.tcp_timeout_s`."""


@dataclass(slots=True)
class _Request:
    """One `FetchOutputs` command."""

    id: int
    wanted: list[tuple[str, bytes]]
    size: int  # The bytes of all its outputs.
    deadline: float
    results: dict[int, tuple[bytes | None, str]] = field(default_factory=dict)  # By the index in `wanted`.


class OutputFetcher:
    """Runs `FetchOutputs` commands."""

    def __init__(self, config: SwimConfig, blobs: Blobs) -> None:
        self._config = config
        self._blobs = blobs
        self._waiting: deque[_Request] = deque()
        self._fetches = 0  # These two count what the started requests ask for.
        self._bytes = 0
        self._is_starting = False  # A fetch may end at once. This keeps `_start_waiting` from recursing then.

    def fetch(self, command: FetchOutputs, id: int, now: float, out: list[Effect]) -> None:
        """Start or queue a request. Raise CommandError if it has an invalid reference or exceeds a limit."""
        wanted = command.wanted
        if not all(is_reference(reference) for _, reference in wanted):
            raise CommandError("not the reference of an output")
        size = sum(referenced_bytes(reference) for _, reference in wanted)
        if len(wanted) > OUTPUTS_MAX or size > OUTPUTS_BYTES_MAX:
            raise CommandError(f"at most {OUTPUTS_MAX} outputs and {OUTPUTS_BYTES_MAX} bytes can be fetched at once")
        if not wanted:
            out.append(Reply(id, []))
            return
        self._waiting.append(_Request(id, wanted, size, now + REQUEST_TIMEOUT_S))
        self._start_waiting(now, out)

    def _start_waiting(self, now: float, out: list[Effect]) -> None:
        """Start the oldest requests while there is room for them."""
        if self._is_starting:
            return
        self._is_starting = True
        try:
            while self._waiting and self._has_room_for(self._waiting[0]):
                self._start(self._waiting.popleft(), now, out)
        finally:
            self._is_starting = False

    def _has_room_for(self, request: _Request) -> bool:
        return self._fetches + len(request.wanted) <= FETCHES_MAX and self._bytes + request.size <= FETCHED_BYTES_MAX

    def _start(self, request: _Request, now: float, out: list[Effect]) -> None:
        """Start all fetches of a request. One that has waited until its deadline fails instead."""
        self._fetches += len(request.wanted)
        self._bytes += request.size
        deadline = min(now + self._config.tcp_timeout_s, request.deadline)
        for index, (name, reference) in enumerate(request.wanted):
            on_fetched = partial(self._on_fetched, request, index)
            if now < deadline:
                self._blobs.fetch(name, reference, deadline, on_fetched, now, out)
            else:
                on_fetched(FetchFailure("the daemon is busy with the outputs of other queries"), now, out)

    def _on_fetched(
        self, request: _Request, index: int, result: bytes | FetchFailure, now: float, out: list[Effect]
    ) -> None:
        """Record the end of one fetch. After the last one of a request, reply and start the next requests."""
        request.results[index] = (None, result.reason) if isinstance(result, FetchFailure) else (result, "")
        if len(request.results) < len(request.wanted):
            return
        self._fetches -= len(request.wanted)
        self._bytes -= request.size
        out.append(Reply(request.id, [pair for _, pair in sorted(request.results.items())]))
        self._start_waiting(now, out)
