"""Sends the log to syslog, too, like Serf's agent."""

from __future__ import annotations

import logging
import os
import socket
import time

from gossipd.daemon.log.output import short_name, text_of
from gossipd.serfcli.output import Failed
from gossipd.text import to_bytes

SOCKETS = ("/dev/log", "/var/run/syslog", "/var/run/log")
TAG = "serf"
FACILITIES = {
    name: number
    for number, name in enumerate(
        ("KERN", "USER", "MAIL", "DAEMON", "AUTH", "SYSLOG", "LPR", "NEWS", "UUCP", "CRON", "AUTHPRIV", "FTP")
    )
} | {f"LOCAL{number}": 16 + number for number in range(8)}
_SEVERITIES = {logging.DEBUG: 6, logging.INFO: 5, logging.WARNING: 4, logging.ERROR: 3, logging.CRITICAL: 2}
_NOTICE = 5


class Syslog(logging.Handler):
    """Sends datagrams without blocking."""

    def __init__(self, facility: str) -> None:
        """Raises Failed."""
        super().__init__()
        number = FACILITIES.get(facility.upper().removeprefix("LOG_"))
        if number is None:
            raise Failed(f"Syslog setup failed: invalid syslog facility: {facility}")
        self._facility = number
        self._socket = _connect()

    def emit(self, record: logging.LogRecord) -> None:
        priority = 8 * self._facility + _SEVERITIES.get(record.levelno, _NOTICE)
        stamp = time.strftime("%b %e %H:%M:%S", time.localtime(record.created))
        line = f"<{priority}>{stamp} {TAG}[{os.getpid()}]: {short_name(record)}: {text_of(record)}\n"
        try:
            self._socket.send(to_bytes(line))
        except OSError:
            pass  # syslog is gone or too slow


def _connect() -> socket.socket:
    for path in SOCKETS:
        connection = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        try:
            connection.connect(path)
        except OSError:
            connection.close()
            continue
        connection.setblocking(False)
        return connection
    raise Failed("Syslog setup failed: Unix syslog delivery error")
