"""The interface to systemd: readiness and status notifications, the watchdog, and keeping sockets across a restart.

The messages are those of sd_notify(3). They are hand-written because the sdnotify package, which only opens the socket
here, cannot pass file descriptors. The python3-systemd bindings can, but installing them with pip requires a compiler.
"""

from __future__ import annotations

import errno
import faulthandler
import logging
import os
import socket
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from copy import copy

import trio

from gossipd.daemon.log.output import escape_unprintable

STATUS_INTERVAL_S = 1.0  # The status line is checked for changes this often.
STOP_EXTRA_S = 20.0  # After the leave timeout, the daemon has this long to finish handlers, clients and files.
TIMER_LATE_MAX_S = 5.0  # If a protocol timer is overdue by more than this, the daemon counts as hung.
KEEPALIVES_PER_TIMEOUT = 4  # The watchdog is notified this many times within its timeout.
FIRST_DESCRIPTOR = 3  # The descriptors that systemd passes start at this number (see sd_listen_fds(3)).
SEND_TIMEOUT_S = 5.0  # An essential message waits this long for room in systemd's queue, which holds ten messages.
RELEASE_TIMEOUT_S = 1.0  # This is the longest wait for systemd to close its copy of a socket that we have removed.
RELEASE_POLL_S = 0.005  # During that wait, binding is retried at this interval.

log = logging.getLogger("gossipd.systemd")


class Notifier:
    """Sends notifications to systemd, for a service with `Type=notify`. Without $NOTIFY_SOCKET it does nothing."""

    def __init__(self) -> None:
        self._socket: socket.socket | None = None
        self._is_ready_pending = False  # This is True if READY=1 could not be sent and must be repeated.
        if os.environ.get("NOTIFY_SOCKET"):
            from sdnotify import SystemdNotifier  # Only a service needs this, and only at its start.

            self._socket = SystemdNotifier().socket  # This is None if no process listens at that path.

    @property
    def has_manager(self) -> bool:
        """True if this process is connected to a service manager."""
        return self._socket is not None

    def ready(self, status: str) -> None:
        """Report that the daemon has started, with `status` as its first status line.

        The sockets are bound at this point. Readiness does not wait for a join, because the first node of a cluster has
        no member to join. If the message cannot be sent, `run` repeats it, or the start would time out.
        """
        if not self._notify(f"READY=1\nSTATUS={escape_unprintable(status)}", timeout_s=SEND_TIMEOUT_S):
            self._is_ready_pending = True

    async def run(self, status: Callable[[], str], end: trio.Event) -> None:
        """Poll `status()` and send the line for `systemctl status` whenever it changes, until `end` is set."""
        last_sent = ""
        while self.has_manager and not end.is_set():
            text = status()
            if text != last_sent:
                # The text may contain member names, and systemd would take anything after a newline as a command.
                message = f"STATUS={escape_unprintable(text)}"
                if self._is_ready_pending:
                    message = f"READY=1\n{message}"
                if self._notify(message):
                    last_sent = text
                    self._is_ready_pending = False
            await trio.sleep(STATUS_INTERVAL_S)

    async def feed_watchdog(self, late_s: Callable[[], float]) -> None:
        """Notify systemd's watchdog periodically while the protocol's timers run on time. Return if it is disabled.

        `late_s()` returns how far the timers are behind, in seconds. Beyond TIMER_LATE_MAX_S the notifications stop.
        systemd then aborts this process, and faulthandler writes a traceback that shows where it was stuck.
        """
        timeout_s = _watchdog_timeout_s() if self.has_manager else 0.0
        if not timeout_s:
            return
        faulthandler.enable()
        while True:
            overdue_s = late_s()
            if overdue_s <= TIMER_LATE_MAX_S:
                self._notify("WATCHDOG=1")
            else:
                log.error("protocol timer overdue: not notifying the watchdog late_s=%.1f", overdue_s)
            await trio.sleep(timeout_s / KEEPALIVES_PER_TIMEOUT)

    def stopping(self, status: str, leave_s: float = 0.0) -> None:
        """Report that the daemon is stopping, and extend systemd's stop timeout to cover a leave of `leave_s`."""
        extension_us = int((leave_s + STOP_EXTRA_S) * 1e6)
        self._notify(f"STOPPING=1\nSTATUS={status}\nEXTEND_TIMEOUT_USEC={extension_us}", timeout_s=SEND_TIMEOUT_S)

    def set_main_pid(self, pid: int) -> None:
        """Tell systemd that the process `pid` is now the main process of the service."""
        self._notify(f"MAINPID={pid}", timeout_s=SEND_TIMEOUT_S)

    def store_socket(self, name: str, sock: socket.socket) -> None:
        """Ask systemd to keep a copy of `sock` under `name`, and to pass it to the service's next process."""
        # Without FDPOLL=0, systemd closes a socket that polls as broken, as a UDP socket does after each ICMP error.
        self._notify(f"FDSTORE=1\nFDPOLL=0\nFDNAME={name}", timeout_s=SEND_TIMEOUT_S, descriptors=[sock.fileno()])

    def remove_socket(self, name: str) -> None:
        """Ask systemd to close its copy of the socket `name`."""
        self._notify(f"FDSTOREREMOVE=1\nFDNAME={name}", timeout_s=SEND_TIMEOUT_S)

    def _notify(self, text: str, *, timeout_s: float = 0.0, descriptors: Sequence[int] = ()) -> bool:
        """Send a message to systemd, blocking up to `timeout_s` if its queue is full. Return True if it was sent.

        A failure is logged only if there is a timeout, because the messages without one are repeated anyway.
        """
        if self._socket is None:
            return False
        self._socket.settimeout(timeout_s)
        try:
            socket.send_fds(self._socket, [text.encode("utf-8", "replace")], descriptors)
        except OSError as error:
            if timeout_s:
                log.warning("the service manager was not notified of %s: %s", text.partition("\n")[0], error)
            return False
        return True


