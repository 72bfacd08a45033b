"""Decides for --wait whether the members of a rolling run are back: alive, with every service up that was up before.

Theory of operation
-------------------

No single look at a member can show that it is back. A script that schedules a reboot returns while all is well, a
service that the script has broken stays up until its next checks, and the member list shows a crashed member as alive
for seconds. A member therefore counts as in order only if two sources agree:

* The member list shows it as alive and not suspect, with those services up. The clients of a service follow this list.
* The member acknowledges a ping query whose tag filters select those services in the state up. A member applies the
  filters to its own current tags, so the acknowledgement proves that it is running and has no newer verdict.

After a batch, this must hold for SETTLE_S without a break. The time limit applies to getting there: a settling time
that has begun may end after it. What a script does only after the settling time is invisible, which is what --pause is
for.

Before each batch and at the end, all members of the run are looked at once, because the next batch relies on them to
carry the load. If one is not in order, the run waits and settles in the same way.
"""

from __future__ import annotations

from time import monotonic, sleep
from typing import NamedTuple

from gossipd.client.blocking import Client, ClientError, Member
from gossipd.client.calls import PING_QUERY
from gossipd.ctl.commands.query.names import list_names
from gossipd.ctl.commands.query.rolling_connection import RollingConnection
from gossipd.ctl.text.output import warn
from gossipd.ctl.text.progress import Progress
from gossipd.ctl.text.short_names import shorten_names
from gossipd.model.ranges import fold
from gossipd.model.services.tags import (
    SERVICE_PREFIX,
    STARTING,
    Announcement,
    ServiceState,
    announcements,
    describe_reason,
)
from gossipd.text import format_duration, printable, to_bytes

SETTLE_S = 6.0  # with the default checks, a service that hangs is down after 5.1 s: an interval and two timeouts
POLL_INTERVAL_S = 0.25  # the pause between two readings of the member list
PING_INTERVAL_S = 2.0  # the time between pings while the members settle; every member has to forward them
RECONNECT_S = 1.0  # how long one look waits for a daemon that is restarting
PROGRESS_NAME_WIDTH = 20  # a longer name would push the reason for the wait off the progress line

UP_EXPRESSION = "[0-9]+(:(:.*)?)?"  # the values of a service's tag that mean up, on any port
# With these limits, a ping fits a query's 1,024 bytes.
PING_SERVICES_MAX = 4
PING_NAMES_BYTES_MAX = 300

_MEMBER_PROBLEMS = {"failed": "it has failed", "left": "it has left the cluster"}


class Problem(NamedTuple):
    """Why the member `node` is not in order. `services` are those that are not up, unless the member itself is not."""

    node: str
    why: str
    services: tuple[str, ...] = ()


