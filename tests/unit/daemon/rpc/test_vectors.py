"""Replays recorded exchanges between clients and Serf's agent against a session.

The fake cluster is built from the recording: its members, the outcomes of its commands, and its events.
"""

from __future__ import annotations

import json
from itertools import pairwise
from typing import Any

import pytest

from gossipd.core.commands import (
    ChangeKeys,
    ForceLeave,
    KeyOutcome,
    QueryAnswer,
    QueryOutcome,
    Respond,
    SendEvent,
    SetTags,
    StartQuery,
)
from gossipd.core.events import Event, MemberEvent, QueryEvent, UserEvent
from gossipd.core.serf.coordinates import Coordinate
from gossipd.core.swim.table import Member
from gossipd.daemon.rpc.commands import COMMANDS
from gossipd.errors import CommandError
from tests.support.members import build_member
from tests.support.paths import ROOT
from tests.unit.daemon.rpc.fakes import Client, FakeBackend, NoLog, unpack

VECTORS = ROOT / "tests/vectors" / "rpc"
AUTH_KEY = "s3cret"
UNKNOWN_TO_SERF = {"bogus"}

# 0.9.4 refuses bin where text is due; we accept it, as Serf's HEAD does
STRICTER_THAN_HEAD = {"raw-header-binkeys-extra", "raw-event-binname"}

COMMAND_NAMES = {
    SetTags: "tags",
    ForceLeave: "force-leave",
    SendEvent: "event",
    StartQuery: "query",
    Respond: "respond",
}
KEY_COMMANDS = {"install": "install-key", "use": "use-key", "remove": "remove-key", "list": "list-keys"}
NOTHING_TO_JOIN = ("", {"Num": 0})


def connections(vector: dict[str, Any]) -> list[list[dict[str, Any]]]:
    return vector.get("connections") or [vector["exchange"]]


def headers(exchange: list[dict[str, Any]]) -> list[dict[str, Any]]:
    return [
        value
        for entry in exchange
        if entry["direction"] == "client->agent"
        for value in entry["decoded"]
        if isinstance(value, dict) and "Command" in value and isinstance(value["Command"], str)
    ]


def replayable() -> list[str]:
    names = []
    for path in sorted(VECTORS.glob("*.json")):
        vector = json.loads(path.read_text())
        asked = {header["Command"] for exchange in connections(vector) for header in headers(exchange)}
        if asked <= COMMANDS.keys() | UNKNOWN_TO_SERF and path.stem not in STRICTER_THAN_HEAD:
            names.append(path.stem)
    return names


@pytest.mark.parametrize("name", replayable())
def test_a_recorded_exchange_is_answered_as_serf_answered_it(name):
    vector = json.loads((VECTORS / f"{name}.json").read_text())
    for exchange in connections(vector):
        replay(exchange, AUTH_KEY if asks_for_key(name) else "")


def asks_for_key(name: str) -> bool:
    return name == "cli-leave" or ("auth" in name and name != "raw-auth-not-configured")


def replay(exchange: list[dict[str, Any]], auth_key: str) -> None:
    log = RecordedLog()
    client = Client(RecordedBackend(exchange), handshake=False, auth_key=auth_key, log=log)
    hung_up = False
    for entry in exchange:
        data = bytes.fromhex(entry["hex"])
        if entry["direction"] == "client->agent":
            assert not client.session.closed or not data
            client.session.receive(data, now=entry["t"])
            hung_up = hung_up or bool(entry.get("eof"))
            continue
        want = unpack(data)
        for value in want:
            trigger(value, client, log, entry["t"])
        assert comparable(client.read()) == comparable(without_repeated_rejections(want))
        if entry.get("eof") and not hung_up:
            assert client.session.closed


def trigger(value: dict[str, Any], client: Client, log: RecordedLog, now: float) -> None:
    """Trigger the event, log line or query response that made the recorded agent send `value`."""
    if "Event" in value:
        client.session.on_event(event(value), now)
    elif "Log" in value:
        log.listener(40, value["Log"])
    elif "Type" in value:
        client.backend.deliver(value)


