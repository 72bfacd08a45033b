"""Sends one query or batch, follows it across a restart of the daemon, and passes its answers to a receiver."""

from __future__ import annotations

import os
from collections.abc import Callable
from math import inf
from pwd import getpwuid
from time import monotonic

from gossipd.client.blocking import Answer, Client, ClientError, ConnectionLost, Query
from gossipd.client.operations.arrivals import Arrival, Omission, Receiver
from gossipd.client.operations.outputs import Fetcher
from gossipd.client.operations.reconnection import RESTART_TIMEOUT_S, reconnect
from gossipd.model.commands.handlers import REFUSAL_PREFIX, RUN_ID_DIGITS

TYPE_CHECKING = False
if TYPE_CHECKING:
    from gossipd.client.calls import T

KEY_VARIABLE = "GOSSIPCTL_KEY"  # it selects the key if the caller does not

# The exceptions that can end a query early without discarding the results so far.
Interruption = KeyboardInterrupt | ClientError
# The results of the members, and the exception that ended their query early, if any.
QueryResult = tuple[Query, Interruption | None]


class Request:
    """What is sent, as `Client.query` describes it.

    `key_file` selects the key for a query that `is_signed`, as `signing_key.py` describes. `run_id` becomes a part of
    each signature.
    """

    def __init__(
        self,
        name: str,
        payload: bytes | None = None,
        *,
        ack: bool = True,
        relay_factor: int = 0,
        timeout_s: float = 0.0,
        is_signed: bool = False,
        key_file: str = "",
    ) -> None:
        self.name = name
        self.payload = payload
        self.ack = ack
        self.relay_factor = relay_factor
        self.timeout_s = timeout_s
        self.is_signed = is_signed
        self.key_file = key_file
        self.run_id = os.urandom(RUN_ID_DIGITS // 2).hex()


class SentQuery:
    """A query whose answers are still to be read from `client`. It ends by `deadline`, in monotonic seconds."""

    def __init__(self, query: Query, client: Client, deadline: float) -> None:
        self.query = query
        self.client = client
        self.deadline = deadline


class QuerySender:
    """The connection over which one request is sent, once or once per batch. Use it in a `with` statement.

    `client` is replaced when the daemon restarts. The sets `ended`, `failed` and `fetching` hold the names of the
    members of all batches so far. With `query`, which is the latest one, they may be read at any time to show progress.
    """

    def __init__(self, connect: Callable[[], Client], request: Request, receiver: Receiver) -> None:
        """Connect to the daemon. Raises ClientError. `connect` is called for each connection, also by other threads."""
        self.connect = connect
        self._receiver = receiver
        self._started = monotonic()
        self._fetcher: Fetcher | None = None  # created when the first long output is announced
        self._restarted_at = -inf  # when a query was last resumed
        self.request = request
        self.query: Query | None = None
        self.has_timed_out = False  # whether `query` has lasted for the whole timeout of the request
        self.ended: set[str] = set()
        self.failed: set[str] = set()
        self.was_refused = False  # whether any member has refused the signature
        self.fetching: set[str] = set()
        self.on_reconnect: Callable[[Client], None] | None = None  # is called with each client that replaces `client`
        self.client = connect()

    def __enter__(self) -> QuerySender:
        return self

    def __exit__(self, *exception: object) -> None:
        self.client.close()

    def elapsed_ms(self) -> float:
        """Return the time since the sender was created, on the scale of `Arrival.after_ms`."""
        return round((monotonic() - self._started) * 1000, 3)

    def send(self, nodes: list[str], tags: dict[str, str], label: str = "", signature: bytes = b"") -> QueryResult:
        """Send the query to the members that `nodes` and `tags` select, and pass on the answers as they arrive.

        The query is resumed if the daemon restarts. `label`, such as "batch 2 of 4", appears in the daemon's log.
        All long outputs have been fetched, or given up, when this returns.
        Raises ClientError if the query cannot be sent, or if the connection fails before it can be resumed.
        """
        return self._read_answers(self._start(nodes, tags, label, signature))

    def _start(self, nodes: list[str], tags: dict[str, str], label: str, signature: bytes) -> SentQuery:
        """Do the first half of `send`. The client queues the answers, so several queries can be under way at once."""
        request = self.request
        deadline = monotonic() + (request.timeout_s or inf)
        query = self.client.query(
            request.name,
            request.payload,
            nodes=nodes,
            ack=request.ack,
            tags=tags,
            relay_factor=request.relay_factor,
            timeout_s=request.timeout_s,
            results=True,
            label=f"{invoking_user()}, {label}" if label else invoking_user(),
            signature=signature,
        )
        return SentQuery(query, self.client, deadline)

    def _read_answers(self, sent: SentQuery) -> QueryResult:
        """Do the second half of `send`."""
        query = self.query = sent.query
        client = sent.client
        deadline = sent.deadline
        was_resumed = False
        interruption: Interruption | None = None
        try:
            while True:
                try:
                    for answer in query:
                        self._receive(answer)
                    break
                except ClientError as error:
                    if query.sent is None:
                        raise  # the daemon is Serf's agent, or no member has acknowledged the query yet
                    resumed = self._resume(query, client, deadline) if isinstance(error, ConnectionLost) else None
                    if resumed is None:
                        interruption = error if monotonic() < deadline else None
                        break
                    query = self.query = resumed
                    client = self.client
                    was_resumed = True
        except KeyboardInterrupt as interrupt:
            interruption = interrupt
        self.has_timed_out = monotonic() >= deadline
        if self._fetcher is not None:
            interruption = self._fetcher.finish(isinstance(interruption, KeyboardInterrupt)) or interruption
        if was_resumed:
            query.silent = None  # a restarted daemon does not know which members the query was sent to
        return query, interruption

    def reconnect(self, within_s: float, call: Callable[[Client], T]) -> T | None:
        """Replace `client` with a new one on which `call` succeeds. Return its result, or None after `within_s`."""

        def prepare(client: Client) -> T:
            if self.on_reconnect is not None:
                self.on_reconnect(client)
            return call(client)

        self.client.close()
        reconnected = reconnect(self.connect, within_s, prepare)
        if reconnected is None:
            return None
        self.client, result = reconnected
        return result

    def _resume(self, query: Query, lost: Client, deadline: float) -> Query | None:
        """Reconnect to a restarting daemon and return the continuation of `query`, or None if it does not come back.

        A handler may restart the daemon, for example to upgrade it, while the results of other members are still to
        come. `lost` is the query's connection, and `deadline` is its end in monotonic seconds.
        """

        def request_resumption(client: Client) -> Query:
            timeout_s = max(0.001, deadline - monotonic()) if self.request.timeout_s else 0.0
            return client.resume_query(query, timeout_s)

        try:  # If another query has reconnected, doing so again would cut off those that were sent since.
            resumed = None if lost is self.client else request_resumption(self.client)
        except ClientError:
            resumed = None
        if resumed is None:
            resumed = self.reconnect(min(RESTART_TIMEOUT_S, deadline - monotonic()), request_resumption)
        if resumed is not None:
            resumed.go_on_from(query)
            self._restarted_at = monotonic()
        return resumed

    def _receive(self, answer: Answer) -> None:
        """Count an acknowledgement, response or result, and have it delivered as soon as its output is there."""
        if answer.running:
            return
        if not answer.ack or answer.declined or answer.unsupported:
            self.ended.add(answer.node)
        if answer.failed:
            self.failed.add(answer.node)
            if not answer.duration_s and (answer.payload or b"").startswith(REFUSAL_PREFIX.encode()):
                self.was_refused = True
        arrival = Arrival(answer, self.elapsed_ms())
        if answer.reference:
            self.fetching.add(answer.node)
            try:
                if self._fetcher is None:
                    self._fetcher = Fetcher(self.connect, lambda: self._restarted_at, self._receiver, self._deliver)
            except KeyboardInterrupt:  # it arrived while the fetcher started, and the summary will list this member
                arrival.omission = Omission.INTERRUPTED
                self._deliver(arrival)
                raise
        elif answer.left_out:
            arrival.omission = Omission.CUT_BY_MEMBER
        if self._fetcher is None:
            self._deliver(arrival)
        else:
            self._fetcher.add(arrival)

    def _deliver(self, arrival: Arrival) -> None:
        """Pass an arrival to the receiver. Once there is a fetcher, its thread calls this."""
        if not arrival.answer.ack:
            self.fetching.discard(arrival.answer.node)
        self._receiver.receive(arrival)


def invoking_user() -> str:
    """Return the name of the user who runs this program, as in "alice as root" if it runs through sudo."""
    try:
        name = getpwuid(os.getuid()).pw_name
    except KeyError:
        name = f"uid {os.getuid()}"
    caller = os.environ.get("SUDO_USER", name)
    return name if caller == name else f"{caller} as {name}"
