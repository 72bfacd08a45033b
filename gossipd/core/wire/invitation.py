"""The wire format of invitations: the secret in the pasted line, and the two streams that it encrypts.

The invitee sends a request to the inviter's gossip port, and gets one reply. Both look like memberlist's encrypted
streams, but use keys derived from the secret. Each also carries an ephemeral X25519 public key, and the cluster's keys
in the reply are encrypted a second time with the result of that key agreement. An attacker who records the streams and
obtains the line later therefore cannot read the cluster's keys.

The exchange is modelled on the NNpsk0 pattern of the Noise protocol framework, but does not use Noise's key schedule.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from hashlib import sha256

from gossipd.core.wire.ciphers import KEY_BYTES, KeyPair, derive_key
from gossipd.core.wire.codec import CLUSTER_MAX, NAME_MAX, pack, take_bytes, take_list, take_str, unpack_map
from gossipd.core.wire.reasons import BAD_FIELD, BAD_TYPE, DECRYPT_FAILED
from gossipd.core.wire.secure import KEY_SIZES, NONCE_SIZE, Keyring
from gossipd.errors import WireError

# The type bytes of the two messages, which are inside the encryption.
REQUEST = 0x49
RESPONSE = 0x4A

REQUEST_BYTES_MAX = 4096
"""The size limit of a whole request stream. Real ones have about 100 bytes."""
KEYS_MAX = 1024
"""The limit on cluster keys in a reply."""
SECRET_BYTES = 15
"""The length of an invitation's secret: 120 bits, which is exactly 24 characters in base 32."""

_SECRET_CHARS = 24
_CHECK_CHARS = 2
_ALPHABET = "0123456789abcdefghjkmnpqrstvwxyz"
"""Crockford's base 32, which omits letters that are easily misread."""
_LOOK_ALIKE = str.maketrans("ilo", "110", "-")
"""Maps those letters to the digits that they resemble, and removes hyphens."""
_INFO = b"gossipd invitation 1 "
"""The prefix of HKDF's info parameter, which binds all derived keys to version 1 of this protocol."""
_BOX_NONCE = bytes(NONCE_SIZE)
"""The nonce for the cluster's keys in a reply. A constant is safe only because its key never encrypts anything else."""

Entropy = Callable[[int], bytes]
"""A function that returns the given number of cryptographically secure random bytes."""


# The secret as text


def secret_text(secret: bytes) -> str:
    """Return `secret` as it appears in an invitation line: in base 32, followed by two check characters."""
    return _base32(secret, _SECRET_CHARS) + _base32(sha256(secret).digest()[:2], _CHECK_CHARS)


def read_secret(text: str) -> bytes:
    """Parse the output of `secret_text`, tolerating upper case, hyphens and look-alike letters.

    Raises ValueError with a message for the user if the text is incomplete or mistyped.
    """
    text = text.lower().translate(_LOOK_ALIKE)
    length = _SECRET_CHARS + _CHECK_CHARS
    if len(text) != length:
        raise ValueError(f"the invitation has {len(text)} characters after the /, not {length}: copy the whole line")
    number = 0
    for character in text[:_SECRET_CHARS]:
        # A character outside the alphabet counts as 0 here, and fails the comparison below.
        number = number << 5 | max(_ALPHABET.find(character), 0)
    secret = number.to_bytes(SECRET_BYTES, "big")
    if secret_text(secret) != text:
        raise ValueError("the invitation is mistyped: copy the line again")
    return secret


def _base32(data: bytes, length: int) -> str:
    """Return the lowest `5 * length` bits of `data` as `length` characters in base 32."""
    number = int.from_bytes(data, "big")
    return "".join(_ALPHABET[number >> 5 * place & 31] for place in reversed(range(length)))


# The two streams


@dataclass(slots=True)
class Request:
    """A decrypted request to use an invitation."""

    key: bytes  # the invitee's ephemeral public key, which also distinguishes invitees from each other
    name: str  # the invitee's node name
    cluster: str  # the cluster name that the invitee's settings require, or "" for any
    frame: bytes = field(repr=False)  # the encrypted stream, to which the reply is bound


@dataclass(slots=True)
class InvitationGrant:
    """The data that an invitee needs in order to join the cluster."""

    cluster: str  # the cluster's name, or "" if it has none
    inviter_name: str  # the name of the inviting node
    keys: list[bytes] = field(repr=False)  # the primary key first; empty if the cluster is not encrypted
    namesake: str = ""  # the HOST:PORT of the departed member that has the invitee's name, if there is one


