"""What `gossipctl web` serves, to whom, and for how long."""

from __future__ import annotations

import gzip
import json
import os
import re
import signal
import socket
import subprocess
from contextlib import ExitStack
from http.client import HTTPConnection
from threading import Event, Semaphore
from types import SimpleNamespace

import pytest

from gossipd.ctl.cli.arguments import parse
from gossipd.ctl.commands.web import bounded_http, command, feed
from gossipd.ctl.commands.web.server import NO_KEY, Server
from tests.support.processes import GOSSIPCTL, ROOT, WAIT_S
from tests.support.screens import assert_screen
from tests.support.web_readings import history_of, reading

CLICKED_ELSEWHERE = {"Sec-Fetch-Site": "cross-site", "Sec-Fetch-Dest": "document"}
AUTOMATIC = '<a href="/open" data-automatic>'


@pytest.fixture
def server(daemon, machine, monkeypatch):
    monkeypatch.setattr(feed, "FETCH_INTERVAL_S", 0.0)
    monkeypatch.setattr(feed, "FETCH_WAIT_S", WAIT_S)
    monkeypatch.setattr(bounded_http, "CONNECTIONS_MAX", 4)
    monkeypatch.setattr(bounded_http, "ROOM_WAIT_S", WAIT_S)
    with Server(feed.Feed(parse(["web", f"--rpc-socket={daemon.path}"]), history_of(reading()))) as running:
        running.last_request_at = 0.0
        yield running


def cookie(server):
    return f"gossipd_{server.server_port}={server.key}"


def get(server, path, method="GET", **headers):
    """Return the status, headers and body of the server's response."""
    connection = HTTPConnection(*server.server_address, timeout=WAIT_S)
    connection.request(method, path, headers=headers)
    server.handle_request()
    with connection.getresponse() as response:
        body = response.read()
    if response.headers["Content-Encoding"] == "gzip":
        body = gzip.decompress(body)
    return response.status, response.headers, body.decode()


def connect(server):
    """Return a connection that the server has accepted."""
    connection = socket.create_connection(server.server_address, WAIT_S)
    server.handle_request()
    return connection


# --- who is served ---


@pytest.mark.parametrize(
    ("host", "port"),
    [("127.0.0.1:8080", 8080), ("LocalHost:9", 9), ("[::1]:8081", 8081), ("localhost", 80), ("127.0.0.2", 80)],
)
def test_the_key_is_exchanged_for_a_strict_cookie_named_after_the_port_of_the_tunnel(server, host, port):
    status, headers, _ = get(server, f"/?k={server.key}", Host=host, Cookie=f"gossipd_{port}=of-another-machine")
    assert (status, headers["Location"]) == (303, "/") and server.last_request_at
    assert headers["Set-Cookie"] == f"gossipd_{port}={server.key}; HttpOnly; SameSite=Strict; Path=/"
    assert get(server, "/data", Host=host, Cookie=f"gossipd_1=other; gossipd_{port}={server.key}")[0] == 200
    assert server.server_address[0] == "127.0.0.1" and len(server.key) >= 22


@pytest.mark.parametrize("headers", [CLICKED_ELSEWHERE, {"Accept": "text/html,*/*"}], ids=["says so", "cannot say"])
def test_a_browser_that_may_come_from_another_site_is_forwarded_by_a_page(server, headers):
    status, received, body = get(server, f"/?k={server.key}", **headers)
    assert status == 200 and AUTOMATIC in body and server.key not in body
    assert "SameSite=Strict" in received["Set-Cookie"] and received["Referrer-Policy"] == "no-referrer"


@pytest.mark.parametrize(
    ("headers", "is_automatic"),
    [
        (CLICKED_ELSEWHERE | {"Sec-Fetch-User": "?1"}, True),
        (CLICKED_ELSEWHERE, False),
        ({"Accept": "text/html"}, False),
    ],
    ids=["clicked", "opened by a script", "cannot say"],
)
def test_a_link_without_the_key_is_forwarded_only_after_a_click_and_gets_nothing(server, headers, is_automatic):
    status, received, body = get(server, "/", **headers)
    assert (status, received["Set-Cookie"], server.last_request_at) == (403, None, 0)
    assert '<a href="/open"' in body and (AUTOMATIC in body) == ("refresh" in body) == is_automatic
    assert server.key not in body and "alpha" not in body


