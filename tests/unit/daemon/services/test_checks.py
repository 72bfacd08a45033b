"""Single checks against servers and commands that behave well or badly."""

from __future__ import annotations

import errno
import socket
from dataclasses import replace

import pytest
import trio

from gossipd.config.services import Service
from gossipd.daemon.checks.command import RESULT_GRACE_S
from gossipd.daemon.handlers.launch.local_launcher import LocalLauncher
from gossipd.daemon.handlers.launch.process import ProcessResult
from gossipd.daemon.net.sockets import connect_tcp
from gossipd.daemon.services.checks import (
    DETAIL_LENGTH_MAX,
    CannotCheck,
    CheckResult,
    check_command,
    check_port,
)
from gossipd.daemon.services.http_response import (
    HEADER_BYTES_MAX,
    READS_MAX,
    RESPONSE_BYTES_MAX,
    RESPONSE_END_S,
    STREAM_S,
)
from tests.support.virtual import in_real_time, in_virtual_time

WEB = Service("web", 80, http="/health?token=secret")
OK = b"HTTP/1.1 200 OK\r\n\r\n"
SIZED = b"HTTP/1.1 200 OK\r\ncontent-LENGTH: %d\r\n\r\n"
CHUNKED = b"HTTP/1.1 200 OK\r\nContent-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n"
CHUNK = b"2\r\nok\r\n"
STREAM_END_S = STREAM_S + RESPONSE_END_S


class Server(trio.abc.Stream):
    """Sends `pieces` with a pause before each, and then closes, hangs, or repeats the last piece."""

    def __init__(self, *pieces, then="close", pause_s=0.0):
        self.pieces, self.then, self.pause_s = list(pieces), then, pause_s
        self.request = b""
        self.sent_bytes = 0
        self.is_closed = False

    async def connect(self, to):
        self.address = to
        return self

    async def send_all(self, data):
        self.request += data

    async def receive_some(self, max_bytes=None):
        await trio.sleep(self.pause_s)
        if not self.pieces:
            if self.then == "hang":
                await trio.sleep_forever()
            if self.then == "reset":
                raise trio.BrokenResourceError from ConnectionResetError(errno.ECONNRESET, "")
            return b""
        piece = self.pieces[0] if self.then == "repeat" and len(self.pieces) == 1 else self.pieces.pop(0)
        self.sent_bytes += len(piece[:max_bytes])
        return piece[:max_bytes]

    async def wait_send_all_might_not_block(self):
        pass

    async def aclose(self):
        self.is_closed = True


