"""How the daemon ends, and its exit code."""

from __future__ import annotations

import trio

EXIT_ENDED = 0  # somebody ended it: a signal, `gossipctl leave`
EXIT_GAVE_UP = 1  # no seed responded within `join.retry_max`
EXIT_NAME_LOST = 3  # the cluster gave our name to another node


class Lifecycle:
    """Running, then perhaps leaving, then stopping. `app.serve` waits for these events and stops the subsystems."""

    def __init__(self) -> None:
        self.end_requested = trio.Event()  # a leave or a stop
        self.may_stop = trio.Event()  # the leave is complete, or none is wanted
        self.has_left = False  # a leave was completed before the end
        self.exit_code = EXIT_ENDED

    def stop(self, exit_code: int = EXIT_ENDED) -> None:
        """Stop at once, without leaving the cluster. The exit code is that of the first cause."""
        if not self.end_requested.is_set():
            self.exit_code = exit_code
        self.end_requested.set()
        self.may_stop.set()
