"""Creates and ends silences on all members, and finds out which members have the change.

The record travels in Serf's ping query, under the extra key "Silence". A node that has stored it responds. Serf's
agents only acknowledge the ping and pass it on. Every push/pull has all records, which is how the members that are down
or new receive them. A member may also arrive through a node that lacks them, or return from a partition without any
push/pull, so a few of the nodes that see it join start one with it.
"""

from __future__ import annotations

from dataclasses import replace

from gossipd.base.text import format_duration, to_bytes
from gossipd.core.commands import AddSilence, EndSilence, QueryAnswer, QueryOutcome, SilenceOutcome, StartQuery
from gossipd.core.effects import INFO, Effect, Notice, Reply
from gossipd.core.serf.members.roster import Roster
from gossipd.core.serf.messages import PING
from gossipd.core.serf.queries.answers import ReceivedQuery
from gossipd.core.serf.queries.sender import Queries
from gossipd.core.serf.shared import Component, SharedState
from gossipd.core.serf.silences.codec import CHECK_BYTES_MAX, ID_DIGITS, decode_silence, encode_silence
from gossipd.core.serf.silences.table import Silences
from gossipd.core.swim.table import Member, Status
from gossipd.core.timers import TokenBucket
from gossipd.core.wire.codec import NAME_MAX
from gossipd.errors import CommandError
from gossipd.model.health.checks import silence_alias
from gossipd.model.health.silences import (
    ACTIVE_MAX,
    AUTHOR_BYTES_MAX,
    LENGTH_MAX_S,
    LENGTH_MIN_S,
    REASON_BYTES_MAX,
    Silence,
    paused_job,
)
from gossipd.model.services.tags import NAME_LENGTH_MAX

STORED = b"\x01"
PAUSED = b"\x02"
"""The responses of a node that has the record. Version 0.6 accepts only the second one for the pause of a job."""
SYNCS_PER_JOIN = 4
"""How many nodes, on average, start a push/pull with a member that joins during a silence."""
SYNCS_PER_S = 1.0
SYNCS_AT_ONCE = 8
"""One node's rate limit for those. The periodic push/pulls make up for what it omits."""