def test_forwarding_ends_at_the_page_or_without_the_cookie_at_an_explanation(server):
    status, headers, _ = get(server, "/open", Cookie=cookie(server))
    assert (status, headers["Location"]) == (303, "/")
    for headers in ({"Sec-Fetch-Site": "same-origin"}, {"Accept": "text/html"}, CLICKED_ELSEWHERE):
        assert get(server, "/open", **headers)[::2] == (403, NO_KEY)


@pytest.mark.parametrize("site", ["none", "same-origin", "same-site"])
def test_a_browser_that_does_not_come_from_another_site_is_redirected_at_once(server, site):
    headers = {"Sec-Fetch-Site": site, "Sec-Fetch-Dest": "document", "Accept": "text/html,*/*"}
    assert get(server, f"/?k={server.key}", **headers)[0] == 303


@pytest.mark.parametrize(("path", "kind"), [("/", "text/html"), ("/data", "application/json")])
def test_the_cookie_opens_the_page_and_its_data_and_keeps_the_server_running(server, path, kind):
    status, headers, body = get(server, path, Cookie=f"other=1; {cookie(server)} ; last=2")
    assert status == 200 and "alpha" in body and server.key not in body and server.last_request_at
    assert {
        "Content-Type": f"{kind}; charset=utf-8",
        "Content-Length": str(len(body.encode())),
        "Cache-Control": "no-store",
        "Content-Security-Policy": "frame-ancestors 'none'",
        "Cross-Origin-Opener-Policy": "same-origin",
        "Cross-Origin-Resource-Policy": "same-origin",
        "Referrer-Policy": "no-referrer",
        "X-Content-Type-Options": "nosniff",
        "X-Frame-Options": "DENY",
    }.items() <= dict(headers).items()


@pytest.mark.parametrize(
    "host",
    ["example.org", "localhost.example.org:80", "127.0.0.1.example.org", "localhost:80@example.org", "0.0.0.0", ""],
)
def test_other_host_names_are_refused_even_with_the_key(server, host):
    status, headers, body = get(server, f"/?k={server.key}", Cookie=cookie(server), Host=host)
    assert (status, headers["Set-Cookie"]) == (403, None) and "ssh -L" in body


def test_refused_requests_get_no_data_and_do_not_keep_the_server_running(server):
    responses = [
        get(server, "/data"),
        get(server, "/?k=wr%C3%B6ng"),
        get(server, "/", **CLICKED_ELSEWHERE),
        get(server, "/data", Cookie=cookie(server)[:-1]),
        get(server, "/data", Cookie=cookie(server), **{"Sec-Fetch-Site": "same-site", "Sec-Fetch-Dest": "script"}),
        get(server, f"/?k={server.key}", **CLICKED_ELSEWHERE | {"Sec-Fetch-Dest": "iframe"}),
        get(server, "/etc/passwd", Cookie=cookie(server)),
        get(server, "/data", "POST", Cookie=cookie(server)),
    ]
    assert [status for status, _, _ in responses] == [403, 403, 403, 403, 403, 403, 404, 501]
    assert not server.last_request_at and not any("alpha" in body for _, _, body in responses)


# --- what is served ---


@pytest.mark.parametrize("path", ["/", "/data"])
@pytest.mark.parametrize(
    ("accepted", "used"), [("br, gzip, zstd", "gzip"), ("GZip; q=0.5", "gzip"), ("gzip;q=0.0", None)]
)
def test_replies_are_compressed_if_the_client_accepts_that(server, path, accepted, used):
    _, headers, body = get(server, path, Cookie=cookie(server), **{"Accept-Encoding": accepted})
    assert headers["Content-Encoding"] == used and "alpha" in body


