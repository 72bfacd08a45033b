"""Waits until the members of a rolling run are ready: alive, with every service up that was up before.

Theory of operation
-------------------

No single poll of a member can show that it is back. A script that schedules a reboot returns while all is well, a
service that the script has broken stays up until its next checks, and the member list shows a crashed member as alive
for seconds. A member therefore counts as ready only if two sources agree:

* The member list shows it as alive and not suspect, with those services up. The clients of a service follow this list.
* The member acknowledges a ping query whose tag filters select those services in the state up. A member applies the
  filters to its own current tags, so the acknowledgement proves that it is running and has no newer result of a check.

After a batch, this must hold for SETTLE_S without a break. The time limit applies to getting there: a settling time
that has begun may end after it. What a script does only after the settling time is invisible, which is what a pause is
for.

Before each batch and at the end, all members of the run are polled once, because the next batch relies on them to
carry the load. If one is not ready, the run waits and settles in the same way.
"""

from __future__ import annotations

from time import monotonic, sleep

from gossipd.client.blocking import Client, ClientError, Member
from gossipd.client.calls import PING_QUERY
from gossipd.client.operations.query_progress import (
    AwaitingFirstChecks,
    Obstacle,
    Polled,
    Report,
    ServicesIgnored,
    Unready,
    Waiting,
    reporting,
)
from gossipd.client.operations.rolling_connection import RollingConnection
from gossipd.model.services.tags import SERVICE_PREFIX, STARTING, Announcement, ServiceState, announcements
from gossipd.text import to_bytes

SETTLE_S = 6.0  # with the default checks, a service that hangs is down after 5.1 s: an interval and two timeouts
POLL_INTERVAL_S = 0.25  # the pause between two readings of the member list
PING_INTERVAL_S = 2.0  # the time between pings while the members settle; every member has to forward them
RECONNECT_S = 1.0  # how long one poll waits for a daemon that is restarting

UP_EXPRESSION = "[0-9]+(:(:.*)?)?"  # the values of a service's tag that mean up, on any port
# With these limits, a ping fits a query's 1,024 bytes.
PING_SERVICES_MAX = 4
PING_NAMES_BYTES_MAX = 300


class Readiness:
    """Remembers which services were up on the members of a run, and waits until they are again.

    `unready` holds the result of the latest poll, also after an interruption. `has_timed_out` is True once a wait has
    run out of time.
    """

    def __init__(self, connection: RollingConnection, names: list[str], wait_s: float, report: Report) -> None:
        self._connection = connection
        self._wait_s = wait_s
        self._report = report
        self._expected: dict[str, set[str]] = {name: set() for name in names}
        self._members: dict[str, Member] = {}  # the member list at the latest poll
        self.unready: list[Unready] = []
        self.has_timed_out = False

    def record_start(self) -> None:
        """Note which services are up at the start of the run, and report the others. Raises ClientError."""
        deadline = monotonic() + SETTLE_S
        with reporting(self._report, AwaitingFirstChecks()):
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
            self._report(ServicesIgnored(ignored))

    def expect_services_of(self, names: list[str]) -> None:
        """From now on, also require the services of these members that were up at the latest poll."""
        for name in names:
            up = (service.service for service in self._services(name) if service.state is ServiceState.UP)
            self._expected[name].update(up)

    def wait_for_batch(self, names: list[str]) -> bool:
        """Wait until the members that have just run the script have settled. Return False if the time is up."""
        return self._wait(names, is_batch=True)

    def wait_for_all(self) -> bool:
        """Wait until all members of the run are ready, which they usually are. Return False if the time is up."""
        return self._wait(list(self._expected), is_batch=False)

    def _wait(self, names: list[str], is_batch: bool) -> bool:
        deadline = monotonic() + self._wait_s
        settle_s = SETTLE_S if is_batch else 0.0
        next_ping = 0.0
        ready_since: float | None = None
        self.unready = []
        with reporting(self._report, Waiting(names if is_batch else None, self._wait_s)):
            while True:
                now = monotonic()
                is_last = settle_s == 0 or (ready_since is not None and now >= ready_since + settle_s)
                pings = is_last or ready_since is None or now >= next_ping
                if pings:
                    next_ping = now + PING_INTERVAL_S
                self.unready = self._poll(names, pings=pings, pings_services=is_batch)
                if self.unready:
                    if monotonic() >= deadline:
                        self.has_timed_out = True
                        return False
                    ready_since = None
                    settle_s = SETTLE_S
                elif is_last:
                    return True
                elif ready_since is None:
                    ready_since = monotonic()
                self._report(Polled(self.unready))
                sleep(POLL_INTERVAL_S)

    def _poll(self, names: list[str], *, pings: bool, pings_services: bool) -> list[Unready]:
        """Return the members that the member list shows as not ready, or if there are none, those that pings reveal."""
        try:
            client = self._connection.client(RECONNECT_S)
            self._read_members(client)
            unready = [member for member in map(self._unready_in_list, names) if member]
            if unready or not pings:
                return unready
            if unready := self._unready_by_ping(client, names, pings_services):
                self._read_members(client)  # a ping that fails takes seconds, after which the list may say why
            return [self._unready_in_list(member.node) or member for member in unready]
        except ClientError as error:
            return [Unready(name, Obstacle.NO_DAEMON, error=str(error)) for name in names]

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

    def _unready_in_list(self, name: str) -> Unready | None:
        """Return what the member list shows to be wrong with a member, if anything."""
        member = self._members.get(name)
        if member is None:
            return Unready(name, Obstacle.NOT_LISTED)
        if member.shown_status != "alive":
            return Unready(name, Obstacle.NOT_ALIVE, status=member.shown_status)
        announced = {service.service: service for service in self._services(name)}
        up = {service.service for service in announced.values() if service.state is ServiceState.UP}
        not_up = tuple((service, announced.get(service)) for service in sorted(self._expected[name] - up))
        return Unready(name, Obstacle.SERVICES_NOT_UP, not_up=not_up) if not_up else None

    def _unready_by_ping(self, client: Client, names: list[str], with_services: bool) -> list[Unready]:
        """Return the members that do not themselves confirm that they are running, with their services up."""
        groups: dict[tuple[str, ...], list[str]] = {}  # members with the same services share a ping
        for name in names:
            services = sorted(self._expected[name]) if with_services else []
            for start in range(0, len(services) or 1, PING_SERVICES_MAX):
                groups.setdefault(tuple(services[start : start + PING_SERVICES_MAX]), []).append(name)
        unready: dict[str, Unready] = {}
        for group, members in groups.items():
            for name in _ping(client, [name for name in members if name not in unready], group):
                unready[name] = Unready(name, Obstacle.NO_ACK, pinged=group)
        return list(unready.values())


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
