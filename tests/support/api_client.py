"""Sends HTTP requests to real processes, from the network namespace of the calling thread."""

from __future__ import annotations

import json
from contextlib import closing
from http.client import HTTPConnection
from typing import Any, NamedTuple

from gossipd.config.daemon_settings import API_PORT
from tests.support.processes import WAIT_S

NO_RESPONSE = 0


class Answer(NamedTuple):
    index: int
    body: Any


def connect(host: str = "127.0.0.1", port: int = API_PORT) -> HTTPConnection:
    return HTTPConnection(host, port, timeout=WAIT_S)


def read(route: str, host: str = "127.0.0.1") -> Answer:
    """Return the API's answer for /v1/ROUTE, which must have status 200."""
    with closing(connect(host)) as connection:
        connection.request("GET", f"/v1/{route}")
        response = connection.getresponse()
        body = response.read()
    assert response.status == 200, (response.status, body)
    return Answer(int(response.headers["X-Consul-Index"]), json.loads(body))


def get(port: int, path: str = "/", **headers: str) -> tuple[int, str]:
    """Return the status and the body from a server on loopback, or NO_RESPONSE and the error."""
    with closing(connect(port=port)) as connection:
        try:
            connection.request("GET", path, headers=headers)
            response = connection.getresponse()
            return response.status, response.read().decode()
        except OSError as error:
            return NO_RESPONSE, str(error)
