"""A backend whose members only have keyrings, for tests of key rotation that need no protocol."""

from __future__ import annotations

from base64 import b64encode
from collections import Counter

from gossipd.client.operations import rotation
from gossipd.core.commands import KeyOutcome
from tests.unit.daemon.rpc.fakes import FakeBackend, a_member

OLD, NEW, OTHER = bytes(range(16)), bytes(range(100, 132)), bytes(range(50, 74))
LISTED_MAX = 20  # the keys in one member's response


class Keyrings(FakeBackend):
    """The members alpha, beta and gamma, which start with the key OLD. The first key of a ring is the one in use.

    It replaces the rotation's clock, on which only `sleep` and the test let time pass.
    """

    def __init__(self, monkeypatch) -> None:
        super().__init__()
        self.rings = {member.name: [OLD] for member in self.member_list}
        self.errors: dict[str, str] = {}  # what each member responds instead of carrying out a command
        self.silent: set[str] = set()  # the members that carry out commands, but whose responses are lost
        self.departed: dict[str, tuple[str, str]] = {}  # what the responses say about departed members
        self.before: dict[int, object] = {}  # functions to call before the command with this number, counted from 1
        self.after: dict[int, object] = {}
        self.now = 1000.0
        self.sleeps: list[float] = []
        monkeypatch.setattr(rotation, "sleep", self.sleeps.append)
        monkeypatch.setattr(rotation, "monotonic", lambda: self.now)

    @property
    def actions(self) -> str:
        return " ".join(command.action for command in self.commands)

    def set_status(self, name: str, status: str) -> None:
        self.member_list = [a_member(name, 1, status) if old.name == name else old for old in self.member_list]
        self.members_version += 1

    def stall(self, seconds: float) -> None:
        self.now += seconds

    def change(self, action: str, key: bytes) -> KeyOutcome:
        """Carry out a key command on all live members."""
        live = [member.name for member in self.member_list if member.status == "alive"]
        outcome = KeyOutcome(len(live), keys=Counter(), primaries=Counter(), departed=dict(self.departed))
        for name in live:
            ring = self.rings[name]
            error = self.errors.get(name) or _change_ring(ring, action, key)
            if name in self.silent:
                outcome.silent.append(name)
            elif error:
                outcome.messages[name] = error
            else:
                outcome.done.append(name)
                outcome.keys.update(b64encode(key).decode() for key in ring[:LISTED_MAX])
                outcome.primaries.update([b64encode(ring[0]).decode()])
        outcome.responses = len(live) - len(outcome.silent)
        outcome.errors = len(outcome.messages)
        return outcome

    def submit(self, command, done, part=None):
        self.commands.append(command)
        self.before.get(len(self.commands), lambda: None)()
        outcome = self.change(command.action, command.key)
        self.after.get(len(self.commands), lambda: None)()
        done(outcome, "" if len(outcome.done) == outcome.nodes else "some nodes reported failure")


def _change_ring(ring: list[bytes], action: str, key: bytes) -> str:
    """Change one keyring as a node does, and return the error, or ""."""
    if action == "use" and key not in ring:
        return "Requested key is not in the keyring"
    if action == "remove" and key == ring[0]:
        return "Removing the primary key is not allowed"
    if action in ("use", "remove") and key in ring:
        ring.remove(key)
    if action == "use":
        ring.insert(0, key)
    if action == "install" and key not in ring:
        ring.append(key)
    return ""