def test_without_the_daemon_the_page_is_served_with_the_reason_and_without_the_old_state(server, daemon):
    poll = {"Sec-Fetch-Site": "same-origin", "Sec-Fetch-Dest": "empty"}
    assert get(server, "/data", Cookie=cookie(server), **poll)[0] == 200
    os.unlink(daemon.path)
    reason = f"{daemon.path}: No such file or directory"
    assert get(server, "/data", Cookie=cookie(server))[::2] == (503, reason)
    status, _, page = get(server, "/", Cookie=cookie(server))
    data = json.loads(page.partition('id="data">')[2].partition("</script>")[0])
    assert (status, data["live"], data["error"]) == (200, True, reason) and not data.get("members")
    assert reason in page.partition("<noscript>")[2].partition("</noscript>")[0]


def test_a_malformed_reply_of_the_daemon_is_reported_to_the_page(server, monkeypatch):
    monkeypatch.setattr(feed, "read_daemon", lambda arguments: {})
    status, _, body = get(server, "/data", Cookie=cookie(server))
    assert status == 503 and body.startswith("internal error: AttributeError")


# --- limits ---


def test_idle_connections_make_room_for_a_request(server):
    with ExitStack() as stack:
        idle = [stack.enter_context(connect(server)) for _ in range(2 * bounded_http.CONNECTIONS_MAX)]
        assert get(server, "/data", Cookie=cookie(server))[0] == 200
        closed = idle[: bounded_http.CONNECTIONS_MAX + 1]
        assert [connection.recv(1) for connection in closed] == [b""] * len(closed)


def test_a_request_may_end_its_lines_without_carriage_returns(server):
    with connect(server) as connection:
        connection.sendall(b"GET /data HTTP/1.0\n\n")
        assert connection.recv(100).startswith(b"HTTP/1.0 403 ")


def test_a_client_that_gives_up_in_the_middle_of_its_request_is_disconnected(server, monkeypatch):
    monkeypatch.setattr(bounded_http, "REQUEST_TIMEOUT_S", 2 * WAIT_S)
    with connect(server) as connection:
        connection.sendall(b"GET /")
        connection.shutdown(socket.SHUT_WR)
        assert connection.recv(1) == b""


def test_requests_that_are_being_answered_are_not_closed_to_make_room(server, monkeypatch, capsys):
    arrived, may_answer = Semaphore(0), Event()

    def answer_later(handler):
        arrived.release()
        may_answer.wait(WAIT_S)
        handler.wfile.write(b"!")

    monkeypatch.setattr(server.RequestHandlerClass, "do_GET", answer_later)
    monkeypatch.setattr(bounded_http, "ROOM_WAIT_S", 0.0)
    with ExitStack() as stack:
        busy = [stack.enter_context(connect(server)) for _ in range(bounded_http.CONNECTIONS_MAX)]
        for connection in busy:
            connection.sendall(b"GET / HTTP/1.0\r\n\r\n")
            assert arrived.acquire(timeout=WAIT_S)
        assert stack.enter_context(connect(server)).recv(1) == b"" and capsys.readouterr().err == ""
        may_answer.set()
        assert [connection.recv(1) for connection in busy] == [b"!"] * len(busy)


@pytest.mark.parametrize(
    ("error", "said"), [(ValueError("bug"), "gossipctl: internal error: ValueError: bug\n"), (BrokenPipeError(), "")]
)
def test_a_bug_is_reported_in_one_line_and_a_broken_connection_is_not(server, monkeypatch, capsys, error, said):
    def fail(handler):
        raise error

    monkeypatch.setattr(server.RequestHandlerClass, "do_GET", fail)
    with connect(server) as connection:
        connection.sendall(b"GET / HTTP/1.0\r\n\r\n")
        assert (connection.recv(1), capsys.readouterr().err) == (b"", said)


def test_a_request_that_is_too_large_is_refused(server):
    with connect(server) as connection:
        connection.sendall(b"GET / HTTP/1.1\r\nCookie: ".ljust(bounded_http.REQUEST_BYTES_MAX, b"x"))
        assert connection.recv(100).startswith(b"HTTP/1.0 431 ")


def test_the_time_limit_applies_to_the_whole_request(server, monkeypatch, capsys):
    times = iter([0.0, 0.0, bounded_http.REQUEST_TIMEOUT_S + 1])
    monkeypatch.setattr(bounded_http, "monotonic", lambda: next(times))
    with connect(server) as connection:
        connection.sendall(b"G")
        assert connection.recv(1) == b"" and capsys.readouterr().err == ""


