"""Tests who may use an invitation, how often and until when, and that other peers cannot detect that one exists."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from gossipd.core.addresses import Address
from gossipd.core.effects import INFO, WARNING, Effect, Notice, OpenExchange, Rejected
from gossipd.core.invitations import (
    INVITATIONS_MAX,
    REMEMBERED_S,
    SAME_NAME_S,
    TTL_MAX_S,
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
    """The node `web1`, with its current time in `now` and all of its effects so far in `effects`."""

    def __init__(self, *keys: bytes, **settings: Any) -> None:
        settings = {"cluster": "shop", **settings}
        self.node = Node(
            NodeConfig(SwimConfig("web1", bytes([10, 0, 0, 5]), keys=keys, **settings), SerfConfig()),
            Random(1),
            Random(2).randbytes,
        )
        self.now = 100.0
        self.effects: list[Effect] = self.node.start(self.now)

    def invite(self, uses: int = 1, ttl_s: float = 600.0) -> Invitation:
        return self.node.invitations.make(uses, ttl_s, self.now)

    def reply_to(self, data: bytes, source: Address = SOURCE) -> bytes:
        """Pass the bytes of a stream to the node as the daemon would, and return the reply."""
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

    def present(self, an_invitee: Invitee, source: Address = SOURCE) -> InvitationGrant | str:
        """Send an invitee's request, and return the grant or the refusal that the invitee reads."""
        return an_invitee.read(self.reply_to(an_invitee.request, source))

    def add_member(self, name: str, last: int) -> None:
        """Add a live member with the address 10.0.0.`last`."""
        alive = Alive(1, name, bytes([10, 0, 0, last]), 7946, b"", VSN)
        self.node._swim.on_alive(alive, None, self.now, self.effects)

    def take_notices(self) -> list[str]:
        """Return the log lines since the last call."""
        notices = [effect.text for effect in self.effects if isinstance(effect, Notice)]
        self.effects.clear()
        return notices


def an_invitee(invitation: Invitation, name: str = "web2", cluster: str = "", seed: int = 5) -> Invitee:
    return Invitee(read_secret(invitation.text), name, cluster, Random(f"{name}{seed}").randbytes)


def test_an_invitee_gets_the_keys_and_the_invitation_is_used_up():
    inviter = InvitingNode(KEY, OTHER_KEY)
    invitation = inviter.invite()
    assert inviter.present(an_invitee(invitation)) == InvitationGrant("shop", "web1", [KEY, OTHER_KEY])
    assert inviter.take_notices() == ["invitation used id=1 name='web2' source=10.0.0.6 uses=1/1"]
    inviter.now += 12
    refusal = "this invitation was used already, by web2 from 10.0.0.6, 12 s ago"
    assert inviter.present(an_invitee(invitation, "web3"), ("10.0.0.7", 1)) == refusal
    assert inviter.take_notices() == [f"invitation refused id=1 name='web3' source=10.0.0.7: {refusal}"]
    assert inviter.node.invitations.counters == {"invitations used": 1, "invitations refused": 1}


def test_an_invitation_expires_while_the_machine_sleeps():
    inviter = InvitingNode(KEY)
    inviter.node.invitations._suspended_s = lambda: slept_s
    slept_s = 5000.0  # before it was made
    invitation, other = inviter.invite(ttl_s=600.0), inviter.invite(ttl_s=7200.0)
    slept_s += 3000.0
    inviter.now += 10
    assert inviter.present(an_invitee(invitation)) == "this invitation expired 2410 s ago"
    assert inviter.node.invitations.all_open(inviter.now) == [other] and other.expires == inviter.now + 4190
    assert isinstance(inviter.present(an_invitee(other)), InvitationGrant)


def test_a_cluster_without_keys_invites_too():
    inviter = InvitingNode()
    assert inviter.present(an_invitee(inviter.invite())) == InvitationGrant("shop", "web1", [])


def test_twenty_uses_are_twenty_machines():
    inviter = InvitingNode(KEY)
    invitation = inviter.invite(20)
    for number in range(20):
        assert isinstance(inviter.present(an_invitee(invitation, f"n{number}")), InvitationGrant)
        assert (len(invitation.uses), invitation.is_open(inviter.now)) == (number + 1, number < 19)
    assert "used already, by n19" in str(inviter.present(an_invitee(invitation, "n20")))