@pytest.mark.parametrize(
    ("server", "reason", "within_s"),
    [
        (Server(OK), "", 0.0),
        (Server(b"HTTP/1.0 399\n"), "", 0.0),
        (Server(*(bytes([byte]) for byte in OK)), "", 0.0),
        (Server(b"HTTP/1.1 103 Early Hints\r\nLink: x\r\n\r", b"\nHTTP/1.1 100\r\n\r\n" + OK), "", 0.0),
        (Server(b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 500 No\r\n"), "http-500", 0.0),
        (Server(b"HTTP/1.1 400 Bad Request\r\n"), "http-400", 0.0),
        (Server(b"HTTP/1.1 101 Switching Protocols\r\n"), "http-101", 0.0),
        (Server(OK, then="reset"), "", 0.0),
        (Server(OK, then="hang"), "partial", 2.0),
        (Server(OK[:-2], then="hang"), "partial", 2.0),
        (Server(OK, b"x", then="hang"), "", STREAM_END_S),
        (Server(OK, b"x", then="repeat", pause_s=0.9), "", 2.0 + RESPONSE_END_S),
        (Server(OK[:-2], b"Content-Type: text/event-stream\r\n\r\n", then="hang"), "", RESPONSE_END_S),
        (Server(OK[:-2], b"x" * HEADER_BYTES_MAX, then="hang"), "", STREAM_END_S),
        (Server(OK[:-2], b"Content-Length: " + b"9" * 5000 + b"\r\n\r\n"), "", 0.0),
        (Server(b"HTTP/1.1 204 \r\n\r\n", then="hang"), "", RESPONSE_END_S),
        (Server(SIZED.replace(b"200", b"304") % 9), "", 0.0),
        (Server(SIZED.replace(b"200", b"503") % 9, then="hang"), "http-503", RESPONSE_END_S),
        (Server(b"HTTP/1.1 103 \r\nContent-Length: 9\r\n\r\n" + OK), "", 0.0),
        (Server(SIZED % 2 + b"o", b"k", then="hang"), "", RESPONSE_END_S),
        (Server(SIZED % 2, b"ok\n", then="reset"), "", 0.0),
        (Server(SIZED % 3, b"ok"), "partial", 0.0),
        (Server(SIZED % 3, b"ok", then="reset"), "partial", 0.0),
        (Server(SIZED % 3, b"ok", then="hang"), "partial", 2.0),
        (Server(SIZED % RESPONSE_BYTES_MAX, b"x", then="repeat", pause_s=0.25), "partial", 2.0),
        (Server(SIZED % (RESPONSE_BYTES_MAX + 1), b"x", then="repeat", pause_s=0.25), "", 0.25 + STREAM_END_S),
        (Server(SIZED % 2**40, b"x", then="hang"), "partial", 2.0),
        (Server(SIZED % 2**40, b"x" * 60000, then="repeat"), "", 0.0),
        (Server(CHUNKED + b"0\r\n\r\n", then="hang"), "", RESPONSE_END_S),
        (Server(*(bytes([byte]) for byte in CHUNKED + CHUNK + b"000;a=b\r\nSum: 1\r\n\r\n")), "", 0.0),
        (Server(CHUNKED, CHUNK), "partial", 0.0),
        (Server(CHUNKED, b"10\r\n"), "partial", 0.0),
        (Server(CHUNKED, then="hang"), "", STREAM_END_S),
        (Server(b"HTTP/1.1 302 Found\r\n\r\n", then="hang"), "", RESPONSE_END_S),
        (Server(CHUNKED, CHUNK, then="hang"), "", STREAM_END_S),
        (Server(CHUNKED, CHUNK * 9000, then="repeat"), "", 0.0),
        (Server(OK, b"x" * 5000, then="repeat"), "", 0.0),
        (Server(OK, b"x", then="repeat", pause_s=0.01), "", STREAM_END_S + 0.02),
        (Server(), "not-http", 0.0),
        (Server(b"HTTP/1.1 2000 OK\r\n"), "not-http", 0.0),
        (Server(b"HTTP/1.1 OK\r\n", then="hang"), "not-http", 0.0),
        (Server(b"HTTP/1.1 100\n\n" + OK), "", 0.0),
        (Server(SIZED % 0, then="hang", pause_s=1.95), "", 1.95 + RESPONSE_END_S),
        (Server(b"SSH-2.0-OpenSSH", then="hang"), "not-http", 0.0),
        (Server(b"\xff\x00" * 999, then="repeat"), "not-http", 0.0),
        (Server(b"HTTP/", b"1" * 999, then="repeat"), "not-http", 0.0),
        (Server(b"HTTP/1.1 100 Continue\r\n\r\n" * 40, then="repeat"), "not-http", 0.0),
        (Server(then="reset"), "network", 0.0),
        (Server(then="hang"), "timeout", 2.0),
        (Server(b"HTTP/", b" ", then="repeat", pause_s=0.5), "timeout", 2.0),
    ],
)
@in_virtual_time
async def test_any_response_gets_a_result_in_bounded_time_and_memory(server, reason, within_s):
    started_at = trio.current_time()
    result = await check_port(WEB, "10.0.0.2", server.connect)
    assert result.reason == reason and "secret" not in result.detail
    assert trio.current_time() - started_at <= within_s + 1e-6
    assert server.sent_bytes <= (HEADER_BYTES_MAX if reason == "not-http" else RESPONSE_BYTES_MAX)
    assert server.is_closed


@in_virtual_time
async def test_the_request_names_an_ipv6_host_in_brackets_and_a_tcp_check_sends_nothing():
    server = Server(OK)
    await check_port(WEB, "fd00::2", server.connect)
    assert server.request.startswith(b"GET /health?token=secret HTTP/1.1\r\nHost: [fd00::2]:80\r\n")
    server = Server(then="hang")
    assert await check_port(Service("db", 5432), "fd00::2", server.connect) == CheckResult("")
    assert server.request == b"" and server.is_closed


@in_virtual_time
async def test_the_body_is_read_before_the_connection_is_closed():
    server = Server(OK, *[b"x" * 50000] * 60, pause_s=0.01)
    assert await check_port(WEB, "10.0.0.2", server.connect) == CheckResult("", "GET http://10.0.0.2:80/health")
    assert server.pieces == []


@in_virtual_time
async def test_a_broken_connection_is_described_by_its_cause_if_it_has_one():
    async def broken(to):
        raise trio.BrokenResourceError

    for connect, text in (
        (Server(then="reset").connect, "Connection reset by peer"),
        (broken, "the connection was closed"),
    ):
        assert await check_port(WEB, "10.0.0.2", connect) == CheckResult("network", f"10.0.0.2:80: {text}")


def failing(number):
    async def connect(to):
        raise OSError(number, "")

    return connect


@in_virtual_time
async def test_a_shortage_of_this_daemon_is_not_blamed_on_the_service():
    assert (await check_port(WEB, "10.0.0.2", failing(errno.ECONNREFUSED))).reason == "refused"
    assert (await check_port(WEB, "10.0.0.2", failing(errno.EHOSTUNREACH))).reason == "network"
    with pytest.raises(CannotCheck, match="Too many open files"):
        await check_port(WEB, "10.0.0.2", failing(errno.EMFILE))
    with pytest.raises(CannotCheck, match="No buffer space"):
        await check_port(WEB, "10.0.0.2", failing(errno.ENOBUFS))


@in_real_time
async def test_a_socket_that_has_connected_to_itself_is_no_service_and_leaves_the_port_free():
    with trio.socket.socket(socket.AF_INET, socket.SOCK_STREAM) as sock:
        await sock.bind(("127.0.0.1", 0))

        async def connect(to):
            await sock.connect(to)
            return trio.SocketStream(sock)

        address = sock.getsockname()
        assert (await check_port(Service("db", address[1]), address[0], connect)).reason == "refused"
    with socket.socket() as server:
        server.bind(address)


class Finished:
    """A launcher whose commands end at once with the given result."""

    def __init__(self, status, output=b"", timed_out=False):
        self.result = ProcessResult(status, output, duration_s=0.0, timed_out=timed_out)

    async def start(self, script, environment, payload):
        return self.finish

    async def finish(self, timeout_s, on_slow):
        return self.result


@pytest.mark.parametrize(
    ("output", "detail"), [(b"one\ntwo\nwaiting\n\n", "waiting"), (b"", "the command was killed after 2 s")]
)
@in_virtual_time
async def test_a_timeout_is_described_by_the_last_line_or_else_by_the_limit(output, detail):
    launcher = Finished(status=-9, output=output, timed_out=True)
    assert await check_command(Service("db", 1, run="check"), "10.0.0.2", "me", launcher) == CheckResult(
        "timeout", detail
    )


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("echo fine", CheckResult("")),
        (
            'echo "x\n$SERF_EVENT $SERF_SELF_NAME $SERF_SERVICE_NAME $SERF_SERVICE_HOST $SERF_SERVICE_PORT"; exit 3',
            CheckResult("exit-3", "check me db 10.0.0.2 5432"),
        ),
        ("kill -9 $$", CheckResult("exit-137")),
        (r"printf '\033[2J\377\n'; exit 1", CheckResult("exit-1", " [2J\\xff")),
        ("head -c 300000 /dev/zero | tr '\\0' y; exit 1", CheckResult("exit-1", "y" * DETAIL_LENGTH_MAX)),
    ],
)
@in_real_time
async def test_a_command_gives_its_status_and_a_short_printable_last_line(command, expected):
    assert await check_command(Service("db", 5432, run=command), "10.0.0.2", "me", LocalLauncher()) == expected


