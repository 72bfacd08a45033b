"""Reasons for rejecting what a peer sent: the values of `WireError.reason` in this package."""

from __future__ import annotations

GARBAGE = "garbage"  # not MessagePack, or not in the shape the message has
TRUNCATED = "truncated"  # ends before the message does
BAD_TYPE = "bad type"  # an unknown message type, or one that is not allowed here
BAD_FIELD = "bad field"  # a value of the wrong type, out of range or too long
BAD_CRC = "bad crc"
BAD_LZW = "bad lzw"
BAD_ALGORITHM = "bad compression algorithm"
WRONG_LABEL = "wrong label"
DECRYPT_FAILED = "decrypt failed"
PLAINTEXT_REFUSED = "plaintext refused"  # we have a key, the peer did not use one
OTHER_CLUSTER = "another cluster"  # the peer's cluster has another name than ours, or none
NO_KEY = "no key"  # the peer used a key, we have none
TOO_LARGE = "too large"  # one of the caps on bytes, parts or entries
TOO_DEEP = "too deep"  # layers within layers
CLOSED = "closed"  # a stream that ended before its first byte
RESET = "closed by a reset"  # ... or at any time, with an error of the network

KEY_REASONS = (DECRYPT_FAILED, PLAINTEXT_REFUSED, NO_KEY)
"""The peer has another encryption key than we, or one of us has none."""

SERFS_WORDS = {
    NO_KEY: "Remote state is encrypted and encryption is not configured",
    PLAINTEXT_REFUSED: "Encryption is configured but remote state is not encrypted",
    DECRYPT_FAILED: "No installed keys could decrypt the message",
    RESET: "read: connection reset by peer",
    CLOSED: "EOF",
}
"""What Serf's agent responds to clients if a join fails for this reason: some scripts look for it."""
