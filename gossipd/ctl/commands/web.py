"""gossipctl web: the cluster on a page, from a server of its own on this machine's loopback."""

from __future__ import annotations

import sys
from base64 import b64encode
from collections.abc import Iterator
from hashlib import sha256
from hmac import compare_digest
from html import escape
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from json import dumps
from pathlib import Path
from secrets import token_urlsafe
from socket import gethostname
from threading import Lock
from time import monotonic, time
from typing import Any
from urllib.parse import parse_qs, urlsplit

from gossipd.client.blocking import ClientError
from gossipd.ctl.arguments import Arguments
from gossipd.ctl.commands.members import member_json
from gossipd.ctl.commands.status import headline_of, status_json
from gossipd.ctl.connection import connect, is_here
from gossipd.ctl.journal import NO_ACCESS, change_json, is_hidden, of_daemon, past, since
from gossipd.ctl.output import Exit, json_line, printable, rfc3339, warn

IDLE_S = 60.0  # without a request: the page is closed
REQUEST_S = 10.0  # for a browser to send its request
CHANGES_MAX = 5000  # of the journal, the last ones
QUIET_S = 60.0  # between two looks into the journal while the members stay as they are
LAG_S = 5.0  # for lines that come after the change that they are about
HOST = "127.0.0.1"


def run(arguments: Arguments) -> int:
    if path := arguments.text("write"):
        Path(path).write_text(_page(_data(arguments) | {"live": False, "changes": _changes(arguments)}), "utf-8")
        return Exit.OK
    _data(arguments)  # whoever may not read this, or has no daemon, hears it here
    _changes(arguments)
    server = Server(arguments)
    port = server.server_port
    sys.stdout.write(f"http://{HOST}:{port}/?k={server.key}\n")
    sys.stdout.flush()
    warn(f"from another machine, type there first: ssh -L {port}:{HOST}:{port} {gethostname()}")
    while monotonic() < server.asked + IDLE_S:
        server.handle_request()
    return Exit.OK


def _data(arguments: Arguments) -> dict[str, Any]:
    """What the page shows, as in docs/json.md, without the changes."""
    with connect(arguments) as client:
        health, members = client.health(), client.members()
    return {
        "live": True,
        "now": rfc3339(time()),
        "since": arguments.text("since") or None,
        "headline": headline_of(health),
        "status": status_json(health),
        "members": [member_json(member) for member in members],
    }


def _changes(arguments: Arguments, again: bool = False) -> list[dict[str, object]]:
    """From the journal. If journalctl fails, it says why, but not `again`."""
    moment = arguments.text("since")
    if is_here(arguments) and is_hidden(arguments):
        if not again:
            warn(f"the page shows no changes, as {NO_ACCESS}")
    elif is_here(arguments):
        try:
            return [
                change_json(*change)
                for change in past(  # without --reverse, systemd 252 has the first lines
                    "--quiet",
                    "--reverse",
                    f"--lines={CHANGES_MAX}",
                    since(moment or "1h"),
                    of_daemon(arguments),
                    silent=again,
                )
            ][::-1]
        except ValueError:
            if moment and not again:
                raise ClientError(f"option --since: journalctl does not accept {moment!r}") from None
        except FileNotFoundError:
            pass
    return []


def _page(data: dict[str, Any]) -> str:
    page = Path(__file__).with_name("web.html").read_text("utf-8")
    script, style = (_between(page, f"<{tag}>", f"</{tag}>") for tag in ("script", "style"))
    policy = (
        f"default-src 'none'; connect-src 'self'; script-src {_hash(script)}; style-src {_hash(style)}; "
        "img-src data:; base-uri 'none'; form-action 'none'"
    )
    before, after_policy, after_table, rest = page.split("<!-- here -->")
    return "".join(
        (
            before,
            f'<meta http-equiv="Content-Security-Policy" content="{policy}">',
            after_policy,
            *_table(data),
            after_table,
            _json(data).replace("<", "\\u003c"),
            rest,
        )
    )