@pytest.mark.parametrize("command", ["exec sleep 600", "exec yes"])
@in_real_time
async def test_a_command_that_never_ends_times_out(command):
    service = Service("db", 1, run=command, explicit_timeout_s=0.05)
    assert (await check_command(service, "10.0.0.2", "me", LocalLauncher())).reason == "timeout"


@in_virtual_time
async def test_a_command_that_cannot_be_started_or_gets_no_reply_says_nothing_about_the_service():
    service = Service("db", 5432, run="true")
    with pytest.raises(CannotCheck, match="no-such-user"):
        await check_command(replace(service, user="no-such-user"), "10.0.0.2", "me", LocalLauncher())

    class Stuck:
        async def start(self, *arguments):
            await trio.sleep_forever()

    with trio.fail_after(service.timeout_s + RESULT_GRACE_S + 0.1), pytest.raises(CannotCheck, match="does not reply"):
        await check_command(service, "10.0.0.2", "me", Stuck())


@in_virtual_time
async def test_a_server_may_respond_and_close_without_reading_the_request():
    class Hasty(Server):
        async def send_all(self, data):
            raise trio.BrokenResourceError

    assert (await check_port(WEB, "10.0.0.2", Hasty(b"HTTP/1.1 503 Busy\r\n").connect)).reason == "http-503"


