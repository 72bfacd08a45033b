"""Asks Docker or Podman for its labelled containers. It sends only GET requests.

Events only say when to look again. The result always comes from a whole list, so a lost event leaves nothing behind.
Paths have no version, because engines drop old versions.
"""

from __future__ import annotations

import json
import socket
from collections.abc import Collection, Iterator
from contextlib import closing, contextmanager
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException, HTTPResponse
from math import inf
from typing import Any, NamedTuple
from urllib.parse import quote

SERVICE_LABEL = "gossipd.service"
ERROR_KEY = "gossipd.error"  # A container that cannot be inspected has only this key and its name.
TIMEOUT_S = 15.0
RESPONSE_BYTES_MAX = 16 << 20  # This applies to each event too.
REINSPECT_S = 60.0  # Podman's list does not show a change of health. It logs each request, so these should be rare.

Json = dict[str, Any]
MALFORMED = ValueError, LookupError, TypeError, AttributeError, RecursionError
"""The exceptions that JSON of an unexpected shape causes."""


class EngineError(Exception):
    """The engine cannot be reached, or its response is unusable."""


class _Inspected(NamedTuple):
    summary: Json
    at: float
    details: Json


class Engine:
    def __init__(self, path: str) -> None:
        self.path = path
        self._inspected: dict[str, _Inspected] = {}

    def containers(self, changed: Collection[str], now: float) -> list[Json]:
        """Return the details of all labelled containers. `changed` has IDs from events. Raises EngineError."""
        known, self._inspected = self._inspected, {}  # After a failure, all are inspected again.
        with self._get(f"/containers/json?all=true&{_filter(label=SERVICE_LABEL)}") as response:
            labelled = (one for one in _read(response) if SERVICE_LABEL in (one["Labels"] or ()))
            summaries = {one["Id"]: _summary(one) for one in labelled}
        damaged = []
        for id, summary in summaries.items():
            earlier = known[id] if id in known and known[id].summary == summary else None
            if earlier and id not in changed and now < earlier.at + REINSPECT_S:
                self._inspected[id] = earlier
                continue
            with self._get(f"/containers/{quote(id, safe='')}/json") as response:
                if response.status == HTTPStatus.OK:
                    self._inspected[id] = _Inspected(summary, now, dict(_read(response)))
                elif response.status == HTTPStatus.NOT_FOUND:
                    continue
                elif earlier:  # The list shows that it still runs as before.
                    self._inspected[id] = earlier._replace(at=-inf)
                else:
                    damaged.append({"Name": summary["name"], ERROR_KEY: f"HTTP status {response.status}"})
        return [one.details for one in self._inspected.values()] + damaged

    def changes(self) -> Iterator[str]:
        """Yield "" on connecting, and then the ID of each container that may have changed. Raises EngineError."""
        # Podman's filter for events matches no label without a value.
        with self._get(f"/events?{_filter(type='container')}", timeout_s=None) as response:
            _require_success(response)
            yield ""
            while line := response.readline(RESPONSE_BYTES_MAX):
                event = json.loads(line)
                id = event["Actor"]["ID"]
                known = self._inspected.get(id)
                is_labelled = known or SERVICE_LABEL in (event["Actor"].get("Attributes") or ())
                if is_labelled and not _is_routine(event, known):
                    yield id

    @contextmanager
    def _get(self, target: str, timeout_s: float | None = TIMEOUT_S) -> Iterator[HTTPResponse]:
        """Send a request. Errors in the block become EngineError too."""
        try:
            with closing(HTTPConnection("localhost")) as connection:
                connection.sock = socket.socket(socket.AF_UNIX)
                connection.sock.settimeout(timeout_s)
                connection.sock.connect(self.path)
                connection.request("GET", target, headers={"Connection": "close"})
                with connection.getresponse() as response:
                    yield response
        except OSError as error:
            raise EngineError(error.strerror or str(error)) from None
        except (HTTPException, *MALFORMED):
            raise EngineError("the response is incomplete, or not that of Docker or Podman") from None


def health_of(details: Json) -> str:
    """Return the result of a container's HEALTHCHECK, or "" if it has none."""
    return (details["State"].get("Health") or {}).get("Status") or ""


def _is_routine(event: Json, known: _Inspected | None) -> bool:
    """Return True for the events that every run of a HEALTHCHECK causes."""
    action: str = event["Action"]
    if known and action == "health_status":
        return event.get("HealthStatus") == health_of(known.details)
    return action.startswith("exec")


def _summary(listed: Json) -> Json:
    """Return what an item of the list reveals of changes. Docker's Status reads "Up 2 minutes (healthy)"."""
    ports = sorted(map(str, listed.get("Ports") or ()))
    health = listed.get("Status", "").partition("(")[2].partition(")")[0]
    name = min(listed.get("Names") or [listed["Id"]])
    return {"name": name, "state": (listed.get("State"), health), "places": (ports, listed.get("NetworkSettings"))}


def _filter(**conditions: str) -> str:
    return "filters=" + quote(json.dumps({key: [value] for key, value in conditions.items()}))


def _require_success(response: HTTPResponse) -> None:
    if response.status != HTTPStatus.OK:
        raise EngineError(f"HTTP status {response.status}")


def _read(response: HTTPResponse) -> Any:
    _require_success(response)
    data = response.read(RESPONSE_BYTES_MAX + 1)
    if len(data) > RESPONSE_BYTES_MAX:
        raise EngineError(f"the response is larger than {RESPONSE_BYTES_MAX >> 20} MiB")
    return json.loads(data)
