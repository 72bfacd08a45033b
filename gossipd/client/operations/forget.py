"""Selects members that have failed or left, and removes them from the lists of all nodes.

There are three steps, so that a caller can resolve names and show the selection before anything is changed:

    view = read_view(connect)
    selection = select_by_age(view, 3600)        # or select_by_name(view, names)
    outcome = forget_members(connect, selection)

Serf's agent closes the connection on a command that it does not know, so the steps take a function that connects.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import dataclass, field
from time import time

from gossipd.base.text import to_bytes
from gossipd.client.blocking import Client, ClientError, ConnectionLost, TimedOut
from gossipd.client.calls import FORGET_NAMES_MAX, Unsupported
from gossipd.client.records import Forgotten, Member, Trouble
from gossipd.errors import GossipdError
from gossipd.model.health.troubles import TroubleCause
from gossipd.model.members.failure_reasons import shows_daemon_ended

BATCH_BYTES_MAX = 64_000  # the names in one batch; with longer ones, a request could take minutes
CUT_OFF_MARGIN_S = 120.0  # a member that failed this shortly before contact with all was lost may still be running

_DEPARTED = ("failed", "left")
_NO_REPLY = (ConnectionLost, TimedOut)  # after these, the daemon may still carry out the request


@dataclass(frozen=True, slots=True)
class View:
    """What the daemon knows before anything is changed."""

    members: dict[str, Member]
    failed_s: dict[str, float]  # for how long each failed or missing member has been so; empty with Serf's agent
    isolated_s: float | None  # for how long the daemon has reported that it is isolated, if it does

    @property
    def names(self) -> set[str]:
        """The names of all members, including the missing ones."""
        return self.members.keys() | self.failed_s.keys()


@dataclass(frozen=True, slots=True)
class Selection:
    """The members that may be forgotten, and those that a selection by age has to keep unless they are named."""

    names: list[str]
    maybe_running: list[str] = field(default_factory=list)  # it may be this node that is cut off from them


@dataclass(slots=True)
class ForgetResult:
    """The fate of the selected members, and the nodes that were asked. Each name is in at most one set of its kind."""

    remaining: set[str] = field(default_factory=set)  # members whose request was rejected, or has not been sent
    uncertain: set[str] = field(default_factory=set)  # members whose request was sent, but has no reply
    forgotten: set[str] = field(default_factory=set)
    alive: set[str] = field(default_factory=set)  # members that were kept, because they are alive at some node

    confirmed: set[str] = field(default_factory=set)  # nodes that have confirmed every request
    unconfirmed: set[str] = field(default_factory=set)  # nodes that have responded, but not always confirmed
    silent: set[str] = field(default_factory=set)  # nodes that have not responded to some request

    def move(self, names: Collection[str], fate: set[str]) -> None:
        """Move the members from `remaining` or `uncertain` to `fate`, which is one of the four sets of members."""
        self.remaining.difference_update(names)
        self.uncertain.difference_update(names)
        fate.update(names)

    def add_nodes(self, reply: Forgotten) -> None:
        """Add the nodes of one reply."""
        is_first = not (self.confirmed or self.unconfirmed or self.silent)
        self.silent.update(reply.silent)
        self.unconfirmed = self.unconfirmed.union(reply.unconfirmed) - self.silent
        # A node that fails or joins between two requests has not confirmed both.
        self.confirmed = set(reply.confirmed) if is_first else self.confirmed.intersection(reply.confirmed)


@dataclass(eq=False)
class UnknownMembers(GossipdError):
    """No members have these `names`."""

    names: list[str]


@dataclass(eq=False)
class MembersAlive(GossipdError):
    """The members with these `names` have neither failed nor left."""

    names: list[str]


class FailureTimesUnavailable(GossipdError):
    """The daemon is Serf's agent, which does not say when members failed."""


# Selecting members


