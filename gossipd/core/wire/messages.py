"""memberlist's messages, a class for each. They are never changed once made.

Names are text with `surrogateescape`: on the wire they are bytes, perhaps not UTF-8, and come back unchanged.

`cluster` is our own key "Cluster": the sender's `network.cluster`, "" for none. Serf ignores it.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from gossipd.errors import WireError

PING = 0
INDIRECT_PING = 1
ACK = 2
SUSPECT = 3
ALIVE = 4
DEAD = 5
PUSH_PULL = 6
COMPOUND = 7
USER = 8
COMPRESS = 9
ENCRYPT = 10
NACK = 11
HAS_CRC = 12
ERR = 13
LABEL = 244


@dataclass(slots=True)
class Ping:
    seq: int
    node: str  # the intended target; "" = anyone
    source_addr: bytes = b""  # the sender's advertised address, 4 or 16 bytes; b"" = not given
    source_port: int = 0
    source_node: str = ""


@dataclass(slots=True)
class IndirectPing:
    seq: int
    target: bytes  # the target's address, raw
    port: int
    node: str
    nack: bool = False
    source_addr: bytes = b""
    source_port: int = 0
    source_node: str = ""


@dataclass(slots=True)
class Ack:
    seq: int
    payload: bytes = b""
    cluster: str = ""  # only on streams: packets have a nack for it


@dataclass(slots=True)
class Nack:
    seq: int
    refused: bool = False  # our own key "Refused": the target's port was refused
    cluster: str = ""  # the first message of a packet names its sender's cluster so, with `seq` 0


@dataclass(slots=True)
class Err:
    error: str


@dataclass(slots=True)
class Suspect:
    incarnation: int
    node: str
    source: str  # `From`: the node that suspects it
    refused: tuple[str, ...] = ()  # our own key "Refused": nodes that saw the port refused


@dataclass(slots=True)
class Dead:
    incarnation: int
    node: str
    source: str  # equal to `node`: its own leave message
    why: str = ""  # our own key "Why": the reason, for people


@dataclass(slots=True)
class Alive:
    incarnation: int
    node: str
    addr: bytes  # kept byte for byte
    port: int
    meta: bytes
    vsn: bytes  # six version numbers
    stopping: bool = False  # our own key "Stopping": its process ends without leaving, and may soon be back


@dataclass(slots=True)
class User:
    """Serf's message, its type byte first."""

    payload: bytes


@dataclass(slots=True)
class PushPullEntry:
    name: str
    addr: bytes
    port: int
    meta: bytes
    incarnation: int
    state: int  # a MemberState (swim/table.py), or a number that we do not know
    vsn: bytes


@dataclass(slots=True)
class PushPull:
    join: bool
    entries: list[PushPullEntry] = field(default_factory=list)
    user_state: bytes = b""
    cluster: str = ""
    named_only: bool = False  # the sender admits no nodes without a cluster name


@dataclass(slots=True)
class UndecryptedStream:
    """No message of memberlist: a whole encrypted stream that no key of the cluster opens. An invitation might."""

    frame: bytes
    error: WireError  # the answer if none does


Message = Ping | IndirectPing | Ack | Nack | Err | Suspect | Dead | Alive | User | PushPull | UndecryptedStream