def _json(data: dict[str, Any]) -> str:
    """As `json_line` has it, in a tenth of the time unless a tag has bytes that are not UTF-8."""
    try:
        return dumps(data, ensure_ascii=False).encode().decode()
    except UnicodeEncodeError:
        return json_line(data)


def _between(text: str, start: str, end: str) -> str:
    return text.partition(start)[2].partition(end)[0]


def _hash(text: str) -> str:
    return f"'sha256-{b64encode(sha256(text.encode()).digest()).decode()}'"


def _table(data: dict[str, Any]) -> Iterator[str]:
    """For browsers without scripts."""
    yield f"<h1>{escape(data['headline'])}</h1><table>"
    for member in sorted(data["members"], key=lambda one: one["status"] == "alive"):
        cells = (member["name"], member["address"], member["status"], member["reason"] or "")
        yield f"<tr>{''.join(f'<td>{escape(printable(cell))}</td>' for cell in cells)}</tr>"
    yield "</table>"


class Server(ThreadingHTTPServer):
    """`timeout`: how often `handle_request` returns without a request."""

    timeout = 1.0

    def __init__(self, arguments: Arguments) -> None:
        super().__init__((HOST, 0), Handler)
        self.arguments, self.key, self.asked = arguments, token_urlsafe(16), monotonic()
        self.cookie = f"gossipd_{self.server_port}={self.key}"  # browsers share cookies between ports
        self._turn, self._next_look = Lock(), 0.0
        self._state: object = None
        self._changes: list[dict[str, object]] = []

    def changes(self, data: dict[str, Any]) -> list[dict[str, object]]:
        """Those that led to `data`, for all tabs. To look each time would cost more than all the rest."""
        state = (
            [(one["cause"], one["members"]) for one in data["status"]["troubles"]],
            [{**one, "rtt_ms": None} for one in data["members"]],
        )
        with self._turn:
            if state != self._state or monotonic() >= self._next_look:
                self._next_look = monotonic() + (QUIET_S if state == self._state else LAG_S)
                self._state, self._changes = state, _changes(self.arguments, again=True)
            return self._changes


class Handler(BaseHTTPRequestHandler):
    server: Server
    timeout = REQUEST_S

    def do_GET(self) -> None:
        server, url = self.server, urlsplit(self.path)
        if self.headers["Host"] not in (f"{HOST}:{server.server_port}", f"localhost:{server.server_port}"):
            self._reply(403, "This page is only for this machine.")  # a name of another site leads here
        elif compare_digest(parse_qs(url.query).get("k", [""])[0].encode(), server.key.encode()):
            server.asked = monotonic()
            self._reply(303, "", Location="/", Set_Cookie=f"{server.cookie}; HttpOnly; SameSite=Strict; Path=/")
        elif not any(
            compare_digest(one.strip().encode(), server.cookie.encode())
            for one in (self.headers["Cookie"] or "").split(";")
        ):
            self._reply(403, "Open the address that gossipctl web has printed.")
        elif url.path not in ("/", "/data"):
            self._reply(404, "There is only one page.")
        else:
            server.asked = monotonic()
            self._show(url.path)

    def _show(self, path: str) -> None:
        try:
            data = _data(self.server.arguments)
            data["changes"] = self.server.changes(data)
        except ClientError as error:
            self._reply(503, printable(str(error)))
            return
        if path == "/":
            self._reply(200, _page(data), "text/html")
        else:
            self._reply(200, _json(data), "application/json")

    def _reply(self, status: int, text: str, kind: str = "text/plain", **headers: str) -> None:
        self.send_response(status)
        for name, value in {
            **headers,
            "Content-Type": f"{kind}; charset=utf-8",
            "Cache-Control": "no-store",
            "Referrer-Policy": "no-referrer",
            "X-Content-Type-Options": "nosniff",
            "X-Frame-Options": "DENY",
        }.items():
            self.send_header(name.replace("_", "-"), value)
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, format: str, *args: object) -> None:
        pass
