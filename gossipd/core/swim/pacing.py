"""The pacing of bursts: how long the gossiper waits before it sends again between gossip rounds.

A burst sends the eager copies that are due to a few peers, without waiting for the next round (gossiper.py). An
immediate burst gives the lowest latency, but under load it wastes packets: fifty events a second would need three times
as many packets, most of them with a single message. The pacer therefore leaves a gap between bursts. It keeps separate
gaps for updates about members and for user messages, so that updates never wait behind user messages.

Updates about members may leave `eager_gather_s` after the previous burst. The gap is `BUSY_FACTOR` times as long while
several updates are waiting for each burst and do not yet fill a packet.

For user messages (Serf's events, queries and intents) the gap adapts. It starts at `eager_gather_s`, and each burst
that carries new user messages adjusts it:

* If the burst has several new messages, or follows the previous one within `CLOSE_S`, the gap grows toward the time
  in which enough messages arrive to fill a packet for each peer. It grows by `PACE_STEP` at most, up to `PACE_MAX_S`.
* If the burst has only one new message, the gap shrinks by `PACE_STEP`.
* After `QUIET_S` without a new message, the gap is back at its minimum, so the next message leaves at once.
* If more is due than one burst can carry, the gap also returns to its minimum. A backlog would lose events, because
  members drop an event that arrives after 512 later ones.

The load is *sustained* when two gaps in a row are above the minimum. The gossiper then fills each packet with older
messages, and its bursts take the place of gossip rounds for as long as `bursts_can_replace_rounds` allows.
"""

from __future__ import annotations

from collections.abc import Sequence
from math import inf

from gossipd.core.swim.config import SwimConfig

BUSY_FACTOR = 3
"""The gap between bursts is this many times longer while several updates about members are waiting for each."""
CLOSE_S = 0.05
"""User messages that follow each other within this time start to share packets."""
PACE_MAX_S = 0.16
"""The longest gap between bursts of user messages. It bounds the delay when packets do not fill."""
PACE_STEP = 4
"""The largest factor by which one burst lengthens the gap, and the factor by which it shortens it."""
QUIET_S = 0.5
"""After this long without a new user message, pacing starts again from the shortest gap."""
BURST_SHARE = 0.75
"""The share of a message's copies that bursts carry. The others go with probes, or their receiver has sent the message
to this node and needs no copy."""
BACKLOG_PACKETS = 3
"""Gossip rounds continue under sustained load if more than this many packets of messages are waiting after a burst."""
LARGE_MESSAGE_FRACTION = 1 / 3
"""Gossip rounds also continue if a waiting message takes more than this share of a packet."""


class BurstPacer:
    """Computes the earliest times for the next bursts, in monotonic seconds."""

    def __init__(self, config: SwimConfig) -> None:
        self._config = config
        self.next_update_burst = -inf  # Updates about members do not leave before this time.
        self.next_user_burst = -inf  # User messages do not cause a burst before this time.
        self._user_gap_s = 0.0

    def plan_update_burst(self, now: float, lengths: Sequence[int], packet_room: int, had_to_wait: bool) -> None:
        """Set `next_update_burst` after a burst at `now`.

        `lengths` are the sizes of the updates about members in that burst, and `had_to_wait` is True if the pacer had
        delayed one of them. `packet_room` is the number of bytes that fit into a packet.
        """
        gap_s = self._config.eager_gather_s
        if had_to_wait and len(lengths) > 1 and sum(lengths) < packet_room:
            gap_s *= BUSY_FACTOR
        self.next_update_burst = now + gap_s

    def plan_user_burst(
        self, now: float, new_messages: int, bytes_per_peer: float, packet_room: int, backlogged: bool
    ) -> bool:
        """Set `next_user_burst` after a burst with new user messages, and return True if the load is sustained.

        `new_messages` counts the messages that the burst sends for the first time. `bytes_per_peer` is the size of all
        the copies that they will need, divided by the number of peers in the burst. `backlogged` is True if more was
        due than the burst could take. Two messages in a row are not yet sustained load.
        """
        shortest_s = self._config.eager_gather_s
        elapsed_s = now - (self.next_user_burst - self._user_gap_s)
        previous_s = self._user_gap_s if elapsed_s < QUIET_S else 0.0
        if backlogged:
            gap_s = 0.0
        elif new_messages > 1 or elapsed_s < CLOSE_S:
            time_to_fill_s = elapsed_s * packet_room / (BURST_SHARE * bytes_per_peer)
            gap_s = min(PACE_STEP * previous_s, time_to_fill_s, PACE_MAX_S)
        else:
            gap_s = previous_s / PACE_STEP
        self._user_gap_s = max(gap_s, shortest_s)
        self.next_user_burst = now + self._user_gap_s
        return min(previous_s, gap_s) > shortest_s


def bursts_can_replace_rounds(waiting_lengths: Sequence[int], packet_room: int) -> bool:
    """Return True if waiting messages of these sizes will fit beside the new messages of the next bursts."""
    return (
        sum(waiting_lengths) <= BACKLOG_PACKETS * packet_room
        and max(waiting_lengths, default=0) <= LARGE_MESSAGE_FRACTION * packet_room
    )