class Invitee:
    """The joining side of the exchange, for the node `name` whose settings require `cluster` ("" for any).

    `request` is the stream to send. It may be sent repeatedly, and still counts as one use of the invitation.
    """

    def __init__(self, secret: bytes, name: str, cluster: str, entropy: Entropy) -> None:
        self._secret = secret
        self._pair = _new_pair(entropy)
        message = pack({"Key": self._pair.public, "Name": name, "Cluster": cluster})
        self.request = _seal(_ring(secret, b"request"), REQUEST, message, entropy)

    def read(self, frame: bytes) -> InvitationGrant | str:
        """Decrypt the inviter's reply, and return the grant or the text of a refusal.

        Raises WireError if the reply is malformed, or was not made with this invitation's secret.
        """
        response = unpack_map(_open(_ring(self._secret, b"reply"), RESPONSE, frame))
        if error := take_str(response, b"Error"):
            return error
        cipher = self._pair.shared_cipher(take_bytes(response, b"Key"), self._secret, _INFO + b"keys")
        box = cipher.decrypt(_BOX_NONCE, take_bytes(response, b"Box"), sha256(self.request).digest())
        if box is None:
            raise WireError(DECRYPT_FAILED, "the data was modified, or was encrypted for another recipient")
        fields = unpack_map(box, items_max=KEYS_MAX)
        keys = [item for item in take_list(fields, b"Keys") if isinstance(item, bytes) and len(item) in KEY_SIZES]
        if len(keys) != len(take_list(fields, b"Keys")):
            raise WireError(BAD_FIELD, "Keys")
        cluster = take_str(fields, b"Cluster", CLUSTER_MAX)
        if cluster and cluster.split() != [cluster]:  # whitespace in the name could forge lines in the snapshot
            raise WireError(BAD_FIELD, "Cluster")
        namesake = take_str(fields, b"Namesake", NAME_MAX)
        return InvitationGrant(cluster, take_str(fields, b"By", NAME_MAX), keys, namesake)


class Inviter:
    """The inviting side of the exchange, for one invitation.

    Its keys are derived only once, because any host can send any number of streams that have to be tried.
    """

    def __init__(self, secret: bytes, entropy: Entropy) -> None:
        self._secret = secret
        self._entropy = entropy
        self._request_keyring = _ring(secret, b"request")
        self._reply_keyring = _ring(secret, b"reply")

    def read(self, frame: bytes) -> Request:
        """Decrypt a request. Raises WireError if it is malformed, or was not made with this invitation's secret."""
        fields = unpack_map(_open(self._request_keyring, REQUEST, frame))
        name = take_str(fields, b"Name", NAME_MAX)
        if not name:
            raise WireError(BAD_FIELD, "Name")
        return Request(take_bytes(fields, b"Key"), name, take_str(fields, b"Cluster", CLUSTER_MAX), frame)

    def grant(self, request: Request, grant: InvitationGrant) -> bytes:
        """Return a reply with `grant` that only the sender of `request` can decrypt.

        Raises WireError if the public key in the request is unusable.
        """
        pair = _new_pair(self._entropy)
        cipher = pair.shared_cipher(request.key, self._secret, _INFO + b"keys")
        content = {"Cluster": grant.cluster, "By": grant.inviter_name, "Keys": grant.keys}
        if grant.namesake:
            content["Namesake"] = grant.namesake
        box = cipher.encrypt(_BOX_NONCE, pack(content), sha256(request.frame).digest())
        return self._seal_reply({"Key": pair.public, "Box": box})

    def refuse(self, error: str) -> bytes:
        """Return a reply that refuses a request, with `error` as the explanation for the invitee's user."""
        return self._seal_reply({"Error": error})

    def _seal_reply(self, fields: dict[str, object]) -> bytes:
        """Return the encrypted reply stream that contains `fields`."""
        return _seal(self._reply_keyring, RESPONSE, pack(fields), self._entropy)


def _new_pair(entropy: Entropy) -> KeyPair:
    return KeyPair(entropy(KEY_BYTES))


def _ring(secret: bytes, direction: bytes) -> Keyring:
    """Return a keyring with the key that `secret` yields for one direction: b"request" or b"reply"."""
    return Keyring([derive_key(secret, b"", _INFO + direction)])


def _seal(ring: Keyring, kind: int, message: bytes, entropy: Entropy) -> bytes:
    """Return an encrypted stream in memberlist's format that contains the type byte `kind` and `message`."""
    return ring.encrypt_stream(bytes([kind]) + message, b"", entropy(NONCE_SIZE))


def _open(ring: Keyring, kind: int, frame: bytes) -> bytes:
    """Decrypt a stream from `_seal`, and return its message. Raises WireError unless its type byte is `kind`."""
    plain = ring.decrypt(frame[5:], frame[:5])
    if plain[:1] != bytes([kind]):
        raise WireError(BAD_TYPE, "not the expected invitation message")
    return plain[1:]