class Silencer(Component):
    """Runs the commands `AddSilence` and `EndSilence`, and responds to the requests of all nodes."""

    def __init__(self, shared: SharedState, silences: Silences, roster: Roster, queries: Queries) -> None:
        super().__init__(shared)
        self._silences = silences
        self._roster = roster
        self._queries = queries
        self._syncs = TokenBucket(SYNCS_PER_S, SYNCS_AT_ONCE)
        self._own_ids: list[str] = []  # The silences that this process has created.

    def add(self, command: AddSilence, id: int, now: float, out: list[Effect]) -> None:
        """Create a silence. Raises CommandError."""
        _validate(command)
        if len(self._silences.active(now)) >= ACTIVE_MAX:
            raise CommandError(f"at most {ACTIVE_MAX} silences can be in effect; end one first")
        silence = Silence(
            member=command.member,
            service=silence_alias(command.check) if command.check else command.service,
            id=self._rng.randbytes(ID_DIGITS // 2).hex(),
            reason=command.reason,
            author=to_bytes(command.author)[:AUTHOR_BYTES_MAX].decode(errors="ignore"),
            since=now,
            length_s=command.length_s,
            check=command.check,
        )
        self._send(silence, id, now, out)
        self._own_ids = [*filter(self._silences.get, self._own_ids), silence.id]

    def end(self, command: EndSilence, id: int, now: float, out: list[Effect]) -> None:
        """End a silence. Raises CommandError."""
        silence = self._silences.get(command.silence_id)
        if silence is None:
            raise CommandError(f"no silence has the ID {command.silence_id!r}")
        if paused_job(silence.check):  # A member that is away must learn which due times it has covered.
            silence = replace(silence, length_s=min(silence.length_s, now - silence.since))
        self._send(replace(silence, is_ended=True), id, now, out)

    def on_join(self, member: Member, now: float, out: list[Effect]) -> None:
        """Start a push/pull with a member that may lack a silence or its end, if this node is chosen for that."""
        if not self._silences.has_unexpired(now) or self._roster.leaving:
            return
        is_chosen = self._rng.random() * (self._memberlist.up_count() - 1) < SYNCS_PER_JOIN
        if is_chosen and self._syncs.take(now):
            self._memberlist.push_pulls.start(member.address, False, lambda failure, now, out: None, now, out)

    def discard(self, *, keep_own: bool) -> None:
        """Drop the silences from before this node entered a cluster (see key_adoption.py)."""
        self._silences.keep_only(self._own_ids if keep_own else ())

    def _send(self, silence: Silence, id: int, now: float, out: list[Effect]) -> None:
        """Send a record to all members, including this node, and reply when they have answered."""
        confirmed: dict[str, None] = {}

        def on_response(answer: QueryAnswer, now: float, out: list[Effect]) -> None:
            if answer.payload in (STORED, PAUSED):
                confirmed[answer.source] = None

        def on_end(outcome: QueryOutcome, now: float, out: list[Effect]) -> None:
            unsupported = set(outcome.acked).difference(confirmed)
            failed = set(self._roster.departures.failed).difference(confirmed, unsupported)
            # Just after a start, the members in the snapshot may well be up, but they are no recipients yet.
            restored = self._roster.departures.restored_members()
            unlisted = [member.name for member in restored if member.status is not Status.LEFT]
            expected = {*outcome.answered, *(outcome.silent or ()), *unlisted}
            unconfirmed = expected.difference(confirmed, unsupported, failed)
            result = SilenceOutcome(
                silence, sorted(confirmed), sorted(unconfirmed), sorted(unsupported), sorted(failed)
            )
            out.append(Reply(id, result))

        request = StartQuery(PING, ack=True, early=True)
        self._queries.send(request, on_response, on_end, now, out, silence=encode_silence(silence, now))

    def on_request(self, received: ReceivedQuery, now: float, out: list[Effect]) -> None:
        """Store the record in a query, and respond. Raises WireError."""
        silence = decode_silence(received.query.silence, now)
        self._silences.merge(silence, now)
        subject = f"check={silence.check!r}" if silence.check else f"service={silence.service!r}"
        text = (
            f"silence {'ended' if silence.is_ended else 'added'} id={silence.id} member={silence.member!r} "
            f"{subject} length_s={silence.length_s:.0f} author={silence.author!r} "
            f"reason={silence.reason!r} from={received.query.source_node!r}"
        )
        out.append(Notice(INFO, text))
        response = _confirmation(silence) if self._silences.get(silence.id) else b""
        self._queries.responder.respond_internal(received, response, now, out)


def _confirmation(silence: Silence) -> bytes:
    return PAUSED if paused_job(silence.check) else STORED


def _validate(command: AddSilence) -> None:
    """Raise CommandError unless all members would accept this silence."""
    if command.check and (command.service or command.everything):
        raise CommandError("a silence for a check cannot also be for a service or for everything")
    if command.everything == bool(command.member or command.service or command.check):
        raise CommandError("a silence is either for everything, or for a member, a service or both")
    if not LENGTH_MIN_S <= command.length_s <= LENGTH_MAX_S:
        raise CommandError(f"a silence must last from {LENGTH_MIN_S:g}s to {format_duration(LENGTH_MAX_S)}")
    if not command.reason.strip():
        raise CommandError("a silence needs a reason")
    for what, text, bytes_max in (
        ("the reason", command.reason, REASON_BYTES_MAX),
        ("the member's name", command.member, NAME_MAX),
        ("the service's name", command.service, NAME_LENGTH_MAX),
        ("the check's name", command.check, CHECK_BYTES_MAX),
    ):
        if len(to_bytes(text)) > bytes_max:
            raise CommandError(f"{what} is longer than {bytes_max} bytes")
