"""The service manager: notifications, the watchdog, and the store that keeps our sockets over a restart."""

from __future__ import annotations

import errno
import faulthandler
import logging
import os
import socket
import time
from collections.abc import Callable
from contextlib import suppress

import trio

from gossipd.daemon.log.output import one_line

STATUS_INTERVAL_S = 1.0
STOP_MORE_S = 10.0  # for handlers, clients and files, after the time limit for leaving
TIMER_LATE_MAX_S = 5.0  # a timer of the protocol that is later than this hangs
SIGNS_OF_LIFE = 4  # in the time after which the watchdog ends the daemon
FIRST_DESCRIPTOR = 3  # of those that the manager passes: sd_listen_fds(3)
SEND_MAX_S = 5.0  # for what must not be lost, while the manager is busy: its queue has room for ten messages
RELEASE_S, RELEASE_POLL_S = 1.0, 0.005  # until the manager has closed a socket that it should forget

log = logging.getLogger("gossipd.systemd")


class Notifier:
    """For services with `Type=notify`. Does nothing without $NOTIFY_SOCKET."""

    def __init__(self) -> None:
        self._socket: socket.socket | None = None
        self._unsent = ""  # what the manager still waits for
        if os.environ.get("NOTIFY_SOCKET"):
            from sdnotify import SystemdNotifier

            self._socket = SystemdNotifier().socket  # None if nobody listens at this path

    @property
    def has_manager(self) -> bool:
        return self._socket is not None

    def ready(self, status: str) -> None:
        """The sockets are bound. A join may still be under way: the first node of a cluster has none."""
        if not self._notify(f"READY=1\nSTATUS={one_line(status)}", SEND_MAX_S):
            self._unsent = "READY=1\n"  # the manager would end this process

    async def run(self, status: Callable[[], str], end: trio.Event) -> None:
        """Send `status()` when it has changed, until `end`. Members choose their names, and each further line would be
        a command to the manager."""
        shown = ""
        while self.has_manager and not end.is_set():
            text = status()
            if text != shown and self._notify(f"{self._unsent}STATUS={one_line(text)}"):
                shown, self._unsent = text, ""
            await trio.sleep(STATUS_INTERVAL_S)

    async def feed_watchdog(self, late_s: Callable[[], float]) -> None:
        """Send signs of life while no timer is later than TIMER_LATE_MAX_S; `late_s()` is the latest one's delay.

        Without them the manager aborts this process, and the log shows where it hangs.
        """
        patience_s = _watchdog_s() if self.has_manager else 0.0
        if not patience_s:
            return
        faulthandler.enable()
        while True:
            late = late_s()
            if late <= TIMER_LATE_MAX_S:
                self._notify("WATCHDOG=1")
            else:
                log.error("a timer hangs: no sign of life for the watchdog late_s=%.1f", late)
            await trio.sleep(patience_s / SIGNS_OF_LIFE)

    def stopping(self, status: str, leave_s: float = 0.0) -> None:
        """The daemon ends, after leaving the cluster for at most `leave_s`: the manager must not kill it earlier."""
        self._notify(
            f"STOPPING=1\nSTATUS={status}\nEXTEND_TIMEOUT_USEC={int((leave_s + STOP_MORE_S) * 1e6)}", SEND_MAX_S
        )

    def hand_over(self, pid: int) -> None:
        """Make this other process the main one of the service."""
        self._notify(f"MAINPID={pid}", SEND_MAX_S)

    def store(self, name: str, sock: socket.socket) -> None:
        """Let the manager keep a copy of `sock`, also if it polls as broken: a UDP socket does after each error."""
        self._notify(f"FDSTORE=1\nFDPOLL=0\nFDNAME={name}", SEND_MAX_S, sock.fileno())

    def forget(self, name: str) -> None:
        """Let the manager close its copy of the socket `name`."""
        self._notify(f"FDSTOREREMOVE=1\nFDNAME={name}", SEND_MAX_S)

    def _notify(self, text: str, wait_s: float = 0.0, *descriptors: int) -> bool:
        """Send `text`, waiting at most `wait_s` for room in the manager's queue. Returns whether it was sent."""
        if self._socket is None:
            return False
        self._socket.settimeout(wait_s)
        try:
            socket.send_fds(self._socket, [text.encode("utf-8", "replace")], descriptors)
        except OSError as error:
            if wait_s:
                log.warning("the service manager was not notified of %s: %s", text.partition("\n")[0], error)
            return False
        return True


class SocketStore:
    """Listening sockets, of which the service manager keeps copies: while no daemon runs, packets and clients wait in
    them for the next one. Without a manager, all sockets are new."""

    def __init__(self, notifier: Notifier | None = None) -> None:
        """Without `notifier`, nothing is kept."""
        self._notifier = notifier
        self._inherited = _inherited_sockets() if notifier else {}

    @property
    def keeps(self) -> bool:
        return self._notifier is not None and self._notifier.has_manager

    def get(self, name: str, fits: Callable[[socket.socket], bool], bind: Callable[[], socket.socket]) -> socket.socket:
        """The socket `name` of the last process if it `fits` the settings, else a new one from `bind`, which the
        manager keeps instead. Raises what `bind` raises."""
        inherited = self._inherited.pop(name, None)
        if inherited is not None and fits(inherited):
            return inherited
        if self._notifier is None:
            return bind()
        self._notifier.forget(name)
        if inherited is None:
            sock = bind()
        else:
            inherited.close()
            sock = _bind_when_released(bind)
        self._notifier.store(name, sock)
        return sock

    def close_others(self) -> None:
        """Close the sockets of the last process that nobody wanted."""
        while self._inherited and self._notifier:
            name, sock = self._inherited.popitem()
            sock.close()
            self._notifier.forget(name)


def _bind_when_released(bind: Callable[[], socket.socket]) -> socket.socket:
    """The manager still has a copy of the old socket, perhaps bound to the same port."""
    deadline = time.monotonic() + RELEASE_S
    while True:
        try:
            return bind()
        except OSError as error:
            if error.errno != errno.EADDRINUSE or time.monotonic() >= deadline:
                raise
        time.sleep(RELEASE_POLL_S)


def _inherited_sockets() -> dict[str, socket.socket]:
    """What the manager passed to this process, by name. The variables are removed, as child processes inherit them."""
    process, count = os.environ.get("LISTEN_PID"), os.environ.get("LISTEN_FDS", "")
    names = os.environ.get("LISTEN_FDNAMES", "").split(":")
    for variable in [variable for variable in os.environ if variable.startswith("LISTEN_")]:
        del os.environ[variable]
    sockets: dict[str, socket.socket] = {}
    if process != str(os.getpid()) or not count.isdecimal():
        return sockets
    for position in range(int(count)):
        descriptor = FIRST_DESCRIPTOR + position
        try:
            sock = socket.socket(fileno=descriptor)
        except OSError:
            with suppress(OSError):
                os.close(descriptor)  # another kind of file
            continue
        sock.set_inheritable(False)
        sockets[names[position] if position < len(names) else ""] = sock
    return sockets


def _watchdog_s() -> float:
    """After how long without a sign of life the manager ends this process; 0 for never."""
    process, patience = os.environ.get("WATCHDOG_PID"), os.environ.get("WATCHDOG_USEC", "")
    return int(patience) / 1e6 if process in (None, str(os.getpid())) and patience.isdecimal() else 0.0
