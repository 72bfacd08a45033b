"""`gossipctl web`: shows the cluster on a web page, served on the loopback interface or written to a file.

The page is `web.html`. It embeds the initial data, and polls /data for updates. Other local users are kept out by
a random key in the URL, which the first request exchanges for a cookie.
"""

from __future__ import annotations

import sys
from base64 import b64encode
from collections.abc import Iterator
from hashlib import sha256
from hmac import compare_digest
from html import escape
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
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
from gossipd.ctl.commands.status import headline, status_json
from gossipd.ctl.connection import connect, is_local_daemon
from gossipd.ctl.health_watch import Report
from gossipd.ctl.journal import NO_ACCESS, change_json, daemon_match, lacks_journal_access, read_events, since_option
from gossipd.ctl.output import Exit, encode_json, printable, rfc3339, warn

IDLE_TIMEOUT_S = 60.0  # after this long without a request, the page is taken to be closed and the server exits
REQUEST_TIMEOUT_S = 10.0  # how long a browser may take to send its request
CHANGES_MAX = 5000  # how many of the newest journal events the page gets
JOURNAL_INTERVAL_S = 60.0  # how often the journal is read while the cluster does not change
JOURNAL_LAG_S = 5.0  # the journal is read again this long after a change, because its entries may arrive late
HOST = "127.0.0.1"


def run(arguments: Arguments) -> int:
    """Write the page to the --write file, or serve it until it is closed, and return the exit status."""
    if path := arguments.text("write"):
        Path(path).write_text(
            _render_page(_fetch_data(arguments) | {"live": False, "changes": _read_changes(arguments)}), "utf-8"
        )
        return Exit.OK
    # Fetch everything once, so that a missing daemon or permission is reported on the terminal.
    _fetch_data(arguments)
    _read_changes(arguments)
    server = Server(arguments)
    port = server.server_port
    sys.stdout.write(f"http://{HOST}:{port}/?k={server.key}\n")
    sys.stdout.flush()
    warn(f"to open it on another machine, first run there: ssh -L {port}:{HOST}:{port} {gethostname()}")
    while monotonic() < server.last_request_at + IDLE_TIMEOUT_S:
        server.handle_request()
    return Exit.OK


def _fetch_data(arguments: Arguments) -> dict[str, Any]:
    """Return the page's data from the daemon, in the formats of docs/json.md. It lacks the journal's "changes"."""
    with connect(arguments) as client:
        report = Report(client.health())
        members = client.members()
    return {
        "live": True,
        "now": rfc3339(time()),
        "since": arguments.text("since") or None,
        "headline": headline(report),
        "status": status_json(report),
        "members": [member_json(member) for member in members],
    }


def _read_changes(arguments: Arguments, silent: bool = False) -> list[dict[str, object]]:
    """Return the JSON records of the journal's events since --since, oldest first, or none if it is unavailable.

    Unless `silent` is set, problems are reported on standard error, and an invalid --since raises ClientError.
    """
    if not is_local_daemon(arguments):
        return []
    if lacks_journal_access(arguments):
        if not silent:
            warn(f"the page shows no past events, because {NO_ACCESS}")
        return []
    since = arguments.text("since")
    try:
        # Without --reverse, systemd 252 would return the oldest lines instead of the newest.
        options = ("--quiet", "--reverse", f"--lines={CHANGES_MAX}", since_option(since or "1h"))
        newest_first = [
            change_json(*change) for change in read_events(*options, daemon_match(arguments), silent=silent)
        ]
        return newest_first[::-1]
    except ValueError:
        if since and not silent:
            raise ClientError(f"option --since: journalctl does not accept {since!r}") from None
    except FileNotFoundError:
        pass
    return []


def _render_page(data: dict[str, Any]) -> str:
    """Return `web.html` with its three placeholders filled: the security policy, a plain table, and `data`."""
    page = Path(__file__).with_name("web.html").read_text("utf-8")
    script = _between(page, "<script>", "</script>")
    style = _between(page, "<style>", "</style>")
    policy = (
        f"default-src 'none'; connect-src 'self'; script-src {_csp_hash(script)}; style-src {_csp_hash(style)}; "
        "img-src data:; base-uri 'none'; form-action 'none'"
    )
    before, after_policy, after_table, rest = page.split("<!-- here -->")
    return "".join(
        (
            before,
            f'<meta http-equiv="Content-Security-Policy" content="{policy}">',
            after_policy,
            *_noscript_table(data),
            after_table,
            encode_json(data, for_terminal=False).replace("<", "\\u003c"),  # a "</script>" would end the element
            rest,
        )
    )


