"""AES-GCM, X25519 and HKDF. This is the only module that imports the `cryptography` package.

That import takes 30 ms, and a cluster without a key never needs it. Other modules therefore import this one only when
they first use a key. `aad` is GCM's additional authenticated data.
"""

from __future__ import annotations

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from gossipd.core.wire.reasons import BAD_FIELD
from gossipd.errors import WireError

KEY_BYTES = 32  # the size of X25519 keys, and of derived keys
_BASE_POINT = (9).to_bytes(KEY_BYTES, "little")


class Cipher:
    """AES-GCM with one key."""

    def __init__(self, key: bytes) -> None:
        self._aes = AESGCM(key)
        self.encrypt = self._aes.encrypt  # takes (nonce, plain, aad)

    def decrypt(self, nonce: bytes, sealed: bytes, aad: bytes) -> bytes | None:
        """Return the plaintext, or None if this key does not authenticate `sealed`."""
        try:
            return self._aes.decrypt(nonce, sealed, aad)
        except (InvalidTag, ValueError):  # some versions raise ValueError if the input is shorter than a tag
            return None


class KeyPair:
    """An X25519 key pair for one key agreement, made from KEY_BYTES random bytes. `public` is the raw public key."""

    def __init__(self, private: bytes) -> None:
        self._private = X25519PrivateKey.from_private_bytes(private)
        # This is the definition in RFC 7748 §6.1. cryptography 38 (Debian 12) has no `public_bytes_raw`.
        self.public = self.agree(_BASE_POINT)

    def agree(self, public: bytes) -> bytes:
        """Return the secret shared with the owner of the key `public`. Raises WireError if that key is unusable."""
        try:
            return self._private.exchange(X25519PublicKey.from_public_bytes(public))
        except ValueError:
            raise WireError(BAD_FIELD, "invalid public key") from None

    def shared_cipher(self, public: bytes, secret: bytes, info: bytes) -> Cipher:
        """Return a cipher whose key depends on `secret` and on the agreement with `public`. Raises WireError."""
        return Cipher(derive_key(secret, self.agree(public), info))


def derive_key(secret: bytes, salt: bytes, info: bytes) -> bytes:
    """Derive a key from `secret` by HKDF with SHA-256."""
    return HKDF(SHA256(), KEY_BYTES, salt, info).derive(secret)
