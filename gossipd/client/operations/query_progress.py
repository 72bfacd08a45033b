"""The values with which a signed or rolling query reports its progress.

A step takes time. It is reported when it begins, and `StepEnded` follows it, also after an exception. Steps may be
nested. All other values stand for a moment. A plain query reports nothing, and does not import this module.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from enum import Enum, auto
from typing import NamedTuple

from gossipd.client.blocking import RollingRun
from gossipd.model.services.tags import Announcement


class Obstacle(Enum):
    """Why a member does not count as ready."""

    NOT_LISTED = auto()
    NOT_ALIVE = auto()
    SERVICES_NOT_UP = auto()
    LAST_INSTANCE = auto()  # it is in the next batch, outside of which one of its services is not up anywhere
    NO_ACK = auto()  # it is listed as ready, but does not acknowledge a ping
    NO_DAEMON = auto()  # the local daemon cannot be asked
    UNVERIFIED = auto()  # the run ended before the member had settled


class Unready(NamedTuple):
    """A member that keeps a rolling run from going on."""

    node: str
    obstacle: Obstacle
    status: str = ""  # with NOT_ALIVE, its status in the member list
    not_up: tuple[tuple[str, Announcement | None], ...] = ()  # with SERVICES_NOT_UP; None if it is no longer announced
    pinged: tuple[str, ...] = ()  # with NO_ACK, the services that the ping required to be up
    error: str = ""  # with NO_DAEMON
    needed: tuple[str, ...] = ()  # with LAST_INSTANCE, those services


# --- steps ---


class AskingAgent(NamedTuple):
    """The ssh-agent is asked for its keys."""


class Signing(NamedTuple):
    """ssh-keygen runs. Unless the key is in the agent, it may prompt for a passphrase on the terminal."""

    is_in_agent: bool


class AwaitingFirstChecks(NamedTuple):
    """The run notes which services are up, and waits for those that have not been checked yet."""


class Pausing(NamedTuple):
    """The run pauses after a batch."""

    pause_s: float


class Waiting(NamedTuple):
    """The run waits up to `wait_s` for the members of `batch`, or for all of its members if that is None."""

    batch: list[str] | None
    wait_s: float


class Reconnecting(NamedTuple):
    """The daemon has gone, and may be restarting."""


class Rejoining(NamedTuple):
    """A restarted daemon gets time to find the members of the next batch."""


class StepEnded(NamedTuple):
    """The innermost step has ended."""


# --- moments ---


class BatchStarted(NamedTuple):
    """The query is about to be sent to the `names`. The first batch has the number 1."""

    number: int
    total: int
    names: list[str]


class Polled(NamedTuple):
    """What the latest poll of a wait has found. If no member is `unready`, the members are settling."""

    unready: list[Unready]


class OwnNodeLast(NamedTuple):
    """The daemon's own node is the last batch. If the script shuts it down, the run cannot see it come back."""

    name: str


class OwnNodeEarly(NamedTuple):
    """The daemon's own node is not in the last batch of a paced run. If the script shuts it down, the run ends."""

    name: str


class DownFirst(NamedTuple):
    """Members go first because services are down on them that others have up. `members` has them for each service."""

    members: dict[str, list[str]]


class LastInstances(NamedTuple):
    """The first batch has to wait, because its `members` have the obstacle LAST_INSTANCE."""

    members: list[Unready]


class MembersLeftOut(NamedTuple):
    """These targets of a paced run are not alive, and will not be queried."""

    names: list[str]


class ServicesIgnored(NamedTuple):
    """The run will not wait for services that are not up at its start. `members` has the names for each service."""

    members: dict[str, list[str]]


class OtherRuns(NamedTuple):
    """Other rolling runs of the query `name` are under way. The oldest comes first."""

    name: str
    runs: list[RollingRun]


class TouchNeeded(NamedTuple):
    """A FIDO key waits to be touched. `prompt` is the line that ssh-keygen has written."""

    prompt: str


class SignatureAged(NamedTuple):
    """A signature has expired, or nearly so, while it was being made."""


Step = AskingAgent | Signing | AwaitingFirstChecks | Pausing | Waiting | Reconnecting | Rejoining
Notice = (
    OwnNodeLast
    | OwnNodeEarly
    | DownFirst
    | LastInstances
    | MembersLeftOut
    | ServicesIgnored
    | OtherRuns
    | TouchNeeded
    | SignatureAged
)
QueryEvent = Step | StepEnded | BatchStarted | Polled | Notice
Report = Callable[[QueryEvent], None]


@contextmanager
def reporting(report: Report, step: Step) -> Iterator[None]:
    """Report that `step` lasts for the duration of the block."""
    report(step)
    try:
        yield
    finally:
        report(StepEnded())
