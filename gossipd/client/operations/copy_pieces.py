"""Sends a file that does not fit one query, as a series of signed commands that any handler for exec can run.

The request of a `PieceSender` is the offer of the file. After it, the members that need the file get each piece, and
then the command that installs it. To `run_signed`, `run_in_batches` and the receiver, the series looks like one query
in which each member has one result: that of the step at which it has left the series.

Each batch gets its own series, so nothing waits on a member during a pause. The signatures name the same members as
that of the offer, and are therefore used again for the next batch.

The first piece goes alone, because it creates the stage. After it, a few are under way at once, so that signing,
fetching, verifying and the members' shells overlap. Their number stays far from the daemons' limits on blobs and on
waiting queries. A slow first piece reduces it: the network is then the limit, and fetches that share it would time out.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from copy import copy as shallow_copy
from time import monotonic

from gossipd.base.text import to_bytes, to_text
from gossipd.client.blocking import Answer, Client, ClientError, ConnectionLost, Query
from gossipd.client.operations.arrivals import Receiver
from gossipd.client.operations.query_progress import Observer
from gossipd.client.operations.query_sender import QueryResult, QuerySender, Request, SentQuery
from gossipd.client.operations.signing import Signer
from gossipd.client.operations.signing_errors import SigningError
from gossipd.model.commands.copy_script import (
    PIECES_AT_ONCE_MAX,
    STAGE_IDLE_S,
    Copy,
    CopyStep,
    install_payload,
    is_unchanged,
    piece_payload,
)
from gossipd.model.signatures.statement import Statement, parse_statement, split_signature

PIECE_TIMEOUT_S = STAGE_IDLE_S / 2  # a member that hangs must not hold up the others until their stages are removed
NOT_COPIED_STATUS = 1  # as from `fail` in the script
UNDER_WAY_S = 2.0  # the pieces under way should take no longer than this in turn; a fetch times out after 10 s

_INSTALLATION = 0  # the pieces are numbered from 1


def pieces_at_once(first_piece_s: float) -> int:
    """Return how many pieces may be under way, if the first one has taken this long."""
    return next((count for count in range(PIECES_AT_ONCE_MAX, 1, -1) if count * first_piece_s <= UNDER_WAY_S), 1)


class PieceSender(QuerySender):
    """The sender of a signed request with the `offer_payload` of `copy`."""

    def __init__(
        self, connect: Callable[[], Client], request: Request, receiver: Receiver, copy: Copy, observer: Observer
    ) -> None:
        super().__init__(connect, request, receiver)
        self._offer = request
        self._copy = copy
        self._observer = observer
        self._signers: dict[int, Signer] = {}  # by the number of the piece
        self._step = CopyStep.OFFER
        self._waiting: set[str] = set()  # the members of this series that need the file, and have no result yet
        self._dropped: list[str] = []  # those that needed it, but will not be asked to install it
        self._piece_results: dict[str, Answer] = {}

    def send(self, nodes: list[str], tags: dict[str, str], label: str = "", signature: bytes = b"") -> QueryResult:
        """Send the whole series. Raises what `QuerySender.send` does, but only for the offer."""
        self._step = CopyStep.OFFER
        self._waiting = set()
        self._dropped = []
        offer, interruption = super().send(nodes, tags, label, signature)
        needy = set(self._waiting)
        install = Query(iter(()))
        try:
            if needy and not interruption:
                install, interruption = self._transfer(parse_statement(split_signature(signature)[0]), label)
        except (KeyboardInterrupt, ClientError) as error:
            interruption = error
        except SigningError as error:
            interruption = ClientError(f"cannot sign the rest of the copy: {error}")
        finally:
            self.request = self._offer
        if self._step is not CopyStep.INSTALL:
            for name in sorted(self._waiting):
                self._drop(name, "the transfer was interrupted")
            if self._fetcher is not None:  # it holds the results of the dropped members
                interruption = self._fetcher.finish(interrupted=False) or interruption
        return self._merge(offer, install, needy), interruption

    def _transfer(self, statement: Statement, label: str) -> QueryResult:
        """Send the pieces, and return the result of the installation, which is empty if no member is left for it."""
        self._step = CopyStep.PIECE
        has_timed_out = self.has_timed_out
        try:
            self._send_pieces(statement, label)
        finally:
            self.has_timed_out = has_timed_out
            self._observer.on_piece(0)
        if not self._waiting:
            return Query(iter(())), None
        payload = install_payload(self._copy, self._offer.run_id)
        signature = self._prepare(_INSTALLATION, payload, self._offer.timeout_s, statement)
        self._step = CopyStep.INSTALL
        result = super().send(sorted(self._waiting), {}, label, signature)
        self.has_timed_out |= has_timed_out
        return result

    def _send_pieces(self, statement: Statement, label: str) -> None:
        """Send the pieces until all are confirmed or no member is left. Raises an interruption."""
        first = self._start_piece(1, statement, label)
        started_at = monotonic()
        self._confirm(1, first)
        at_once = pieces_at_once(monotonic() - started_at)
        unsent = deque(range(2, self._copy.piece_count + 1))
        under_way: deque[tuple[int, SentQuery]] = deque()
        while self._waiting and (unsent or under_way):
            if unsent and len(under_way) < at_once:
                number = unsent.popleft()
                under_way.append((number, self._start_piece(number, statement, label)))
            else:
                self._confirm(*under_way.popleft())

    def _start_piece(self, number: int, statement: Statement, label: str) -> SentQuery:
        """Sign a piece if necessary, and send it to the waiting members."""
        piece = self._name_piece(number)
        timeout_s = min(self._offer.timeout_s or PIECE_TIMEOUT_S, PIECE_TIMEOUT_S)
        signature = self._prepare(number, piece_payload(self._copy, self._offer.run_id, number), timeout_s, statement)
        self._observer.on_piece(number)
        return self._start(sorted(self._waiting), {}, f"{label}, {piece}" if label else piece, signature)

    def _confirm(self, number: int, sent: SentQuery) -> None:
        """Wait for the results of a piece, and drop the members that do not confirm it. Raises an interruption."""
        piece = self._name_piece(number)
        self._piece_results = {}
        try:
            _, interruption = self._read_answers(sent)
        except ConnectionLost:  # Its text would mislead if this side has closed the connection, to resume a piece.
            raise ConnectionLost(f"the connection to the daemon was lost before {piece} had reached a member") from None
        for name in sorted(self._waiting):
            answer = self._piece_results.get(name)
            if answer is not None and answer.failed:
                self._drop(name, f"{piece} failed: {to_text(answer.payload or b'').strip() or 'there is no output'}")
            elif answer is None and not interruption:
                self._drop(name, f"the member did not confirm {piece}")
        if interruption:
            raise interruption

    def _name_piece(self, number: int) -> str:
        return f"piece {number} of {self._copy.piece_count}"

    def _prepare(self, number: int, payload: bytes, timeout_s: float, statement: Statement) -> bytes:
        """Make `payload` the request, and return a signature with the conditions of `statement`.

        `number` is that of the piece, or _INSTALLATION.
        """
        self.request = shallow_copy(self._offer)
        self.request.payload = payload
        self.request.timeout_s = timeout_s
        if not self._signers:
            self._signers[number] = Signer(self, statement.tags, statement.expires - statement.signed, self._observer)
        elif number not in self._signers:
            self._signers[number] = self._signers[1].for_payload(payload)
        signer = self._signers[number]
        if signer.is_due():
            signer.sign(statement.nodes)
        return signer.signature

    def _receive(self, answer: Answer) -> None:
        """Pass on only a member's first acknowledgement, and the result with which it leaves the series."""
        is_result = not (answer.ack or answer.running)
        match self._step:
            case CopyStep.OFFER if is_result and not answer.failed and not is_unchanged(answer.payload or b""):
                self._waiting.add(answer.node)
            case CopyStep.OFFER:
                if is_result:
                    self._waiting.discard(answer.node)
                super()._receive(answer)
            case CopyStep.PIECE if is_result:
                self._piece_results[answer.node] = answer
            case CopyStep.INSTALL if is_result:
                super()._receive(answer)

    def _drop(self, name: str, reason: str) -> None:
        """Give a waiting member the result with which its script would report a failure."""
        self._waiting.remove(name)
        self._dropped.append(name)
        output = to_bytes(f"not copied: {reason}\n")
        super()._receive(Answer({"Type": "result", "From": name, "Status": NOT_COPIED_STATUS, "Payload": output}))

    def _merge(self, offer: Query, install: Query, needy: set[str]) -> Query:
        """Return the outcome of the series. That of the offer counts only for members that are not `needy`."""

        def settled(names: list[str]) -> list[str]:
            return [name for name in names if name not in needy]

        merged = Query(iter(()))
        merged.silent = offer.silent
        merged.acked = offer.acked
        merged.answered = settled(offer.answered) + install.answered
        merged.done = settled(offer.done) + install.done
        merged.failed = offer.failed + self._dropped + install.failed
        merged.running = settled(offer.running) + install.running
        merged.declined = offer.declined + install.declined
        merged.unsupported = offer.unsupported + install.unsupported
        return merged