def read_view(connect: Callable[[], Client]) -> View:
    """Ask the daemon for its members, the ages of their failures, and whether it is isolated."""
    troubles: list[Trouble] = []
    with connect() as client, suppress(Unsupported):
        troubles = client.health().troubles
    now = time()
    isolated_s = next((now - trouble.since for trouble in troubles if trouble.cause == TroubleCause.ISOLATED), None)
    with connect() as client:
        members = {member.name: member for member in client.members(unlisted=True)}
        with suppress(Unsupported):
            return View(members, client.failure_ages(), isolated_s)
    return View(members, {}, isolated_s)


def select_by_name(view: View, names: Collection[str]) -> Selection:
    """Select the named members. Raises UnknownMembers or MembersAlive."""
    _require_known(view, names)
    if up := [name for name in names if name in view.members and view.members[name].status not in _DEPARTED]:
        raise MembersAlive(up)
    return Selection(sorted(set(names)))


def select_by_age(view: View, failed_for_s: float, among: Collection[str] | None = None) -> Selection:
    """Select the members that failed at least that long ago. Raises UnknownMembers or FailureTimesUnavailable.

    With `among`, only the members with those names are considered, and they are selected even if they may be running.
    """
    _require_known(view, among or ())
    if any(member.since is None for member in view.members.values()):
        raise FailureTimesUnavailable
    ages_s = view.failed_s
    selected = {name for name, age_s in ages_s.items() if age_s >= failed_for_s}
    if among is not None:
        return Selection(sorted(selected.intersection(among)))
    maybe_running = selected & _maybe_running(view, ages_s)
    return Selection(sorted(selected - maybe_running), sorted(maybe_running))


def _require_known(view: View, names: Collection[str]) -> None:
    known = view.names
    if unknown := [name for name in names if name not in known]:
        raise UnknownMembers(unknown)


def _maybe_running(view: View, ages_s: dict[str, float]) -> set[str]:
    """Return those of all the failures in `ages_s` that may only show that this node has lost contact.

    While no other member responds, a failure is believed only if it came well before that, or if the member's machine
    showed that its daemon had ended.
    """
    # The trouble appears before all members have failed, but not if the cause is known, such as a wrong key.
    if view.isolated_s is None and sum(member.status not in _DEPARTED for member in view.members.values()) > 1:
        return set()
    alone_s = max(min(ages_s.values(), default=0.0), view.isolated_s or 0.0)
    ended = {name for name, member in view.members.items() if shows_daemon_ended(member.reason or "")}
    return {name for name, age_s in ages_s.items() if age_s <= alone_s + CUT_OFF_MARGIN_S} - ended


# Forgetting


def forget_members(
    connect: Callable[[], Client],
    selection: Selection,
    on_progress: Callable[[ForgetResult], None] = lambda outcome: None,
) -> ForgetResult:
    """Remove the selected members from the lists of all nodes, in batches. Raises ClientError.

    `on_progress` receives the outcome so far after each batch, even one that ends with an exception. Its last call
    therefore tells the fate of each member after an error or an interrupt.
    """
    outcome = ForgetResult(remaining=set(selection.names))
    for batch in _split_into_batches(selection.names):
        try:
            _forget_batch(connect, batch, outcome)
        finally:
            on_progress(outcome)
    return outcome


def _split_into_batches(names: list[str]) -> list[list[str]]:
    """Divide the names into lists of at most FORGET_NAMES_MAX names and BATCH_BYTES_MAX bytes."""
    batches: list[list[str]] = []
    size = 0
    for name in names:
        size += len(to_bytes(name))
        if not batches or len(batches[-1]) == FORGET_NAMES_MAX or size > BATCH_BYTES_MAX:
            batches.append([])
            size = len(to_bytes(name))
        batches[-1].append(name)
    return batches


def _forget_batch(connect: Callable[[], Client], names: list[str], outcome: ForgetResult) -> None:
    """Forget the members with one request."""
    with connect() as client:
        outcome.move(names, outcome.uncertain)
        try:
            reply = client.forget_many(names)
        except ClientError as error:
            if not isinstance(error, _NO_REPLY):
                outcome.move(names, outcome.remaining)
            raise
    outcome.move(reply.alive, outcome.alive)
    outcome.move(set(names) - outcome.alive, outcome.forgotten)
    outcome.add_nodes(reply)