# --- the start and the end ---


@pytest.fixture
def hours(monkeypatch):
    """Make an hour pass whenever the server waits, with a request in the second. Return a list with the time."""
    now = [0]

    def wait_an_hour(server):
        now[0] += 1
        if now[0] == 2:
            server.last_request_at = now[0] * 3600

    for module in ("command", "server"):
        monkeypatch.setattr(f"gossipd.ctl.commands.web.{module}.monotonic", lambda: now[0] * 3600)
    monkeypatch.setattr(Server, "handle_request", wait_an_hour)
    return now


def test_the_screen_of_a_forgotten_server_that_stops_a_day_after_the_last_request(ctl, machine, hours, monkeypatch):
    monkeypatch.setattr(command, "_ssh_destination", lambda: ["ana@web1"])
    code, out, err = ctl("web")
    port, key = re.fullmatch(r"http://127\.0\.0\.1:(\d+)/\?k=([\w-]+)\n", out).groups()
    assert (code, hours) == (0, [2 + 24])
    screen = re.sub(r"\d{4}-\d\d-\d\d [\d:]{8} \S+,", "TIME,", out + err)
    assert_screen("web/forgotten", screen.replace(key, "KEY").replace(port, "PORT"))


@pytest.mark.parametrize(
    ("connection", "destination"),
    [
        ("", "ana@web1"),
        ("192.0.2.9 50000 192.0.2.1 22", "ana@192.0.2.1"),
        ("2001:db8::9 50000 2001:db8::1 2222", "-p 2222 ana@2001:db8::1"),
    ],
)
def test_the_hint_logs_in_as_this_session_did(ctl, machine, hours, monkeypatch, connection, destination):
    monkeypatch.setenv("SSH_CONNECTION", connection)
    monkeypatch.setenv("SUDO_USER", "ana")
    monkeypatch.setattr(command, "gethostname", lambda: "web1")
    _, out, err = ctl("web")
    port = re.search(r":(\d+)/", out)[1]
    assert err.splitlines()[0].endswith(f" ssh -L {port}:127.0.0.1:{port} -N {destination}")


@pytest.mark.parametrize(
    ("users", "destination"), [({os.getuid(): SimpleNamespace(pw_name="bo")}, "bo@web1"), ({}, "web1")]
)
def test_without_sudo_the_hint_names_this_user_if_it_has_a_name(ctl, machine, hours, monkeypatch, users, destination):
    for name in ("SSH_CONNECTION", "SUDO_USER"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setattr(command, "getpwuid", users.__getitem__)
    monkeypatch.setattr(command, "gethostname", lambda: "web1")
    assert ctl("web")[2].splitlines()[0].endswith(f" -N {destination}")


@pytest.mark.parametrize(
    ("ignored", "sent", "status", "reason"),
    [
        ([], signal.SIGINT, 130, "it was interrupted"),
        ([], signal.SIGHUP, -signal.SIGHUP, "its terminal was closed (SIGHUP)"),
        ([signal.SIGHUP], signal.SIGTERM, -signal.SIGTERM, "it was terminated (SIGTERM)"),
    ],
    ids=["Ctrl-C", "hangup", "nohup"],
)
def test_a_signal_stops_the_server_with_a_message(daemon, machine, ignored, sent, status, reason):
    def set_signals():
        for number in command.STOP_REASONS:
            signal.signal(number, signal.SIG_IGN if number in ignored else signal.SIG_DFL)

    argv = [*GOSSIPCTL, "web", f"--rpc-socket={daemon.path}"]
    pipe = subprocess.PIPE
    with subprocess.Popen(argv, cwd=ROOT, text=True, stdout=pipe, stderr=pipe, preexec_fn=set_signals) as process:
        process.stdout.readline()
        for number in (*ignored, sent):
            process.send_signal(number)
        assert process.communicate(timeout=WAIT_S)[1].endswith(f", because {reason}\n")
    assert process.returncode == status
