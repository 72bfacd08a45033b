"""Ends the missing and crashed services that are no longer wanted, and announces that they were ended on purpose.

Otherwise other members would see only a service vanish, and an alert or a rolling run would wait for its replacement.
"""

from __future__ import annotations

import logging
import os
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress

import trio

from gossipd.config.schema import Config
from gossipd.core.serf.tags import has_spare_room
from gossipd.daemon.services.missing import MISSING_MAX, MissingServices
from gossipd.daemon.system.threads import in_thread
from gossipd.model.services.tags import RETIRED_PREFIX, SERVICE_PREFIX, YES

RETIRED_S = 600.0  # A retirement is announced for this long. Without it, an alert would wait no longer.
POLL_S = 1.0

log = logging.getLogger("gossipd.services")


class Retirements:
    def __init__(self, missing: MissingServices, update: Callable[[], object]) -> None:
        """`update` announces the current services, with `added_to`."""
        self._missing = missing
        self._update = update
        self._until: dict[str, float] = {}  # By the name of the service.

    def dismiss(self, name: str) -> list[str]:
        """Retire the missing or crashed service with this name, or all if it is "". Return their names."""
        return self._announce(self._missing.dismiss(name), "dismissed")

    def _announce(self, names: list[str], cause: str) -> list[str]:
        if names:
            log.info("services retired names=%s cause=%s", ",".join(names), cause)
            self._until |= dict.fromkeys(names, trio.current_time() + RETIRED_S)
            self._until = dict([*self._until.items()][-MISSING_MAX:])
            self._update()
        return names

    def added_to(self, managed: dict[str, str], config: Config, tags: Mapping[str, str]) -> dict[str, str]:
        """Return the `managed` tags, with those for retirements that fit beside `tags` at no cost."""
        present = {*tags, *managed}
        self._until = {name: until for name, until in self._until.items() if SERVICE_PREFIX + name not in present}
        for name in reversed(self._until):
            if not has_spare_room(tags, managed, RETIRED_PREFIX + name, YES, config.serf_config().protocol):
                break
            managed = managed | {RETIRED_PREFIX + name: YES}
        return managed

    async def watch_files(self) -> None:
        """Retire the services whose files have been deleted, until cancelled. A lookup that hangs delays only this."""
        known_deleted = self._missing.defining_files()  # The previous run may have found any of them deleted.
        while True:
            if paths := self._missing.defining_files():
                with suppress(OSError):  # No thread could start.
                    deleted = await in_thread(_deleted, paths)
                    self._announce(self._missing.dismiss_defined_in(deleted), "deleted")
                    if known_deleted - deleted:
                        self._update()
                    known_deleted = deleted
            await trio.sleep(POLL_S)

    async def expire(self) -> None:
        """End each announcement after RETIRED_S, until cancelled."""
        while True:
            await trio.sleep(POLL_S)
            current = {name: until for name, until in self._until.items() if trio.current_time() < until}
            if current != self._until:
                self._until = current
                self._update()


def _deleted(paths: Iterable[str]) -> set[str]:
    """Return the files that are gone from a directory that is still there, unlike one that is not mounted."""
    deleted = set()
    for path in paths:
        with suppress(OSError, ValueError):
            try:
                os.lstat(path)
            except FileNotFoundError:
                if os.path.isdir(os.path.dirname(path)):
                    deleted.add(path)
    return deleted
