"""The reasons for rejecting a peer's input: the values of `WireError.reason` in this package.

The strings are also counter names and metric labels, so they must not change.
"""

from __future__ import annotations

GARBAGE = "garbage"  # the input is not MessagePack, or does not have the structure of the message
TRUNCATED = "truncated"  # the input ends before the message does
BAD_TYPE = "bad type"  # the message type is unknown, or is not allowed in this place
BAD_FIELD = "bad field"  # a value has the wrong type, is out of range or is too long
BAD_CRC = "bad crc"  # the checksum of a packet does not match
BAD_LZW = "bad lzw"  # compressed data is invalid
BAD_ALGORITHM = "bad compression algorithm"  # the compression is not LZW
WRONG_LABEL = "wrong label"  # the peer's label differs from ours, or only one side has a label
DECRYPT_FAILED = "decrypt failed"  # none of our keys decrypts the input
PLAINTEXT_REFUSED = "plaintext refused"  # we have a key, but the peer did not encrypt
OTHER_CLUSTER = "another cluster"  # the peer's cluster has a different name, or none
UNTRUSTED = "untrusted host"  # we have no key, and the peer is a stranger (daemon/net/trusted_hosts.py)
NO_KEY = "no key"  # the peer encrypted, but we have no key
TOO_LARGE = "too large"  # the input exceeds a limit on bytes, parts or entries
TOO_DEEP = "too deep"  # layers or containers are nested too deeply
CLOSED = "closed"  # a stream ended before its first byte
RESET = "closed by a reset"  # a stream ended with a network error, at any point

UNKNOWN_VERSION = "encryption version"
"""A DECRYPT_FAILED has this detail, followed by the number, if the first byte is not a known version."""

KEY_REASONS = (DECRYPT_FAILED, PLAINTEXT_REFUSED, NO_KEY)
"""The reasons which mean that the peer's encryption key does not match ours, or that only one side has a key."""

SERF_ERROR_TEXTS = {
    NO_KEY: "Remote state is encrypted and encryption is not configured",
    PLAINTEXT_REFUSED: "Encryption is configured but remote state is not encrypted",
    DECRYPT_FAILED: "No installed keys could decrypt the message",
    RESET: "read: connection reset by peer",
    CLOSED: "EOF",
}
"""The error text that Serf's agent gives its clients when a join fails for each reason. Some scripts match it."""
