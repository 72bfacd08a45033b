"""What a signed or rolling query reports to its observer. A plain query has none, and does not import this module."""

from __future__ import annotations

from contextlib import AbstractContextManager, nullcontext
from enum import Enum, auto
from typing import NamedTuple

from gossipd.client.blocking import RollingRun
from gossipd.model.members.shutdowns import NO_SHUTDOWN, Shutdown
from gossipd.model.services.tags import Announcement


class Obstacle(Enum):
    """Why a member does not count as ready."""

    NOT_LISTED = auto()
    NOT_ALIVE = auto()
    SERVICES_NOT_UP = auto()
    LAST_INSTANCE = auto()  # it is in the next batch, outside of which one of its services is not up anywhere
    NO_ACK = auto()  # it is listed as ready, but does not acknowledge a ping
    SHUTDOWN = auto()  # its machine is about to reboot or power off
    JOB = auto()  # it is in the next batch, and runs a job or is about to
    NO_DAEMON = auto()  # the local daemon cannot be asked
    UNVERIFIED = auto()  # the run ended before the member had settled


class AwaitedJob(NamedTuple):
    """A job that the script of a rolling run might kill."""

    name: str
    time: float  # in Unix seconds, when it has started if it `is_running`, and otherwise when it is due
    is_running: bool


class Unready(NamedTuple):
    """A member that keeps a rolling run from going on."""

    node: str
    obstacle: Obstacle
    status: str = ""  # with NOT_ALIVE, its status in the member list
    not_up: tuple[tuple[str, Announcement | None], ...] = ()  # with SERVICES_NOT_UP; None if it is no longer announced
    pinged: tuple[str, ...] = ()  # with NO_ACK, the services that the ping required to be up
    error: str = ""  # with NO_DAEMON
    needed: tuple[str, ...] = ()  # with LAST_INSTANCE, those services
    shutdown: Shutdown = NO_SHUTDOWN  # with SHUTDOWN
    jobs: tuple[AwaitedJob, ...] = ()  # with JOB


class Hold(NamedTuple):
    """A batch at which the run will have to wait for a service, unless something changes.

    With `others`, the batch has the last instances that are up, and cannot start. Without them, the service is down on
    its members, and must come up after the script.
    """

    batch: int  # its number, from 1
    service: str
    members: list[str]
    others: dict[str, list[str]]  # the members outside the batch that have the service, by state, such as "drained"


class Step(Enum):
    """Something that takes time."""

    ASKING_AGENT = auto()  # the ssh-agent is asked for its keys
    SIGNING_WITH_AGENT = auto()
    SIGNING_WITH_FILE = auto()  # ssh-keygen may prompt for a passphrase on the terminal
    AWAITING_FIRST_CHECKS = auto()  # the run notes which services are up, and waits for those not checked yet
    RECONNECTING = auto()  # the daemon has gone, and may be restarting
    REJOINING = auto()  # a restarted daemon gets time to find the members of the next batch


class Observer:
    """Is called as a query progresses. This class ignores it all, and a subclass overrides what it wants to show."""

    def during(self, step: Step) -> AbstractContextManager[object]:
        """Return the context in which a step runs. Steps, pauses and waits may be nested."""
        return nullcontext()

    def during_pause(self, pause_s: float) -> AbstractContextManager[object]:
        """Return the context in which the run pauses after a batch."""
        return nullcontext()

    def during_wait(self, batch: list[str] | None, wait_s: float) -> AbstractContextManager[object]:
        """Return the context in which the run waits up to `wait_s` for `batch`, or for all members if that is None."""
        return nullcontext()

    def on_batch(self, number: int, total: int) -> None:
        """The query is about to be sent to a batch. The first one has the number 1."""

    def on_piece(self, number: int) -> None:
        """A piece of a copied file is about to be sent. The number 0 follows the last one."""

    def on_poll(self, unready: list[Unready]) -> None:
        """A poll of the current wait has ended. If no member is `unready`, the members are settling."""

    def on_delay(self, unready: list[Unready], wait_s: float) -> None:
        """Members have held up the current wait, of up to `wait_s`, for a while, or now do so for another reason."""

    def on_own_node(self, name: str, is_last: bool) -> None:
        """The daemon's own node is in a paced run, which cannot go on if the script shuts that node down."""

    def on_own_shutdown(self, name: str, shutdown: Shutdown) -> None:
        """The daemon's own node has come last and is about to shut down, which the run does not wait for."""

    def on_shutdowns_unknown(self, names: list[str]) -> None:
        """These members do not report whether they are about to shut down, so the run cannot wait for that."""

    def on_down_first(self, members: dict[str, list[str]]) -> None:
        """Members go first because services are down on them that others have up. They are listed by service."""

    def on_holds(self, holds: list[Hold], wait_s: float) -> None:
        """The run has not begun, and these batches will wait up to `wait_s` if the services stay as they are."""

    def on_members_left_out(self, names: list[str]) -> None:
        """These targets of a paced run are not alive, and will not be queried."""

    def on_services_ignored(self, members: dict[str, list[str]]) -> None:
        """The run will not wait for services that are not up at its start. The members are listed by service."""

    def on_other_runs(self, name: str, runs: list[RollingRun]) -> None:
        """Other rolling runs of the query `name` are under way. The oldest comes first."""

    def on_touch_needed(self, prompt: str) -> None:
        """A FIDO key waits to be touched. `prompt` is the line that ssh-keygen has written."""

    def on_signature_aged(self) -> None:
        """A signature has expired, or nearly so, while it was being made."""
