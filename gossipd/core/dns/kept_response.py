"""A response that is kept for the next query with the same bytes, until the zones change."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from random import Random

from gossipd.core.dns.codec import RecordBody

ID_BYTES = 2


@dataclass(slots=True)
class KeptResponse:
    """A response without its ID, whose answers are addresses of one family, or which has none.

    Such answers differ only in their data, and no name points into them, so they can take any order.
    """

    head: bytes  # From the flags to the end of the question.
    record_head: bytes  # What precedes the data of each answer.
    tail: bytes  # What follows the answers.
    addresses: Sequence[RecordBody]  # This is the zones' own list, so a large service is not kept many times.
    count: int  # A response has this many of the addresses.
    is_sample: bool  # They are drawn at random, instead of being the first ones.

    def fill(self, query: bytes, rng: Random) -> bytes:
        """Return the response to `query`, with a new choice and order of the addresses."""
        if self.is_sample:
            chosen = rng.sample(self.addresses, self.count)
        else:
            random = rng.random  # Sorting takes a third of the time of `shuffle`.
            chosen = sorted(self.addresses[: self.count], key=lambda _: random())
        return self.record_head.join([query[:ID_BYTES] + self.head, *[one.data for one in chosen]]) + self.tail