class RecordedBackend(FakeBackend):
    """A backend that gives the results that the recorded agent gave."""

    def __init__(self, exchange: list[dict[str, Any]]) -> None:
        sent = [
            value
            for entry in exchange
            if entry["direction"] == "agent->client"
            for value in unpack(bytes.fromhex(entry["hex"]))
        ]
        super().__init__([member(record) for record in known_members(sent).values()])
        self._stats = next((value for value in sent if "runtime" in value), {})
        self._outcomes = {
            command: [
                found
                for header in headers(exchange)
                if header["Command"] == command
                if (found := outcome(sent, header["Seq"])) != NOTHING_TO_JOIN
            ]
            for command in (*COMMAND_NAMES.values(), *KEY_COMMANDS.values(), "join", "get-coordinate")
        }
        self._asked = iter(
            [
                records_of(sent, header["Seq"])
                for header in headers(exchange)
                if header["Command"] == "query" and not outcome(sent, header["Seq"])[0]
            ]
        )
        self.running: list[tuple[list[dict[str, Any]], Any, Any]] = []  # records to come, part, done

    def stats(self, with_secrets) -> dict[str, dict[str, str]]:
        return self._stats

    def coordinate(self, name: str) -> Any:
        _, body = self._outcomes["get-coordinate"].pop(0)
        coord = body["Coord"]
        return Coordinate(**{key.lower(): value for key, value in coord.items()}) if body["Ok"] else None

    async def join(self, *arguments: Any) -> int:
        error, body = self._outcomes["join"].pop(0)
        self.join_outcome = body["Num"], error
        return await super().join(*arguments)

    def submit(self, command: Any, done: Any, part: Any = None) -> None:
        name = KEY_COMMANDS[command.action] if isinstance(command, ChangeKeys) else COMMAND_NAMES[type(command)]
        error, body = self._outcomes[name].pop(0)
        if isinstance(command, ChangeKeys):
            done(
                KeyOutcome(body["NumNodes"], body["NumResp"], body["NumErr"], body["Messages"], body["Keys"] or {}),
                error,
            )
        elif error:
            raise CommandError(error.removeprefix("failed to respond to key query: "))
        elif part:
            self.running.append((next(self._asked), part, done))
        else:
            done(None, "")

    def deliver(self, record: dict[str, Any]) -> None:
        """Deliver `record` to the running query that expects it next."""
        waiting, part, done = next(entry for entry in self.running if entry[0] and entry[0][0] == record)
        waiting.pop(0)
        if record["Type"] == "done":
            done(QueryOutcome([], [], []), "")
        else:
            part(QueryAnswer(record["From"], record["Payload"], record["Type"] == "ack"))


class RecordedLog(NoLog):
    """A log through which the test emits the recorded agent's lines."""

    def add_listener(self, listener: Any, level: int) -> None:
        self.listener = listener


def known_members(sent: list[Any]) -> dict[str, dict[str, Any]]:
    return {record["Name"]: record for value in sent if "Event" not in value for record in value.get("Members") or ()}


def outcome(sent: list[Any], seq: int) -> tuple[str, Any]:
    at = next((i for i, value in enumerate(sent) if value.get("Seq") == seq), None)
    if at is None:
        return "never answered", {}
    return sent[at]["Error"], sent[at + 1] if at + 1 < len(sent) else {}


def records_of(sent: list[Any], seq: int) -> list[Any]:
    """Return the records that the agent sent for the query with number `seq`."""
    return [body for header, body in pairwise(sent) if header.get("Seq") == seq and "Type" in body]


def member(record: dict[str, Any]) -> Member:
    versions = [record[f"{layer}{word}"] for layer in ("Protocol", "Delegate") for word in ("Min", "Max", "Cur")]
    return build_member(
        record["Name"], record["Addr"], record["Tags"], record["Status"], bytes(versions), port=record["Port"]
    )


def event(value: dict[str, Any]) -> Event:
    kind = value["Event"]
    if kind == "user":
        return UserEvent(value["Name"], value["Payload"], value["LTime"], value["Coalesce"])
    if kind == "query":
        return QueryEvent(1000 + value["ID"], value["Name"], value["Payload"], value["LTime"], "beta", 9.0)
    return MemberEvent(kind, [member(record) for record in value["Members"]])


def without_repeated_rejections(values: list[Any]) -> list[Any]:
    """Remove repeated authentication errors. Serf takes a rejected body for a header and replies twice."""
    return [
        value
        for i, value in enumerate(values)
        if i == 0 or value != values[i - 1] or value.get("Error") != "Authentication required"
    ]


def comparable(value: Any, any_order: bool = False) -> Any:
    """Normalize `value` by sorting whatever Serf sends in random order. The keys of structs keep their order."""
    if isinstance(value, dict):
        any_order = any_order or "serf" in value  # stats
        pairs = [(key, comparable(part, any_order or key == "Tags")) for key, part in value.items()]
        return ("map", sorted(pairs) if any_order else pairs)
    if isinstance(value, list):
        items = [comparable(part, any_order) for part in value]
        return sorted(items, key=repr) if value and isinstance(value[0], dict) and "Name" in value[0] else items
    return value


def test_most_recordings_can_be_replayed():
    assert len(replayable()) >= 85