def test_a_lost_response_costs_no_use():
    inviter = InvitingNode(KEY)
    invitation = inviter.invite()
    web2 = an_invitee(invitation)
    for _ in range(3):
        assert inviter.present(web2) == InvitationGrant("shop", "web1", [KEY])
    assert len(inviter.take_notices()) == 1 and len(invitation.uses) == 1


def test_an_invitation_expires_on_time_even_for_a_repeated_request():
    inviter = InvitingNode(KEY)
    invitation = inviter.invite(2, 600)
    web2 = an_invitee(invitation)
    inviter.now += 599.9
    assert isinstance(inviter.present(web2), InvitationGrant)
    inviter.now += 0.1
    assert inviter.present(an_invitee(invitation, "web3")) == "this invitation expired 0 s ago"
    inviter.now += 40
    assert inviter.present(web2) == "this invitation expired 40 s ago"
    assert inviter.node.invitations.all_open(inviter.now) == [] and len(invitation.uses) == 1


def test_a_revoked_invitation_admits_no_invitee():
    inviter = InvitingNode(KEY)
    invitation, second = inviter.invite(5), inviter.invite()
    web2 = an_invitee(invitation)
    inviter.present(web2)
    invitations = inviter.node.invitations
    assert (invitations.revoke(1, inviter.now), invitations.revoke(1, inviter.now), invitations.revoke(7, 0.0)) == (
        1,
        0,
        0,
    )
    assert inviter.present(an_invitee(invitation, "web3")) == "this invitation was revoked" == inviter.present(web2)
    assert invitations.all_open(inviter.now) == [second]
    assert invitations.revoke(0, inviter.now) == 1 and invitations.all_open(inviter.now) == []


def test_a_name_that_a_living_member_has_elsewhere_is_refused_and_costs_no_use():
    inviter = InvitingNode(KEY)
    invitation = inviter.invite()
    inviter.add_member("debian", 9)
    assert inviter.present(an_invitee(invitation, "debian")) == (
        "there is a member 'debian' already, at 10.0.0.9: set node.name on this machine"
    )
    assert isinstance(inviter.present(an_invitee(invitation, "debian"), ("10.0.0.9", 1)), InvitationGrant), (
        "installed again"
    )
    assert len(invitation.uses) == 1


def test_a_clone_of_the_inviter_is_told_apart_from_the_inviter_itself():
    inviter = InvitingNode(KEY)
    invitation = inviter.invite()
    made_here = "this line was made here: type it on the new machine"
    assert inviter.present(an_invitee(invitation, "web1"), ("10.0.0.5", 1)) == made_here
    assert inviter.present(an_invitee(invitation, "web1"), ("127.0.0.1", 1)) == made_here
    assert inviter.present(an_invitee(invitation, "web1")) == (
        "there is a member 'web1' already, at 10.0.0.5: set node.name on this machine"
    )
    assert not invitation.uses


@pytest.mark.parametrize(
    "ours, theirs, refused", [("shop", "lab", True), ("shop", "shop", False), ("shop", "", False), ("", "lab", False)]
)
def test_a_machine_whose_settings_name_another_cluster_is_refused(ours, theirs, refused):
    inviter = InvitingNode(KEY, cluster=ours)
    answer = inviter.present(an_invitee(inviter.invite(), cluster=theirs))
    expected = "this is cluster 'shop', and the settings of this machine say 'lab'"
    assert answer == (expected if refused else InvitationGrant(ours, "web1", [KEY]))


def test_reasons_for_refusal_are_checked_in_order():
    """The order is: revoked, used up, expired, name conflict, other cluster."""
    inviter = InvitingNode(KEY)
    invitation = inviter.invite()
    inviter.add_member("debian", 9)
    clone = an_invitee(invitation, "debian", "lab")
    assert "there is a member" in str(inviter.present(clone))
    inviter.now += 700
    assert "expired" in str(inviter.present(clone))
    invitation = inviter.invite()
    inviter.present(an_invitee(invitation))
    inviter.now += 700
    assert "used already" in str(inviter.present(an_invitee(invitation, "debian", "lab")))


# Limits