class Readiness:
    """Remembers which services were up on the members of a run, and waits until they are again.

    `problems` holds the result of the latest look, also after an interruption.
    """

    def __init__(self, connection: RollingConnection, names: list[str], wait_s: float) -> None:
        self._connection = connection
        self._wait_s = wait_s
        self._expected: dict[str, set[str]] = {name: set() for name in names}
        self._members: dict[str, Member] = {}  # the member list at the latest look
        self._short_names = shorten_names(map(printable, names), PROGRESS_NAME_WIDTH)
        self._good_since: float | None = None
        self.problems: list[Problem] = []

    def record_start(self) -> None:
        """Note which services are up at the start of the run, and warn of the others. Raises ClientError."""
        deadline = monotonic() + SETTLE_S
        with Progress(lambda: "waiting for the first checks of services"):
            self._read_members(self._connection.client())
            # A service that has not been checked yet is probably up, and must not be overlooked.
            while monotonic() < deadline and any(service.reason == STARTING for _, service in self._services_not_up()):
                sleep(POLL_INTERVAL_S)
                self._read_members(self._connection.client())
        self.expect_services_of(list(self._expected))
        ignored: dict[str, list[str]] = {}
        for name, service in self._services_not_up():
            ignored.setdefault(service.service, []).append(name)
        if ignored:
            instances = "; ".join(f"{service} on {list_names(names)}" for service, names in sorted(ignored.items()))
            with Progress(None):
                warn(f"warning: --wait ignores services that are not up now: {instances}")

    def expect_services_of(self, names: list[str]) -> None:
        """From now on, also require the services of these members that were up at the latest look."""
        for name in names:
            up = (service.service for service in self._services(name) if service.state is ServiceState.UP)
            self._expected[name].update(up)

    def wait_for_batch(self, names: list[str]) -> bool:
        """Wait until the members that have just run the script have settled. Return False if the time is up."""
        return self._wait(names, is_batch=True)

    def wait_for_all(self) -> bool:
        """Wait until all members of the run are in order, which they usually are. Return False if the time is up."""
        return self._wait(list(self._expected), is_batch=False)

    def _wait(self, names: list[str], is_batch: bool) -> bool:
        deadline = monotonic() + self._wait_s
        settle_s = SETTLE_S if is_batch else 0.0
        next_ping = 0.0
        self._good_since = None
        self.problems = []
        label = printable(fold(names)) if is_batch else "all members"
        with Progress(lambda: self._describe_progress(label)):
            while True:
                now = monotonic()
                since: float | None = self._good_since
                is_last = settle_s == 0 or (since is not None and now >= since + settle_s)
                pings = is_last or since is None or now >= next_ping
                if pings:
                    next_ping = now + PING_INTERVAL_S
                self.problems = self._look(names, pings=pings, pings_services=is_batch)
                if self.problems:
                    if monotonic() >= deadline:
                        return False
                    self._good_since = None
                    settle_s = SETTLE_S
                elif is_last:
                    return True
                elif since is None:
                    self._good_since = monotonic()
                sleep(POLL_INTERVAL_S)

    def _describe_progress(self, label: str) -> str:
        if problems := self.problems:
            others = f" and {len(problems) - 1} more" if len(problems) > 1 else ""
            limit = format_duration(self._wait_s)
            node = self._short_names[printable(problems[0].node)]
            return printable(f"{node}{others}: {problems[0].why}; waiting up to {limit}")
        if self._good_since is None:
            return f"checking {label}"
        return f"up, and settling for {SETTLE_S:g} s: {label}"

    def _look(self, names: list[str], *, pings: bool, pings_services: bool) -> list[Problem]:
        """Return the problems that the member list shows, or if it has none, those that the pings reveal."""
        try:
            client = self._connection.client(RECONNECT_S)
            self._read_members(client)
            problems = [problem for problem in map(self._listed_problem, names) if problem]
            if problems or not pings:
                return problems
            if problems := self._ping_problems(client, names, pings_services):
                self._read_members(client)  # a ping that fails takes seconds, after which the list may say why
            return [self._listed_problem(problem.node) or problem for problem in problems]
        except ClientError as error:
            return [Problem(name, f"its state is unknown ({error})") for name in names]

    def _read_members(self, client: Client) -> None:
        self._members = {member.name: member for member in client.members()}

    def _services(self, name: str) -> list[Announcement]:
        return list(announcements(self._members[name].tags)) if name in self._members else []

    def _services_not_up(self) -> list[tuple[str, Announcement]]:
        return [
            (name, service)
            for name in self._expected
            for service in self._services(name)
            if service.state is not ServiceState.UP
        ]

    def _listed_problem(self, name: str) -> Problem | None:
        """Return what the member list shows to be wrong with a member, if anything."""
        member = self._members.get(name)
        if member is None:
            return Problem(name, "it is not in the member list")
        if (status := member.shown_status) != "alive":
            return Problem(name, _MEMBER_PROBLEMS.get(status, f"it is {status}"))
        announced = {service.service: service for service in self._services(name)}
        states = {service: _describe_state(announced.get(service)) for service in sorted(self._expected[name])}
        not_up = {service: state for service, state in states.items() if state}
        if not not_up:
            return None
        why = " and ".join(f"its service {service} is {state}" for service, state in not_up.items())
        return Problem(name, why, tuple(not_up))

    def _ping_problems(self, client: Client, names: list[str], with_services: bool) -> list[Problem]:
        """Return a problem for each member that does not itself confirm that it is running, with its services up."""
        groups: dict[tuple[str, ...], list[str]] = {}  # members with the same services share a ping
        for name in names:
            services = sorted(self._expected[name]) if with_services else []
            for start in range(0, len(services) or 1, PING_SERVICES_MAX):
                groups.setdefault(tuple(services[start : start + PING_SERVICES_MAX]), []).append(name)
        problems: dict[str, Problem] = {}
        for group, members in groups.items():
            why = f"it does not confirm that it runs with {', '.join(group)} up" if group else "it does not respond"
            for name in _ping(client, [name for name in members if name not in problems], group):
                problems[name] = Problem(name, why)
        return list(problems.values())


def _describe_state(service: Announcement | None) -> str:
    """Return the state of a service in words, or "" if it is up."""
    if service is None:
        return "no longer announced"
    if service.state is ServiceState.UP:
        return ""
    return f"{service.state} ({describe_reason(service.reason)})" if service.reason else service.state


def _ping(client: Client, names: list[str], services: tuple[str, ...]) -> list[str]:
    """Return those of `names` that do not acknowledge a ping for members whose `services` are up."""
    silent = dict.fromkeys(names)
    if silent:
        # Names that do not fit are left out. The acknowledgements of other members do no harm.
        names_fit = sum(len(to_bytes(name)) + 3 for name in names) <= PING_NAMES_BYTES_MAX
        tags = {SERVICE_PREFIX + service: UP_EXPRESSION for service in services}
        for answer in client.query(PING_QUERY, nodes=names if names_fit else None, tags=tags):
            silent.pop(answer.node, None)
            if not silent:
                break
    return list(silent)
