"""The wire format of invitations: a request needs the secret, and only its sender can read the keys in the reply."""

from __future__ import annotations

from hashlib import sha256
from random import Random

import pytest
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from gossipd.core.wire.ciphers import KeyPair, derive_key
from gossipd.core.wire.codec import pack, unpack_map
from gossipd.core.wire.invitation import (
    REQUEST,
    RESPONSE,
    SECRET_BYTES,
    InvitationGrant,
    Invitee,
    Inviter,
    _ring,
    _seal,
    read_secret,
    secret_text,
)
from gossipd.core.wire.messages import PUSH_PULL
from gossipd.core.wire.secure import Keyring
from gossipd.errors import WireError

SECRET, OTHER = bytes(range(SECRET_BYTES)), bytes(SECRET_BYTES)
TEXT = "000g40r40m30e209185gr38e3h"
GRANT = InvitationGrant("shop", "web1", [b"k" * 32, b"o" * 16])


def entropy(seed: int = 1):  # type: ignore[no-untyped-def]
    return Random(seed).randbytes


def an_invitee(secret: bytes = SECRET, seed: int = 1) -> Invitee:
    return Invitee(secret, "web2", "shop", entropy(seed))


def an_inviter(secret: bytes = SECRET) -> Inviter:
    return Inviter(secret, entropy(2))


# the line


def test_a_secret_has_24_characters_and_two_check_characters():
    assert secret_text(SECRET) == TEXT
    digest = int.from_bytes(sha256(SECRET).digest()[:2], "big") & 1023
    alphabet = "0123456789abcdefghjkmnpqrstvwxyz"
    assert TEXT[24:] == alphabet[digest >> 5] + alphabet[digest & 31]
    for seed in range(100):
        secret = entropy(seed)(SECRET_BYTES)
        assert read_secret(secret_text(secret)) == secret


def test_a_secret_tolerates_upper_case_hyphens_and_look_alikes():
    typed = TEXT.upper().replace("0", "O", 1)
    assert read_secret("-".join(typed[at : at + 5] for at in range(0, 26, 5))) == SECRET
    text = next(text for seed in range(100) if "1" in (text := secret_text(entropy(seed)(SECRET_BYTES))))
    assert read_secret(text.replace("1", "l")) == read_secret(text.replace("1", "I")) == read_secret(text)


@pytest.mark.parametrize("text", ["", TEXT[:23], TEXT + "0"])
def test_a_line_that_is_not_complete_says_so(text):
    error = f"^the invitation has {len(text)} characters after the /, not 26: copy the whole line$"
    with pytest.raises(ValueError, match=error):
        read_secret(text)


def test_a_wrong_character_is_found():
    wrong = [
        f"{TEXT[:at]}{character}{TEXT[at + 1 :]}" for at in range(26) for character in "3zuü " if character != TEXT[at]
    ]
    missed = 0
    for text in wrong:
        try:
            read_secret(text)
            missed += 1
        except ValueError as error:
            assert str(error) == "the invitation is mistyped: copy the line again"
    assert missed == 0


# the exchange


def test_an_invitee_gets_the_name_and_keys_of_the_cluster():
    invitee, inviter = an_invitee(), an_inviter()
    request = inviter.read(invitee.request)
    assert (request.name, request.cluster, len(request.key)) == ("web2", "shop", 32)
    response = inviter.grant(request, GRANT)
    assert invitee.read(response) == GRANT
    assert (len(invitee.request), len(response)) < (200, 300)
    assert invitee.read(inviter.grant(request, InvitationGrant("", "web1", []))) == InvitationGrant("", "web1", [])


def test_a_refusal_says_why():
    invitee, inviter = an_invitee(), an_inviter()
    assert invitee.read(inviter.refuse("this invitation was revoked")) == "this invitation was revoked"


def test_the_formats_are_those_of_the_specification():
    """With HKDF and AES-GCM applied by hand."""

    def key(use: bytes, salt: bytes = b"") -> bytes:
        return derive_key(SECRET, salt, b"gossipd invitation 1 " + use)

    invitee = an_invitee()
    frame = invitee.request
    assert frame[:1] == b"\x0a" and int.from_bytes(frame[1:5], "big") == len(frame) - 5 and frame[5] == 1
    plain = Keyring([key(b"request")]).decrypt(frame[5:], frame[:5])
    assert plain[:1] == b"\x49"
    pair = KeyPair(bytes(range(32)))
    shared = pair.agree(unpack_map(plain[1:])[b"Key"])  # type: ignore[arg-type]
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

    content = pack({"Cluster": "shop", "By": "web1", "Keys": GRANT.keys, "Later": 1})
    box = AESGCM(key(b"keys", shared)).encrypt(bytes(12), content, sha256(frame).digest())
    message = b"\x4a" + pack({"Key": pair.public, "Box": box, "More": [1]})
    header = b"\x0a" + (len(message) + 29).to_bytes(4, "big")
    response = header + Keyring([key(b"reply")]).encrypt(message, header, b"n" * 12)
    assert invitee.read(response) == GRANT


# attackers


def test_a_recorded_exchange_and_the_secret_do_not_reveal_the_keys():
    """The secret reveals only the name of the invitee."""
    invitee, inviter = an_invitee(), an_inviter()
    response = inviter.grant(inviter.read(invitee.request), GRANT)
    opened = _ring(SECRET, b"reply").decrypt(response[5:], response[:5])
    assert not any(key in opened for key in GRANT.keys) and b"web1" not in opened
    attacker = an_invitee(seed=3)  # with a key pair of its own, and the recorded request
    attacker.request = invitee.request
    with pytest.raises(WireError):
        attacker.read(response)


