"""Sends the log of `serf agent` to the local syslog daemon, in the same format as Serf's agent."""

from __future__ import annotations

import logging
import os
import socket
import sys
import time
from logging.handlers import SysLogHandler

from gossipd.daemon.log.output import short_name, text_of
from gossipd.serfcli.output import CommandFailed

SOCKETS = ("/dev/log", "/var/run/syslog", "/var/run/log")
"""The places where the syslog socket may be, in the order in which they are tried."""
TAG = "serf"
FACILITIES = (
    *"KERN USER MAIL DAEMON AUTH SYSLOG LPR NEWS UUCP CRON AUTHPRIV FTP".split(),
    *(f"LOCAL{number}" for number in range(8)),
)
"""The facilities that Serf accepts. SysLogHandler knows a few more."""
_PRIORITIES = {"DEBUG": "info", "INFO": "notice", "WARNING": "warning", "ERROR": "err", "CRITICAL": "crit"}
"""Serf's syslog priority for each log level. Debug and info messages are one step higher than usual."""


class SerfSyslogHandler(SysLogHandler):
    """A syslog handler that uses Serf's format and never blocks.

    A message is dropped if the syslog daemon is down or its queue is full. The base class reconnects after a failed
    send, so logging resumes when the syslog daemon is restarted.
    """

    append_nul = False

    def __init__(self, facility: str) -> None:
        """Connect to syslog. Raises CommandFailed if `facility` is unknown or no syslog daemon is listening."""
        name = facility.upper().removeprefix("LOG_")
        if name not in FACILITIES:
            raise CommandFailed(f"Syslog setup failed: invalid syslog facility: {facility}")
        super().__init__(_find_syslog_socket(), self.facility_names[name.lower()], socket.SOCK_DGRAM)

    def _connect_unixsocket(self, address: str) -> None:
        """Open a non-blocking connection. The base class calls this for the first connection and for each later one."""
        super()._connect_unixsocket(address)  # type: ignore[misc]
        self.socket.setblocking(False)  # type: ignore[attr-defined]

    def mapPriority(self, levelName: str) -> str:
        """Return the name of the syslog priority that Serf uses for a log level."""
        return _PRIORITIES.get(levelName, "notice")

    def format(self, record: logging.LogRecord) -> str:
        """Return the part of the datagram that follows the priority: time, tag, process ID and message."""
        timestamp = time.strftime("%b %e %H:%M:%S", time.localtime(record.created))
        return f"{timestamp} {TAG}[{os.getpid()}]: {short_name(record)}: {text_of(record)}\n"

    def handleError(self, record: logging.LogRecord) -> None:
        """Drop the record silently if it could not be sent. Report any other exception as usual."""
        if not isinstance(sys.exception(), OSError):
            super().handleError(record)


def _find_syslog_socket() -> str:
    """Return the first of `SOCKETS` on which a syslog daemon is listening. Raises CommandFailed if there is none.

    SysLogHandler ignores a failure to connect, but Serf's agent refuses to start in that case.
    """
    for path in SOCKETS:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as probe:
            if probe.connect_ex(path) == 0:
                return path
    raise CommandFailed("Syslog setup failed: Unix syslog delivery error")
