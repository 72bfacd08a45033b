"""The timers of the Serf layer.

All parts of the layer share one queue. They set and cancel their own timers in it, and `Serf.advance` calls the handler
of each timer that is due. `Serf._timer_handlers` has the table of handlers.
"""

from __future__ import annotations

from enum import IntEnum, auto
from typing import NamedTuple

from gossipd.core.timers import TimerQueue


class Timer(IntEnum):  # The packet path looks timers up, and an IntEnum hashes faster than a plain Enum.
    """The kinds of timers. A kind that names a subject runs once for each subject, with a `SubjectTimer` as its key."""

    # roster.py
    REAP = auto()
    """Remove members that failed or left long ago, and old intents. Periodic."""
    RECONNECT = auto()
    """Try to reach a failed member. Periodic."""
    PRUNE = auto()
    """A pruned member has had its time to refute. Subject: the member's name."""
    LEAVING_REVIEW = auto()
    """A member has been leaving for longer than a leave takes. Subject: the member's name."""

    # local_node.py
    BROADCAST_SENT = auto()
    """A broadcast that a command waits for has been sent in full. Subject: the number of the wait."""
    BROADCAST_TIMEOUT = auto()
    """A broadcast that a command waits for has timed out. Subject: the number of the wait."""
    LEAVE_COMPLETE = auto()
    """This node's leave message has had time to spread."""

    # queues.py
    QUEUE_REPORT = auto()
    """Warn about deep broadcast queues. Periodic."""

    # coalesce.py
    MEMBER_BURST_END = auto()
    """No member has changed for the quiescent period."""
    MEMBER_FLUSH = auto()
    """Deliver the held member events during a long burst. Periodic."""
    USER_BURST_END = auto()
    """No user event that may be coalesced has arrived for the quiescent period."""
    USER_FLUSH = auto()
    """Deliver the held user events during a long burst. Periodic."""

    # user_events.py
    JOIN_BUFFER_TIMEOUT = auto()
    """Stop holding user events for a join that has not finished."""

    # address_change.py
    HANDOVER_LEAVE_INTENT = auto()
    """Broadcast the leave intent for this node's old record."""
    HANDOVER_LEAVE = auto()
    """Broadcast the leave message for this node's old record."""
    HANDOVER_ANNOUNCE = auto()
    """Announce this node's new address."""
    HANDOVER_REPEAT = auto()
    """Announce this node's new address a second time."""
    OLD_RECORD_SYNC = auto()
    """Push/pull with some members to find out whether they still have this node's old record."""
    OLD_NAMES_LEAVE = auto()
    """Broadcast leave intents for this node's former names."""

    # rejoin.py
    REJOIN_ATTEMPT = auto()
    """Try to join one address of a source. Subject: the `AddressSource`."""
    REJOIN_RECHECK = auto()
    """A node that responded to an attempt has had time to leave. Subject: the `AddressSource` and the address."""
    REJOIN_PING = auto()
    """Ping the known addresses while this node is alone. Periodic."""

    # missed_departures.py
    MISSED_DEPARTURES_POLL = auto()
    """Look whether this node has found another member since it started. Periodic."""
    MISSED_DEPARTURES_REPORT = auto()
    """Report the members of the snapshot that have not been found."""

    # queries/
    SENT_QUERY_END = auto()
    """A query of this node may be finished. Subject: its Lamport time."""
    QUERY_RECIPIENTS = auto()
    """Apply the tag filters of one of this node's queries to the next members."""
    MISSING_ANSWERS = auto()
    """Find the members that are due to be asked again for their answers to a query. Subject: its Lamport time."""
    QUERY_REQUESTS = auto()
    """Send the next batch of such requests."""
    HELD_ANSWER = auto()
    """Send the first held answer to a received query. Subject: its Lamport time and id."""
    RECEIVED_QUERY_EXPIRY = auto()
    """A received query has reached its deadline. Subject: its local id."""
    SCRIPT_REPORT = auto()
    """Send the latest report about the scripts of a query. Subject: the query's token."""
    BLOB_EXPIRY = auto()
    """Stop keeping a long output or the body of a query. Subject: its reference."""
    BODY_FETCH = auto()
    """Try to fetch the body of a received query. Subject: its local id."""

    # forget.py and missed_prunes.py
    FORGET_RETRY = auto()
    """Try again to forget a member that was still up at some node. Subject: the `SingleForget`."""
    FORGET_REQUEST = auto()
    """Send the next request to forget members. Subject: the `Forgetting`."""
    FORGET_READ = auto()
    """Read the list of a node that cannot confirm that it has forgotten members. Subject: the `ListRead`."""
    FORGET_END = auto()
    """Stop reading lists, and report the outcome. Subject: the `Forgetting`."""
    PRUNE_AGAIN = auto()
    """Repeat the prunes that a peer has missed."""

    # name_conflict.py
    CONFLICT_COOLDOWN = auto()
    """The pause before the next vote on this node's name has ended."""
    CONFLICT_CHALLENGE = auto()
    """Send this node's alive message to the nodes against which it has won its name."""


class SubjectTimer(NamedTuple):
    """The key of a timer that concerns one member, query or other subject. Its handler receives the subject."""

    kind: Timer
    subject: object


Timers = TimerQueue[Timer | SubjectTimer]
"""The queue that the parts of the Serf layer share."""
