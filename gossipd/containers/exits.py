"""Finds out from the engine whether a container has exited on request. With `--rm`, nothing is left to ask afterwards.

Docker sends the event `kill` before each requested exit. Podman's events are usually the same for a stop and a crash,
and the removal follows `die` at once. Podman is therefore asked at the moment when the main process exits.
The removal may still come first, and then at most the occasional event `stop` tells.
"""

from __future__ import annotations

import select
import signal
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass
from enum import Enum, auto
from io import FileIO
from threading import Thread
from typing import Any

from gossipd.base.pidfd import pidfd_open
from gossipd.config.service_lists import INSTANCES_MAX

WATCHED_MAX = INSTANCES_MAX  # Each of Podman's containers takes a thread and a descriptor.
ASK_AGAIN_S = 0.01  # Podman may need a moment to notice an exit.
ASKS_MAX = 100
PODMAN_MIN = 5  # Earlier major versions may lack StoppedByUser.
_QUIET_STATUSES = 0, 128 + signal.SIGINT, 128 + signal.SIGTERM
_RELOAD_SIGNALS = {str(signal.Signals[f"SIG{name}"].value): name for name in ("HUP", "USR1", "USR2", "WINCH")}


class Exit(Enum):
    UNKNOWN = auto()
    REQUESTED = auto()
    CLEAN = auto()  # It has finished, or a terminal or another program has told it to end.
    CRASHED = auto()


@dataclass
class _Watch:
    details: dict[str, Any]
    is_podman: bool
    exit: Exit = Exit.UNKNOWN
    was_told_to_stop: bool = False
    was_signalled: bool = False  # Podman then counts each exit as requested, even long after a SIGHUP.
    has_lost_engine: bool = False  # Docker has ended since it last listed the container as running.


class Exits:
    """The containers are identified by their IDs. Another thread than that of `watch` may note their events."""

    def __init__(self, ask_podman: Callable[[str], dict[str, Any]]) -> None:
        """`ask_podman` returns the state of a container, or {}."""
        self._ask_podman = ask_podman
        self._watches: dict[str, _Watch] = {}
        self.podman_version = 0  # This is the major version, or 0 for Docker.

    def watch(self, running: Iterable[dict[str, Any]]) -> None:
        """Follow the containers that have these details, in addition."""
        for details in running:
            id, pid = details["Id"], details["State"].get("Pid")
            if id in self._watches and self._watches[id].details["State"].get("Pid") == pid:
                self._watches[id].has_lost_engine = False
                continue
            self.forget(id)
            if len(self._watches) < WATCHED_MAX:
                watch = self._watches[id] = _Watch(details, bool(self.podman_version))
                if self.podman_version >= PODMAN_MIN:
                    with suppress(OSError, TypeError, OverflowError, RuntimeError):  # The exit stays unknown.
                        Thread(target=self._await, args=(id, watch, FileIO(pidfd_open(pid))), daemon=True).start()

    def forget(self, id: str) -> None:
        self._watches.pop(id, None)

    def of(self, id: str) -> Exit:
        watch = self._watches.get(id)
        if watch is None or watch.was_signalled:
            return Exit.UNKNOWN
        return Exit.CRASHED if watch.has_lost_engine else watch.exit

    def note_end_of_events(self) -> None:
        """Take in that the engine has ended. Docker then stops its containers, although nobody has asked for that."""
        for watch in [*self._watches.values()]:
            watch.has_lost_engine = not watch.is_podman

    def note(self, event: dict[str, Any]) -> None:
        """Take in an event about a container. The engine's list may have shown its result already."""
        watch = self._watches.get(event["Actor"]["ID"])
        if watch and watch.is_podman:
            watch.was_signalled |= event["Action"] == "kill"
            if event["Action"] == "stop":
                watch.exit = Exit.REQUESTED
        elif watch and event["Action"] == "die":
            watch.exit = _exit(watch.was_told_to_stop, int(event["Actor"]["Attributes"].get("exitCode", 0)))
        elif watch:
            watch.was_told_to_stop |= is_stop_signal(event, watch.details)

    def _await(self, id: str, watch: _Watch, process: FileIO) -> None:
        with process:
            poll = select.poll()
            poll.register(process, select.POLLIN)
            poll.poll()
        for _ in range(ASKS_MAX):
            state = self._ask_podman(id)
            if not state:  # The container has been removed first.
                return
            if state.get("Status") != "running":
                watch.exit = _exit(bool(state.get("StoppedByUser")), state.get("ExitCode"))
                return
            time.sleep(ASK_AGAIN_S)


def is_stop_signal(event: dict[str, Any], details: dict[str, Any]) -> bool:
    """Return True for the event `kill`, unless its signal is one that makes a server reload or reopen its files."""
    number = (event["Actor"].get("Attributes") or {}).get("signal")
    stop_signal = str(details["Config"].get("StopSignal")).upper().removeprefix("SIG")
    is_reload = number in _RELOAD_SIGNALS and stop_signal not in (number, _RELOAD_SIGNALS[number])
    return event["Action"] == "kill" and not is_reload


def _exit(was_requested: bool, status: object) -> Exit:
    if was_requested:
        return Exit.REQUESTED
    return Exit.CLEAN if status in _QUIET_STATUSES else Exit.CRASHED