def test_sixteen_are_open_and_an_ended_one_makes_room():
    inviter = InvitingNode(KEY)
    made = [inviter.invite() for _ in range(INVITATIONS_MAX)]
    with pytest.raises(CommandError, match="there are already 16 open invitations: revoke one first"):
        inviter.invite()
    inviter.present(an_invitee(made[3]))
    inviter.invite()
    assert len(inviter.node.invitations) == INVITATIONS_MAX == 16
    assert isinstance(inviter.present(an_invitee(made[15])), InvitationGrant)


def test_an_ended_invitation_is_remembered_for_an_hour():
    inviter = InvitingNode(KEY)
    invitation, second = inviter.invite(), inviter.invite(1, 7200)
    inviter.node.invitations.revoke(second.id, inviter.now)
    inviter.now += 3599
    assert "revoked" in str(inviter.present(an_invitee(second)))
    inviter.now += 1
    assert error_of(inviter.reply_to(an_invitee(second).request)) == NOT_OPENED
    assert "expired" in str(inviter.present(an_invitee(invitation)))
    inviter.now += 600
    assert (
        error_of(inviter.reply_to(an_invitee(invitation).request)) == NOT_OPENED and len(inviter.node.invitations) == 0
    )


@pytest.mark.parametrize("uses, ttl_s", [(0, 600), (1001, 600), (1, 0.9), (1, 86401)])
def test_uses_and_time_have_limits(uses, ttl_s):
    with pytest.raises(CommandError, match="an invitation"):
        InvitingNode(KEY).invite(uses, ttl_s)


def test_a_wrong_stream_costs_sixteen_attempts_at_most_and_none_if_it_is_long(monkeypatch):
    """Sixteen attempts take 0.5 ms with cryptography 38, and 0.2 ms with version 51."""
    tried: list[int] = []
    read = Inviter.read
    monkeypatch.setattr(Inviter, "read", lambda host, frame: tried.append(len(frame)) or read(host, frame))
    inviter = InvitingNode(KEY)
    for _ in range(3 * INVITATIONS_MAX):
        inviter.node.invitations.revoke(0, inviter.now)
        inviter.invite()
    inviter.reply_to(a_frame(REQUEST_BYTES_MAX))
    assert tried == [REQUEST_BYTES_MAX] * INVITATIONS_MAX
    inviter.reply_to(a_frame(REQUEST_BYTES_MAX + 1))
    assert len(tried) == INVITATIONS_MAX


# What peers without an invitation can observe


def a_frame(size: int) -> bytes:
    """Return an encrypted stream of this length that no key decrypts."""
    return b"\x0a" + (size - 5).to_bytes(4, "big") + b"\x01" + bytes(size - 6)


def error_of(response: bytes, *keys: bytes) -> str:
    """Return the error message that a peer with these keys reads from a reply."""
    decoder = Node(
        NodeConfig(SwimConfig("x", bytes(4), keys=keys or (KEY,)), SerfConfig()), Random(1), bytes
    ).stream_decoder(dialled=True)
    decoder.feed(response)
    while decoder.advance():
        pass
    return str(decoder.message.error)  # type: ignore[union-attr]


def undecryptable_streams() -> list[bytes]:
    """Return streams that neither a cluster key nor an invitation decrypts."""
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
@pytest.mark.parametrize("data", undecryptable_streams())
def test_an_undecryptable_stream_gets_the_same_reply_with_and_without_invitations(keys, data):
    plain, inviting = InvitingNode(*keys), InvitingNode(*keys)
    inviting.invite()
    inviting.node._envelope.entropy = plain.node._envelope.entropy = bytes
    assert inviting.reply_to(data) == plain.reply_to(data)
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
    inviter.invite()
    first_byte(inviter)
    with pytest.raises(UnwrapError, match=NO_KEY):
        decoder = inviter.node.stream_decoder(dialled=False)
        decoder.feed(a_frame(REQUEST_BYTES_MAX + 1)[:5])
        decoder.advance()


def test_a_member_with_a_key_is_served_normally():
    inviter = InvitingNode(KEY)
    inviter.invite()
    ping = seal_stream(Envelope(Keyring([KEY]), b"", False, bytes), encode(Ping(7, "web1")), dialled=True)
    assert len(inviter.reply_to(ping)) > 40 and not [e for e in inviter.effects if isinstance(e, Rejected)]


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
def test_the_secret_allows_only_a_request_for_the_keys(message):
    """Any other message under the invitation's key is rejected like noise, and does not count as a use."""
    inviter = InvitingNode(KEY)
    invitation = inviter.invite()
    ring = _ring(read_secret(invitation.text), b"request")
    assert error_of(inviter.reply_to(_seal(ring, message[0], message[1:], Random(3).randbytes))) == NOT_OPENED
    assert [effect.reason for effect in inviter.effects if isinstance(effect, Rejected)] == [DECRYPT_FAILED]
    assert not invitation.uses and inviter.node.members()[0].name == "web1" and len(inviter.node.members()) == 1


