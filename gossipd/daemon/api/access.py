"""Decides which HTTP requests may read the API."""

from __future__ import annotations

from hmac import compare_digest
from http import HTTPStatus

import h11

from gossipd.base.text import to_bytes, to_text
from gossipd.core.api.requests import PUBLIC_ROUTES, Refusal, Request, Route, parse_request, split_target
from gossipd.model.loopback_host import LOOPBACK_HOST

READ_ONLY = (
    "this API is read-only, and has no key-value store or sessions; define a service with [[service]] in gossipd's "
    "settings, and take it out with: gossipctl drain"
)
METHODS = b"GET", b"OPTIONS"  # The latter is the default in HAProxy's checks, with the path / unless another is given.
NO_SITE_HOSTS = None, b"consul"
"""Host headers that are no sign of DNS rebinding: a browser always sends one, with the port unless that is 80.

HTTP/1.0 needs none, and @creditkarma/consul-client sends the other to any address.
"""


def admit(head: h11.Request, token: str, datacenter: str) -> Request:
    """Return what a request asks for. Raises Refusal."""
    headers = dict(head.headers)
    path, parameters = split_target(to_text(head.target))
    if head.method == b"OPTIONS" and path == "/":
        path = Route.LEADER
    is_loopback = bool(LOOPBACK_HOST.fullmatch(to_text(headers.get(b"host", b""))))
    if _may_be_from_page(headers, is_loopback):
        raise Refusal(HTTPStatus.FORBIDDEN, "web pages may not use this API; for a browser, run: gossipctl web")
    scheme, _, credentials = headers.get(b"authorization", b"").partition(b" ")
    bearer = credentials.strip() if scheme.lower() == b"bearer" else b""
    sent = headers.get(b"x-consul-token") or bearer or to_bytes(parameters.get("token", [""])[0])
    may_be_rebound = not is_loopback and headers.get(b"host") not in NO_SITE_HOSTS
    authorize(path, sent, may_be_rebound, token)
    if head.method not in METHODS:
        raise Refusal(HTTPStatus.METHOD_NOT_ALLOWED, READ_ONLY)
    if b"transfer-encoding" in headers or headers.get(b"content-length", b"").strip(b"0"):
        raise Refusal(HTTPStatus.BAD_REQUEST, "a request may not have a body; put its parameters into the URL")
    for key, header in (("ns", b"x-consul-namespace"), ("partition", b"x-consul-partition")):
        parameters.setdefault(key, []).append(to_text(headers.get(header, b"")))
    request = parse_request(path, parameters, datacenter)
    return request._replace(token=sent, may_be_rebound=may_be_rebound, wants_body=head.method == b"GET")


def authorize(path: str, sent: bytes, may_be_rebound: bool, token: str) -> bool:
    """Return True if the client has `sent` the token, and False if it needs none. Raises Refusal."""
    if not token:
        if may_be_rebound:
            raise Refusal(HTTPStatus.FORBIDDEN, "without api.token, the Host must be localhost or a loopback address")
        return False
    has_token = compare_digest(sent, to_bytes(token))
    if not has_token and path not in PUBLIC_ROUTES:
        raise Refusal(HTTPStatus.FORBIDDEN, "the token is wrong or missing; send api.token as X-Consul-Token")
    return has_token


def _may_be_from_page(headers: dict[bytes, bytes], is_loopback: bool) -> bool:
    """Return True if a web page may have caused a request.

    Browsers say so only to loopback and over TLS. Elsewhere, any request of a browser counts. A page can change
    User-Agent, but not the traits below. Deno's fetch lacks only the first, and Node's only the last.
    """
    if b"origin" in headers:
        return True
    if is_loopback or b"sec-fetch-site" in headers:
        return headers.get(b"sec-fetch-site", b"none") != b"none"
    has_browser_encoding = b"deflate" in headers.get(b"accept-encoding", b"") or b"range" in headers
    return has_browser_encoding and b"accept-language" in headers and b"sec-fetch-mode" not in headers
