"""Seed messages about the members that the fuzzed daemon knows.

Few of the recorded vectors concern those members, so the daemon discards them before they reach much of its code.
"""

from __future__ import annotations

from gossipd.core.serf.messages import (
    EventSlot,
    JoinIntent,
    KeyResponse,
    LeaveIntent,
    PushPullState,
    QueryMessage,
    QueryResponse,
    Relay,
    UserEventMessage,
    encode_conflict_response,
    encode_join,
    encode_key_request,
    encode_key_response,
    encode_leave,
    encode_push_pull,
    encode_query,
    encode_relay,
    encode_response,
    encode_user_event,
)
from gossipd.core.serf.queries.filters import NODES, TAG
from gossipd.core.swim.config import VERSIONS
from gossipd.core.wire.codec import encode
from gossipd.core.wire.messages import USER, Ack, Alive, Dead, IndirectPing, Nack, Ping, PushPullEntry, Suspect
from gossipd.core.wire.stream import encode_entry
from tests.fuzz.mutations import Mutator, pack, seed_of
from tests.support.members import build_member

HOST = bytes((10, 0, 0, 1))
OTHER = bytes((10, 0, 0, 9))
ANSWERS = (
    None,
    encode_conflict_response(build_member("t", OTHER)),
    encode_key_response(KeyResponse(True, "", ["x"], "x")),
)
REQUESTS = {
    "load": b"x",
    "_serf_ping": b"",
    "_serf_conflict": b"t",
    "_serf_list-keys": b"",
    **{f"_serf_{action}-key": encode_key_request(b"E" * 16) for action in ("install", "use", "remove")},
}
RESPONSES = [encode_response(QueryResponse(5, 1, "n1", 0, answer)) for answer in ANSWERS]
ENTRY = seed_of(encode_entry(PushPullEntry("n1", OTHER, 7946, b"\xff\x80", 1, 0, VERSIONS))).tree
STATE = seed_of(encode_push_pull(PushPullState(5, {"n1": 5}, ["n2"], 5, 5, [EventSlot(5, [("deploy", b"x")])]))).tree
MESSAGES = tuple(
    map(
        seed_of,
        (
            *(encode(Alive(1, name, OTHER, 7946, b"\xff\x80", VERSIONS)) for name in ("t", "n1", "n2")),
            *(
                encode(claim)
                for name in ("t", "n1")
                for claim in (Suspect(1, name, "n2", ("n1", "n2")), Dead(1, name, name))
            ),
            encode(Ping(1, "t", OTHER, 7946, "n1")),
            encode(IndirectPing(1, OTHER, 7946, "n1", True, HOST, 7946, "n2")),
            encode(Ack(1)),
            encode(Nack(1, True)),
            *(
                bytes([USER]) + message
                for message in (
                    encode_join(JoinIntent(5, "n1")),
                    encode_leave(LeaveIntent(5, "n1")),
                    encode_leave(LeaveIntent(6, "n1", True)),
                    encode_user_event(UserEventMessage(5, "deploy", b"x", True)),
                    *(
                        encode_query(
                            QueryMessage(
                                5,
                                1,
                                OTHER,
                                7946,
                                "n1",
                                name,
                                payload,
                                10**9,
                                [TAG + pack({"Tag": "role", "Expr": ".*"}), NODES + pack(["t"])],
                                1,
                                1,
                            )
                        )
                        for name, payload in REQUESTS.items()
                    ),
                    *RESPONSES,
                    *(encode_relay(Relay(OTHER, 7946, "n1", response)) for response in RESPONSES),
                )
            ),
        ),
    )
)


def exchange(mutator: Mutator) -> bytes:
    """Return a push/pull with mutated entries and a mutated Serf state."""
    entries = [pack(mutator.mutate_tree(ENTRY)) for _ in range(mutator.rng.randrange(5))]
    state = b"\x02" + pack(mutator.mutate_tree(STATE))
    header = {"Join": mutator.rng.random() < 0.5, "Nodes": len(entries), "UserStateLen": len(state)}
    return b"".join((b"\x06", pack(header), *entries, state))