def test_a_label_stays_outside_of_the_request():
    inviter = InvitingNode(KEY, label="blue")
    web2 = an_invitee(inviter.invite())
    assert inviter.reply_to(web2.request) == b""
    assert web2.read(inviter.reply_to(inviter.node.label_header + web2.request)) == InvitationGrant(
        "shop", "web1", [KEY]
    )


def test_oversized_streams_are_still_rejected():
    inviter = InvitingNode(KEY)
    inviter.invite()
    inviter.reply_to(b"\x0a" + (STATE_BYTES_MAX + 1).to_bytes(4, "big"))
    assert [effect.reason for effect in inviter.effects if isinstance(effect, Rejected)] == [TOO_LARGE]


def test_a_key_change_ends_invitations_but_a_recent_invitee_gets_the_new_keys():
    inviter = InvitingNode(KEY)
    invitation, ring = inviter.invite(5), inviter.node.keyring
    web2, web3 = an_invitee(invitation), an_invitee(invitation, "web3")
    assert isinstance(inviter.present(web2), InvitationGrant)
    ring.replace([OTHER_KEY, KEY])
    assert inviter.present(web3) == InvitationGrant("shop", "web1", [OTHER_KEY, KEY])
    ring.replace([OTHER_KEY])
    assert inviter.present(web2) == InvitationGrant("shop", "web1", [OTHER_KEY])
    assert inviter.node.invitations.all_open(inviter.now) == []
    refusal = "the keys of the cluster have changed since: this needs a new invitation"
    assert inviter.present(an_invitee(invitation, "web4")) == refusal
    inviter.now += 29.5
    assert isinstance(inviter.present(web2), InvitationGrant)
    inviter.now += 0.5
    assert inviter.present(web2) == refusal, "the old key may have been stolen"


def test_of_two_clones_that_come_at_once_the_second_one_is_refused():
    inviter = InvitingNode(KEY)
    invitation = inviter.invite(5)
    assert isinstance(inviter.present(an_invitee(invitation, "debian")), InvitationGrant)
    clone = an_invitee(invitation, "debian", seed=6)
    assert inviter.present(clone, ("10.0.0.7", 1)) == (
        "there is a member 'debian' already, at 10.0.0.6: set node.name on this machine"
    )
    assert isinstance(inviter.present(an_invitee(invitation, "debian", seed=7)), InvitationGrant), (
        "the first one, after a restart"
    )
    inviter.now += SAME_NAME_S
    assert isinstance(inviter.present(clone, ("10.0.0.7", 1)), InvitationGrant), "nobody of this name has joined"


def test_refusals_with_many_names_share_a_limit_and_hide_no_other_line(caplog):
    inviter, log = InvitingNode(KEY), NodeLog()
    old, invitation = inviter.invite(ttl_s=1), inviter.invite()
    inviter.now += 1
    for number in range(300):
        inviter.present(an_invitee(old, f"x{number}"))
    inviter.present(an_invitee(invitation))
    with caplog.at_level("INFO", "gossipd"):
        for effect in inviter.effects:
            if isinstance(effect, Notice):
                log.notice(effect, inviter.now)
    assert [line.split(" id=")[0] for line in caplog.messages] == ["invitation refused", "invitation used"]


def test_invitations_ended_by_a_key_change_make_room_for_new_ones():
    inviter = InvitingNode(KEY)
    for _ in range(INVITATIONS_MAX):
        inviter.invite(ttl_s=TTL_MAX_S)
    with pytest.raises(CommandError, match="revoke one first"):
        inviter.invite()
    inviter.node.keyring.replace([OTHER_KEY])
    inviter.invite()


