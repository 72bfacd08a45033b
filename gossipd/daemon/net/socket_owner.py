"""Asks the kernel which user owns the other end of a TCP connection within this machine. See sock_diag(7).

The request names both addresses, so the kernel looks up one socket, however many there are. /proc/net/tcp would list
them all. The kernel also answers with sockets that prove nothing, and those count as unknown:

* If no connection matches, it falls back to a socket that listens on the client's port.
* A socket that its process has closed has no inode, and is often reported as root's.
* Another user's socket may be trying to connect from the port that the client has given up.
"""

from __future__ import annotations

import errno
import os
import socket
import struct
from typing import Any

from gossipd.daemon.net.sockets import from_sockaddr

# These are from linux/netlink.h, linux/sock_diag.h, linux/inet_diag.h and net/tcp_states.h.
_NETLINK_SOCK_DIAG = 4
_NLM_F_REQUEST = 1
_SOCK_DIAG_BY_FAMILY = 20
_ALL_STATES = 0xFFFFFFFF
_NO_COOKIE = b"\xff" * 8
_CONNECTED_STATES = (1, 4, 5)  # ESTABLISHED, and FIN_WAIT1 and FIN_WAIT2 for a client that has finished sending
_HEADER = struct.Struct("=IHHII")  # struct nlmsghdr: length, type, flags, sequence number, port
_ENDS = struct.Struct("!HH16s16s")  # the start of struct inet_diag_sockid: two ports and two addresses
_REQUEST = struct.Struct("=BBxxI36sI8s")  # struct inet_diag_req_v2: family, protocol, states, ends, interface, cookie
_REPLY = struct.Struct("=xB62xII")  # struct inet_diag_msg: state, uid, inode
_ERROR = struct.Struct("=i")  # the start of struct nlmsgerr: a negative errno
_REPLY_BYTES = 4096


def socket_owner(own_address: Any, peer_address: Any) -> int | None:
    """Return the ID of the user whose socket is connected from `peer_address` to `own_address`.

    Both are tuples of the socket module. Returns None if no process has such a socket open in this network namespace.
    Raises OSError if the kernel cannot be asked. The call may block while the kernel loads a module.
    """
    peer_host, peer_port = from_sockaddr(peer_address)
    own_host, own_port = from_sockaddr(own_address)
    family = socket.AF_INET6 if ":" in peer_host else socket.AF_INET
    hosts = (socket.inet_pton(family, host.partition("%")[0]) for host in (peer_host, own_host))
    interface = peer_address[3] if family == socket.AF_INET6 else 0
    ends = _ENDS.pack(peer_port, own_port, *hosts)
    request = _REQUEST.pack(family, socket.IPPROTO_TCP, _ALL_STATES, ends, interface, _NO_COOKIE)
    with socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, _NETLINK_SOCK_DIAG) as kernel:
        kernel.connect((0, 0))  # No process can send to this socket then.
        kernel.send(_HEADER.pack(_HEADER.size + len(request), _SOCK_DIAG_BY_FAMILY, _NLM_F_REQUEST, 0, 0) + request)
        reply = kernel.recv(_REPLY_BYTES, socket.MSG_DONTWAIT)  # The kernel has replied before `send` returns.
    if _HEADER.unpack_from(reply)[1] != _SOCK_DIAG_BY_FAMILY:
        number = -_ERROR.unpack_from(reply, _HEADER.size)[0]
        if number == errno.ENOENT:
            return None
        raise OSError(number, os.strerror(number))
    state, uid, inode = _REPLY.unpack_from(reply, _HEADER.size)
    return int(uid) if inode and state in _CONNECTED_STATES else None
