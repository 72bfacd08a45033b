"""Encryption keys of the whole cluster, changed and listed by queries. To rotate: install, use, remove."""

from __future__ import annotations

from binascii import b2a_base64
from collections.abc import Callable, Sequence

from gossipd.core.commands import ChangeKeys, KeyOutcome, QueryAnswer, QueryOutcome, StartQuery
from gossipd.core.effects import ERROR, INFO, Effect, Notice, Reply
from gossipd.core.serf.change_queue import ChangeQueue, OnSaved, Save
from gossipd.core.serf.messages import (
    KeyResponse,
    QueryResponse,
    decode_key_request,
    decode_key_response,
    encode_key_request,
    encode_key_response,
)
from gossipd.core.serf.queries.responder import INTERNAL, ReceivedQuery, Responder, sends_plaintext
from gossipd.core.serf.queries.sender import Queries
from gossipd.core.swim.memberlist import Memberlist
from gossipd.core.wire.secure import KEY_SIZES, Keyring
from gossipd.errors import CommandError, WireError

INSTALL, USE, REMOVE, LIST = "install", "use", "remove", "list"
QUERY_OF = {INSTALL: "_serf_install-key", USE: "_serf_use-key", REMOVE: "_serf_remove-key", LIST: "_serf_list-keys"}
ACTION_OF = {query: action for action, query in QUERY_OF.items()}
FAILED_TO = {INSTALL: "install key", USE: "change primary key", REMOVE: "remove key"}
LISTED_BYTES_MIN = 25  # a listed key is no shorter than this
NOT_IN_PLAINTEXT = "keys are not sent in plaintext: this node has verify_outgoing = false"


SaveKeys = Save[Sequence[bytes]]
"""The keys in use, primary first."""


def keys_after(action: str, key: bytes, keys: list[bytes]) -> list[bytes]:
    """The keyring after the change. Raises CommandError with Serf's text if it is not allowed."""
    if action == INSTALL:
        if len(key) not in KEY_SIZES:
            raise CommandError("key size must be 16, 24 or 32 bytes")
        return keys if key in keys else [*keys, key]
    if action == USE:
        if key not in keys:
            raise CommandError("Requested key is not in the keyring")
        return [key, *(other for other in keys if other != key)]
    if keys and key == keys[0]:
        raise CommandError("Removing the primary key is not allowed")
    return [other for other in keys if other != key]