def _between(text: str, start: str, end: str) -> str:
    """Return the part of `text` between the first `start` and the next `end`."""
    return text.partition(start)[2].partition(end)[0]


def _csp_hash(text: str) -> str:
    """Return the Content-Security-Policy source that allows an inline script or style with exactly this text."""
    return f"'sha256-{b64encode(sha256(text.encode()).digest()).decode()}'"


def _noscript_table(data: dict[str, Any]) -> Iterator[str]:
    """Yield the HTML of a plain member table, with live members last, for browsers without JavaScript."""
    yield f"<h1>{escape(data['headline'])}</h1><table>"
    for member in sorted(data["members"], key=lambda member: member["status"] == "alive"):
        cells = (member["name"], member["address"], member["status"], member["reason"] or "")
        yield f"<tr>{''.join(f'<td>{escape(printable(cell))}</td>' for cell in cells)}</tr>"
    yield "</table>"


class Server(ThreadingHTTPServer):
    """The page's HTTP server, on a free port of the loopback interface."""

    timeout = 1.0  # `handle_request` returns after this many seconds, so that `run` can check for idleness

    def __init__(self, arguments: Arguments) -> None:
        super().__init__((HOST, 0), RequestHandler)
        self.arguments = arguments
        self.key = token_urlsafe(16)
        self.last_request_at = monotonic()
        # The name includes the port, because browsers share cookies between the ports of a host.
        self.cookie = f"gossipd_{self.server_port}={self.key}"
        self._lock = Lock()
        self._next_read_at = 0.0
        self._state: object = None
        self._cached_changes: list[dict[str, object]] = []

    def changes(self, data: dict[str, Any]) -> list[dict[str, object]]:
        """Return the journal's events, from a cache that all tabs share.

        Reading the journal costs more than the rest of a request, so it is read only if the members or troubles in
        `data` have changed, or the cache has expired.
        """
        state = (
            [(trouble["cause"], trouble["members"]) for trouble in data["status"]["troubles"]],
            [{**member, "rtt_ms": None} for member in data["members"]],
        )
        with self._lock:
            if state != self._state or monotonic() >= self._next_read_at:
                self._next_read_at = monotonic() + (JOURNAL_INTERVAL_S if state == self._state else JOURNAL_LAG_S)
                self._cached_changes = _read_changes(self.arguments, silent=True)
                self._state = state
            return self._cached_changes


class RequestHandler(BaseHTTPRequestHandler):
    """Handles one HTTP request for the page or its data."""

    server: Server
    timeout = REQUEST_TIMEOUT_S

    def do_GET(self) -> None:
        """Check the Host header and the key or cookie, then serve the page or its data."""
        server = self.server
        url = urlsplit(self.path)
        # Any other host name means DNS rebinding: another site's name resolves to the loopback address.
        if self.headers["Host"] not in (f"{HOST}:{server.server_port}", f"localhost:{server.server_port}"):
            self._reply(403, "This page is only for this machine.")
        elif compare_digest(parse_qs(url.query).get("k", [""])[0].encode(), server.key.encode()):
            server.last_request_at = monotonic()
            self._reply(303, "", Location="/", Set_Cookie=f"{server.cookie}; HttpOnly; SameSite=Strict; Path=/")
        elif not any(
            compare_digest(cookie.strip().encode(), server.cookie.encode())
            for cookie in (self.headers["Cookie"] or "").split(";")
        ):
            self._reply(403, "Open the URL that gossipctl web printed.")
        elif url.path not in ("/", "/data"):
            self._reply(404, "There is only one page.")
        else:
            server.last_request_at = monotonic()
            self._serve(url.path)

    def _serve(self, path: str) -> None:
        """Reply with the current page for "/" or its JSON data for "/data", or with 503 if fetching the data fails."""
        try:
            data = _fetch_data(self.server.arguments)
            data["changes"] = self.server.changes(data)
        except ClientError as error:
            self._reply(503, printable(str(error)))
            return
        if path == "/":
            self._reply(200, _render_page(data), "text/html")
        else:
            self._reply(200, encode_json(data, for_terminal=False), "application/json")

    def _reply(self, status: int, text: str, content_type: str = "text/plain", **headers: str) -> None:
        """Send a complete response. Underscores in the names of the additional `headers` become hyphens."""
        self.send_response(status)
        for name, value in {
            **headers,
            "Content-Type": f"{content_type}; charset=utf-8",
            "Cache-Control": "no-store",
            "Referrer-Policy": "no-referrer",
            "X-Content-Type-Options": "nosniff",
            "X-Frame-Options": "DENY",
        }.items():
            self.send_header(name.replace("_", "-"), value)
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, format: str, *args: object) -> None:
        """Suppress the access log, which would fill the terminal."""
