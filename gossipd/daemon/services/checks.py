"""Performs one check of a service: a TCP connection, an HTTP request or a command, in bounded time and memory.

HTTP is spoken by hand, because only the status line matters, and http.client blocks.
"""

from __future__ import annotations

import errno
import os
import re
from contextlib import suppress
from dataclasses import dataclass
from math import inf

import trio

from gossipd.config.services import Service
from gossipd.core.addresses import Address, format_address
from gossipd.core.event_filters import CHECK
from gossipd.daemon.handlers.launch.launcher import Launcher
from gossipd.daemon.handlers.launch.process import SHELL_SIGNAL_BASE, ProcessResult
from gossipd.daemon.handlers.launch.user import HandlerError
from gossipd.daemon.health.faults import shortage_fault
from gossipd.daemon.net.sockets import Connect
from gossipd.errors import GossipdError
from gossipd.model.services.tags import NETWORK, NOT_HTTP, REFUSED, TIMEOUT
from gossipd.text import to_bytes

RESPONSE_BYTES_MAX = 65536  # At most this much of an HTTP response is read.
RESPONSE_END_S = 0.1  # The rest of a response is read for this long, because servers log connections that are reset.
RESULT_GRACE_S = 10.0  # The handler service may need this much longer than a command's timeout to start and reply.
DETAIL_LENGTH_MAX = 200  # This many characters of a command's last line are kept.

_HTTP = b"HTTP/"
_STATUS_LINE = re.compile(rb"HTTP/\d\.\d +([1-9]\d\d)[ \r\n]")
_END_OF_HEADER = re.compile(rb"\r?\n\r?\n")
_SWITCHING_PROTOCOLS = 101


@dataclass(frozen=True, slots=True)
class CheckResult:
    """The reason for the tag, which is "" for a pass, and printable details that stay on this machine."""

    reason: str
    detail: str = ""


class CannotCheck(GossipdError):
    """A check could not be performed, which says nothing about the service."""


async def check_port(service: Service, host: str, connect: Connect) -> CheckResult:
    """Connect to the service at `host`, and request its `http` path if it has one. Raises CannotCheck."""
    address = (host, service.port)
    where = format_address(address)
    with trio.move_on_after(service.timeout_s) as scope:
        try:
            async with await connect(address) as stream:
                if _is_connected_to_itself(stream, address):
                    raise ConnectionRefusedError
                if not service.http:
                    return CheckResult("")
                reason, received = await _request(stream, address, service.http)
                scope.deadline = inf
                if reason != NOT_HTTP:
                    await _discard_rest(stream, received)
                # The query is left out, because it may contain a token.
                return CheckResult(reason, f"GET http://{where}{service.http.partition('?')[0]}")
        except ConnectionRefusedError:
            return CheckResult(REFUSED, f"nothing listens at {where}")
        except (OSError, trio.BrokenResourceError) as error:
            cause = error.__cause__ or error
            number = cause.errno if isinstance(cause, OSError) else None
            text = os.strerror(number) if number else "the connection was closed"
            if shortage_fault(cause) or number == errno.ENOBUFS:
                raise CannotCheck(f"cannot open a connection: {text}") from None
            return CheckResult(NETWORK, f"{where}: {text}")
    return CheckResult(TIMEOUT, f"no response from {where} within {service.timeout_s:g} s")


def _is_connected_to_itself(stream: trio.abc.Stream, address: Address) -> bool:
    """Return True if the kernel has chosen the service's own port as the source, which it can if nothing listens."""
    return isinstance(stream, trio.SocketStream) and stream.socket.getsockname()[:2] == address


async def _request(stream: trio.abc.Stream, address: Address, path: str) -> tuple[str, int]:
    """Send a GET request. Return the reason that its response gives, and the number of bytes that were read."""
    header = f"Host: {format_address(address)}\r\nUser-Agent: gossipd\r\nAccept: */*\r\nConnection: close\r\n"
    with suppress(trio.BrokenResourceError):  # The server may have responded without reading.
        await stream.send_all(f"GET {path} HTTP/1.1\r\n{header}\r\n".encode())
    parser = StatusParser()
    while (reason := parser.reason) is None:
        parser.feed(await stream.receive_some(RESPONSE_BYTES_MAX - parser.received))
    return reason, parser.received


class StatusParser:
    """Finds the final status of an HTTP response, behind any interim responses such as 103 Early Hints."""

    def __init__(self) -> None:
        self.reason: str | None = None  # This is None until the response has passed ("") or failed.
        self.received = 0
        self._unparsed = b""

    def feed(self, data: bytes | bytearray) -> None:
        """Parse the next bytes. Empty `data` means that the connection was closed."""
        self.received += len(data)
        text = self._unparsed + data
        start = 0
        while status_line := _STATUS_LINE.match(text, start):
            status = int(status_line[1])
            if status >= 200 or status == _SWITCHING_PROTOCOLS:
                self.reason = "" if 200 <= status < 400 else f"http-{status}"
                return
            end = _END_OF_HEADER.search(text, status_line.end() - 1)
            if not end:
                break
            start = end.end()
        self._unparsed = rest = text[start:]
        may_become_status = _HTTP.startswith(rest[: len(_HTTP)]) and b"\n" not in rest
        if not data or self.received >= RESPONSE_BYTES_MAX or not (status_line or may_become_status):
            self.reason = NOT_HTTP


async def _discard_rest(stream: trio.abc.Stream, received: int) -> None:
    """Read until the server closes the connection, within RESPONSE_END_S and RESPONSE_BYTES_MAX."""
    with trio.move_on_after(RESPONSE_END_S), suppress(trio.BrokenResourceError):
        while received < RESPONSE_BYTES_MAX and (data := await stream.receive_some(RESPONSE_BYTES_MAX - received)):
            received += len(data)


async def check_command(service: Service, host: str, node_name: str, launcher: Launcher) -> CheckResult:
    """Run the service's command. Raises CannotCheck if it cannot be started, or its result is unknown."""
    variables = {
        "SERF_EVENT": CHECK,
        "SERF_SELF_NAME": node_name,
        "SERF_SERVICE_NAME": service.name,
        "SERF_SERVICE_HOST": host,
        "SERF_SERVICE_PORT": str(service.port),
    }
    environment = {name.encode(): to_bytes(value) for name, value in variables.items()}
    with trio.move_on_after(service.timeout_s + RESULT_GRACE_S):
        try:
            finish = await launcher.start(service.script, environment, b"")
            return _command_result(await finish(service.timeout_s, lambda: None), service)
        except HandlerError as error:
            raise CannotCheck(str(error)) from None
    raise CannotCheck("gossipd-handlers.service does not reply; run: journalctl -eu gossipd-handlers")


def _command_result(result: ProcessResult, service: Service) -> CheckResult:
    """Convert the end of a command into a result, with the last line of its output as the detail."""
    if result.succeeded:
        return CheckResult("")
    last_line = result.output.decode("utf-8", "backslashreplace").strip().rpartition("\n")[2][:DETAIL_LENGTH_MAX]
    detail = "".join(char if char.isprintable() else " " for char in last_line)
    if result.timed_out:
        return CheckResult(TIMEOUT, detail or f"the command was killed after {service.timeout_s:g} s")
    status = result.status if result.status > 0 else SHELL_SIGNAL_BASE - result.status
    return CheckResult(f"exit-{status}", detail)
