"""The pacing of gossip: how soon a node may send its next burst or round.

memberlist sends one round of `gossip_nodes` packets in each gossip interval, however many messages it has. gossipd
sends a message's copies in bursts, without waiting (gossiper.py). That is much quicker, but messages no longer share
packets, so the number of packets would grow with the number of messages.

The rule is that **a node may run only a few rounds ahead of memberlist**. It is a token bucket, expressed as a debt:
every `gossip_nodes` packets add one round to the debt, and every gossip interval pays one off. While the debt stays
within the limit, copies leave at once. At the limit, one burst leaves in each gossip interval with all that has
gathered, so the node sends as many packets as memberlist does.

* **First copies have priority.** They reach nearly all members, and the later ones are insurance. The limit applies to
  a message's last burst and to rounds, and each earlier burst may exceed it by one more round. As the load rises, the
  later copies therefore stop causing packets of their own, and fill the packets of newer messages instead.
* **Full packets do not wait.** Waiting would not save any, and a backlog would lose events, because members drop an
  event that arrives after 512 later ones.

The gossiper has one pacer for updates about members and one for user messages, so neither uses up the other's limit.
"""

from __future__ import annotations

from math import floor, inf

from gossipd.core.swim.config import SwimConfig

USER_DEBT_LIMIT = 3
"""The debt limit for user messages, in rounds. It covers the bursts of one message."""
UPDATE_DEBT_LIMIT = 20
"""The debt limit for updates about members. It is higher, because a failure or a join causes several in a row."""
PAUSE_MAX_INTERVALS = 2
"""Whatever the debt, a burst or round may follow the previous one after this many gossip intervals."""
FALLBACK_INTERVAL_S = 0.2
"""The gossip interval by which bursts are paced if rounds are turned off. It is that of the LAN profile."""


class Pacer:
    """Keeps the debt for one kind of message, and computes the earliest times for sending, in monotonic seconds.

    The argument `full_at` of the methods is the time from which the queued messages fill a packet, or inf.
    """

    def __init__(self, config: SwimConfig, debt_limit: int) -> None:
        self._config = config
        bursts = max(1, len(config.eager_delays_s))
        self._limit = max(debt_limit, bursts)  # A single message always gets all its bursts.
        self._first_burst_limit = self._limit + bursts - 1
        self._sent_at = -inf  # The time of the last burst or round.
        self._debt = 0.0  # The debt at that time, in rounds.

    def charge(self, now: float, packets: int) -> None:
        """Add the `packets` of a burst or round to the debt.

        Full packets are sent regardless of the debt. What they add beyond the limit is forgiven, so that a flood does
        not delay the messages that follow it.
        """
        unpaid = max(0.0, self._debt - (now - self._sent_at) / self._interval_s)
        self._debt = min(unpaid, self._first_burst_limit - 1) + packets / max(1, self._config.gossip_nodes)
        self._sent_at = now

    def next_burst(self, full_at: float) -> float:
        """Return the earliest time for the next burst."""
        excess = self._debt + 1 - self._first_burst_limit
        affordable_at = self._sent_at + min(excess, PAUSE_MAX_INTERVALS) * self._interval_s
        return max(self._sent_at + self._config.eager_gather_s, min(affordable_at, full_at))

    def bursts_allowed(self) -> int:
        """Return how many bursts a message may have in all, given the debt after the latest one."""
        return floor(self._first_burst_limit - self._debt)

    def next_round(self, full_at: float) -> float:
        """Return the earliest time for the next gossip round, or -inf if the debt does not delay it.

        Above the limit, a round waits as long as it may, so that the next burst can take its place.
        """
        if self._debt <= self._limit:
            return -inf
        intervals = 1 if full_at <= self._sent_at else PAUSE_MAX_INTERVALS
        return self._sent_at + intervals * self._interval_s

    @property
    def _interval_s(self) -> float:
        """The time in which one round of the debt is paid off."""
        return self._config.gossip_interval_s or FALLBACK_INTERVAL_S
