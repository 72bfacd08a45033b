"""Tells Serf's internal queries from those of users, and says when keys must not be sent."""

from __future__ import annotations

from gossipd.core.serf.messages import PING, QueryMessage
from gossipd.core.swim.config import SwimConfig

INTERNAL_PREFIX = "_serf_"  # The names of Serf's internal queries start with this. Users never see such queries.


def is_ping(query: QueryMessage) -> bool:
    """Return True if a query is a ping, which gets one answer: an ack, or a response (forget.py and rolling.py)."""
    return query.name == PING


def may_carry_keys(query: QueryMessage) -> bool:
    """Return True if a query is one of the internal ones that contain keys or whose responses do."""
    return query.name.startswith(INTERNAL_PREFIX) and query.name.endswith(("-key", "-keys"))


def sends_plaintext(config: SwimConfig) -> bool:
    """Return True if this node has keys but does not encrypt what it sends, as while encryption is being introduced."""
    return bool(config.keys) and not config.verify_outgoing
