"""The fuzz target for queries with a body, long outputs and rolling runs.

Random bytes hardly ever match a reference or a running query. This target therefore sets up the state that each
message needs, and only then passes the mutated message to the daemon.
"""

from __future__ import annotations

from dataclasses import replace
from random import Random
from zlib import crc32

from gossipd.core.commands import AnnounceRollingRun, FetchOutputs, ScriptResult, StartQuery
from gossipd.core.effects import OpenExchange
from gossipd.core.failures import ExchangeFailure
from gossipd.core.serf.blobs.blobs import FETCH, NOT_KEPT
from gossipd.core.serf.blobs.references import reference_to
from gossipd.core.serf.members.packed_names import pack_names
from gossipd.core.serf.messages import (
    ACK_FLAG,
    NO_BROADCAST_FLAG,
    PING,
    QueryMessage,
    QueryResponse,
    encode_body,
    encode_query,
    encode_response,
)
from gossipd.core.swim.config import VERSIONS
from gossipd.core.wire.codec import encode
from gossipd.core.wire.messages import USER, Err, PushPull, PushPullEntry, User
from gossipd.core.wire.packet import wrap_compressed
from gossipd.core.wire.stream import encode_user
from gossipd.daemon.rpc.records import response_body
from gossipd.errors import WireError
from tests.fuzz.daemon import PEERS, Daemon
from tests.fuzz.forged import OTHER
from tests.fuzz.mutations import Mutator, Seed, pack, seed_of

BODY = encode_body(b"uptime", b'{"query": "exec"}\n-----BEGIN SSH SIGNATURE-----')
REFERENCE = reference_to(BODY)
SEED_ID = 0x7A6B5C4D
SEED_LTIME = 0x4D5C6B7A  # These two are replaced just before a message is delivered.
QUERY = QueryMessage(5, SEED_ID, OTHER, 7946, "n1", "exec", None, 10**9, None, ACK_FLAG, results=True)
RUN = pack({"AgeMs": 5000, "Label": "alice"})

# The first byte of an input selects where the rest of it goes. Each list has the seeds for one such place.
QUERY_PACKET, ANSWER_PACKET, BODY_CONTENT, FETCH_REQUEST, FETCH_REPLY = range(5)
SEEDS = {
    QUERY_PACKET: [
        encode_query(replace(QUERY, body=REFERENCE, body_spread_ms=3)),
        encode_query(replace(QUERY, body=REFERENCE, age_ms=7, flags=NO_BROADCAST_FLAG)),
        encode_query(replace(QUERY, name=PING, rolling="exec")),
        encode_query(replace(QUERY, name=PING, forget=pack_names(["n1", "n2"], 100)[0])),
    ],
    ANSWER_PACKET: [
        encode_response(
            QueryResponse(SEED_LTIME, SEED_ID, "n1", 0, b"end", result=ScriptResult(0, 1.0, False, 9, REFERENCE))
        ),
        encode_response(QueryResponse(SEED_LTIME, SEED_ID, "n1", ACK_FLAG)),
        encode_response(QueryResponse(SEED_LTIME, SEED_ID, "n1", 0, RUN)),
    ],
    BODY_CONTENT: [BODY],
    FETCH_REQUEST: [FETCH + reference_to(b"kept")],
    FETCH_REPLY: [encode_user(BODY), wrap_compressed(encode_user(BODY)), encode(Err(NOT_KEPT))],
}
INPUTS_PER_DAEMON = 200  # The daemon is replaced after so many, before it has declared its silent peer dead.


