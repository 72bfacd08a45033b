"""Commands about membership: join, leave and tags of this node, force-leave of others."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Mapping

from gossipd.core.commands import ForceLeave, Join, Leave, SetTags
from gossipd.core.effects import WARNING, Effect, Notice, Reply
from gossipd.core.failures import JoinFailure, serf_error_list
from gossipd.core.serf.change_queue import ChangeQueue, Save
from gossipd.core.serf.config import SerfConfig
from gossipd.core.serf.lamport import LamportClock
from gossipd.core.serf.messages import LeaveIntent, encode_leave
from gossipd.core.serf.queues import Queues
from gossipd.core.serf.roster import ALIVE, Roster
from gossipd.core.serf.tags import encode_tags
from gossipd.core.serf.user_events import JoinEventBuffer
from gossipd.core.swim.broadcasts import Done
from gossipd.core.swim.memberlist import Memberlist
from gossipd.core.swim.push_pull import JoinDone
from gossipd.core.timers import TimerQueue
from gossipd.errors import CommandError


def still_alive(name: str) -> str:
    """Why a member is not pruned."""
    return f"{name!r} is alive: stop it first"


JOIN_DELAY_S = 0.25
"""Before a join intent is broadcast. It is not urgent: the membership layer announces the new member."""

TAGS_NOT_SENT = "timeout waiting for update broadcast"
"""Serf's text. Also for a node that is leaving, which announces no new tags."""

FAILURES_SHOWN = 5
"""In the log, for a join that succeeded with other addresses."""

SaveTags = Save[Mapping[str, str]]
OnSent = Callable[[bool, float, list[Effect]], None]
"""(was it sent in full, now, out)"""


