"""The stages in which the daemon ends, and its exit status."""

from __future__ import annotations

from collections.abc import Callable

import trio

EXIT_ENDED = 0  # The daemon was asked to end, by a signal or by `gossipctl leave`.
EXIT_GAVE_UP = 1  # No seed responded within `join.retry_max` attempts.
EXIT_NAME_LOST = 3  # The cluster voted that another node owns this node's name.


class Lifecycle:
    """The daemon runs, then optionally leaves the cluster, then stops. `app.serve` waits for each of these steps."""

    def __init__(self, survives_name_conflict: bool = False) -> None:
        self.survives_name_conflict = survives_name_conflict  # If True, losing its name does not end the daemon.
        self.end_requested = trio.Event()  # This is set when a leave or a stop begins.
        self.may_stop = trio.Event()  # This is set when the leave is complete, or if there is none.
        self.has_left = False  # This is True if a leave succeeded before the daemon stopped.
        self.exit_code = EXIT_ENDED
        # Before the daemon ends because the machine shuts down, these get the `time.monotonic` at which that began.
        self.shutdown_listeners: list[Callable[[float], None]] = []

    def stop(self, exit_code: int = EXIT_ENDED) -> None:
        """Stop immediately, without leaving the cluster. If the daemon is ending already, its exit status stays."""
        if not self.end_requested.is_set():
            self.exit_code = exit_code
        self.end_requested.set()
        self.may_stop.set()
