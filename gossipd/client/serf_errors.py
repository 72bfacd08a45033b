"""Classifies the error texts of Serf's RPC protocol.

That protocol reports errors only as English text, which gossipd reproduces. This is the only module of gossipctl that
looks inside such a text. Commands import it only after an error, because `enum` is slow to import.
"""

from __future__ import annotations

from enum import Enum, auto


class JoinFailure(Enum):
    """The reasons for a failed join for which gossipctl has advice."""

    ONLY_REMOTE_ENCRYPTED = auto()
    ONLY_LOCAL_ENCRYPTED = auto()
    KEY_MISMATCH = auto()
    CONNECTION_CLOSED = auto()


# An error may list several addresses with different reasons. The first match in this order wins.
_JOIN_FAILURES = {
    "Remote state is encrypted and encryption is not configured": JoinFailure.ONLY_REMOTE_ENCRYPTED,
    "Encryption is configured but remote state is not encrypted": JoinFailure.ONLY_LOCAL_ENCRYPTED,
    "No installed keys could decrypt the message": JoinFailure.KEY_MISMATCH,
    ": EOF": JoinFailure.CONNECTION_CLOSED,
    "connection reset by peer": JoinFailure.CONNECTION_CLOSED,
}


def classify_join_failure(error: Exception) -> JoinFailure | None:
    """Return the reason for a failed join, or None if it is not one of those in JoinFailure."""
    return next((failure for text, failure in _JOIN_FAILURES.items() if text in str(error)), None)


def is_invalid_event_filter(error: Exception) -> bool:
    """Return True if the daemon rejected a subscription because it names an unknown kind of event."""
    return str(error) == "Invalid event filter"


def is_broadcast_timeout(error: Exception) -> bool:
    """Return True if the daemon has changed its tags, but could not broadcast them in time.

    gossipd adds details to the same text if it has changed nothing.
    """
    return str(error) == "timeout waiting for update broadcast"


def are_tags_full(error: Exception) -> bool:
    """Return True if the daemon rejected a change of tags because they would be too long."""
    return str(error).startswith("Encoded length of tags exceeds limit")


def is_query_unknown_to_serf(error: Exception) -> bool:
    """Return True if a Serf agent rejected a response because this connection did not receive the query.

    gossipd sends a more specific error instead.
    """
    return str(error) == "No pending queries matching ID"
