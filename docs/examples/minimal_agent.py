"""A complete cluster member built around `Node`. It joins gossipd and Serf agents, and prints the cluster's events.

    python docs/examples/minimal_agent.py NAME ADDRESS [ADDRESS OF A MEMBER]...

All members must use port 7946. Press Ctrl-C to leave the cluster.
"""

import os
import signal
import socket
import sys
from contextlib import suppress
from random import Random

import trio

from gossipd.core.addresses import pack_ip
from gossipd.core.commands import Join, Leave
from gossipd.core.effects import Emit, OpenExchange, Reply, SendDatagram
from gossipd.core.node import Node, NodeConfig
from gossipd.core.serf.config import SerfConfig
from gossipd.core.swim.config import SwimConfig
from gossipd.errors import WireError

PORT = 7946
# The ids of the two commands that this program sends. A `Reply` carries the id of its command.
JOIN_ID = 1
LEAVE_ID = 2
now = trio.current_time


class Agent:
    """Does the I/O for a `Node`: passes it packets, connections and the time, and applies the effects that it
    returns.
    """

    def apply_effects(self, effects):
        """Apply the effects of one input, then update the timer, because any input may change the next deadline."""
        for effect in effects:
            match effect:
                case SendDatagram(data, to):
                    with suppress(OSError):  # The protocol tolerates lost packets.
                        self.udp.sendto(data, to)
                case OpenExchange():
                    self.nursery.start_soon(self.connect, effect)
                case Emit(event):
                    print(event, flush=True)
                case Reply(id=id) if id == LEAVE_ID:
                    self.nursery.cancel_scope.cancel()
        self.timer.deadline = self.node.next_deadline()

    async def run_timer(self):
        """Advance the node whenever its next deadline arrives."""
        while True:
            with trio.CancelScope(deadline=self.node.next_deadline()) as self.timer:
                await trio.sleep_forever()
            self.apply_effects(self.node.advance(now()))

    async def receive_datagrams(self):
        """Pass each UDP packet to the node."""
        while True:
            await trio.lowlevel.wait_readable(self.udp)
            self.apply_effects(self.node.receive_datagram(*self.udp.recvfrom(65536), now()))

    async def read_message(self, stream, dialled, user_bytes=0):
        """Read one message from a TCP stream. `dialled` is True if this node opened the connection."""
        decoder = self.node.stream_decoder(dialled, user_bytes)
        while decoder.message is None:
            decoder.feed(await stream.receive_some(65536) or decoder.eof())  # eof() raises WireError.
            while decoder.advance():
                await trio.sleep(0)
        return decoder.message

    async def serve(self, stream):
        """Handle a connection from another member: read one request and write one reply."""
        with trio.move_on_after(10), suppress(trio.BrokenResourceError, WireError):
            message = await self.read_message(stream, dialled=False)
            reply, effects = self.node.receive_stream(message, stream.socket.getpeername(), now())
            self.apply_effects(effects)
            await stream.send_all(reply)

    async def connect(self, exchange):
        """Apply an `OpenExchange` effect: send its request, and pass the reply or the failure to the node."""
        message = None
        failure = "timeout"
        with trio.CancelScope(deadline=exchange.deadline):
            try:
                async with await trio.open_tcp_stream(*exchange.to) as stream:
                    await stream.send_all(exchange.request)
                    message = await self.read_message(stream, dialled=True, user_bytes=exchange.user_bytes)
                    failure = ""
            except (OSError, trio.BrokenResourceError, WireError) as error:
                failure = str(error)
        self.apply_effects(self.node.exchange_done(exchange.id, message, failure, now()))

    async def run(self, name, host, *seeds):
        """Run the member `name` at the IPv4 address `host` and join `seeds`. Return after leaving on Ctrl-C."""
        self.node = Node(NodeConfig(SwimConfig(name, pack_ip(host)), SerfConfig()), Random(), os.urandom)
        self.timer = trio.CancelScope()
        self.udp = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.udp.bind((host, PORT))
        listeners = await trio.open_tcp_listeners(PORT, host=host)
        async with trio.open_nursery() as self.nursery:
            for task in self.run_timer, self.receive_datagrams:
                self.nursery.start_soon(task)
            self.nursery.start_soon(trio.serve_listeners, self.serve, listeners)
            self.apply_effects(self.node.start(now()))
            self.apply_effects(self.node.command(Join([(seed, PORT) for seed in seeds]), JOIN_ID, now()))
            with trio.open_signal_receiver(signal.SIGINT) as signals:
                await anext(signals)
                self.apply_effects(self.node.command(Leave(), LEAVE_ID, now()))
                await trio.sleep_forever()


if __name__ == "__main__":
    trio.run(Agent().run, *sys.argv[1:])
