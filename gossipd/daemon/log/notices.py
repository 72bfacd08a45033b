"""Log lines that peers can cause: rejected input, notices of the core, internal errors. All have a rate limit."""

from __future__ import annotations

import logging

from gossipd.core.addresses import format_address
from gossipd.core.effects import DEBUG, Notice, Rejected
from gossipd.core.guard import place_of
from gossipd.core.wire.reasons import (
    CLOSED,
    DECRYPT_FAILED,
    KEY_REASONS,
    NO_KEY,
    OTHER_CLUSTER,
    PLAINTEXT_REFUSED,
    RESET,
    SERFS_WORDS,
    WRONG_LABEL,
)
from gossipd.daemon.log.member_events import fields
from gossipd.daemon.log.throttle import Throttle, suppressed_suffix

HINT_INTERVAL_S = 60.0  # between lines about one peer whose settings differ from ours
INTERNAL_ERROR_INTERVAL_S = 60.0  # between tracebacks from one place in the code
FOREIGN_S, HOSTS_MAX = 60.0, 64  # how long, and of how many, it is known that they have another key
_CLOSED = "perhaps a label mismatch: nodes with another label close without an error"
_HINTS = {
    OTHER_CLUSTER: "if they belong together, set the same network.cluster",
    WRONG_LABEL: "label mismatch: it has another label than this node, or one of us has none",
    # a version of encryption that does not exist is a message type
    f"{DECRYPT_FAILED}: encryption version": "not encrypted, while this node encrypts",
    DECRYPT_FAILED: "it has another encryption key than this node, or none",
    PLAINTEXT_REFUSED: "not encrypted, while this node encrypts",
    NO_KEY: "encrypted, while this node has no key",
    RESET: _CLOSED,
    CLOSED: _CLOSED,
}

log = logging.getLogger("gossipd.node")


def hint(failure: str) -> str:
    """The setting that probably differs between us and a peer, for a `WireError` or a failed exchange, also in Serf's
    words; "" for none."""
    return next(
        (text for start, text in _HINTS.items() if failure.startswith((start, SERFS_WORDS.get(start, start)))), ""
    )


class NodeLog:
    def __init__(self) -> None:
        self._rejections, self._mismatches = Throttle(), Throttle(HINT_INTERVAL_S)
        self._notices, self._errors = Throttle(), Throttle(INTERNAL_ERROR_INTERVAL_S)
        self._foreign: dict[str, tuple[float, float, bool]] = {}  # by host: first and last such message, dialled

    def key_mismatches(self, now: float) -> dict[str, tuple[float, bool]]:
        """By address, since when a host has another key, and whether we have dialled it."""
        self._foreign = {host: seen for host, seen in self._foreign.items() if now < seen[1] + FOREIGN_S}
        return {host: (first, dialled) for host, (first, _, dialled) in self._foreign.items()}

    def joined(self, host: str) -> None:
        """This host has a member: whatever its key was, it is ours now."""
        self._foreign.pop(host, None)

    def note_key_mismatch(self, host: str, reason: str, now: float, dialled: bool = False) -> None:
        """A message of this host was rejected, or it rejected ours after we had `dialled` it."""
        if reason.removeprefix("remote error: ").startswith(KEY_REASONS) and (
            host in self._foreign or len(self._foreign) < HOSTS_MAX
        ):
            first, _, before = self._foreign.get(host, (now, now, False))
            self._foreign[host] = first, now, dialled or before

    def rejected(self, rejected: Rejected, now: float) -> None:
        """At most one line a second for each reason, and one a minute for a host whose settings differ from ours."""
        reason, detail, source = rejected.reason, rejected.detail, rejected.source
        cause = hint(f"{reason}: {detail}")
        self.note_key_mismatch(source[0], reason, now)
        peer = f"{cause} {source[0]}"
        if cause and not self._mismatches.is_due(peer, now):
            self._mismatches.admit(peer, now)
            return
        held = self._rejections.admit(reason, now)
        if held is not None:
            if cause:
                held += self._mismatches.admit(peer, now) or 0
            log.warning(
                "rejected input reason=%r source=%s%s%s%s",
                reason,
                format_address(source),
                f" detail={detail!r}" if detail not in ("", reason) else "",
                f" hint={cause!r}" if cause else "",
                suppressed_suffix(held),
            )

    def notice(self, notice: Notice, now: float) -> None:
        level, text = notice.level, notice.text
        held = self._notices.admit(notice.kind or text, now) if level > DEBUG else 0
        if held is not None:
            log.log(
                level, "%s%s", text, suppressed_suffix(held), extra=fields([notice.member] if notice.member else [])
            )

    def internal_error(self, error: Exception, now: float) -> None:
        place = place_of(error)
        held = self._errors.admit(place, now)
        if held is not None:
            log.error(
                "internal error, input dropped place=%s error=%s%s",
                place,
                type(error).__name__,
                suppressed_suffix(held),
                exc_info=error,
            )
