"""The options of a rolling run: the size of its batches, its pauses and its waits."""

from __future__ import annotations

from typing import NamedTuple

BATCH_MAX = 65536


def parse_batch(text: str) -> tuple[int, bool]:
    """Return the `batch_size` and `is_percentage` of a plan. Raises ValueError."""
    is_percentage = text.endswith("%")
    number = text.removesuffix("%")
    maximum = 100 if is_percentage else BATCH_MAX
    if not (number.isascii() and number.isdigit() and len(number) < 9 and 0 < int(number) <= maximum):
        raise ValueError(f"{text!r} is not a number of members like 2, or a percentage like 25%")
    return int(number), is_percentage


class Plan(NamedTuple):
    """How a rolling run proceeds. With `pause_s` or `wait_s`, even if it is 0, the run is paced."""

    batch_size: int
    is_percentage: bool = False  # whether `batch_size` is a percentage of the live targets, which is rounded up
    pause_s: float | None = None  # the time after a batch, before the wait
    wait_s: float | None = None  # how long the members of a batch may take to be ready again
    requires_handler: bool = False  # whether a member without a handler stops the run
    is_forced: bool = False  # whether the wait ignores all services that were not up before
    keeps_order: bool = False  # whether the members come in the order in which they were named
    accepted_outages: frozenset[str] = frozenset()  # the services for which alone the run is forced
    ignored_jobs: frozenset[str] = frozenset()  # the jobs for which no batch waits

    @property
    def is_paced(self) -> bool:
        return self.pause_s is not None or self.wait_s is not None

    def protects(self, service: str) -> bool:
        """Return True if the wait also considers the instances of `service` that were not up before."""
        return not self.is_forced and service not in self.accepted_outages

    def size_for(self, count: int) -> int:
        """Return the size of a full batch in a run with `count` members."""
        return max((count * self.batch_size + 99) // 100, 1) if self.is_percentage else self.batch_size
