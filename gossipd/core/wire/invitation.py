"""Invitations: the secret in a pasted line, and the request and the response that it encrypts.

Both are encrypted streams like memberlist's own, on the gossip port. The keys of the cluster are encrypted once more,
by a key agreement of the moment: who has recorded the streams and finds the line later cannot read them. This is the
pattern NNpsk0 of the Noise protocol framework.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

from gossipd.core.wire.codec import CLUSTER_MAX, NAME_MAX, pack, take_bytes, take_list, take_str, unpack_map
from gossipd.core.wire.messages import ENCRYPT
from gossipd.core.wire.reasons import BAD_FIELD, BAD_TYPE
from gossipd.core.wire.secure import KEY_SIZES, NONCE_SIZE, OVERHEAD, KeyPair, Keyring, derive_key, open_once, seal_once
from gossipd.errors import WireError

REQUEST, RESPONSE = 0x49, 0x4A  # type bytes, inside the encryption
REQUEST_BYTES_MAX = 4096  # of the whole stream; real ones have about 100
KEYS_MAX = 1024  # in a response
SECRET_BYTES = 15
_SECRET_CHARS, _CHECK_CHARS = 24, 2
_ALPHABET = "0123456789abcdefghjkmnpqrstvwxyz"
_LOOK_ALIKE = str.maketrans("ilo", "110", "-")
_INFO = b"gossipd invitation 1 "

Entropy = Callable[[int], bytes]


# The line


def secret_text(secret: bytes) -> str:
    """As in a line, with two characters that reveal typing errors."""
    return _base32(secret, _SECRET_CHARS) + _base32(_digest(secret)[:2], _CHECK_CHARS)


def read_secret(text: str) -> bytes:
    """Raises ValueError with a sentence."""
    text = text.lower().translate(_LOOK_ALIKE)
    length = _SECRET_CHARS + _CHECK_CHARS
    if len(text) != length:
        raise ValueError(f"the line has {len(text)} characters behind the /, not {length}: is it complete?")
    number = 0
    for character in text[:_SECRET_CHARS]:
        number = number << 5 | max(_ALPHABET.find(character), 0)
    secret = number.to_bytes(SECRET_BYTES, "big")
    if secret_text(secret) != text:
        raise ValueError("the line is mistyped")
    return secret


def _base32(data: bytes, length: int) -> str:
    """The last `length` characters, of 5 bits each."""
    number = int.from_bytes(data, "big")
    return "".join(_ALPHABET[number >> 5 * place & 31] for place in reversed(range(length)))


# The two streams


@dataclass(slots=True)
class Request:
    key: bytes  # public, new for each newcomer: it tells them apart
    name: str  # of the newcomer
    cluster: str  # the name that its settings require, "" for any
    frame: bytes = field(repr=False)


@dataclass(slots=True)
class InvitationGrant:
    """What a newcomer needs."""

    cluster: str  # "" for a cluster without a name
    by: str  # name of the node that invited it
    keys: list[bytes] = field(repr=False)  # primary first; none for a cluster that is not encrypted


class Invitee:
    """Asks to be let in. `request` may be sent again: that counts as one use."""

    def __init__(self, secret: bytes, name: str, cluster: str, entropy: Entropy) -> None:
        self._secret, self._pair = secret, KeyPair(entropy(32))
        message = pack({"Key": self._pair.public, "Name": name, "Cluster": cluster})
        self.request = _seal(_ring(secret, b"request"), REQUEST, message, entropy)

    def read(self, frame: bytes) -> InvitationGrant | str:
        """The response, or the reason why there is none. Raises WireError if it is not from who made the line."""
        response = unpack_map(_open(_ring(self._secret, b"reply"), RESPONSE, frame))
        if error := take_str(response, b"Error"):
            return error
        key = derive_key(self._secret, self._pair.agree(take_bytes(response, b"Key")), _INFO + b"keys")
        box = open_once(key, take_bytes(response, b"Box"), _digest(self.request))
        fields = unpack_map(box, items_max=KEYS_MAX)
        keys = [item for item in take_list(fields, b"Keys") if isinstance(item, bytes) and len(item) in KEY_SIZES]
        if len(keys) != len(take_list(fields, b"Keys")):
            raise WireError(BAD_FIELD, "Keys")
        cluster = take_str(fields, b"Cluster", CLUSTER_MAX)
        if cluster and cluster.split() != [cluster]:  # the snapshot has lines
            raise WireError(BAD_FIELD, "Cluster")
        return InvitationGrant(cluster, take_str(fields, b"By", NAME_MAX), keys)


class Inviter:
    """The side that made the line. Its keys are derived once: strangers may send any number of streams to be tried."""

    def __init__(self, secret: bytes, entropy: Entropy) -> None:
        self._secret, self._entropy = secret, entropy
        self._requests, self._responses = _ring(secret, b"request"), _ring(secret, b"reply")

    def read(self, frame: bytes) -> Request:
        """Raises WireError if it is not from one who has the line."""
        fields = unpack_map(_open(self._requests, REQUEST, frame))
        name = take_str(fields, b"Name", NAME_MAX)
        if not name:
            raise WireError(BAD_FIELD, "Name")
        return Request(take_bytes(fields, b"Key"), name, take_str(fields, b"Cluster", CLUSTER_MAX), frame)

    def welcome(self, request: Request, welcome: InvitationGrant) -> bytes:
        """The response, which only the sender of the request can read. Raises WireError if its key is unusable."""
        pair = KeyPair(self._entropy(32))
        key = derive_key(self._secret, pair.agree(request.key), _INFO + b"keys")
        content = pack({"Cluster": welcome.cluster, "By": welcome.by, "Keys": welcome.keys})
        box = seal_once(key, content, _digest(request.frame))
        return self._respond({"Key": pair.public, "Box": box})

    def refuse(self, error: str) -> bytes:
        return self._respond({"Error": error})

    def _respond(self, fields: dict[str, object]) -> bytes:
        return _seal(self._responses, RESPONSE, pack(fields), self._entropy)


def _digest(data: bytes) -> bytes:
    from hashlib import sha256  # loads OpenSSL

    return sha256(data).digest()


def _ring(secret: bytes, use: bytes) -> Keyring:
    return Keyring([derive_key(secret, b"", _INFO + use)])


def _seal(ring: Keyring, kind: int, message: bytes, entropy: Entropy) -> bytes:
    plain = bytes([kind]) + message
    header = bytes([ENCRYPT]) + (len(plain) + OVERHEAD).to_bytes(4, "big")
    return header + ring.encrypt(plain, header, entropy(NONCE_SIZE))


def _open(ring: Keyring, kind: int, frame: bytes) -> bytes:
    plain = ring.decrypt(frame[5:], frame[:5])
    if plain[:1] != bytes([kind]):
        raise WireError(BAD_TYPE, "not of an invitation")
    return plain[1:]