@pytest.mark.parametrize(
    ("url", "address", "path", "host"),
    [
        ("http://shop.test", ("10.0.0.2", 80), "/", "shop.test"),
        ("HTTP://Shop.test.:81?a=@b#c", ("10.0.0.2", 81), "/?a=@b", "Shop.test.:81"),
        ("http://192.0.2.1:81//x", ("10.0.0.2", 81), "//x", "192.0.2.1:81"),
        ("http://127.shop.test/", ("10.0.0.2", 80), "/", "127.shop.test"),
        ("http://localhost:81/x", ("127.0.0.1", 81), "/x", "localhost:81"),
        ("http://[0::1]/x", ("::1", 80), "/x", "[0::1]"),
    ],
)
@in_virtual_time
async def test_a_url_gives_the_port_and_the_host_header_but_never_leads_to_another_machine(url, address, path, host):
    server = Server(OK)
    await check_port(Service("web", 8080, http=url), "10.0.0.2", server.connect)
    assert server.address == address
    assert server.request.decode().startswith(f"GET {path} HTTP/1.1\r\nHost: {host}\r\n")


@in_real_time
async def test_a_server_can_bind_the_source_port_of_an_open_connection():
    with socket.create_server(("127.0.0.1", 0)) as other:
        async with await connect_tcp(other.getsockname()) as stream:
            assert stream.getsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR)


@in_virtual_time
async def test_a_stream_of_tiny_pieces_takes_a_bounded_number_of_reads():
    server = Server(OK, b"x", then="repeat")
    assert (await check_port(WEB, "10.0.0.2", server.connect)).reason == ""
    assert server.sent_bytes == len(OK) + READS_MAX - 1


@pytest.mark.parametrize(
    ("then", "text"), [("hang", "timed out waiting for"), ("close", "the connection ended without")]
)
@in_virtual_time
async def test_an_incomplete_body_is_described_by_what_it_lacks(then, text):
    result = await check_port(WEB, "10.0.0.2", Server(SIZED % 9, b"ok", then=then).connect)
    assert result.detail == f"GET http://10.0.0.2:80/health: {text} 7 of 9 bytes"


@in_virtual_time
async def test_localhost_is_tried_over_ipv6_if_ipv4_accepts_no_connection():
    async def check(ipv4, ipv6):
        connectors = {"127.0.0.1": ipv4, "::1": ipv6}
        return await check_port(replace(WEB, http="http://localhost"), "10.0.0.2", lambda to: connectors[to[0]](to))

    refused = failing(errno.ECONNREFUSED)
    assert await check(refused, Server(OK).connect) == CheckResult("", "GET http://localhost/ at [::1]:80")
    assert (await check(Server(b"HTTP/1.1 503 ").connect, Server(OK).connect)).reason == "http-503"
    nothing = CheckResult("refused", "nothing listens at 127.0.0.1:80 or [::1]:80")
    assert await check(refused, failing(errno.EAFNOSUPPORT)) == nothing
    with pytest.raises(CannotCheck):
        await check(refused, failing(errno.EMFILE))