def test_the_name_of_a_failed_member_may_be_used_at_another_host():
    inviter = InvitingNode(KEY)
    invitation = inviter.invite()
    inviter.add_member("debian", 9)
    while inviter.node.member("debian").status != "failed":
        inviter.now = inviter.node.next_deadline()
        assert inviter.now < invitation.expires
        for effect in inviter.node.advance(inviter.now):
            if isinstance(effect, OpenExchange):
                inviter.node.exchange_done(effect.id, None, "timeout", inviter.now)
    assert isinstance(inviter.present(an_invitee(invitation, "debian")), InvitationGrant)


def test_no_invitee_is_admitted_while_the_inviter_accepts_an_invitation_itself():
    inviter = InvitingNode(KEY)
    invitee = an_invitee(inviter.invite())
    inviter.node.invitations.accepting = True
    assert "is joining a cluster itself" in str(inviter.present(invitee))
    inviter.node.invitations.accepting = False
    assert isinstance(inviter.present(invitee), InvitationGrant)


def test_an_invitee_is_reported_as_about_to_join_only_shortly_after_its_admission():
    inviter = InvitingNode(KEY)
    invitations = inviter.node.invitations
    invitee = an_invitee(inviter.invite())
    assert invitations.recent_invitee(inviter.now) == ""
    inviter.present(invitee)
    assert invitations.recent_invitee(inviter.now + 9.9) == "web2"
    assert invitations.recent_invitee(inviter.now + 10) == ""


def test_a_used_invitation_ages_while_the_machine_is_suspended():
    inviter = InvitingNode(KEY)
    suspended_s = 0.0
    inviter.node.invitations._suspended_s = lambda: suspended_s
    invitation = inviter.invite(ttl_s=TTL_MAX_S)
    inviter.present(an_invitee(invitation))
    suspended_s = 100.0
    assert str(inviter.present(an_invitee(invitation, "web3"))).endswith(", 100 s ago")
    suspended_s = REMEMBERED_S
    assert error_of(inviter.reply_to(an_invitee(invitation, "web3").request)) == NOT_OPENED


def test_turning_encryption_off_ends_the_invitations_made_with_a_key():
    inviter = InvitingNode(KEY)
    inviter.invite()
    inviter.node.keyring.replace([])
    assert inviter.node.invitations.all_open(inviter.now) == []


def test_the_oldest_ended_invitation_is_dropped_to_make_room():
    inviter = InvitingNode(KEY)
    oldest, *_, newest = [inviter.invite() for _ in range(INVITATIONS_MAX)]
    inviter.node.invitations.revoke(0, inviter.now)
    inviter.invite()
    assert error_of(inviter.reply_to(an_invitee(oldest).request)) == NOT_OPENED
    assert inviter.present(an_invitee(newest)) == "this invitation was revoked"


def test_an_invitation_may_admit_a_thousand_machines_for_a_day():
    invitation = InvitingNode(KEY).invite(1000, 86400)
    assert (invitation.uses_max, invitation.expires) == (1000, 100.0 + 86400)


def test_an_admission_reserves_only_its_own_name_and_may_be_repeated_from_another_host():
    inviter = InvitingNode(KEY)
    invitation = inviter.invite(2)
    web2, web3 = an_invitee(invitation), an_invitee(invitation, "web3")
    for invitee, host in ((web2, "10.0.0.6"), (web3, "10.0.0.7"), (web2, "10.0.0.8")):
        assert inviter.present(invitee, (host, 1)) == InvitationGrant("shop", "web1", [KEY])
    inviter.present(an_invitee(invitation, "web4"))
    assert inviter.node.invitations.admissions == 2
    assert [effect.level for effect in inviter.effects if isinstance(effect, Notice)] == [INFO, INFO, WARNING]


def test_turning_encryption_on_ends_the_invitations_made_without_a_key():
    inviter = InvitingNode()
    inviter.invite()
    inviter.node.keyring.add(KEY)
    assert inviter.node.invitations.all_open(inviter.now) == []


def test_a_suspension_of_at_least_a_second_ages_open_invitations_and_recent_admissions():
    inviter, suspended_s = InvitingNode(KEY), 0.0
    invitations = inviter.node.invitations
    invitations._suspended_s = lambda: suspended_s
    invitation = inviter.invite(2, ttl_s=600)
    inviter.present(an_invitee(invitation))
    suspended_s = 0.9
    assert invitations.all_open(699.5) == [invitation]
    suspended_s = 1.0
    assert invitations.all_open(699.5) == []
    suspended_s = 10.0
    assert invitations.recent_invitee(inviter.now) == ""