def test_a_change_of_any_byte_is_noticed():
    invitee, inviter = an_invitee(), an_inviter()
    response = inviter.grant(inviter.read(invitee.request), GRANT)
    for read, frame in ((inviter.read, invitee.request), (invitee.read, response)):
        for at in range(len(frame)):
            with pytest.raises(WireError):
                read(frame[:at] + bytes([frame[at] ^ 1]) + frame[at + 1 :])
        with pytest.raises(WireError):
            read(frame[:-1])


def test_a_stream_cannot_be_reflected_or_given_to_another_invitee():
    invitee, inviter, other = an_invitee(), an_inviter(), an_invitee(seed=3)
    response = inviter.grant(inviter.read(invitee.request), GRANT)
    for read, frame in ((invitee.read, invitee.request), (inviter.read, response), (other.read, response)):
        with pytest.raises(WireError):
            read(frame)


def sealed(kind: int, message: bytes, use: bytes = b"request") -> bytes:
    """Return a stream as a holder of the secret would encrypt it."""
    return _seal(_ring(SECRET, use), kind, message, entropy(5))


KEY = KeyPair(bytes(32)).public


@pytest.mark.parametrize("kind", [0, PUSH_PULL, RESPONSE, 255])
def test_the_secret_admits_only_invitation_requests(kind):
    with pytest.raises(WireError):
        an_inviter().read(sealed(kind, pack({"Key": KEY, "Name": "web2"})))


@pytest.mark.parametrize(
    "message",
    [
        b"",
        b"\xc1",
        pack([]),
        pack({}),
        pack({"Key": KEY}),
        pack({"Key": KEY, "Name": 7}),
        pack({"Key": 7, "Name": "a"}),
        pack({"Key": KEY, "Name": "a" * 600}),
        pack({"Key": KEY, "Name": "a", "Cluster": {}}),
        pack({"Key": KEY, "Name": "a", "Cluster": "c" * 65}),
    ],
)
def test_a_request_without_its_fields_is_refused(message):
    with pytest.raises(WireError):
        an_inviter().read(sealed(REQUEST, message))


@pytest.mark.parametrize("key", [b"", bytes(31), bytes(32), b"\x01" + bytes(31), bytes(33)])
def test_a_public_key_that_agrees_with_anything_is_refused(key):
    inviter = an_inviter()
    request = inviter.read(sealed(REQUEST, pack({"Key": key, "Name": "eve"})))
    with pytest.raises(WireError):
        inviter.grant(request, GRANT)


@pytest.mark.parametrize("keys", [7, [7], [b"short"], [[]], {"a": "b"}])
def test_an_invitee_accepts_only_aes_keys(keys):
    invitee, inviter = an_invitee(), an_inviter()
    with pytest.raises(WireError):
        invitee.read(inviter.grant(inviter.read(invitee.request), InvitationGrant("", "web1", keys)))


@pytest.mark.parametrize(
    "message",
    [
        b"",
        pack({}),
        pack({"Key": KEY}),
        pack({"Key": KEY, "Box": b""}),
        pack({"Key": bytes(32), "Box": bytes(90)}),
        pack({"Error": 7}),
    ],
)
def test_a_reply_without_its_fields_is_refused(message):
    with pytest.raises(WireError):
        an_invitee().read(sealed(RESPONSE, message, b"reply"))


def test_neither_secret_nor_keys_are_shown():
    inviter, invitee = an_inviter(), an_invitee()
    shown = repr([GRANT, inviter.read(invitee.request), inviter, invitee])
    assert "kkk" not in shown and TEXT not in shown and repr(SECRET) not in shown


@pytest.mark.parametrize("name", ["x\nleave", "x y", " ", "\n"])
def test_a_cluster_name_that_could_forge_snapshot_lines_is_refused(name):
    invitee, inviter = an_invitee(), an_inviter()
    response = inviter.grant(inviter.read(invitee.request), InvitationGrant(name, "web1", []))
    with pytest.raises(WireError):
        invitee.read(response)


def test_the_longest_names_and_1024_keys_of_any_size_are_transferred():
    invitee, inviter = Invitee(SECRET, "n" * 512, "c" * 64, entropy()), an_inviter()
    request = inviter.read(invitee.request)
    grant = InvitationGrant("c" * 64, "m" * 512, [bytes(32), bytes(24), *[bytes(16)] * 1022])
    assert (request.name, request.cluster) == ("n" * 512, "c" * 64)
    assert invitee.read(inviter.grant(request, grant)) == grant
    for too_large in (("c" * 65, "m", []), ("c", "m" * 513, []), ("c", "m", [bytes(16)] * 1025)):
        with pytest.raises(WireError):
            invitee.read(inviter.grant(request, InvitationGrant(*too_large)))


@pytest.mark.parametrize("private", [bytes(32), bytes(range(32)), b"\xff" * 32])
def test_a_public_key_is_the_one_that_the_library_exports(private):
    expected = X25519PrivateKey.from_private_bytes(private).public_key()
    assert KeyPair(private).public == expected.public_bytes(Encoding.Raw, PublicFormat.Raw)
