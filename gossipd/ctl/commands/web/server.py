"""The HTTP server of `gossipctl web`.

The page embeds the initial data, and polls /data for updates. Other local users are kept out by a random key in the
URL, which the first request exchanges for a cookie.
"""

from __future__ import annotations

from hmac import compare_digest
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from secrets import token_urlsafe
from threading import Lock
from time import monotonic
from typing import Any
from urllib.parse import parse_qs, urlsplit

from gossipd.client.blocking import ClientError
from gossipd.ctl.arguments import Arguments
from gossipd.ctl.commands.web.data import fetch_data, read_changes
from gossipd.ctl.commands.web.document import render_page
from gossipd.ctl.output import encode_json, printable

REQUEST_TIMEOUT_S = 10.0  # how long a browser may take to send its request
JOURNAL_INTERVAL_S = 60.0  # how often the journal is read while the cluster does not change
JOURNAL_LAG_S = 5.0  # the journal is read again this long after a change, because its entries may arrive late
HOST = "127.0.0.1"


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
                self._cached_changes = read_changes(self.arguments, silent=True)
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
            data = fetch_data(self.server.arguments)
            data["changes"] = self.server.changes(data)
        except ClientError as error:
            self._reply(503, printable(str(error)))
            return
        if path == "/":
            self._reply(200, render_page(data), "text/html")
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