class Fetches:
    """Fuzzes the keys of these queries and their answers, the bodies, and both directions of a fetch."""

    def __init__(self, rng: Random) -> None:
        self._rng = rng
        self._mutators = {
            place: Mutator(rng, [Seed(seed) if place == FETCH_REQUEST else seed_of(seed) for seed in seeds])
            for place, seeds in SEEDS.items()
        }
        self._runs = Mutator(rng, [seed_of(RUN)])
        self._inputs = 0

    def draw(self) -> bytes:
        place = self._rng.choice(list(SEEDS))
        mutator = self._mutators[place]
        data = mutator.known() if self._rng.random() < 0.1 else mutator.draw()
        if place == ANSWER_PACKET and self._rng.random() < 0.3:
            data = encode_response(QueryResponse(SEED_LTIME, SEED_ID, "n1", 0, self._runs.draw()[:900]))
        return bytes([place]) + data

    def feed(self, data: bytes) -> None:
        if self._inputs % INPUTS_PER_DAEMON == 0:
            self._start_daemon()
        self._inputs += 1
        place, data = data[0] if data else QUERY_PACKET, data[1:]
        engine = self._daemon.engine
        if place == ANSWER_PACKET:
            self._answer_own_query(data)
        elif place == BODY_CONTENT:
            self._send_query(encode_query(replace(QUERY, body=reference_to(data))))
            self._finish_fetches(encode_user(data))
        elif place == FETCH_REQUEST:
            self._daemon.node.serf.blobs.keep(b"kept", self._daemon.now)
            engine.receive_stream(User(data), PEERS[0])
        elif place == FETCH_REPLY:
            engine.submit(FetchOutputs([("n1", REFERENCE)]), self._check_output)
            self._finish_fetches(data)
        else:
            self._send_query(data)
            self._finish_fetches(encode_user(BODY))
        self._daemon.check()

    def _start_daemon(self) -> None:
        """Start a daemon that has a handler for every query and knows the member n1."""
        daemon = self._daemon = Daemon(b"")
        self._fetches: list[OpenExchange] = []
        daemon.engine._dialers["fetch"] = lambda exchange: self._fetches.append(exchange) or True
        daemon.engine.add_responder(lambda query: True, runs_scripts=True)
        daemon.deliver_join_reply(PushPull(False, [PushPullEntry("n1", OTHER, 7946, b"", 1, 0, VERSIONS)]))
        assert daemon.node.member("n1") is not None

    def _send_query(self, message: bytes) -> None:
        """Deliver a query, with a new id unless a mutation has changed that of the seeds, and let its fetch begin."""
        daemon = self._daemon
        daemon.engine.receive(bytes([USER]) + message.replace(pack(SEED_ID), pack(self._inputs)), PEERS[0])
        daemon.now += 0.005
        daemon.engine.run_in_core(daemon.node.serf.advance)

    def _answer_own_query(self, message: bytes) -> None:
        """Start a signed query or a rolling run, and deliver an answer with its Lamport time and id."""
        daemon = self._daemon
        signed = StartQuery("exec", ack=True, early=True, results=True, signature=b"s")
        ltime = daemon.node.serf.clocks.query.time
        daemon.engine.submit(
            signed if crc32(message) % 2 else AnnounceRollingRun(1, "exec"),
            lambda result, error: None,
            lambda answer: response_body(answer, with_results=True),
        )
        id = daemon.node.serf.queries._running[ltime].sent.query.id
        message = message.replace(pack(SEED_ID), pack(id)).replace(pack(SEED_LTIME), pack(ltime))
        daemon.engine.receive(bytes([USER]) + message, PEERS[0])

    def _finish_fetches(self, reply: bytes) -> None:
        """Decode `reply` as the daemon would, and end each open fetch with it."""
        while self._fetches:
            exchange = self._fetches.pop()
            decoder = self._daemon.node.stream_decoder(True, exchange.user_bytes)
            try:
                decoder.feed(reply)
                while decoder.advance():
                    pass
                decoder.eof()
                self._daemon.engine.exchange_done(exchange.id, decoder.message, None)
            except WireError as error:
                self._daemon.engine.exchange_done(exchange.id, None, ExchangeFailure.bad_reply(error))
            finally:
                decoder.close()

    @staticmethod
    def _check_output(outputs: object, error: str) -> None:
        [(output, reason)] = outputs  # type: ignore[misc]
        assert (output, bool(reason)) in ((BODY, False), (None, True))
