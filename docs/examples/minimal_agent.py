"""A complete cluster member around `Node`: sockets, a timer, printed events. It joins gossipd and Serf agents.

python docs/examples/minimal_agent.py NAME ADDRESS [ADDRESS OF A MEMBER]...     # port 7946; Ctrl-C leaves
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

PORT, JOIN, LEAVE = 7946, 1, 2
now = trio.current_time


class Agent:
    def carry_out(self, effects):
        """What the node wants done. After each input its next deadline may have moved, too."""
        for effect in effects:
            match effect:
                case SendDatagram(data, to):
                    with suppress(OSError):  # a lost packet
                        self.udp.sendto(data, to)
                case OpenExchange():
                    self.nursery.start_soon(self.connect, effect)
                case Emit(event):
                    print(event, flush=True)
                case Reply(id=id) if id == LEAVE:
                    self.nursery.cancel_scope.cancel()
        self.timer.deadline = self.node.next_deadline()

    async def run_timer(self):
        while True:
            with trio.CancelScope(deadline=self.node.next_deadline()) as self.timer:
                await trio.sleep_forever()
            self.carry_out(self.node.advance(now()))

    async def receive_datagrams(self):
        while True:
            await trio.lowlevel.wait_readable(self.udp)
            self.carry_out(self.node.receive_datagram(*self.udp.recvfrom(65536), now()))

    async def read_message(self, stream, dialled):
        decoder = self.node.stream_decoder(dialled)
        while decoder.message is None:
            decoder.feed(await stream.receive_some(65536) or decoder.eof())  # eof raises WireError
            while decoder.advance():
                await trio.sleep(0)
        return decoder.message

    async def serve(self, stream):
        """A member connects: one request, one response."""
        with trio.move_on_after(10), suppress(trio.BrokenResourceError, WireError):
            message = await self.read_message(stream, dialled=False)
            response, effects = self.node.receive_stream(message, stream.socket.getpeername(), now())
            self.carry_out(effects)
            await stream.send_all(response)

    async def connect(self, exchange):
        """The node wants to exchange a request and a response with a member."""
        message, failure = None, "timeout"
        with trio.CancelScope(deadline=exchange.deadline):
            try:
                async with await trio.open_tcp_stream(*exchange.to) as stream:
                    await stream.send_all(exchange.request)
                    message, failure = await self.read_message(stream, dialled=True), ""
            except (OSError, trio.BrokenResourceError, WireError) as error:
                failure = str(error)
        self.carry_out(self.node.exchange_done(exchange.id, message, failure, now()))

    async def run(self, name, host, *seeds):
        self.node = Node(NodeConfig(SwimConfig(name, pack_ip(host)), SerfConfig()), Random(), os.urandom)
        self.timer = trio.CancelScope()
        self.udp = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.udp.bind((host, PORT))
        listeners = await trio.open_tcp_listeners(PORT, host=host)
        async with trio.open_nursery() as self.nursery:
            for task in self.run_timer, self.receive_datagrams:
                self.nursery.start_soon(task)
            self.nursery.start_soon(trio.serve_listeners, self.serve, listeners)
            self.carry_out(self.node.start(now()))
            self.carry_out(self.node.command(Join([(seed, PORT) for seed in seeds]), JOIN, now()))
            with trio.open_signal_receiver(signal.SIGINT) as signals:
                await anext(signals)
                self.carry_out(self.node.command(Leave(), LEAVE, now()))
                await trio.sleep_forever()


if __name__ == "__main__":
    trio.run(Agent().run, *sys.argv[1:])