class Keys:
    """Handles the key queries of all nodes: changes this node's keyring, in order, or lists it. Sends such queries for
    users."""

    def __init__(
        self, keyring: Keyring, save: SaveKeys, lower: Memberlist, responder: Responder, queries: Queries
    ) -> None:
        self._keyring, self._memberlist, self._responder, self._queries = keyring, lower, responder, queries
        self._changes = ChangeQueue("keys", save)
        responder.internal |= dict.fromkeys(ACTION_OF, self.handle)

    def handle(self, received: ReceivedQuery, now: float, out: list[Effect]) -> None:
        """Respond now, or when the change has been written."""
        action = ACTION_OF[received.query.name]
        response = self._listing(received, out) if action == LIST else self._begin(received, action, now, out)
        if response is not None:
            self._responder.respond_internal(received, encode_key_response(response), now, out)

    def has(self, keys: list[bytes]) -> bool:
        """Whether these are the keys in use, in any order."""
        return set(keys) == set(self._keyring.keys)

    def replace(self, after: Callable[[], list[bytes] | None], done: OnSaved, now: float, out: list[Effect]) -> None:
        """Use the keys that `after` returns, once they are written; None: no change. No other node changes its own.
        Raises CommandError."""

        def over(failure: str, now: float, out: list[Effect]) -> None:
            if not failure and (keys := after()) is not None:
                self._keyring.replace(keys)
                self._memberlist.config.keys = tuple(keys)
            done(failure, now, out)

        self._changes.change(after, over, now, out)

    def adopt(self, key: bytes, done: OnSaved, now: float, out: list[Effect]) -> None:
        """Encrypt with this key from now on, and keep the others. Raises CommandError."""
        self.replace(lambda: keys_after(USE, key, keys_after(INSTALL, key, self._keyring.keys)), done, now, out)

    def _begin(self, received: ReceivedQuery, action: str, now: float, out: list[Effect]) -> KeyResponse | None:
        """The response, or None if it follows when the change has been written."""
        try:
            key = decode_key_request(received.query.payload or b"")
        except WireError:
            return KeyResponse(False)
        if not self._keyring:
            return _refused("No keyring to modify (encryption not enabled)", out)  # a query never creates one
        _received(received, out)
        try:
            self._change(received, action, key, now, out)
        except CommandError as error:
            return _failed(action, str(error), out)
        return None

    def _change(self, received: ReceivedQuery, action: str, key: bytes, now: float, out: list[Effect]) -> None:
        """Raises CommandError if the change is not allowed."""

        def after() -> list[bytes] | None:
            keys = keys_after(action, key, self._keyring.keys)
            return None if keys == self._keyring.keys else keys

        def over(failure: str, now: float, out: list[Effect]) -> None:
            response = _failed(action, failure, out) if failure else KeyResponse(True)
            self._responder.respond_internal(received, encode_key_response(response), now, out)

        self.replace(after, over, now, out)

    def _listing(self, received: ReceivedQuery, out: list[Effect]) -> KeyResponse:
        """All keys, or as many as fit a response."""
        if not self._keyring:
            return _refused("Keyring is empty (encryption not enabled)", out)
        if sends_plaintext(self._memberlist.config):
            return _refused(NOT_IN_PLAINTEXT, out)
        _received(received, out)
        keys = [b2a_base64(key, newline=False).decode() for key in self._keyring.keys]
        response = KeyResponse(True, "", keys, keys[0])
        shown = min(self._responder.response_bytes // LISTED_BYTES_MIN, len(keys))
        while not self._fits(received, response) and shown > 0:
            message = f"truncated key list response, showing first {shown} of {len(keys)} keys"
            response = KeyResponse(True, message, keys[:shown], keys[0])
            shown -= 1
        return response

    def _fits(self, received: ReceivedQuery, response: KeyResponse) -> bool:
        query, payload = received.query, encode_key_response(response)
        return self._responder.fits(QueryResponse(query.ltime, query.id, self._memberlist.config.name, 0, payload))

    # for users

    def change(self, command: ChangeKeys, id: int, now: float, out: list[Effect]) -> None:
        """Raises CommandError if the key does not fit a query, or would be sent in plaintext. Each node checks the key
        itself, so an invalid one fails in the responses."""
        if command.action not in QUERY_OF:
            raise CommandError(f"unknown key action {command.action!r}")
        if sends_plaintext(self._memberlist.config):
            raise CommandError(NOT_IN_PLAINTEXT)
        outcome = KeyOutcome(self._memberlist.up_count())

        def responded(answer: QueryAnswer, now: float, out: list[Effect]) -> None:
            _count(answer, outcome)

        def over(result: QueryOutcome, now: float, out: list[Effect]) -> None:
            outcome.silent = result.silent or []
            out.append(Reply(id, outcome, _failure(outcome)))

        request = StartQuery(
            QUERY_OF[command.action], encode_key_request(command.key), relay_factor=command.relay_factor, early=True
        )
        self._queries.send(request, responded, over, now, out)


# Changes of keys are in the log of every member.


def _received(received: ReceivedQuery, out: list[Effect]) -> None:
    out.append(Notice(INFO, f"Received {received.query.name.removeprefix(INTERNAL)} query"))


def _refused(why: str, out: list[Effect]) -> KeyResponse:
    out.append(Notice(ERROR, why))
    return KeyResponse(False, why)


def _failed(action: str, why: str, out: list[Effect]) -> KeyResponse:
    out.append(Notice(ERROR, f"Failed to {FAILED_TO[action]}: {why}"))
    return KeyResponse(False, why)


def _count(answer: QueryAnswer, outcome: KeyOutcome) -> None:
    outcome.responses += 1
    try:
        response = decode_key_response(answer.payload or b"")
    except WireError as error:
        outcome.errors += 1
        outcome.messages[answer.source] = f"Failed to decode key response: {error}"
        return
    if not response.result:
        outcome.errors += 1
        outcome.messages[answer.source] = response.message
        return
    if response.message:
        outcome.messages[answer.source] = response.message
    outcome.done.append(answer.source)
    for key in response.keys or ():
        outcome.keys[key] = outcome.keys.get(key, 0) + 1
    if response.primary:
        outcome.primaries[response.primary] = outcome.primaries.get(response.primary, 0) + 1


def _failure(outcome: KeyOutcome) -> str:
    if outcome.errors:
        return f"{outcome.errors}/{outcome.nodes} nodes reported failure"
    if outcome.silent:
        return f"{outcome.nodes - len(outcome.silent)}/{outcome.nodes} nodes reported success"
    return ""
