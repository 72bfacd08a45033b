"""What clients with fewer rights get to hear, and what those with a wrong key do."""

from __future__ import annotations

import pytest

from gossipd.core.events import QueryEvent
from gossipd.daemon.access import Permission
from gossipd.daemon.rpc.session import COMMANDS
from gossipd.errors import how_to_get_access
from tests.unit.daemon.rpc.fakes import Client

READING = ["members", "members-filtered", "stream", "stop", "stats", "get-coordinate", "discovered", "health"]
SENDING = ["event", "query", "respond"]
CHANGING = [
    "join",
    "leave",
    "force-leave",
    "forget",
    "tags",
    "monitor",
    "install-key",
    "use-key",
    "remove-key",
    "list-keys",
    "invite",
    "invitations",
    "revoke",
    "accept",
    "reload",
    "settings",
]


def call(client: Client, command: str) -> list[object]:
    body: list[object] = [{}] if COMMANDS[command][1] is not None else []
    return client.ask({"Command": command, "Seq": 7}, *body)


def denied(command: str, word: str) -> list[object]:
    lacks = f"{command} is not allowed without the right {word}"
    return [{"Error": f"Permission denied: {lacks}: {how_to_get_access(word, '')}", "Seq": 7}]


def test_every_command_belongs_to_one_level():
    assert sorted([*READING, *SENDING, *CHANGING, "handshake", "auth"]) == sorted(COMMANDS)


@pytest.mark.parametrize(
    ("commands", "needed"),
    [(READING, Permission.READ), (SENDING, Permission.EVENT), (CHANGING, Permission.ADMIN)],
    ids=["read", "event", "admin"],
)
def test_a_level_allows_its_commands_and_the_level_below_does_not(commands, needed):
    for command in commands:
        assert COMMANDS[command][0] is needed
        refused = Client(right=Permission(needed - 1))
        assert call(refused, command) == denied(command, needed.word)
        assert refused.backend.commands == [] and not refused.session.closed
        allowed = call(Client(right=needed), command)
        assert not str(allowed[0]).startswith("{'Error': 'Permission denied")


def test_the_body_of_a_refused_call_is_skipped_and_the_connection_goes_on():
    client = Client(right=Permission.READ)
    replies = client.ask({"Command": "join", "Seq": 1}, {"Existing": ["a"]}, {"Command": "stats", "Seq": 2})
    assert replies[0] == denied("join", "admin")[0] | {"Seq": 1}
    assert replies[1] == {"Error": "", "Seq": 2} and "agent" in replies[2]


def test_an_unknown_command_is_unknown_whatever_the_rights():
    client = Client(right=Permission.NONE)
    assert client.ask({"Command": "nonsense", "Seq": 1}) == [{"Error": "Unsupported command", "Seq": 1}]
    assert client.session.closed


def test_nobody_waits_for_the_answer_of_a_client_that_may_not_answer():
    query = QueryEvent(1, "load", None, 1, "beta", 9.0)
    for right, answers in ((Permission.READ, False), (Permission.EVENT, True)):
        client = Client(right=right)
        client.ask({"Command": "stream", "Seq": 1}, {"Type": "query"})
        assert client.session.may_respond(query) is answers


def test_a_client_is_a_guest_until_it_may_do_something():
    assert Client(handshake=False).session.is_guest
    assert not Client().session.is_guest
    assert Client(right=Permission.NONE).session.is_guest
    client = Client(auth_key="s3cret")
    assert client.session.is_guest
    client.ask({"Command": "auth", "Seq": 1}, {"AuthKey": "s3cret"})
    assert not client.session.is_guest


class Delays:
    """Holds wrong keys up until told."""

    def __init__(self) -> None:
        self.waiting: list[object] = []

    def __call__(self, refuse: object) -> None:
        self.waiting.append(refuse)

    def let_go(self) -> None:
        self.waiting.pop()()  # type: ignore[operator]


def test_a_wrong_key_is_answered_later_and_what_was_asked_meanwhile_after_it():
    delays = Delays()
    client = Client(auth_key="s3cret", wrong_key=delays)
    wrong = ({"Command": "auth", "Seq": 1}, {"AuthKey": "secret"})
    assert client.ask(*wrong, {"Command": "stats", "Seq": 2}) == []
    delays.let_go()
    assert client.woken == 1
    assert client.read() == [
        {"Error": "Invalid authentication token", "Seq": 1},
        {"Error": "Authentication required", "Seq": 2},
    ]
    assert client.ask(*wrong) == []


def test_a_client_that_sends_more_behind_a_wrong_key_is_not_told_by_being_closed():
    delays = Delays()
    client = Client(auth_key="s3cret", wrong_key=delays)
    client.send({"Command": "auth", "Seq": 1}, {"AuthKey": "secret"})
    while client.session.wants_input:
        client.send(*[{"Command": "stats", "Seq": 2}] * 100)
    assert not client.session.closed and client.read() == []
