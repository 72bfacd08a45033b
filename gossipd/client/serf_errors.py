"""Classifies the error texts of Serf's RPC protocol.

That protocol reports errors only as English text, which gossipd reproduces. The few texts that gossipd has added for
clients to act on are fixed in the same way. This is the only module of the clients and of gossipctl that looks inside
such a text. The common path of gossipctl imports it only after an error, because `enum` is slow to import.
"""

from __future__ import annotations

from enum import Enum, auto

from gossipd.model.members.forget_errors import unknown_member_error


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


def is_unsupported_command(error: str) -> bool:
    """Return True if the daemon does not know the command."""
    return error == "Unsupported command"


def is_rejection(error: str) -> bool:
    """Return True if the daemon did not run the command, so that no body follows the header with this error."""
    is_denied = error.startswith("Permission denied: ")  # gossipd's reply to a Unix user who may not make the request
    return is_denied or error == "Authentication required" or is_unsupported_command(error)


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


def is_member_unknown(error: Exception, name: str) -> bool:
    """Return True if gossipd refused to forget the member `name` because it does not know it."""
    return str(error) == unknown_member_error(name)
