"""What a connection shows about this machine's address."""

from __future__ import annotations

import trio
import trio.testing

from gossipd.daemon.net.contacts import local_host
from tests.support.virtual import in_real_time


@in_real_time
async def test_the_local_host_is_this_end_of_a_socket_and_is_unknown_for_other_streams():
    with trio.socket.socket() as listener, trio.socket.socket() as sock:
        await listener.bind(("127.0.0.2", 0))
        listener.listen()
        await sock.bind(("127.0.0.3", 0))
        await sock.connect(listener.getsockname())
        assert local_host(trio.SocketStream(sock)) == "127.0.0.3"
    assert local_host(trio.testing.memory_stream_pair()[0]) == ""
