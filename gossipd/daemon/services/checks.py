"""Performs one check of a service: a TCP connection, an HTTP request or a command, in bounded time and memory.

HTTP is spoken by hand, because only the status line matters, and http.client blocks.
"""

from __future__ import annotations

import errno
import os
import re
import socket
import ssl
import struct
from contextlib import suppress
from dataclasses import dataclass
from ipaddress import ip_address
from math import inf

import trio

from gossipd.config.check_url import CheckUrl
from gossipd.config.services import Service
from gossipd.core.addresses import Address, format_address
from gossipd.core.event_filters import CHECK
from gossipd.daemon.handlers.launch.launcher import Launcher
from gossipd.daemon.handlers.launch.process import SHELL_SIGNAL_BASE, ProcessResult
from gossipd.daemon.handlers.launch.user import HandlerError
from gossipd.daemon.health.faults import shortage_fault
from gossipd.daemon.net.sockets import Connect
from gossipd.daemon.services.tls import tls_context
from gossipd.daemon.system.threads import in_thread
from gossipd.errors import ConfigError, GossipdError
from gossipd.model.services.tags import NETWORK, NOT_HTTP, REFUSED, TIMEOUT, TLS
from gossipd.text import to_bytes

RESPONSE_BYTES_MAX = 65536  # At most this much of an HTTP response is read.
RESPONSE_END_S = 0.1  # The rest of a response is read for this long, because servers log connections that are reset.
RESULT_GRACE_S = 10.0  # The handler service may need this much longer than a command's timeout to start and reply.
DETAIL_LENGTH_MAX = 200  # This many characters of a command's last line are kept.

_HTTP = b"HTTP/"
_STATUS_LINE = re.compile(rb"HTTP/\d\.\d +([1-9]\d\d)[ \r\n]")
_END_OF_HEADER = re.compile(rb"\r?\n\r?\n")
_SWITCHING_PROTOCOLS = 101
_RESET_ON_CLOSE = struct.pack("ii", 1, 0)  # a struct linger with a time of zero


@dataclass(frozen=True, slots=True)
class CheckResult:
    """The reason for the tag, which is "" for a pass, and printable details that stay on this machine."""

    reason: str
    detail: str = ""


class CannotCheck(GossipdError):
    """A check could not be performed, which says nothing about the service."""


def checked_address(service: Service, host: str) -> Address:
    """Return the address that a check connects to on a node that advertises `host`. It is always on this machine."""
    url = service.url
    if url is None:
        return host, service.port
    with suppress(ValueError):
        if (address := ip_address("127.0.0.1" if url.host == "localhost" else url.host)).is_loopback:
            return str(address), url.port
    return host, url.port


async def check_port(service: Service, host: str, connect: Connect) -> CheckResult:
    """Connect to the service at `host`, and send its HTTP request if it has one. Raises CannotCheck."""
    address = checked_address(service, host)
    where = format_address(address)
    url = service.url or CheckUrl("http", where, *address, service.http)
    request = f"GET {url}" if url.authority == where else f"GET {url} at {where}"
    context = await _load_tls_context(service) if url.scheme == "https" else None
    with trio.move_on_after(service.timeout_s) as scope:
        try:
            async with await connect(address) as stream:
                _protect_ports(stream, address, service.port)
                if not service.http:
                    return CheckResult("")
                if context:
                    stream = trio.SSLStream(stream, context, server_hostname=url.host, https_compatible=True)
                    await stream.do_handshake()
                reason, received = await _request(stream, url)
                scope.deadline = inf
                if reason != NOT_HTTP:
                    await _discard_rest(stream, received)
                return CheckResult(reason, request)
        except ConnectionRefusedError:
            return CheckResult(REFUSED, f"nothing listens at {where}")
        except (OSError, trio.BrokenResourceError) as error:
            cause = error.__cause__ or error
            if isinstance(cause, ssl.SSLError):
                return CheckResult(TLS, f"{request}: {_describe_tls_error(cause)}")
            number = cause.errno if isinstance(cause, OSError) else None
            text = os.strerror(number) if number else "the connection was closed"
            if shortage_fault(cause) or number == errno.ENOBUFS:
                raise CannotCheck(f"cannot open a connection: {text}") from None
            return CheckResult(NETWORK, f"{where}: {text}")
    return CheckResult(TIMEOUT, f"no response from {where} within {service.timeout_s:g} s")


async def _load_tls_context(service: Service) -> ssl.SSLContext:
    try:
        return await in_thread(tls_context, service.tls_verify)
    except (ConfigError, OSError) as error:
        raise CannotCheck(str(error)) from None


def _describe_tls_error(error: ssl.SSLError) -> str:
    if isinstance(error, ssl.SSLCertVerificationError):
        return error.verify_message.rstrip(".")
    if error.reason in ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE"):  # OpenSSL 3.2 introduced the second.
        return "the response is not TLS"
    return (error.reason or "the connection was closed").replace("_", " ").lower()


def _protect_ports(stream: trio.abc.Stream, address: Address, service_port: int) -> None:
    """Keep a connection from occupying the service's port. Raises ConnectionRefusedError if it leads to itself.

    While nothing listens on a port in the ephemeral range, the kernel may choose it as the source. A normal close would
    then block it for a minute in TIME_WAIT, which a reset skips. Binding a source port first is no alternative, because
    that fails on a busy proxy, where all ports have connections.
    """
    if not isinstance(stream, trio.SocketStream):
        return
    source = stream.socket.getsockname()[:2]
    if source[1] in (address[1], service_port):
        stream.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
    if source == address:
        raise ConnectionRefusedError


async def _request(stream: trio.abc.Stream, url: CheckUrl) -> tuple[str, int]:
    """Send a GET request. Return the reason that its response gives, and the number of bytes that were read."""
    header = f"Host: {url.authority}\r\nUser-Agent: gossipd\r\nAccept: */*\r\nConnection: close\r\n"
    with suppress(trio.BrokenResourceError):  # The server may have responded without reading.
        await stream.send_all(f"GET {url.path} HTTP/1.1\r\n{header}\r\n".encode())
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