class SocketStore:
    """Keeps the listening sockets open across a restart, by leaving copies of them with systemd.

    While no daemon is running, packets and clients queue up in these sockets for the next one. Without a service
    manager, every socket is newly bound.
    """

    def __init__(self, notifier: Notifier | None = None) -> None:
        """Take over the sockets that systemd passed to this process. Without `notifier`, none are taken or stored."""
        self._notifier = notifier
        self._inherited = _take_inherited_sockets() if notifier else {}
        self._prefix = ""

    def with_prefix(self, prefix: str) -> SocketStore:
        """Return a view of this store in which `get` puts `prefix` before each name."""
        view = copy(self)
        view._prefix = prefix
        return view

    @property
    def is_persistent(self) -> bool:
        """True if the sockets will outlive this process, because a service manager holds copies."""
        return self._notifier is not None and self._notifier.has_manager

    def get(
        self, name: str, is_suitable: Callable[[socket.socket], bool], bind: Callable[[], socket.socket]
    ) -> socket.socket:
        """Return the inherited socket `name` if `is_suitable` accepts it, or else a new socket from `bind`.

        A new socket replaces the old one in systemd's store. Exceptions from `bind` propagate.
        """
        name = self._prefix + name
        inherited = self._inherited.pop(name, None)
        if inherited is not None and is_suitable(inherited):
            return inherited
        if self._notifier is None:
            return bind()
        self._notifier.remove_socket(name)
        if inherited is None:
            sock = bind()
        else:
            inherited.close()
            sock = _bind_when_released(bind)
        self._notifier.store_socket(name, sock)
        return sock

    def close_unused(self) -> None:
        """Close the inherited sockets that `get` was not asked for, and remove them from systemd's store."""
        while self._inherited and self._notifier:
            name, sock = self._inherited.popitem()
            sock.close()
            self._notifier.remove_socket(name)


def _bind_when_released(bind: Callable[[], socket.socket]) -> socket.socket:
    """Call `bind`, and retry for up to RELEASE_TIMEOUT_S while the address is in use. This blocks.

    systemd may not yet have closed its copy of the old socket, which can be bound to the same port.
    """
    deadline = time.monotonic() + RELEASE_TIMEOUT_S
    while True:
        try:
            return bind()
        except OSError as error:
            if error.errno != errno.EADDRINUSE or time.monotonic() >= deadline:
                raise
        time.sleep(RELEASE_POLL_S)


def _take_inherited_sockets() -> dict[str, socket.socket]:
    """Return the sockets that systemd passed to this process, by name, and close any other files that it passed.

    This also removes the LISTEN_* variables, so that child processes do not inherit them.
    """
    intended_pid = os.environ.get("LISTEN_PID")
    count = os.environ.get("LISTEN_FDS", "")
    names = os.environ.get("LISTEN_FDNAMES", "").split(":")
    for variable in [variable for variable in os.environ if variable.startswith("LISTEN_")]:
        del os.environ[variable]
    sockets: dict[str, socket.socket] = {}
    if intended_pid != str(os.getpid()) or not count.isdecimal():
        return sockets
    for position in range(int(count)):
        descriptor = FIRST_DESCRIPTOR + position
        try:
            sock = socket.socket(fileno=descriptor)
        except OSError:
            with suppress(OSError):
                os.close(descriptor)  # It is not a socket.
            continue
        sock.set_inheritable(False)
        name = names[position] if position < len(names) else ""
        sockets[name] = sock
    return sockets


def _watchdog_timeout_s() -> float:
    """Return the time without a notification after which systemd aborts this process, or 0 if it is not watched."""
    watched_pid = os.environ.get("WATCHDOG_PID")
    timeout_us = os.environ.get("WATCHDOG_USEC", "")
    if watched_pid not in (None, str(os.getpid())) or not timeout_us.isdecimal():
        return 0.0
    return int(timeout_us) / 1e6
