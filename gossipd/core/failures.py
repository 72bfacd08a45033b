"""The ways in which a TCP exchange or a join can fail.

Code branches on `ExchangeFailure.kind` and `ExchangeFailure.reason`. Text is produced only for display: `str(failure)`
for the log, and `JoinFailure.serf_text` for RPC clients, some of which parse Serf's sentences.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum

from gossipd.core.addresses import Address, format_address
from gossipd.core.wire.reasons import (
    CLOSED,
    KEY_REASONS,
    OTHER_CLUSTER,
    RESET,
    SERF_ERROR_TEXTS,
    TRUNCATED,
    UNTRUSTED,
    WRONG_LABEL,
)
from gossipd.errors import WireError

PEER_TEXT_MAX = 200  # An error message from a peer is cut to this many characters.

_MISMATCH_REASONS = (*KEY_REASONS, OTHER_CLUSTER, UNTRUSTED, WRONG_LABEL, RESET, CLOSED)
_HOST_UNREACHABLE = ("no route to host", "host is unreachable")  # The texts of glibc and musl for EHOSTUNREACH.


class FailureKind(Enum):
    """The step at which an exchange failed."""

    REFUSED = "refused"
    """No process listens on the port."""
    CONNECT_TIMEOUT = "timeout"
    """The connection was not established before the deadline."""
    CONNECT_ERROR = "connect"
    """The connection failed with another error of the operating system, which is in `detail`."""
    READ_TIMEOUT = "no response"
    """The connection was established, but no reply arrived before the deadline."""
    BAD_REPLY = "bad reply"
    """This node rejected the reply, or the peer closed the connection without one. `reason` says which."""
    REMOTE_ERROR = "remote error"
    """The peer rejected the request. Its message is in `detail`."""
    NO_ACK = "no ack"
    """The peer did not acknowledge the ping that precedes a join."""
    ONLY_THIS_NODE = "only this node"
    """The address of a join leads back to this node, for example through NAT."""
    OTHER = "other"
    """The failure has no special handling. `detail` describes it."""


@dataclass(frozen=True, slots=True)
class ExchangeFailure:
    """The reason why an exchange with a peer produced no usable reply."""

    kind: FailureKind
    detail: str = ""
    reason: str = ""  # A constant of wire/reasons.py, for BAD_REPLY and for a REMOTE_ERROR that names one.

    @classmethod
    def bad_reply(cls, error: WireError) -> ExchangeFailure:
        """Return the failure for a reply that this node rejected with `error`."""
        return cls(FailureKind.BAD_REPLY, error.detail, error.reason)

    @classmethod
    def remote_error(cls, message: str) -> ExchangeFailure:
        """Return the failure for a peer's `Err` message. gossipd begins such a message with its reason."""
        return cls(FailureKind.REMOTE_ERROR, message[:PEER_TEXT_MAX], _leading_reason(message))

    @classmethod
    def other(cls, detail: str) -> ExchangeFailure:
        """Return a failure that is only displayed."""
        return cls(FailureKind.OTHER, detail)

    @classmethod
    def parse(cls, text: str) -> ExchangeFailure:
        """Convert a failure that a program passed to `Node.exchange_done` as a string."""
        for kind in (FailureKind.REFUSED, FailureKind.CONNECT_TIMEOUT, FailureKind.READ_TIMEOUT):
            if text == kind.value:
                return cls(kind)
        prefix, _, detail = text.partition(": ")
        if prefix == FailureKind.CONNECT_ERROR.value and detail:
            return cls(FailureKind.CONNECT_ERROR, detail)
        if reason := _leading_reason(text):
            return cls(FailureKind.BAD_REPLY, text.removeprefix(reason).removeprefix(": "), reason)
        return cls.other(text)

    @property
    def is_key_mismatch(self) -> bool:
        """True if the two nodes have different encryption keys, or only one of them has a key."""
        return self.reason in KEY_REASONS

    @property
    def is_cut(self) -> bool:
        """True if the connection was established, but stalled or ended before the whole reply had arrived."""
        return self.kind is FailureKind.READ_TIMEOUT or self.reason in (RESET, CLOSED, TRUNCATED)

    @property
    def is_silence(self) -> bool:
        """True if the peer's machine did not respond to the connection at all, or not even to ARP."""
        if self.kind is FailureKind.CONNECT_ERROR:
            return self.detail in _HOST_UNREACHABLE
        return self.kind is FailureKind.CONNECT_TIMEOUT

    def __str__(self) -> str:
        if self.kind is FailureKind.OTHER:
            return self.detail
        summary = self.reason if self.kind is FailureKind.BAD_REPLY else self.kind.value
        return f"{summary}: {self.detail}" if self.detail else summary


@dataclass(frozen=True, slots=True)
class JoinFailure:
    """One address of a join that could not be contacted."""

    address: Address
    cause: ExchangeFailure

    @property
    def serf_text(self) -> str:
        """The sentence that Serf's agent sends to its clients for this failure."""
        cause = self.cause
        dial = f"dial tcp {format_address(self.address)}"
        match cause.kind:
            case FailureKind.ONLY_THIS_NODE:  # Serf does not count this as a failure.
                return "the address leads back to this node"
            case FailureKind.REFUSED:
                text = f"{dial}: connect: connection refused"
            case FailureKind.CONNECT_TIMEOUT:
                text = f"{dial}: i/o timeout"
            case FailureKind.CONNECT_ERROR:
                text = f"{dial}: connect: {cause.detail}"
            case FailureKind.READ_TIMEOUT:
                text = "read: i/o timeout"
            case FailureKind.NO_ACK:
                text = "no response"
            case FailureKind.BAD_REPLY if cause.reason in SERF_ERROR_TEXTS:
                text = SERF_ERROR_TEXTS[cause.reason]
            case _:
                text = str(cause)
        return f"Failed to join {self.address[0]}: {text}"


def serf_error_list(errors: Sequence[str]) -> str:
    """Combine several errors into one text, in Serf's format."""
    heading = "1 error occurred:" if len(errors) == 1 else f"{len(errors)} errors occurred:"
    return heading + "".join(f"\n\t* {error}" for error in errors) + "\n\n"


def _leading_reason(text: str) -> str:
    """Return the reason that `text` begins with if it indicates mismatched settings, otherwise ""."""
    return next((reason for reason in _MISMATCH_REASONS if text.startswith(reason)), "")
