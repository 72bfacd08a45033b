"""The daemon's state, decoded from the strings in its statistics.

In Serf's protocol, the reply to `stats` is a map of sections whose values are all strings. This is the one place that
knows their keys. Serf's agent lacks some sections and keys, so each of them is optional.

`gossipctl members` imports this module, so it must not import anything slow.
"""

from __future__ import annotations

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Mapping


class DaemonState:
    """What the result of `Client.stats` says about the daemon. A text that the daemon does not report is "".

    Attributes:
        name: The name of the daemon's node.
        is_gossipd: False for Serf's agent.
        version: A text such as "gossipd 1.2". Serf's agent reports the version of its compiler instead.
        encrypted: Whether gossip is encrypted, or None if that is not reported.
        tags: The tags that the node announces.
        members: The length of the member list, including failed and left members, or None if it is not reported.
        failed: The number of failed members.
        left: The number of members that have left.
        health_score: Lifeguard's health score, where 0 is best.
        intent_queue: The number of queued join and leave intents.
        event_queue: The number of queued user events.
        query_queue: The number of queued queries.
        handlers: The event filters that have a handler, such as "member-join" or "query:load".

    Only gossipd reports the following attributes.

        cluster: The name of the cluster.
        address: The advertised address as HOST:PORT.
        address_reason: Where that address comes from, as text for people.
        waiting_for: What the node needs before it has an address, as text for people.
        name_conflict: The node's conflict with another about its name, as text for people.
        isolated_s: For how many seconds no member has responded, or None if the node is not isolated.
        files_wait_until: If the node has lost its cluster or has not found it yet, what has to happen before generated
            files are updated again, as text for people.
        is_adding_members: True while another member's list is only partly merged.
        is_awaiting_members: True after a start, while most of the expected members may still come back.
        has_unsent_events: True while user events wait for the node to find its cluster.
        keeps_tags: True if changes of the tags survive a restart.
        tags_unsaved: Why the tags that are in effect could not be saved, as text for people.
        query_timeout_s: The default timeout of a query, or None if it is not reported.
        seeds: The state of each seed, as text for people.
        pending_seeds: The seeds that remain to be joined.
        counters: How often each counted thing has happened, such as "flaps" or "decrypt failed".
        handler_failures: The number of failed runs of each handler that has had any.
        skipped_event: The name of the user event that a job has just skipped, because its run for the same payload did
            not succeed.
        skipped_by: The name of that job.
    """

    def __init__(self, stats: Mapping[str, Mapping[str, str] | None]) -> None:
        def section(name: str) -> dict[str, str]:
            return dict(stats.get(name) or {})

        serf = section("serf")
        numbers = _integers(serf)
        self.name = section("agent").get("name", "")
        self.is_gossipd = "gossipd" in stats
        self.version = section("runtime").get("version", "")
        self.tags = section("tags")
        self.members = numbers.get("members")
        self.failed = numbers.get("failed", 0)
        self.left = numbers.get("left", 0)
        self.health_score = numbers.get("health_score", 0)
        self.intent_queue = numbers.get("intent_queue", 0)
        self.event_queue = numbers.get("event_queue", 0)
        self.query_queue = numbers.get("query_queue", 0)
        self.handlers = [events.removesuffix(":") for events in section("event_handlers")]

        own = section("gossipd")
        numbers = _integers(own)
        self.encrypted = "plaintext" not in own and {"true": True, "false": False}.get(serf.get("encrypted", ""))
        self.cluster = serf.get("cluster", "")
        self.address = own.get("advertise", "")
        self.address_reason = own.get("advertise_reason", "")
        self.waiting_for = own.get("waiting_for", "")
        self.name_conflict = own.get("name_conflict", "")
        self.isolated_s = numbers.get("isolated_s")
        self.files_wait_until = own.get("files_wait_until", "")
        self.is_adding_members = "adding_members" in own
        self.is_awaiting_members = "awaiting_members" in own
        self.has_unsent_events = "unsent_events" in own
        self.keeps_tags = "keeps_tags" in own
        self.tags_unsaved = own.get("tags_unsaved", "")
        self.query_timeout_s = float(own["query_timeout_s"]) if "query_timeout_s" in own else None
        self.seeds = section("seeds")
        self.pending_seeds = set(section("pending_seeds"))
        self.counters = {key: number for key, number in numbers.items() if not key.endswith("_s")}
        self.handler_failures = _integers(section("handler_failures"))
        self.skipped_event = section("jobs").get("skipped_event", "")
        self.skipped_by = section("jobs").get("skipped_by", "")

    @property
    def live(self) -> int | None:
        """The number of members that have neither failed nor left, or None if it is not reported."""
        return None if self.members is None else self.members - self.failed - self.left


def _integers(section: Mapping[str, str]) -> dict[str, int]:
    """Return the entries of `section` whose values are whole numbers."""
    return {key: int(value) for key, value in section.items() if value.isdecimal()}
