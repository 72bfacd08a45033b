"""Each TCP exchange is open until its result has been passed to its callback."""

from __future__ import annotations

from gossipd.core.effects import OpenExchange
from gossipd.core.swim.exchanges import Exchanges
from gossipd.core.wire.messages import Ack

BEA, CAL = ("192.0.2.1", 7946), ("192.0.2.2", 7946)


def test_an_exchange_ends_once_and_leaves_the_others_open() -> None:
    exchanges, out, results = Exchanges(), [], []
    exchanges.open(BEA, b"one", 5.0, "sync", lambda *result: results.append(("bea", *result[:3])), out)
    exchanges.open(CAL, b"two", 6.0, "fetch", lambda *result: results.append(("cal", *result[:3])), out, user_bytes=9)
    assert out == [OpenExchange(1, BEA, b"one", 5.0, "sync"), OpenExchange(2, CAL, b"two", 6.0, "fetch", 9)]
    for id in (2, 2, 3):
        exchanges.on_finished(id, Ack(7), None, 1.0, out)
    assert results == [("cal", Ack(7), None, 1.0)]
    assert [exchanges.destination(id) for id in (1, 2, 3)] == [BEA, None, None]
