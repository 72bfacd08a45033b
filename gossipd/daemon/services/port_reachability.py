"""Adds the ports of a member's services to the tests of `gossipctl reachability NAME`.

`status` does not try them, because a port that only some machines may reach is normal.
"""

from __future__ import annotations

from dataclasses import replace

import trio

from gossipd.core.commands import CheckPaths, PathResult, PathTest
from gossipd.daemon.engine import Engine
from gossipd.daemon.gossip.exchange import os_error_text
from gossipd.daemon.net.sockets import Connect
from gossipd.daemon.services.catalog import services_of
from gossipd.daemon.tasks import open_tasks
from gossipd.model.services.tags import Announcement, ServiceState

CONNECT_TIMEOUT_S = 2.0
CONNECTIONS_MAX = 256  # While this many connections are being opened, further ports are not tried.


class PortTests:
    """Opens a TCP connection to each service that a member announces as up, and sends nothing."""

    def __init__(self, engine: Engine, connect: Connect) -> None:
        self._engine = engine
        self._connect = connect
        self._connections = 0

    async def test_paths(self, names: tuple[str, ...]) -> list[PathResult]:
        """Carry out `CheckPaths`, and then try the ports of the named members. Raises CommandError."""
        results = await self._engine.result_of(CheckPaths(names))
        assert isinstance(results, list)
        return await self._add_ports(names, results) if names else results

    async def _add_ports(self, names: tuple[str, ...], results: list[PathResult]) -> list[PathResult]:
        added: dict[str, list[PathTest]] = {result.name: [] for result in results}

        async def add(result: PathResult, service: Announcement) -> None:
            added[result.name].append(await self._test_port(result.address[0], service))

        async with open_tasks(self._engine.guard) as tasks:
            for result in results:
                member = self._engine.node.member(result.name)
                for service in services_of(member) if member and member.name in names else ():
                    for instance in service.instances:
                        tasks.start(add, result, instance)
        for tests in added.values():
            tests.sort(key=lambda test: test.test)
        return [replace(result, tests=(*result.tests, *added[result.name])) for result in results]

    async def _test_port(self, host: str, service: Announcement) -> PathTest:
        test = f"service {service.id}"
        if service.host not in ("", host):  # A member must not make others connect to an address of its choice.
            return PathTest(test, None, "it is at another address")
        if service.state is not ServiceState.UP:
            return PathTest(test, None, f"it is {service.state}")
        if self._connections >= CONNECTIONS_MAX:
            return PathTest(test, None, "too many ports are being tested", inconclusive=True)
        self._connections += 1
        failure = "timeout"
        try:
            with trio.move_on_after(CONNECT_TIMEOUT_S):
                await trio.aclose_forcefully(await self._connect((host, service.port)))
                return PathTest(test, True, f"TCP port {service.port} accepts connections")
        except OSError as error:
            failure = os_error_text(error).lower()
        finally:
            self._connections -= 1
        advice = "if this machine needs it, check the firewalls and the address on which it listens"
        return PathTest(test, False, f"TCP port {service.port}: {failure}; {advice}")
