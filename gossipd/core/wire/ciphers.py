"""AES-GCM, X25519 and HKDF. This is the only module that imports the `cryptography` package.

That import takes 30 ms, and a cluster without a key never needs it. It therefore happens when a key is first used. This
module itself is loaded at the start, because an upgrade or a rollback may remove it under a running daemon.
`aad` is GCM's additional authenticated data.
"""

from __future__ import annotations

from gossipd.core.wire.reasons import BAD_FIELD
from gossipd.errors import WireError

KEY_BYTES = 32  # the size of X25519 keys, and of derived keys
_BASE_POINT = (9).to_bytes(KEY_BYTES, "little")


class Cipher:
    """AES-GCM with one key."""

    def __init__(self, key: bytes) -> None:
        from cryptography.exceptions import InvalidTag
        from cryptography.hazmat.primitives.ciphers.aead import AESGCM

        self._aes = AESGCM(key)
        self._failures = (InvalidTag, ValueError)  # Some versions raise ValueError if the input is shorter than a tag.
        self.encrypt = self._aes.encrypt  # takes (nonce, plain, aad)

    def decrypt(self, nonce: bytes, sealed: bytes, aad: bytes) -> bytes | None:
        """Return the plaintext, or None if this key does not authenticate `sealed`."""
        try:
            return self._aes.decrypt(nonce, sealed, aad)
        except self._failures:
            return None


class KeyPair:
    """An X25519 key pair for one key agreement, made from KEY_BYTES random bytes. `public` is the raw public key."""

    def __init__(self, private: bytes) -> None:
        from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

        self._private = X25519PrivateKey.from_private_bytes(private)
        # This is the definition in RFC 7748 §6.1. cryptography 38 (Debian 12) has no `public_bytes_raw`.
        self.public = self.agree(_BASE_POINT)

    def agree(self, public: bytes) -> bytes:
        """Return the secret shared with the owner of the key `public`. Raises WireError if that key is unusable."""
        from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PublicKey

        try:
            return self._private.exchange(X25519PublicKey.from_public_bytes(public))
        except ValueError:
            raise WireError(BAD_FIELD, "invalid public key") from None

    def shared_cipher(self, public: bytes, secret: bytes, info: bytes) -> Cipher:
        """Return a cipher whose key depends on `secret` and on the agreement with `public`. Raises WireError."""
        return Cipher(derive_key(secret, self.agree(public), info))


def derive_key(secret: bytes, salt: bytes, info: bytes) -> bytes:
    """Derive a key from `secret` by HKDF with SHA-256."""
    from cryptography.hazmat.primitives.hashes import SHA256
    from cryptography.hazmat.primitives.kdf.hkdf import HKDF

    return HKDF(SHA256(), KEY_BYTES, salt, info).derive(secret)
