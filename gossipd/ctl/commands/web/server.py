"""The HTTP server of `gossipctl web`: decides who gets the page and its data.

The page embeds the initial data, and polls /data for updates. Other local users are kept out by a random key in the
URL, which the first request exchanges for a cookie. The browser may be at the far end of `ssh -L`, so the server does
not know the port, or even the loopback address, by which it is reached.

A link to a view has no key, and its filters are in the fragment, which browsers do not send. It works for whoever has
the cookie. A browser withholds that from a navigation that began on another site, also after a redirect, so such a
request gets a page without data that begins a new navigation.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from hmac import compare_digest
from secrets import token_urlsafe
from time import monotonic, time
from urllib.parse import parse_qs

from gossipd.base.text import printable
from gossipd.client.blocking import ClientError
from gossipd.ctl.commands.web.bounded_http import BoundedHandler, BoundedServer
from gossipd.ctl.commands.web.data import error_data
from gossipd.ctl.commands.web.feed import Feed, compress
from gossipd.ctl.commands.web.page import render_forwarding_page, render_page
from gossipd.model.loopback_host import LOOPBACK_HOST

HOST = "127.0.0.1"
KEY_BYTES = 16
PROTECTIVE_HEADERS = {
    "Cache-Control": "no-store",
    "Content-Security-Policy": "frame-ancestors 'none'",  # the page's own policy cannot say this
    "Cross-Origin-Opener-Policy": "same-origin",  # a site that opens the page keeps no handle to its window
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
    "X-Frame-Options": "DENY",
}
# Forwarding leads here, and then to "/". From "/" directly, the browser would only move to the fragment.
FORWARDING_PATH = "/open"
NOT_LOOPBACK = "This page is served only as localhost, 127.0.0.1 or [::1]. From another machine, use ssh -L."
NO_KEY = (
    "Open the whole URL that gossipctl web printed. Its key is different each time the command is started. "
    "Links that were copied from the page then work in this browser."
)


class Server(BoundedServer):
    """The page's HTTP server, on a free port of the loopback interface."""

    timeout = 0.25  # `handle_request` returns after this many seconds, so that its caller can check whether to stop

    def __init__(self, feed: Feed) -> None:
        super().__init__(HOST, RequestHandler)
        self.feed = feed
        self.key = token_urlsafe(KEY_BYTES)
        self.last_request_at = monotonic()  # only requests with the key count


class RequestHandler(BoundedHandler):
    """Handles one HTTP request for the page or its data."""

    server: Server

    def do_GET(self) -> None:
        """Check the Host header and the key or cookie, then serve the page or its data."""
        path, _, query = self.path.partition("?")
        host = LOOPBACK_HOST.fullmatch(",".join(self.headers.get_all("Host", [])))
        cookies = ";".join(self.headers.get_all("Cookie", [])).split(";")
        if host is None:
            self._reply(403, NOT_LOOPBACK)
        elif self._is_embedded_elsewhere():
            self._reply(403, "Other sites may not load this page.")
        elif self._has_key(parse_qs(query).get("k", [])[:1]):
            self.server.last_request_at = monotonic()
            self._exchange_key(host["port"] or "80")
        elif not self._has_key(cookie.partition("=")[2].strip() for cookie in cookies):
            self._refuse(path)
        elif path == FORWARDING_PATH:
            self._reply(303, "", Location="/")
        elif path not in ("/", "/data"):
            self._reply(404, "There is only one page.")
        else:
            self.server.last_request_at = monotonic()
            self._serve(path)

    def _has_key(self, candidates: Iterable[str]) -> bool:
        return any(compare_digest(candidate.encode(), self.server.key.encode()) for candidate in candidates)

    def _is_embedded_elsewhere(self) -> bool:
        """Return True if the browser says that another origin wants the reply for a script, a frame or the like.

        The cookie does not prevent this for other ports of localhost, which count as the same site.
        """
        is_foreign = self.headers["Sec-Fetch-Site"] in ("cross-site", "same-site")
        return is_foreign and self.headers.get("Sec-Fetch-Dest", "document") != "document"

    def _may_come_from_elsewhere(self) -> bool:
        """Return True if the browser says that the request began on another site, or is too old to say."""
        site = self.headers["Sec-Fetch-Site"]
        return site == "cross-site" or (site is None and "text/html" in self.headers.get("Accept", ""))

    def _refuse(self, path: str) -> None:
        """Reply to a request without the key. If the cookie may only have been withheld, offer a new navigation.

        That begins by itself only after a click, so a script on another site cannot make the browser load the page.
        """
        if path == "/" and self._may_come_from_elsewhere():
            is_clicked = self.headers["Sec-Fetch-User"] == "?1"
            self._reply(403, render_forwarding_page(FORWARDING_PATH, is_automatic=is_clicked), "text/html")
        else:
            self._reply(403, NO_KEY)

    def _exchange_key(self, browser_port: str) -> None:
        """Set the cookie, and send the browser to the URL without the key."""
        # Browsers share cookies between the ports of a host, so each tunnel needs a name of its own.
        cookie = f"gossipd_{browser_port}={self.server.key}; HttpOnly; SameSite=Strict; Path=/"
        if self._may_come_from_elsewhere():
            self._reply(200, render_forwarding_page(FORWARDING_PATH, is_automatic=True), "text/html", Set_Cookie=cookie)
        else:
            self._reply(303, "", Location="/", Set_Cookie=cookie)

    def _serve(self, path: str) -> None:
        """Reply with the current page for "/", or with its JSON data for "/data"."""
        try:
            fetched = self.server.feed.current()
        except ClientError as error:
            self._serve_error(path, str(error))
        except Exception as error:  # a bug in gossipctl, or a malformed reply
            self._serve_error(path, f"internal error: {type(error).__name__}: {error}")
        else:
            if path == "/":
                self._reply(200, render_page(fetched.data), "text/html")
            else:
                self._send(200, fetched.gzipped_json if self._accepts_gzip() else fetched.json, "application/json")

    def _serve_error(self, path: str, error: str) -> None:
        """Say why there is no data. The page is still served, and recovers by polling."""
        if path == "/":
            self._reply(200, render_page(error_data(error, time())), "text/html")
        else:
            self._reply(503, printable(error))

    def _accepts_gzip(self) -> bool:
        codings = self.headers.get("Accept-Encoding", "").replace(" ", "").lower().split(",")
        return any(re.fullmatch(r"gzip(;q=[0-9.]*[1-9][0-9.]*)?", coding[:16]) for coding in codings)

    def _reply(self, status: int, text: str, content_type: str = "text/plain", **headers: str) -> None:
        """Send a complete response. Underscores in the names of the additional `headers` become hyphens."""
        body = text.encode()
        self._send(status, compress(body) if self._accepts_gzip() else body, content_type, **headers)

    def _send(self, status: int, body: bytes, content_type: str, **headers: str) -> None:
        """Do the same for a body that is already compressed if the client accepts that."""
        if self._accepts_gzip():
            headers["Content-Encoding"] = "gzip"
        headers["Content-Type"] = f"{content_type}; charset=utf-8"
        headers["Content-Length"] = str(len(body))  # a reply that a broken tunnel cuts short is then an error
        self.send_response(status)
        for name, value in (headers | PROTECTIVE_HEADERS).items():
            self.send_header(name.replace("_", "-"), value)
        self.end_headers()
        self.wfile.write(body)
