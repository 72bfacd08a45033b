"""A test bench whose node can fetch blobs."""

from __future__ import annotations

from gossipd.core.effects import OpenExchange
from gossipd.core.failures import ExchangeFailure
from gossipd.core.swim.exchanges import Exchanges
from gossipd.core.wire.messages import Message
from tests.support.serf import SerfBench

BEA = ("127.0.47.2", 7946)


class PlainOutbox:
    """The outbox of a node that has neither a label nor a key."""

    def stream_bytes(self, message: bytes) -> bytes:
        return message


class FetchBench(SerfBench):
    """A node with one other member, "bea". Its fetches stay open until the test finishes them."""

    def __init__(self) -> None:
        super().__init__()
        self.memberlist.exchanges = Exchanges()
        self.memberlist.outbox = PlainOutbox()
        self.member_joins("bea")
        self.out.clear()

    def fetches(self) -> list[OpenExchange]:
        """Remove and return the fetches that have started."""
        return self.take_effects(OpenExchange)

    def finish(self, fetch: OpenExchange, outcome: Message | ExchangeFailure) -> None:
        reply, failure = (None, outcome) if isinstance(outcome, ExchangeFailure) else (outcome, None)
        self.memberlist.exchanges.on_finished(fetch.id, reply, failure, self.now, self.out)
