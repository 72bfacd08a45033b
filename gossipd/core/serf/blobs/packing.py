"""Makes a query of this node fit into packets.

A query is broadcast as it is, if it fits. Otherwise there are two remedies, which can be combined. Neither is used for
Serf's clients, which keep Serf's limit and its error.

* A **body** replaces a large payload, and carries any signature. The recipients fetch it (see bodies.py).
* A query with too many names is **split**: each member gets a packet of its own, whose filter names only that member.
  All packets have the same Lamport time and id, so they remain one query. They are sent and repeated directly (see
  repeats.py), because broadcasting dozens of full packets would occupy the cluster's gossip for a minute.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace

from gossipd.base.text import to_bytes
from gossipd.core.commands import StartQuery
from gossipd.core.serf.blobs.references import REFERENCE_BYTES
from gossipd.core.serf.messages import ACK_FLAG, QueryMessage, encode_query
from gossipd.core.serf.queries.filters import encode_filters
from gossipd.core.serf.queries.internal import INTERNAL_PREFIX
from gossipd.core.serf.queries.repeats import COPY_MAX_S, addressed_to
from gossipd.errors import CommandError

BODY_BYTES_MAX = 1_000_000
"""The size limit for the payload and the signature together."""

SERVED_BYTES_PER_S = 25_000_000
CONNECTION_BYTES = 50_000
"""A sender is assumed to serve bodies at this rate, and each connection to cost as much as so many bytes."""

DATAGRAM_QUERY_BYTES_MAX = 64_000
"""A longer query may not fit a datagram with its label and encryption, whatever the limit on queries is set to."""

_SPREAD_MS_MAX = (1 << 32) - 1


@dataclass(frozen=True, slots=True)
class Packed:
    """A form of a query that fits. If `query.body` is set, it and the spread are placeholders of the right size.

    If `is_split` is True, `query` has no filter of names, and `addressed_to` makes the packet for each member.
    """

    query: QueryMessage
    is_split: bool = False


def pack_query(query: QueryMessage, request: StartQuery, limit: int) -> Packed:
    """Return the first form of `query` whose packets have at most `limit` bytes. Raise CommandError if none has."""
    if request.signature and not (request.results and not request.name.startswith(INTERNAL_PREFIX)):
        raise CommandError("a signed query must ask for results, and cannot be an internal query")
    if request.results:
        limit = min(limit, DATAGRAM_QUERY_BYTES_MAX)
    may_split = len(request.nodes) > 1 and (request.results or request.early)
    size = 0
    for form in _forms(query, request):
        size = _counted_bytes(form)
        if size <= limit:
            return Packed(form)
        if may_split:
            # A member is sent its packet until it acknowledges it.
            shared = replace(form, filters=encode_filters((), request.tags), flags=form.flags | ACK_FLAG)
            longest_name = max(request.nodes, key=lambda name: len(to_bytes(name)))
            size = _counted_bytes(addressed_to(shared, longest_name, COPY_MAX_S))
            if size <= limit:
                return Packed(shared, is_split=True)
    raise CommandError(f"query exceeds limit of {limit} bytes", f"{size} bytes")


def _counted_bytes(query: QueryMessage) -> int:
    """Return a query's size without the key Results, so that whatever Serf can send also reaches Serf's agents.

    Only senders check the limit, so a query may exceed it by these nine bytes.
    """
    return len(encode_query(replace(query, results=False)))


def _forms(query: QueryMessage, request: StartQuery) -> Iterator[QueryMessage]:
    """Yield the forms in which a query may be sent, beginning with the one that Serf's agents can run too."""
    if not request.signature:
        yield query
    if query.results and not query.name.startswith(INTERNAL_PREFIX):
        if body_bytes(request) > BODY_BYTES_MAX:
            raise CommandError(f"query exceeds limit of {BODY_BYTES_MAX} bytes", f"{body_bytes(request)} bytes")
        # Only their acks show which members cannot receive such a query.
        yield replace(
            query,
            payload=None,
            flags=query.flags | ACK_FLAG,
            body=bytes(REFERENCE_BYTES),
            body_spread_ms=_SPREAD_MS_MAX,
        )


def body_bytes(request: StartQuery) -> int:
    """Return the size of a query's payload and signature together."""
    return len(request.payload or b"") + len(request.signature)


def body_spread_ms(request: StartQuery, recipients: int) -> int:
    """Return the time over which so many recipients should spread their fetches of a query's body.

    A query with a timeout leaves half of it to the scripts.
    """
    spread_s = max(recipients - 1, 0) * (body_bytes(request) + CONNECTION_BYTES) / SERVED_BYTES_PER_S
    if request.timeout_s > 0:
        spread_s = min(spread_s, request.timeout_s / 2)
    return int(spread_s * 1000)
