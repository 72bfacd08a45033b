"""Parses the target of a request to the API, and refuses what cannot be answered correctly."""

from __future__ import annotations

from enum import StrEnum
from http import HTTPStatus
from typing import NamedTuple
from urllib.parse import parse_qs, unquote

from gossipd.core.api.documents import CRITICAL, PASSING, WARNING
from gossipd.errors import GossipdError
from gossipd.model.durations import parse_duration

PARAMETERS_MAX = 64
WAIT_S = 300.0  # These two are Consul's default and limit for a blocking query.
WAIT_MAX_S = 600.0
ANY_STATE = "any"

_NUMBER_LENGTH_MAX = 32  # for index and wait
_FLAG_VALUES = {"": True, "1": True, "t": True, "true": True, "0": False, "f": False, "false": False}
_ONE_CLUSTER = "gossipd has one cluster without namespaces or partitions, so remove it"
_UNSUPPORTED = {
    "filter": "select with tag, node-meta or passing instead",
    **dict.fromkeys(("ns", "partition", "peer", "sameness-group"), _ONE_CLUSTER),
}

Parameters = dict[str, list[str]]


class Refusal(GossipdError):
    """A request gets this status, and the message as its body."""

    def __init__(self, status: HTTPStatus, message: str) -> None:
        super().__init__(message)
        self.status = status


class Route(StrEnum):
    """The paths of the API. A name follows those that end in a slash."""

    SERVICES = "/v1/catalog/services"
    SERVICE = "/v1/catalog/service/"
    NODES = "/v1/catalog/nodes"
    NODE = "/v1/catalog/node/"
    DATACENTERS = "/v1/catalog/datacenters"
    HEALTH = "/v1/health/service/"
    CHECKS = "/v1/health/checks/"
    NODE_CHECKS = "/v1/health/node/"
    STATE = "/v1/health/state/"
    SELF = "/v1/agent/self"
    MEMBERS = "/v1/agent/members"
    LEADER = "/v1/status/leader"
    PEERS = "/v1/status/peers"


SERVICE_ROUTES = Route.SERVICE, Route.HEALTH, Route.CHECKS
NODE_ROUTES = Route.NODE, Route.NODE_CHECKS
PUBLIC_ROUTES = Route.DATACENTERS, Route.LEADER, Route.PEERS  # As in Consul, these need no token.
LOCAL_ROUTES = *PUBLIC_ROUTES, Route.SELF
LABELED_ROUTES = *SERVICE_ROUTES, *NODE_ROUTES, Route.SERVICES, Route.STATE


class Selection(NamedTuple):
    """The part of a request that determines the answer. Tags, and the names of services, are in lower case."""

    route: Route
    name: str = ""
    tags: frozenset[str] = frozenset()
    node_meta: frozenset[tuple[str, str]] = frozenset()
    passing: bool = False


class Request(NamedTuple):
    """A request waits up to `wait_s`, while `known_index` is that of its answer."""

    selection: Selection
    known_index: int
    wait_s: float
    token: bytes = b""  # as the client has sent it
    may_be_rebound: bool = True  # True if the header Host may be the name of a web site
    wants_body: bool = True  # False for OPTIONS


def split_target(target: str) -> tuple[str, Parameters]:
    """Return the decoded path and parameters of a request. Raises Refusal."""
    path, _, query = target.partition("?")
    try:
        parameters = parse_qs(query, keep_blank_values=True, errors="surrogateescape", max_num_fields=PARAMETERS_MAX)
    except ValueError:
        raise _bad_request(f"a request may have at most {PARAMETERS_MAX} parameters") from None
    return unquote(path, errors="surrogateescape"), parameters


def parse_request(path: str, parameters: Parameters, datacenter: str) -> Request:
    """Return the request for a path and its parameters, of which unknown ones are ignored. Raises Refusal."""
    selection = _parse_selection(path, parameters)
    for key, alternative in _UNSUPPORTED.items():
        if any(parameters.get(key, ())):
            raise _bad_request(f"the parameter {key} is not supported; {alternative}")
    if any(name.lower() not in ("", datacenter) for name in parameters.get("dc", ())) or _flag(parameters, "wan"):
        raise _bad_request(f"the only datacenter is {datacenter}; its name is the setting api.datacenter")
    index = parameters.get("index", [""])[0] or "0"
    if not (index.isascii() and index.isdecimal() and len(index) <= _NUMBER_LENGTH_MAX):
        raise _bad_request("index must be the number from the header X-Consul-Index")
    wait = parameters.get("wait", [""])[0] or "0"
    wait_s = parse_duration(wait, require_unit=True) if len(wait) <= _NUMBER_LENGTH_MAX else None
    if wait_s is None:
        raise _bad_request("wait must be a duration such as 30s or 5m")
    return Request(selection, int(index), min(wait_s or WAIT_S, WAIT_MAX_S))


def _parse_selection(path: str, parameters: Parameters) -> Selection:
    route = next((route for route in Route if path == route or (route.endswith("/") and path.startswith(route))), None)
    if route is None:
        routes = ", ".join(f"{route}NAME" if route.endswith("/") else route for route in Route)
        message = f"gossipd has no key-value store, sessions or Connect, and serves only these routes: {routes}"
        raise Refusal(HTTPStatus.NOT_IMPLEMENTED, message)
    name = path.removeprefix(route) if route in NODE_ROUTES else path.removeprefix(route).lower()
    if route is Route.STATE and name not in (ANY_STATE, PASSING, WARNING, CRITICAL):
        raise _bad_request(f"the state must be {ANY_STATE}, {PASSING}, {WARNING} or {CRITICAL}")
    if route.endswith("/") and (not name or (route in SERVICE_ROUTES and "/" in name)):
        raise _bad_request(f"the path must be {route}NAME")
    tags = frozenset(tag.lower() for tag in parameters.get("tag", ()) if tag)
    pairs = (text.partition(":") for text in parameters.get("node-meta", ()) if text)
    node_meta = frozenset((key, value) for key, _, value in pairs)
    passing = _flag(parameters, "passing")
    for key, is_given, routes_with_it in (
        ("tag", tags, SERVICE_ROUTES),
        ("node-meta", node_meta, (*SERVICE_ROUTES, Route.SERVICES, Route.NODES, Route.STATE)),
        ("passing", passing, SERVICE_ROUTES),
    ):
        if is_given and route not in routes_with_it:
            raise _bad_request(f"this route cannot select by {key}; use {Route.HEALTH}NAME")
    return Selection(route, name, tags, node_meta, passing)


def _flag(parameters: Parameters, key: str) -> bool:
    values = [_FLAG_VALUES.get(value.lower()) for value in parameters.get(key, ())]
    if None in values:
        raise _bad_request(f"{key} must be true or false")
    return any(values)


def _bad_request(message: str) -> Refusal:
    return Refusal(HTTPStatus.BAD_REQUEST, message)
