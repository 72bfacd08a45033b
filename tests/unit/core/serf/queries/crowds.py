"""A test bench with many members, and one that has sent them a query."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from gossipd.core.commands import StartQuery
from gossipd.core.serf.messages import ACK_FLAG, QueryMessage, QueryResponse, decode, encode_response
from gossipd.core.swim.config import VERSIONS
from gossipd.core.swim.table import Member
from tests.support.serf import SerfBench

TOO_MANY_NAMES = [100 * letter for letter in "abcdefghijk"]
"""Names of no member that do not fit one packet, so that a query for them is split."""


def crowd(peers: int, **settings: Any) -> SerfBench:
    """Return a bench with so many other members. They are n0 at 127.1.0.0 and so on, and have the tags role and id."""
    bench = SerfBench(**settings)
    for number in range(peers):
        addr = bytes([127, 1, *divmod(number, 256)])
        bench.memberlist.members.insert(Member(f"n{number}", addr, 7946, b"", VERSIONS, bench.now))
        bench.member_joins(f"n{number}", {"role": "web", "id": str(number)})
    bench.out.clear()
    return bench


class Asking:
    """A node with `peers` other members that has just sent a query. Times count from then."""

    def __init__(self, peers: int = 1, **fields: object) -> None:
        self.bench = crowd(peers)
        self.began = self.bench.now
        self.bench.run_command(replace(StartQuery("load", b"p", ack=True, timeout_s=10.0), **fields), 3)
        broadcasts = self.bench.drain_broadcasts()
        self.query = decode(broadcasts[0]) if broadcasts else None

    def answer(self, source: str = "n0", flags: int = ACK_FLAG, **fields: object) -> None:
        response = replace(QueryResponse(self.query.ltime, self.query.id, source, flags), **fields)
        self.bench.receive_message(encode_response(response))

    def requests(self, until_s: float, *, first_only: bool = False) -> list[tuple[float, str, QueryMessage]]:
        """Run until `until_s`, and return the time, the destination and the message of each request."""
        bench = self.bench
        found: list[tuple[float, str, QueryMessage]] = []
        while bench.now < self.began + until_s and not (first_only and found):
            bench.run_until(max(bench.now, min(bench.serf.next_deadline(), self.began + until_s)))
            found += [(bench.now - self.began, to[0], message) for to, message in bench.take_datagrams()]
        return found
