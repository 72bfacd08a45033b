"""Decides which services from sources a node announces. What is new or has grown displaces nothing."""

from __future__ import annotations

import itertools
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from gossipd.config.schema import Config
from gossipd.config.services import Service
from gossipd.core.serf.tags import TAGS_SINCE, has_room, hidden_services
from gossipd.core.services.labels import LABELS_BYTES_MAX
from gossipd.model.services.tags import EXITED, SERVICE_PREFIX, TAGS_PREFIX

TRIED_MAX = 100  # No tags have room for this many instances.
SKIPS_MAX = 3  # After this many services have not fitted, the remaining ones are not tried.


class Admission(NamedTuple):
    config: Config  # The settings with the admitted services.
    clashing: list[Service]  # The settings or the tags have their names.
    without_room: list[Service]


def admit(
    config: Config,
    tags: Mapping[str, str],
    listed: Iterable[Service],
    announced: Collection[tuple[str, str]],
    earlier: Iterable[Service] = (),
) -> Admission:
    """Add the `listed` services that fit beside `tags`.

    `announced` has the keys that the node has published, and `earlier` the services of the previous admission.
    """
    managed = config.managed_tags()
    taken = {*tags, *managed}
    wanted: dict[tuple[str, str], Service] = {}
    clashing = []
    for one in listed:
        if not taken.isdisjoint((SERVICE_PREFIX + one.name, TAGS_PREFIX + one.name)):
            clashing.append(one)
        elif one.held != EXITED or one.key not in wanted:
            wanted[one.key] = one
    if not wanted:
        return Admission(config, clashing, [])
    positions = {key: position for position, key in enumerate(wanted)}
    visible = {one.name for one in config.services} - set(hidden_services(tags, managed))

    def with_only(services: Sequence[Service]) -> Config:
        return replace(config, services=(*config.services, *sorted(services, key=lambda one: positions[one.key])))

    def lacks_room(count: int) -> bool:
        return not _has_room(with_only(queue[:count]), tags, visible)

    names = {name for name, _ in announced}
    unchanged = set(map(_shared_part, earlier))

    counters: defaultdict[str, Iterator[int]] = defaultdict(itertools.count)
    turns = {key: next(counters[one.name]) for key, one in wanted.items()}  # Services of equal rank take turns.

    def rank(one: Service) -> tuple[int, ...]:
        novelty = one.name not in names, one.key not in announced, _shared_part(one) not in unchanged
        return one.is_missing, *novelty, turns[one.key]

    queue = sorted(wanted.values(), key=rank)[:TRIED_MAX]
    fitting = 0
    for _ in range(SKIPS_MAX):
        if fitting == len(queue) or not lacks_room(len(queue)):
            fitting = len(queue)
            break
        fitting = bisect_left(range(len(queue)), True, lo=fitting + 1, key=lacks_room) - 1
        queue[fitting:] = [one for one in queue[fitting:] if one.name != queue[fitting].name]
    admitted = {one.key for one in queue[:fitting]}
    return Admission(with_only(queue[:fitting]), clashing, [one for key, one in wanted.items() if key not in admitted])


def _shared_part(service: Service) -> object:
    return service.name, service.tags, service.labels, service.meta


def _has_room(config: Config, tags: Mapping[str, str], visible: set[str]) -> bool:
    """Return True if the services fit, and Serf's agents still see the `visible` ones."""
    protocol = config.serf_config().protocol
    if protocol < TAGS_SINCE or len(config.labels_blob()) > LABELS_BYTES_MAX:
        return False
    managed = config.managed_tags()
    return has_room(tags, managed, protocol) and (not visible or visible.isdisjoint(hidden_services(tags, managed)))
