"""What a TCP connection with another node shows about the addresses of both."""

from __future__ import annotations

from dataclasses import dataclass

import trio

from gossipd.core.addresses import Address
from gossipd.core.wire.messages import PushPullEntry
from gossipd.daemon.net.sockets import from_sockaddr


@dataclass(frozen=True, slots=True)
class Contact:
    """A push/pull with a node of this cluster, or the admission of an invitee. Its message has been authenticated."""

    local_host: str  # This machine's end of the connection, which NAT has not translated. It is "" if unknown.
    peer: Address  # The other end. Its port is the peer's gossip port only if `dialled` is True.
    dialled: bool  # This node opened the connection.
    entries: list[PushPullEntry] | None  # The peer's member list, or None if the peer is an invitee.


def local_host(stream: trio.abc.Stream) -> str:
    """Return the IP address of this machine's end of an open stream, or "" if it is not a socket."""
    return from_sockaddr(stream.socket.getsockname())[0] if isinstance(stream, trio.SocketStream) else ""
