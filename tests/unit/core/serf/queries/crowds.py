"""A test bench with many members."""

from __future__ import annotations

from typing import Any

from gossipd.core.swim.config import VERSIONS
from gossipd.core.swim.table import Member
from tests.support.serf import SerfBench


def crowd(peers: int, **settings: Any) -> SerfBench:
    """Return a bench with so many other members. They are n0 at 127.1.0.0 and so on, and have the tags role and id."""
    bench = SerfBench(**settings)
    for number in range(peers):
        addr = bytes([127, 1, *divmod(number, 256)])
        bench.memberlist.members.insert(Member(f"n{number}", addr, 7946, b"", VERSIONS, bench.now))
        bench.member_joins(f"n{number}", {"role": "web", "id": str(number)})
    bench.out.clear()
    return bench
