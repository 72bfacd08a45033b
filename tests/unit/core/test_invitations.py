"""Who may use an invitation, how often and until when; and that nobody else notices that there is one."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from gossipd.core.addresses import Address
from gossipd.core.effects import Effect, Notice, Rejected
from gossipd.core.invitations import (
    FINISH_S,
    INVITATIONS_MAX,
    REMEMBERED_S,
    SAME_NAME_S,
    TTL_MAX_S,
    USES_MAX,
    Invitation,
)
from gossipd.core.node import Node, NodeConfig
from gossipd.core.serf.config import SerfConfig
from gossipd.core.swim.config import SwimConfig
from gossipd.core.wire.codec import encode, pack
from gossipd.core.wire.invitation import REQUEST_BYTES_MAX, InvitationGrant, Invitee, Inviter, _ring, _seal, read_secret
from gossipd.core.wire.messages import Alive, Ping
from gossipd.core.wire.packet import Envelope
from gossipd.core.wire.reasons import DECRYPT_FAILED, NO_KEY, TOO_LARGE
from gossipd.core.wire.secure import Keyring
from gossipd.core.wire.stream import STATE_BYTES_MAX, UnwrapError, seal_stream
from gossipd.daemon.log.notices import NodeLog
from gossipd.errors import CommandError, WireError
from tests.support.swim import encode_stream_user
from tests.unit.core.wire.samples import VSN

KEY, OTHER_KEY = b"k" * 32, b"o" * 32
SOURCE = ("10.0.0.6", 40000)
NOT_OPENED = "decrypt failed: no installed key fits"


class InvitingNode:
    """The node `web1`. `now` is its time."""

    def __init__(self, *keys: bytes, **settings: Any) -> None:
        settings = {"cluster": "shop", **settings}
        self.node = Node(
            NodeConfig(SwimConfig("web1", bytes([10, 0, 0, 5]), keys=keys, **settings), SerfConfig()),
            Random(1),
            Random(2).randbytes,
        )
        self.now = 100.0
        self.effects: list[Effect] = self.node.start(self.now)

    def invites(self, uses: int = 1, ttl_s: float = 600.0) -> Invitation:
        return self.node.invitations.make(uses, ttl_s, self.now)

    def responds(self, data: bytes, source: Address = SOURCE) -> bytes:
        """As a daemon does to what a peer writes."""
        decoder = self.node.stream_decoder(dialled=False)
        try:
            decoder.feed(data)
            while decoder.advance():
                pass
            if decoder.message is None:
                decoder.eof()
            assert decoder.message is not None
            response, effects = self.node.receive_stream(decoder.message, source, self.now)
        except WireError as error:
            response, effects = self.node.stream_failed(error, source)
            response = response if isinstance(error, UnwrapError) else b""
        self.effects += effects
        return response

    def answers(self, newcomer: Invitee, source: Address = SOURCE) -> InvitationGrant | str:
        return newcomer.read(self.responds(newcomer.request, source))

    def knows(self, name: str, last: int) -> None:
        """A member at 10.0.0.`last`."""
        alive = Alive(1, name, bytes([10, 0, 0, last]), 7946, b"", VSN)
        self.node._swim.on_alive(alive, None, self.now, self.effects)

    def told(self) -> list[str]:
        notices = [effect.text for effect in self.effects if isinstance(effect, Notice)]
        self.effects.clear()
        return notices


def newcomer(invitation: Invitation, name: str = "web2", cluster: str = "", seed: int = 5) -> Invitee:
    return Invitee(read_secret(invitation.text), name, cluster, Random(f"{name}{seed}").randbytes)


def test_a_newcomer_gets_the_keys_and_the_invitation_is_used_up():
    inviter = InvitingNode(KEY, OTHER_KEY)
    one = inviter.invites()
    assert inviter.answers(newcomer(one)) == InvitationGrant("shop", "web1", [KEY, OTHER_KEY])
    assert inviter.told() == ["invitation used id=1 name='web2' source=10.0.0.6 uses=1/1"]
    inviter.now += 12
    refusal = "this invitation was used already, by web2 from 10.0.0.6, 12 s ago"
    assert inviter.answers(newcomer(one, "web3"), ("10.0.0.7", 1)) == refusal
    assert inviter.told() == [f"invitation refused id=1 name='web3' source=10.0.0.7: {refusal}"]
    assert inviter.node.invitations.counters == {"invitations used": 1, "invitations refused": 1}


def test_an_invitation_expires_while_the_machine_sleeps():
    inviter = InvitingNode(KEY)
    inviter.node.invitations._suspended_s = lambda: slept_s
    slept_s = 5000.0  # before it was made
    one, other = inviter.invites(ttl_s=600.0), inviter.invites(ttl_s=7200.0)
    slept_s += 3000.0
    inviter.now += 10
    assert inviter.answers(newcomer(one)) == "this invitation expired 2410 s ago"
    assert inviter.node.invitations.all_open(inviter.now) == [other] and other.expires == inviter.now + 4190
    assert isinstance(inviter.answers(newcomer(other)), InvitationGrant)


def test_a_cluster_without_keys_invites_too():
    inviter = InvitingNode()
    assert inviter.answers(newcomer(inviter.invites())) == InvitationGrant("shop", "web1", [])


def test_twenty_uses_are_twenty_machines():
    inviter = InvitingNode(KEY)
    one = inviter.invites(20)
    for number in range(20):
        assert isinstance(inviter.answers(newcomer(one, f"n{number}")), InvitationGrant)
        assert (len(one.uses), one.is_open(inviter.now)) == (number + 1, number < 19)
    assert "used already, by n19" in str(inviter.answers(newcomer(one, "n20")))


def test_a_lost_response_costs_no_use():
    inviter = InvitingNode(KEY)
    one = inviter.invites()
    web2 = newcomer(one)
    for _ in range(3):
        assert inviter.answers(web2) == InvitationGrant("shop", "web1", [KEY])
    assert len(inviter.told()) == 1 and len(one.uses) == 1


def test_it_expires_at_the_second_also_for_who_repeats_an_old_request():
    inviter = InvitingNode(KEY)
    one = inviter.invites(2, 600)
    web2 = newcomer(one)
    inviter.now += 599.9
    assert isinstance(inviter.answers(web2), InvitationGrant)
    inviter.now += 0.1
    assert inviter.answers(newcomer(one, "web3")) == "this invitation expired 0 s ago"
    inviter.now += 40
    assert inviter.answers(web2) == "this invitation expired 40 s ago"
    assert inviter.node.invitations.all_open(inviter.now) == [] and len(one.uses) == 1


def test_what_was_revoked_lets_nobody_in():
    inviter = InvitingNode(KEY)
    one, two = inviter.invites(5), inviter.invites()
    web2 = newcomer(one)
    inviter.answers(web2)
    invitations = inviter.node.invitations
    assert (invitations.revoke(1, inviter.now), invitations.revoke(1, inviter.now), invitations.revoke(7, 0.0)) == (
        1,
        0,
        0,
    )
    assert inviter.answers(newcomer(one, "web3")) == "this invitation was revoked" == inviter.answers(web2)
    assert invitations.all_open(inviter.now) == [two]
    assert invitations.revoke(0, inviter.now) == 1 and invitations.all_open(inviter.now) == []


def test_a_name_that_a_living_member_has_elsewhere_is_refused_and_costs_no_use():
    inviter = InvitingNode(KEY)
    one = inviter.invites()
    inviter.knows("debian", 9)
    assert inviter.answers(newcomer(one, "debian")) == (
        "there is a member 'debian' already, at 10.0.0.9: set node.name on this machine"
    )
    assert isinstance(inviter.answers(newcomer(one, "debian"), ("10.0.0.9", 1)), InvitationGrant), "installed again"
    assert len(one.uses) == 1


def test_a_clone_of_the_inviter_is_told_apart_from_the_inviter_itself():
    inviter = InvitingNode(KEY)
    one = inviter.invites()
    made_here = "this line was made here: type it on the new machine"
    assert inviter.answers(newcomer(one, "web1"), ("10.0.0.5", 1)) == made_here
    assert inviter.answers(newcomer(one, "web1"), ("127.0.0.1", 1)) == made_here
    assert inviter.answers(newcomer(one, "web1")) == (
        "there is a member 'web1' already, at 10.0.0.5: set node.name on this machine"
    )
    assert not one.uses


@pytest.mark.parametrize(
    "ours, theirs, refused", [("shop", "lab", True), ("shop", "shop", False), ("shop", "", False), ("", "lab", False)]
)
def test_a_machine_whose_settings_name_another_cluster_is_refused(ours, theirs, refused):
    inviter = InvitingNode(KEY, cluster=ours)
    answer = inviter.answers(newcomer(inviter.invites(), cluster=theirs))
    expected = "this is cluster 'shop', and the settings of this machine say 'lab'"
    assert answer == (expected if refused else InvitationGrant(ours, "web1", [KEY]))


def test_reasons_come_in_order():
    """Revoked, used up, expired, name, cluster."""
    inviter = InvitingNode(KEY)
    one = inviter.invites()
    inviter.knows("debian", 9)
    clone = newcomer(one, "debian", "lab")
    assert "already, at" in str(inviter.answers(clone))
    inviter.now += 700
    assert "expired" in str(inviter.answers(clone))
    one = inviter.invites()
    inviter.answers(newcomer(one))
    inviter.now += 700
    assert "used already" in str(inviter.answers(newcomer(one, "debian", "lab")))


# limits


def test_sixteen_are_open_and_an_ended_one_makes_room():
    inviter = InvitingNode(KEY)
    made = [inviter.invites() for _ in range(INVITATIONS_MAX)]
    with pytest.raises(CommandError, match="there are 16 open invitations already: revoke one first"):
        inviter.invites()
    inviter.answers(newcomer(made[3]))
    inviter.invites()
    assert len(inviter.node.invitations) == INVITATIONS_MAX == 16
    assert isinstance(inviter.answers(newcomer(made[15])), InvitationGrant)


def test_an_ended_one_is_remembered_for_an_hour():
    inviter = InvitingNode(KEY)
    one, two = inviter.invites(), inviter.invites(1, 7200)
    inviter.node.invitations.revoke(two.id, inviter.now)
    inviter.now += REMEMBERED_S - 1
    assert "revoked" in str(inviter.answers(newcomer(two)))
    inviter.now += 1
    assert error_of(inviter.responds(newcomer(two).request)) == NOT_OPENED
    assert "expired" in str(inviter.answers(newcomer(one)))
    inviter.now += 600
    assert error_of(inviter.responds(newcomer(one).request)) == NOT_OPENED and len(inviter.node.invitations) == 0


@pytest.mark.parametrize("uses, ttl_s", [(0, 600), (USES_MAX + 1, 600), (1, 0), (1, TTL_MAX_S + 1)])
def test_uses_and_time_have_limits(uses, ttl_s):
    with pytest.raises(CommandError, match="an invitation"):
        InvitingNode(KEY).invites(uses, ttl_s)


def test_a_wrong_stream_costs_sixteen_attempts_at_most_and_none_if_it_is_long(monkeypatch):
    """They take 0.5 ms with cryptography 38, and 0.2 ms with 51."""
    tried: list[int] = []
    read = Inviter.read
    monkeypatch.setattr(Inviter, "read", lambda host, frame: tried.append(len(frame)) or read(host, frame))
    inviter = InvitingNode(KEY)
    for _ in range(3 * INVITATIONS_MAX):
        inviter.node.invitations.revoke(0, inviter.now)
        inviter.invites()
    inviter.responds(a_frame(REQUEST_BYTES_MAX))
    assert tried == [REQUEST_BYTES_MAX] * INVITATIONS_MAX
    inviter.responds(a_frame(REQUEST_BYTES_MAX + 1))
    assert len(tried) == INVITATIONS_MAX


# what others notice


def a_frame(size: int) -> bytes:
    """An encrypted stream of this length that no key opens."""
    return b"\x0a" + (size - 5).to_bytes(4, "big") + b"\x01" + bytes(size - 6)


def error_of(response: bytes, *keys: bytes) -> str:
    """The err message that a peer with these keys reads."""
    decoder = Node(
        NodeConfig(SwimConfig("x", bytes(4), keys=keys or (KEY,)), SerfConfig()), Random(1), bytes
    ).stream_decoder(dialled=True)
    decoder.feed(response)
    while decoder.advance():
        pass
    return str(decoder.message.error)  # type: ignore[union-attr]


def strangers() -> list[bytes]:
    sealed = [
        seal_stream(Envelope(Keyring([b"x" * 16]), b"", False, bytes), message, dialled=True)
        for message in (encode(Ping(1, "")), encode_stream_user(b"x" * 9000))
    ]
    return [
        *sealed,
        encode(Ping(1, "")),
        a_frame(40),
        a_frame(REQUEST_BYTES_MAX),
        a_frame(REQUEST_BYTES_MAX + 1),
        b"\x0a" + (STATE_BYTES_MAX + 1).to_bytes(4, "big"),
        b"\x0a\0\0\0\0",
        b"\x0a\0\0\0\1\0",
        b"\x0c",
        b"",
    ]


@pytest.mark.parametrize("keys", [(), (KEY,)])
@pytest.mark.parametrize("data", strangers())
def test_what_no_invitation_opens_is_answered_as_without_any(keys, data):
    plain, inviting = InvitingNode(*keys), InvitingNode(*keys)
    inviting.invites()
    inviting.node._envelope.entropy = plain.node._envelope.entropy = bytes
    assert inviting.responds(data) == plain.responds(data)
    assert [effect for effect in inviting.effects if isinstance(effect, Rejected)] == [
        effect for effect in plain.effects if isinstance(effect, Rejected)
    ]


def test_without_keys_and_invitations_an_encrypted_stream_is_refused_at_its_first_byte():
    def first_byte(inviter: InvitingNode) -> None:
        decoder = inviter.node.stream_decoder(dialled=False)
        decoder.feed(b"\x0a")
        decoder.advance()

    inviter = InvitingNode()
    with pytest.raises(UnwrapError, match=NO_KEY):
        first_byte(inviter)
    inviter.invites()
    first_byte(inviter)
    with pytest.raises(UnwrapError, match=NO_KEY):
        decoder = inviter.node.stream_decoder(dialled=False)
        decoder.feed(a_frame(REQUEST_BYTES_MAX + 1)[:5])
        decoder.advance()


def test_a_member_with_a_key_is_served_as_ever():
    inviter = InvitingNode(KEY)
    inviter.invites()
    ping = seal_stream(Envelope(Keyring([KEY]), b"", False, bytes), encode(Ping(7, "web1")), dialled=True)
    assert len(inviter.responds(ping)) > 40 and not [e for e in inviter.effects if isinstance(e, Rejected)]


@pytest.mark.parametrize(
    "message",
    [
        encode(Ping(1, "web1")),
        encode_stream_user(b"\x02x"),
        b"\x06\x80",
        b"\x49\x80",
        b"\x49" + pack({"Name": "eve"}),
        b"\x49" + pack({"Name": "eve", "Key": bytes(32)}),
        b"\x49\xc1",
    ],
)
def test_with_a_line_nobody_can_do_more_than_ask(message):
    """Anything else is refused like noise, and costs no use."""
    inviter = InvitingNode(KEY)
    one = inviter.invites()
    ring = _ring(read_secret(one.text), b"request")
    assert error_of(inviter.responds(_seal(ring, message[0], message[1:], Random(3).randbytes))) == NOT_OPENED
    assert [effect.reason for effect in inviter.effects if isinstance(effect, Rejected)] == [DECRYPT_FAILED]
    assert not one.uses and inviter.node.members()[0].name == "web1" and len(inviter.node.members()) == 1


def test_a_label_stays_outside_of_the_request():
    inviter = InvitingNode(KEY, label="blue")
    web2 = newcomer(inviter.invites())
    assert inviter.responds(web2.request) == b""
    assert web2.read(inviter.responds(inviter.node.label_header + web2.request)) == InvitationGrant(
        "shop", "web1", [KEY]
    )


def test_too_long_streams_are_refused_as_ever():
    inviter = InvitingNode(KEY)
    inviter.invites()
    inviter.responds(b"\x0a" + (STATE_BYTES_MAX + 1).to_bytes(4, "big"))
    assert [effect.reason for effect in inviter.effects if isinstance(effect, Rejected)] == [TOO_LARGE]


def test_when_the_keys_are_changed_its_lines_end_but_who_was_just_let_in_gets_the_new_keys():
    inviter = InvitingNode(KEY)
    one, ring = inviter.invites(5), inviter.node.keyring
    web2, web3 = newcomer(one), newcomer(one, "web3")
    assert isinstance(inviter.answers(web2), InvitationGrant)
    ring.replace([OTHER_KEY, KEY])
    assert inviter.answers(web3) == InvitationGrant("shop", "web1", [OTHER_KEY, KEY])
    ring.replace([OTHER_KEY])
    assert inviter.answers(web2) == InvitationGrant("shop", "web1", [OTHER_KEY])
    assert inviter.node.invitations.all_open(inviter.now) == []
    refusal = "the keys of the cluster have changed since: this needs a new invitation"
    assert inviter.answers(newcomer(one, "web4")) == refusal
    inviter.now += FINISH_S
    assert inviter.answers(web2) == refusal, "a thief may have it"


def test_of_two_clones_that_come_at_once_the_second_one_is_refused():
    inviter = InvitingNode(KEY)
    one = inviter.invites(5)
    assert isinstance(inviter.answers(newcomer(one, "debian")), InvitationGrant)
    clone = newcomer(one, "debian", seed=6)
    assert inviter.answers(clone, ("10.0.0.7", 1)) == (
        "there is a member 'debian' already, at 10.0.0.6: set node.name on this machine"
    )
    assert isinstance(inviter.answers(newcomer(one, "debian", seed=7)), InvitationGrant), (
        "the first one, after a restart"
    )
    inviter.now += SAME_NAME_S
    assert isinstance(inviter.answers(clone, ("10.0.0.7", 1)), InvitationGrant), "nobody of this name has joined"


def test_refusals_with_many_names_share_a_limit_and_hide_no_other_line(caplog):
    inviter, log = InvitingNode(KEY), NodeLog()
    old, one = inviter.invites(ttl_s=1), inviter.invites()
    inviter.now += 1
    for number in range(300):
        inviter.answers(newcomer(old, f"x{number}"))
    inviter.answers(newcomer(one))
    with caplog.at_level("INFO", "gossipd"):
        for effect in inviter.effects:
            if isinstance(effect, Notice):
                log.notice(effect, inviter.now)
    assert [line.split(" id=")[0] for line in caplog.messages] == ["invitation refused", "invitation used"]


def test_lines_that_ended_with_their_key_make_room_for_others():
    inviter = InvitingNode(KEY)
    for _ in range(INVITATIONS_MAX):
        inviter.invites(ttl_s=TTL_MAX_S)
    with pytest.raises(CommandError, match="revoke one first"):
        inviter.invites()
    inviter.node.keyring.replace([OTHER_KEY])
    inviter.invites()
