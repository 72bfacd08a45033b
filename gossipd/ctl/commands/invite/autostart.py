"""Starts gossipd.service for `gossipctl invite` and `accept`, so that a new machine needs only one command."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from errno import EACCES, EPERM
from subprocess import run

from gossipd.client.blocking import Client, Unreachable
from gossipd.ctl.cli.arguments import Arguments
from gossipd.ctl.connection import connect, explicit_address
from gossipd.ctl.service_failure import service_failure
from gossipd.ctl.text.output import CommandFailed, Exit, warn

STDERR_FD = 2


@contextmanager
def connect_or_start_service(arguments: Arguments) -> Iterator[Client]:
    """Yield a client, first starting gossipd.service if no daemon runs, no address was given, and the user is root.

    A service that was started here is enabled at boot if the body succeeds, and stopped again if it raises. Left
    running alone and without a key, the daemon would admit any machine.
    """
    started = False
    try:
        client = connect(arguments)
    except Unreachable as error:
        if explicit_address(arguments) is not None or error.errno in (EACCES, EPERM):
            raise
        if os.geteuid() != 0:
            raise CommandFailed(
                Exit.UNREACHABLE, "gossipd is not running: run this command as root to start it"
            ) from None
        if not _systemctl("start"):
            failure = service_failure()
            if failure is None:
                raise
            _systemctl("stop")  # otherwise systemd would restart it later, although it is not enabled
            raise failure from None
        started = True
    try:
        if started:
            client = connect(arguments)
        with client:
            yield client
    except BaseException:
        if started and _systemctl("stop"):
            warn("stopped gossipd again")
        raise
    if started and _systemctl("enable"):
        warn("started gossipd and enabled it at boot")


def _systemctl(verb: str) -> bool:
    """Run `systemctl VERB gossipd` with its output on standard error, and return True if it succeeded."""
    try:
        return run(["systemctl", verb, "--quiet", "gossipd"], stdout=STDERR_FD).returncode == 0
    except OSError:
        return False
