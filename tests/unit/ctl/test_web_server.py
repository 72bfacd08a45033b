"""What `gossipctl web` serves, to whom, and for how long."""

from __future__ import annotations

import json
import os
import re
from base64 import b64encode
from hashlib import sha256
from http.client import HTTPConnection

import pytest

from gossipd.ctl.arguments import parse
from gossipd.ctl.commands.web.data import fetch_data
from gossipd.ctl.commands.web.server import Server
from tests.unit.daemon.rpc.fakes import a_member


@pytest.fixture
def server(daemon, machine):
    with Server(parse(["web", f"--rpc-socket={daemon.path}"])) as running:
        running.last_request_at = 0.0
        yield running


def get(server, path, **headers):
    """Return the status, headers and body of the server's response."""
    connection = HTTPConnection(*server.server_address)
    connection.request("GET", path, headers=headers)
    server.handle_request()
    with connection.getresponse() as response:
        return response.status, response.headers, response.read().decode()


def test_the_key_is_exchanged_for_a_cookie_that_scripts_and_other_sites_cannot_use(server):
    status, headers, _ = get(server, f"/?k={server.key}", Host=f"localhost:{server.server_port}")
    assert (status, headers["Location"]) == (303, "/") and server.last_request_at
    assert headers["Set-Cookie"] == f"gossipd_{server.server_port}={server.key}; HttpOnly; SameSite=Strict; Path=/"
    assert server.server_address[0] == "127.0.0.1" and len(server.key) >= 22


@pytest.mark.parametrize(("path", "kind"), [("/", "text/html"), ("/data", "application/json")])
def test_the_cookie_opens_the_page_and_its_data_and_keeps_the_server_running(server, path, kind):
    status, headers, body = get(server, path, Cookie=f"other=1; {server.cookie}")
    assert status == 200 and '"live": true' in body and server.last_request_at
    assert {
        "Content-Type": f"{kind}; charset=utf-8",
        "Cache-Control": "no-store",
        "Referrer-Policy": "no-referrer",
        "X-Content-Type-Options": "nosniff",
        "X-Frame-Options": "DENY",
    }.items() <= dict(headers).items()


def test_refused_requests_get_no_data_and_do_not_keep_the_server_running(server):
    responses = [
        get(server, "/data"),
        get(server, "/?k=wrong"),
        get(server, "/data", Cookie=server.cookie[:-1]),
        get(server, f"/?k={server.key}", Cookie=server.cookie, Host=f"example.org:{server.server_port}"),
        get(server, "/other", Cookie=server.cookie),
    ]
    assert [status for status, _, _ in responses] == [403, 403, 403, 403, 404]
    assert not server.last_request_at and not any("alpha" in body for _, _, body in responses)


def test_a_daemon_that_has_gone_is_reported_to_the_page(server, daemon):
    os.unlink(daemon.path)
    assert get(server, "/data", Cookie=server.cookie)[::2] == (503, f"{daemon.path}: No such file or directory")


def test_the_server_prints_its_address_and_exits_a_minute_after_the_last_request(ctl, machine, monkeypatch):
    now, servers = [0.0], []

    def wait_a_second(server):
        servers.append(server)
        now[0] += 1
        if now[0] == 30:
            server.last_request_at = now[0]

    for module in ("command", "server"):
        monkeypatch.setattr(f"gossipd.ctl.commands.web.{module}.monotonic", lambda: now[0])
    monkeypatch.setattr(Server, "handle_request", wait_a_second)
    code, out, err = ctl("web")
    with servers[0] as server:
        port = server.server_port
    assert (code, out, now) == (0, f"http://127.0.0.1:{port}/?k={server.key}\n", [90.0])
    assert f"ssh -L {port}:127.0.0.1:{port} " in err


def test_a_written_page_has_escaped_data_and_allows_only_its_own_script_and_style(ctl, daemon, machine, tmp_path):
    machine.journal()
    daemon.backend.member_list.append(a_member("</script>", 14, "failed", reason="silent"))
    assert ctl("web", f"--write={tmp_path}/page", "--since=2h") == (0, "", "")
    page = (tmp_path / "page").read_text("utf-8")
    data = json.loads(page.partition('id="data">')[2].partition("</script>")[0])
    assert (data["live"], data["since"], data["headline"]) == (False, "2h", "4 members, 1 failed")
    assert "<table><tr><td>&lt;/script&gt;</td><td>192.0.2.14:7946</td><td>failed</td><td>silent</td></tr>" in page
    for element in ("script", "style"):
        texts = re.findall(f"<{element}>(.*?)</{element}>", page, re.DOTALL)
        hashes = [f"'sha256-{b64encode(sha256(text.encode()).digest()).decode()}'" for text in texts]
        assert hashes and f"{element}-src {' '.join(hashes)};" in page
    assert {"--since=-2h", f"_UID={os.geteuid()}"} <= set(machine.calls("journalctl")[0])


def test_the_journal_is_read_after_a_change_and_then_rarely(ctl, daemon, monkeypatch):
    """A page that stays open overnight must cause almost no load."""
    now, reads = [100.0], []
    monkeypatch.setattr("gossipd.ctl.commands.web.server.monotonic", lambda: now[0])
    monkeypatch.setattr(
        "gossipd.ctl.commands.web.data.read_events", lambda *options, silent: reads.append(now[0]) or []
    )
    arguments = parse(["web"])
    with Server(arguments) as server:

        def stay_open(seconds: int) -> list[float]:
            reads.clear()
            for _ in range(seconds // 2):
                for _tab in range(3):
                    server.changes(fetch_data(arguments))
                now[0] += 2
            return reads

        assert stay_open(60) == [100.0, 106.0]  # the second read finds lines that arrived late
        daemon.backend.member_list.pop()
        assert stay_open(10) == [160.0, 166.0]
        assert len(stay_open(300)) <= 5


def test_a_web_page_without_journal_access_does_not_flood_the_terminal(daemon, machine, monkeypatch, capfd):
    monkeypatch.setenv("GOSSIPCTL_RPC", daemon.path)
    machine.journal(then="echo insufficient permissions >&2; exit 1")
    with Server(parse(["web"])) as server:
        page = HTTPConnection(*server.server_address)
        page.request("GET", "/data", headers={"Cookie": server.cookie})
        server.handle_request()
        assert json.load(page.getresponse())["changes"] == []
    assert capfd.readouterr().err == ""
