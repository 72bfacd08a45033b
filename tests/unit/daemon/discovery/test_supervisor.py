"""Starting, restarting and stopping discovery, with a fake driver."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from gossipd.config.daemon_settings import DiscoverySection
from gossipd.core.guard import Guard
from gossipd.daemon.discovery import mdns, supervisor
from gossipd.daemon.discovery.links import Link
from gossipd.daemon.health.faults import Faults
from gossipd.daemon.lifecycle import Lifecycle
from tests.support.virtual import call_without_thread, in_virtual_time
from tests.unit.daemon.handlers.support import an_engine


@in_virtual_time
async def test_discovery_runs_while_there_is_a_cluster_name_and_an_address_and_withdraws_at_the_end(monkeypatch):
    announced, loops = [], []

    class Driver:
        def __init__(self, engine, settings, tasks) -> None:
            self.cluster = settings.config.discovery.cluster
            announced.append(self.cluster)

        async def loop(self, name: str) -> None:
            loops.append(name)
            try:
                await trio.sleep_forever()
            finally:
                loops.remove(name)

        async def run_timers(self) -> None:
            await self.loop("timers")

        async def watch_interfaces(self) -> None:
            await self.loop("interfaces")

        def report(self, send_query: bool):
            return self.cluster, send_query

        def withdraw(self) -> None:
            announced.remove(self.cluster)

    monkeypatch.setattr(mdns, "MdnsDriver", Driver)
    monkeypatch.setattr(supervisor, "import_in_thread", lambda name: call_without_thread(str))
    engine = SimpleNamespace(life=Lifecycle(), has_address=trio.Event(), guard=Guard())
    engine.faults = Faults(trio.current_time, engine.guard)
    section = SimpleNamespace(cluster="a")
    discovery = supervisor.DiscoverySupervisor(engine, SimpleNamespace(config=SimpleNamespace(discovery=section)))
    with trio.fail_after(1):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(discovery.run)
            await wait_all_tasks_blocked()
            assert discovery.report(True) == {"Cluster": "a", "Links": [], "Seen": []}
            engine.has_address.set()
            await wait_all_tasks_blocked()
            assert (discovery.report(True), discovery.report(False)) == (("a", True), ("a", False))
            for section.cluster, expected in (("", []), ("b", ["b"]), ("c", ["c"])):
                discovery.restart()
                await wait_all_tasks_blocked()
                assert (announced, sorted(loops)) == (expected, ["interfaces", "timers"] if expected else [])
            engine.life.stop()
    assert announced == loops == discovery.report(False)["Seen"] == []


@pytest.mark.parametrize(
    ("interfaces", "errors", "failure"),
    [
        ((), [("eth0", ""), ("eth0", "No such device"), ("eth1", "No such device")], ""),
        ((), [("eth0", "Address already in use")], "eth0: Address already in use"),
        ((), [], "no interface is up"),
        (("eth0", "eth1"), [("eth0", "")], "eth1: the interface is missing"),
        (("eth0", "eth1"), [("eth0", "No such device"), ("eth1", "")], "eth0: No such device"),
        (("eth0",), [("eth0", ""), ("eth0", "No such device")], ""),
    ],
)
@in_virtual_time
async def test_discovery_is_a_fault_if_it_works_nowhere_or_not_on_a_configured_interface(interfaces, errors, failure):
    engine, section = an_engine(), DiscoverySection(cluster="a", interfaces=interfaces)
    settings = SimpleNamespace(config=SimpleNamespace(discovery=section))
    discovery = supervisor.DiscoverySupervisor(engine, settings)
    discovery._driver = mdns.MdnsDriver(engine, settings, None)
    for number, (interface, error) in enumerate(errors):
        discovery._driver._open_links[Link(interface, bool(number), ())] = SimpleNamespace(error=error), None
    assert engine.faults.troubles() == []
    await trio.sleep(supervisor.FAILURE_GRACE_S)
    assert [failure in trouble.reason for trouble in engine.faults.troubles()] == [True] * bool(failure)
    settings.config.discovery = DiscoverySection()
    assert engine.faults.troubles() == []


@pytest.mark.parametrize("excuse", ["", "no address", "stopping"])
@in_virtual_time
async def test_discovery_that_has_not_started_is_a_fault_unless_it_cannot_run_anyway(excuse):
    engine = an_engine()
    if excuse == "no address":
        engine.has_address = trio.Event()
    if excuse == "stopping":
        engine.life.stop()
    supervisor.DiscoverySupervisor(
        engine, SimpleNamespace(config=SimpleNamespace(discovery=DiscoverySection(cluster="a")))
    )
    assert engine.faults.troubles() == []
    await trio.sleep(supervisor.FAILURE_GRACE_S)
    reasons = [trouble.reason for trouble in engine.faults.troubles()]
    assert reasons == ([] if excuse else ["mDNS discovery does not work: it has not started"])
