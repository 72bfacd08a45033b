"""Decides which containers are listed, and in which state. gossipd-containers(8) has the rules as a table.

An exit status does not show whether an exit was intended. A service therefore stays listed for as long as it has a
container, and only a removal ends it quietly.
"""

from __future__ import annotations

import signal
from collections.abc import Iterable, Iterator
from datetime import datetime
from typing import NamedTuple

from gossipd.config.service_lists import read_instance
from gossipd.containers.engine import ERROR_KEY, MALFORMED, Json, health_of
from gossipd.containers.labels import Labels, Unusable

DRAIN_SUFFIX = "-drain"
_CLEAN_STATUSES = 0, 128 + signal.SIGTERM
_SHARED_KEYS = "tags", "labels"  # The instances of a service on one machine have these in common.


class _Container(NamedTuple):
    item: Json
    created_at: float
    failed_at: float  # This is 0 unless it has exited with an error.

    @property
    def held(self) -> str:
        return str(self.item.get("held", ""))


def listing(containers: Iterable[Json], earlier: Iterable[Json]) -> tuple[list[Json], list[str]]:
    """Return the services and the problems for the details of all containers. `earlier` has the previous services."""
    former = {item.get("origin"): item for item in earlier}
    by_service: dict[str, list[_Container]] = {}
    drained = {}
    problems = []
    for details in containers:
        origin = f"container {str(details.get('Name')).lstrip('/')}"
        try:
            if ERROR_KEY in details:
                raise Unusable(f"the engine cannot inspect it ({details[ERROR_KEY]}); repair or remove it")
            if origin.endswith(DRAIN_SUFFIX):
                if details["State"]["Status"] == "running":
                    drained[origin] = Labels(details).service()
            elif not _is_ignored(details):
                container = _read(details, origin, former.get(origin, {}))
                by_service.setdefault(container.item["name"], []).append(container)
                problems += [f"{origin}: {text}" for text in Labels(details).unknown() if container.held != "exited"]
        except Unusable as error:
            problems.append(f"{origin} is not announced: {error}")
        except MALFORMED:
            problems.append(f"{origin} is not announced: the engine describes it in an unknown way")
    problems += [
        f"{origin} is not announced: its name ends in {DRAIN_SUFFIX}, but it has no successor; rename or remove it"
        for origin, service in drained.items()
        if service not in by_service
    ]
    return [item for name in sorted(by_service) for item in _items(by_service[name])], sorted(problems)


def _is_ignored(details: Json) -> bool:
    state = details["State"]
    is_new = state["Status"] in ("created", "initialized") and not (_time(state.get("StartedAt")) or state.get("Error"))
    is_one_off = details["Config"]["Labels"].get("com.docker.compose.oneoff") == "True"
    is_ending = state["Status"] in ("stopping", "removing")
    return bool(is_new or is_one_off or is_ending)


def _read(details: Json, origin: str, former: Json) -> _Container:
    state = details["State"]
    labels = Labels(details)
    created_at = _time(details.get("Created"))
    failed_at = 0.0
    if state["Status"] in ("running", "paused"):
        item = labels.instance()
        if state["Status"] == "paused":
            item["held"] = "stopped"
        elif health_of(details) in ("starting", "unhealthy"):
            item["held"] = health_of(details)
    else:
        item = (former if former.get("name") == labels.service() else labels.former_instance()) | {"held": "exited"}
        if state["ExitCode"] not in _CLEAN_STATUSES or state.get("Error"):
            failed_at = _time(state.get("FinishedAt")) or created_at
    item["origin"] = origin
    try:
        read_instance(item)  # One invalid item would make the daemon ignore the whole file.
    except ValueError as error:
        raise Unusable(str(error)) from None
    return _Container(item, created_at, failed_at)


def _items(containers: list[_Container]) -> Iterator[Json]:
    """Yield the items of one service. A container that starts or has ended well is listed only if no other one is."""
    containers.sort(key=lambda one: (one.created_at, one.item["origin"]))
    replaced_until = containers[-1].created_at
    # A new container has passed no check yet, so its labels apply only when the old ones are drained.
    running = (one for one in containers if one.held != "exited")
    best = min(running, key=lambda one: bool(one.held), default=containers[-1])
    shared = {key: best.item[key] for key in _SHARED_KEYS if key in best.item}
    for one in containers:
        if one is best or one.held not in ("starting", "exited") or one.failed_at >= replaced_until > 0:
            yield {key: value for key, value in one.item.items() if key not in _SHARED_KEYS} | shared


def _time(text: str | None) -> float:
    """Return a Unix time, or 0 for the year 1, which stands for never."""
    return max(0.0, datetime.fromisoformat(text).timestamp()) if text else 0.0