class LocalNode:
    def __init__(
        self,
        config: SerfConfig,
        lower: Memberlist,
        roster: Roster,
        clock: LamportClock,
        queues: Queues,
        save_tags: SaveTags,
        timers: TimerQueue[Hashable],
        hold: JoinEventBuffer,
        flush: Callable[[list[Effect]], None],
    ) -> None:
        """`flush` delivers the events that the coalescers hold."""
        self._hold, self._flush = hold, flush
        self._config, self._memberlist, self._roster, self._clock = config, lower, roster, clock
        self._queues, self._timers = queues, timers
        self._tag_changes = ChangeQueue("tags", save_tags)
        self.leave_sent: Done  # ends the present wait of a leave
        self.left = False  # after `Roster.leaving`
        self.ignoring_old = 0  # joins in progress without replay of older user events
        self._leave_id = 0  # of the command
        self.tags: Mapping[str, str] = dict(config.tags)
        self.meta = encode_tags(config.tags, config.protocol)

    # join

    def join(self, command: Join, id: int, now: float, out: list[Effect]) -> None:
        def done(reached: int, failures: list[JoinFailure], now: float, out: list[Effect]) -> None:
            if reached:
                out.append(Reply(id, reached))
            else:
                out.append(Reply(id, 0, serf_error_list([failure.serf_text for failure in failures]), failures))

        self.connect(command, done, now, out)

    def connect(self, command: Join, then: JoinDone, now: float, out: list[Effect]) -> None:
        """Raises CommandError."""
        if self._roster.leaving:
            raise CommandError("Serf can't Join after Leave or Shutdown", "this node is leaving or has left")

        def done(reached: int, failures: list[JoinFailure], now: float, out: list[Effect]) -> None:
            if not command.replay:
                self.ignoring_old -= 1
                if not self.ignoring_old:
                    self._hold.release(now, out)
            if reached and command.intent and not self._roster.leaving:
                self._roster.announce_alive(now, JOIN_DELAY_S)
            if reached and failures:
                shown = "; ".join(failure.serf_text for failure in failures[:FAILURES_SHOWN])
                out.append(Notice(WARNING, f"joined, but some addresses failed count={len(failures)} error={shown!r}"))
            then(reached, failures, now, out)

        join = self._memberlist.ping_and_join if command.ping else self._memberlist.join
        join(command.addresses, done, now, out)
        if not command.replay:
            self.ignoring_old += 1  # not if `join` raises: `done` is never called then
            if self.ignoring_old and not self._roster.anyone_else_alive():
                self._hold.start(now)

    def announce_leave(self, now: float) -> None:
        """Broadcast a leave intent that `Roster.announce_alive` takes back soon (move.py)."""
        local, ltime = self._memberlist.config.name, self._clock.increment()
        self._roster.join_intent(local, self._clock.time, now)  # so that we do not refute it ourselves
        self._queues.send(self._clock, encode_leave(LeaveIntent(ltime, local)), now)

    # leave: broadcast the leave intent, then the leave message, then respond to probes for a while

    def leave(self, command: Leave, id: int, now: float, out: list[Effect]) -> None:
        if self.left:
            out.append(Reply(id))
            return
        if self._roster.leaving:
            raise CommandError("Leave already in progress")
        self._roster.leaving, self._leave_id = True, id
        message, others = self._apply_leave(
            LeaveIntent(0, self._memberlist.config.name, returns=command.returns), now, out
        )
        if others:
            self.leave_sent = self._wait(self._send_leave, now)
            self._queues.send(self._clock, message, now, self.leave_sent)
        else:
            self._send_leave(True, now, out)

    def _send_leave(self, sent: bool, now: float, out: list[Effect]) -> None:
        if not sent:
            out.append(Notice(WARNING, "timed out broadcasting the leave intent"))
        self.leave_sent = self._wait(self._linger, now)
        self._memberlist.leave(self.leave_sent, now, out)

    def _linger(self, sent: bool, now: float, out: list[Effect]) -> None:
        if not sent:
            out.append(Notice(WARNING, "timed out broadcasting the leave message"))
        self._timers.set(self._departed, now + self._config.leave_propagate_delay_s)

    def _departed(self, now: float, out: list[Effect]) -> None:
        self._flush(out)
        self.left = True
        out.append(Reply(self._leave_id))

    # force-leave

    def force_leave(self, command: ForceLeave, id: int, now: float, out: list[Effect]) -> None:
        """Raises CommandError for a prune of a living member: Serf's agents would not list it again."""
        member = self._roster.table.get(command.name)
        if command.prune and member is not None and member.status is ALIVE:
            raise CommandError(still_alive(command.name))
        message, others = self._apply_leave(LeaveIntent(0, command.name, command.prune), now, out)
        if not others:
            out.append(Reply(id))
            return

        def over(sent: bool, now: float, out: list[Effect]) -> None:
            out.append(Reply(id, error="" if sent else "timed out broadcasting node removal"))

        self._queues.send(self._clock, message, now, self._wait(over, now))

    def end(self, name: str, now: float, out: list[Effect], prune: bool = True) -> bytes:
        """Prune a member here and on all other nodes, or let it leave. Returns the encoded intent."""
        message, _ = self._apply_leave(LeaveIntent(0, name, prune), now, out)
        self._queues.send(self._clock, message, now)
        return message

    def _apply_leave(self, intent: LeaveIntent, now: float, out: list[Effect]) -> tuple[bytes, bool]:
        """Apply a leave intent here, with a new time. Returns it encoded, and whether there are other members to send
        it to.

        That is checked before applying it: it may be about the only other member.
        """
        others = self._roster.anyone_else_alive()
        intent.ltime = self._clock.increment()
        self._roster.leave_intent(intent.node, intent.ltime, intent.prune, now, out)
        return encode_leave(intent), others

    # tags

    def set_tags(self, command: SetTags, id: int, now: float, out: list[Effect]) -> None:
        """The old tags stay if the new ones are too long or cannot be saved, or if this node leaves. Raises
        CommandError if that is known at once."""

        def over(failure: str, now: float, out: list[Effect]) -> None:
            if not failure and self._roster.leaving:
                failure = TAGS_NOT_SENT  # it began to leave while they were saved
            if failure:
                out.append(Reply(id, error=failure))
            else:
                self._announce_tags(command, id, now, out)

        self._tag_changes.change(lambda: self._tags_after(command), over, now, out)

    def _tags_after(self, command: SetTags) -> Mapping[str, str]:
        """The tags after this command. Raises CommandError if they are not allowed."""
        if self._roster.leaving:
            raise CommandError(TAGS_NOT_SENT, "this node is leaving or has left")
        tags = {key: value for key, value in self.tags.items() if key not in command.deleted} | command.tags
        encode_tags(tags, self._config.protocol)
        return tags

    def _announce_tags(self, command: SetTags, id: int, now: float, out: list[Effect]) -> None:
        before = self.meta
        self.tags = self._tags_after(command)
        self.meta = encode_tags(self.tags, self._config.protocol)
        if self.meta == before:
            out.append(Reply(id))
            return

        def over(sent: bool, now: float, out: list[Effect]) -> None:
            out.append(Reply(id, error="" if sent else TAGS_NOT_SENT, applied=True))

        self._memberlist.update_meta(self._wait(over, now), now, out)

    def _wait(self, then: OnSent, now: float) -> Done:
        """`then` runs once: when the returned function was called, or after the broadcast timeout.

        A queue reports the last transmission while it fills a packet, where no effect may be added, so `then` runs from
        a timer, immediately.
        """

        def done(at: float) -> None:
            if (then, False) in self._timers:
                self._timers.cancel((then, False))
                self._timers.set((then, True), at)

        self._timers.set((then, False), now + self._config.broadcast_timeout_s)
        return done
