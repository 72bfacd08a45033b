"""Starts and enables gossipd.service for `gossipctl invite` and `accept`, so that a machine needs only one command."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from errno import EACCES, EPERM
from subprocess import run

from gossipd.base.paths import SYSTEM_SOCKET
from gossipd.client.blocking import Client, Unreachable
from gossipd.ctl.cli.arguments import Arguments
from gossipd.ctl.connection import connect, explicit_address, is_local_daemon, listening_socket_of
from gossipd.ctl.service_failure import service_failure, unit_properties
from gossipd.ctl.text.output import CommandFailed, Exit, warn

STDERR_FD = 2
_PROPERTIES = "MainPID,UnitFileState"
_DISABLED_STATES = ("disabled", "enabled-runtime", "linked", "linked-runtime", "masked", "masked-runtime")


class Service:
    """The daemon with which a command makes this machine a member, which it should still be after a reboot."""

    def __init__(self, arguments: Arguments) -> None:
        self._arguments = arguments
        self._was_started = False
        self._address = ""

    @contextmanager
    def connect(self) -> Iterator[Client]:
        """Yield a client, first starting gossipd.service if no daemon runs, no address was given, and the user is root.

        A service that was started here is stopped again if the body raises. Left running alone, the daemon would run
        the cluster's jobs a second time.
        """
        try:
            client = connect(self._arguments)
        except Unreachable as error:
            self._start(error)
        try:
            if self._was_started:
                client = connect(self._arguments)
            self._address = client.address
            with client:
                yield client
        except BaseException:
            if self._was_started and _systemctl("stop"):
                warn("stopped gossipd again")
            raise

    def _start(self, error: Unreachable) -> None:
        """Start the service, or else raise CommandFailed or the `error` with which the connection has failed."""
        if explicit_address(self._arguments) is not None or error.errno in (EACCES, EPERM):
            raise error
        if os.geteuid() != 0:
            raise CommandFailed(
                Exit.UNREACHABLE, "gossipd is not running: run this command as root to start it"
            ) from None
        if not _systemctl("start"):
            failure = service_failure()
            if failure is None:
                raise error
            _systemctl("stop")  # otherwise systemd would restart it later, although it is not enabled
            raise failure from None
        self._was_started = True

    def enable(self) -> bool:
        """Enable the service at boot if it is the daemon that `connect` has reached. Return False on failure."""
        unit = {} if self._was_started or not is_local_daemon(self._arguments) else unit_properties(_PROPERTIES)
        state = unit.get("UnitFileState", "")
        if not self._was_started:
            if state not in _DISABLED_STATES:
                return True
            if not self._is_daemon_of(unit.get("MainPID", "0")):
                # The service has other settings and another state directory, so enabling it would not help.
                if explicit_address(self._arguments) is None:
                    warn("note: this daemon does not run as gossipd.service, so it was not enabled at boot")
                return True
        if os.geteuid() == 0 and _systemctl("enable"):
            warn("started gossipd and enabled it at boot" if self._was_started else "enabled gossipd at boot")
            return True
        unmask = f"systemctl unmask{' --runtime' if state.endswith('-runtime') else ''} gossipd && "
        warn(
            "gossipd is not enabled at boot, so this machine would not rejoin after a reboot; as root, run:",
            f"{unmask if state.startswith('masked') else ''}systemctl enable gossipd",
        )
        return False

    def _is_daemon_of(self, pid: str) -> bool:
        """Return True if the daemon that was reached is the service's process `pid`, which is "0" if there is none."""
        if pid == "0":
            return False
        socket = listening_socket_of(pid) or SYSTEM_SOCKET  # Only root can see the process's sockets.
        return os.path.realpath(socket) == os.path.realpath(self._address)


def _systemctl(verb: str) -> bool:
    """Run `systemctl VERB gossipd` with its output on standard error, and return True if it succeeded."""
    try:
        return run(["systemctl", verb, "--quiet", "gossipd"], stdout=STDERR_FD).returncode == 0
    except OSError:
        return False
