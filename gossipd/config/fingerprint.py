"""Fingerprints, which identify an encryption key in output and logs without revealing it."""

from __future__ import annotations

from binascii import a2b_base64

FINGERPRINT_DIGITS = 16
"""The length of a fingerprint in hexadecimal digits."""
INVALID_KEY = "invalid"
"""Shown in place of the fingerprint of a key that cannot be decoded."""


def fingerprint(key: bytes) -> str:
    """Return the first `FINGERPRINT_DIGITS` hexadecimal digits of the key's SHA-256 hash."""
    from hashlib import sha256  # imported here so that gossipctl commands that show no fingerprint start faster

    return sha256(key).hexdigest()[:FINGERPRINT_DIGITS]


def fingerprint_of_text(key: str) -> str:
    """Return the fingerprint of a base64 key, or `INVALID_KEY` if it cannot be decoded.

    The text may come from another node, so it is not assumed to be valid.
    """
    try:
        return fingerprint(a2b_base64(key))
    except ValueError:
        return INVALID_KEY
