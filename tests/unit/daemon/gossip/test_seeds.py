"""Joining the configured seeds, with daemons in virtual time, and the sources of seed addresses."""

from __future__ import annotations

import socket
import threading
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from types import SimpleNamespace
from typing import Any

import dns.message
import dns.resolver
import dns.rrset
import pytest
import trio
import trio.testing

from gossipd.config.daemon_settings import JoinSection
from gossipd.config.source import TEXT_BYTES_MAX
from gossipd.core.serf.config import SerfConfig
from gossipd.core.serf.members.rejoin import QUIET_ATTEMPTS
from gossipd.daemon.gossip import seed_sources
from gossipd.daemon.gossip.join import is_own_endpoint
from gossipd.daemon.gossip.seed_sources import expand_seed
from gossipd.daemon.lifecycle import EXIT_GAVE_UP
from gossipd.errors import GossipdError
from tests.support.memory import MemoryNetwork
from tests.support.virtual import in_real_time, in_virtual_time
from tests.unit.daemon.gossip.test_join import Names
from tests.unit.daemon.test_cluster import Daemon, seconds_until


@asynccontextmanager
async def daemons(
    count: int, *texts: str, network: MemoryNetwork | None = None, **changes: Any
) -> AsyncIterator[list[Daemon]]:
    """Start `count` daemons at once with the same seeds, which default to the addresses of all the daemons."""
    network = network or MemoryNetwork()
    chosen = texts or tuple(f"127.0.0.{number}" for number in range(1, 1 + count))
    made = [Daemon(network, number, chosen, **changes) for number in range(1, 1 + count)]
    async with trio.open_nursery() as nursery:
        for daemon in made:
            nursery.start_soon(daemon.run)
        await trio.testing.wait_all_tasks_blocked()
        yield made
        nursery.cancel_scope.cancel()


def whole(made: list[Daemon]) -> bool:
    everybody = {daemon.engine.node.name: "alive" for daemon in made}
    return all(daemon.sees() == everybody for daemon in made)


def troubles(daemon: Daemon) -> list[dict[str, Any]]:
    return daemon.backend.health_body(with_secrets=True)["Troubles"]


def causes(daemon: Daemon) -> list[str]:
    return [one["Cause"] for one in troubles(daemon)]


@in_virtual_time
async def test_a_seed_that_restarts_without_its_state_is_joined_again():
    async with daemons(2, "127.0.0.2") as made:
        await seconds_until(lambda: whole(made))
        await trio.sleep(60.0)
        made[1].kill()
        await seconds_until(lambda: made[0].sees()["n2"] == "failed")
        await trio.sleep(300.0)
        again = Daemon(made[0].network, 2, ())
        async with trio.open_nursery() as nursery:
            nursery.start_soon(again.run)
            assert await seconds_until(lambda: whole([made[0], again])) < 3.0
            nursery.cancel_scope.cancel()


@pytest.mark.parametrize(
    ("count", "texts", "expected"),
    [
        (1, ["127.0.0.1", "127.0.0.9"], [("seeds", "alone, cannot join 127.0.0.9 (connection refused)")]),
        (
            2,
            ["127.0.0.1", "127.0.0.9"],
            [
                (
                    "unreached seed",
                    "has not reached 127.0.0.9 (connection refused) of join.seeds, "
                    "so a part of the cluster may be missing",
                )
            ],
        ),
        (1, ["127.0.0.1"], []),
    ],
)
@in_virtual_time
async def test_a_seed_that_is_down_is_harmless_unless_the_node_is_alone(count, texts, expected):
    async with daemons(count, *texts) as (first, *_):
        await trio.sleep(15.0)
        for _ in range(100):
            await trio.sleep(0.1)
            assert [(one["Cause"], one["Reason"]) for one in troubles(first)] == expected


@in_virtual_time
async def test_a_trouble_without_a_known_start_dates_from_when_it_was_first_seen():
    async with daemons(1, "127.0.0.9") as (first,):
        await trio.sleep(15.0)
        backend, seen = first.backend, []
        for changed in ([], ["node.name"], ["node.name"], [], ["node.name"]):
            backend.settings.needing_restart = changed.copy
            seen.append({one.cause: one.since for one in backend.health.troubles()})
            await trio.sleep(1.0)
        assert [one["seeds"] for one in seen] == [15.0] * 5
        assert [one.get("restart") for one in seen] == [None, 16.0, 16.0, None, 19.0]
        assert backend.health.status_line().count("127.0.0.9") == 1


@pytest.mark.parametrize("keys", [(bytes(range(16)),), ()], ids=["another key", "no key"])
@in_virtual_time
async def test_a_key_mismatch_with_a_seed_is_reported_only_as_a_key_trouble(keys):
    async with daemons(1, keys=(bytes(16),)) as (seed,), trio.open_nursery() as nursery:
        late = Daemon(seed.network, 2, ("127.0.0.1",), keys=keys)
        nursery.start_soon(late.run)
        for _ in range(200):
            await trio.sleep(1.0)
            assert causes(late) == ["own key"]
        late.kill()


@in_virtual_time
async def test_a_node_without_an_address_or_without_live_members_reports_no_seed_trouble():
    async with daemons(2, "127.0.0.2", serf=SerfConfig(reconnect_timeout_s=30.0)) as made:
        await seconds_until(lambda: whole(made))
        made[1].kill()
        await seconds_until(lambda: made[0].engine.node.member_count() == 1)
        assert made[0].backend.seeds.failing() and causes(made[0]) == ["isolated"]
    async with daemons(1, "127.0.0.9") as (first,):
        await seconds_until(lambda: first.backend.seeds.failing())
        first.backend.address.waiting_for = "an address"
        assert causes(first) == ["address"]


@in_virtual_time
async def test_halves_that_have_forgotten_each_other_merge_again_through_their_seeds(monkeypatch):
    monkeypatch.setattr(
        "gossipd.core.serf.members.departures.SEARCHED_MAX", 0
    )  # they would find each other without seeds
    serf = SerfConfig(reconnect_timeout_s=20.0, reap_interval_s=5.0)
    async with daemons(4, "127.0.0.1", "127.0.0.4", serf=serf) as made:
        await seconds_until(lambda: whole(made))
        made[0].network.groups = {"127.0.0.3": 1, "127.0.0.4": 1}
        await seconds_until(lambda: all(len(daemon.sees()) == 2 for daemon in made), 300.0)
        made[0].network.groups = {}
        assert await seconds_until(lambda: whole(made)) < 45.0


@in_virtual_time
async def test_the_state_of_each_seed_is_shown_with_its_next_attempt():
    trio.socket.set_custom_hostname_resolver(Names(web=["127.0.0.2", "127.0.0.99"], all=["127.0.0.1", "127.0.0.99"]))
    network = MemoryNetwork()
    async with daemons(2, "127.0.0.1", "web", "127.0.0.9", "nosuch", "dns:all", network=network) as (one, _):
        await trio.sleep(100.0)
        shown = one.backend.seeds.report()
        assert one.backend.stats()["pending_seeds"] == dict.fromkeys(["127.0.0.9", "nosuch", "dns:all"], "failing")
        assert shown["127.0.0.1"] == "this node" and shown["web"] == "member"
        assert shown["127.0.0.9"].startswith("connection refused, next attempt ")
        assert shown["nosuch"].startswith("no such host, next attempt ")
        assert shown["dns:all"].startswith("127.0.0.99:7946: connection refused, next attempt ")


@pytest.mark.parametrize(
    ("host", "state"), [("127.0.0.1", "this node"), ("127.0.0.9", "connection refused")], ids=["own", "down"]
)
@in_virtual_time
async def test_the_error_of_a_look_up_is_forgotten_once_the_name_resolves(host, state):
    names = Names()
    trio.socket.set_custom_hostname_resolver(names)
    async with daemons(1, "late") as (first,):
        await seconds_until(lambda: first.backend.seeds.failing())
        assert not first.backend.seeds.report()["late"].startswith(state)
        names.names["late"] = [host]
        await trio.sleep(100.0)
        assert first.backend.seeds.report()["late"].startswith(state)


@in_virtual_time
async def test_an_address_that_leads_back_to_the_node_itself_does_not_count_as_reached():
    network = MemoryNetwork()
    async with daemons(1, "127.0.0.50", network=network) as (one,):
        network.ports["127.0.0.50", 7946] = one.port  # simulates a router's address translation
        await trio.sleep(20.0)
        assert one.backend.seeds.report()["127.0.0.50"].startswith("the address leads back to this node, next attempt ")
        two = Daemon(network, 2, ())
        async with trio.open_nursery() as nursery:
            nursery.start_soon(two.run)
            await trio.sleep(1.0)
            network.ports["127.0.0.50", 7946] = two.port
            assert await seconds_until(lambda: whole([one, two])) < 7.0
            await trio.sleep(60.0)
            assert one.backend.seeds.report()["127.0.0.50"] == "member"
            two.kill()
            del network.ports["127.0.0.50", 7946]
            await trio.sleep(100.0)
            assert one.backend.seeds.report()["127.0.0.50"].startswith("connection refused")
            nursery.cancel_scope.cancel()


@in_virtual_time
async def test_seeds_with_the_same_error_cause_one_prompt_warning_even_in_a_cluster(caplog):
    async with daemons(2, "127.0.0.2", *(f"127.0.0.{number}" for number in range(50, 60))) as made:
        await trio.sleep(10.0)
        assert whole(made)
    lines = [line for line in caplog.messages if "seed not reached" in line]
    assert len(lines) == len(made) and "error='connection refused'" in lines[0]


@pytest.mark.parametrize(
    "seed, stops",
    [("127.0.0.9", True), ("127.0.0.1", False), ("127.0.0.2", False)],
    ids=["unreachable", "this node", "another node"],
)
@in_virtual_time
async def test_a_node_gives_up_only_if_configured_to_and_if_no_seed_was_ever_reached(seed, stops, monkeypatch):
    monkeypatch.setattr("tests.unit.daemon.test_cluster.JoinSection", lambda seeds: JoinSection(seeds, retry_max=3))
    async with daemons(2, seed) as (one, two):
        await trio.sleep(89.0)
        assert not one.engine.life.end_requested.is_set()
        await trio.sleep(2.0)
        assert one.engine.life.may_stop.is_set() == stops


@in_virtual_time
async def test_a_node_that_has_met_a_member_never_gives_up_on_its_seeds(monkeypatch):
    monkeypatch.setattr("tests.unit.daemon.test_cluster.JoinSection", lambda seeds: JoinSection(seeds, retry_max=3))
    async with daemons(3, "127.0.0.9") as (one, two, alone):
        await trio.sleep(1.0)
        assert await two.joiner.join_once(["127.0.0.1"], False) == (1, "")
        await trio.sleep(10.0)
        two.kill()
        await trio.sleep(90.0)
        assert one.backend.seeds.failing() and not one.engine.life.end_requested.is_set()
        assert alone.engine.life.may_stop.is_set() and alone.engine.life.exit_code == EXIT_GAVE_UP


@in_virtual_time
async def test_the_error_for_a_long_invalid_seed_is_cut():
    async with daemons(1, "[" + "x" * 5000) as (daemon,):
        await trio.sleep(1.0)
        (state,) = daemon.backend.seeds.report().values()
        assert state.startswith("address '[xxx") and len(state) < 250


@in_virtual_time
async def test_a_seed_that_fails_is_resolved_less_and_less_often_up_to_a_limit():
    names = Names()
    trio.socket.set_custom_hostname_resolver(names)
    async with daemons(1, "nosuch"):
        await trio.sleep(10.0)
        assert 4 <= len(names.asked) <= 6  # The pauses are about 0.5, 1, 2, 4 and 5 s.
        names.asked.clear()
        await trio.sleep(100.0)
        assert 16 <= len(names.asked) <= 26  # A node that is alone pauses for about 5 s.


# --- which addresses are this node's ---------------------------------------------------------------------------------


@in_virtual_time
async def test_a_node_knows_its_own_addresses():
    def ours(bound: str, *hosts: str) -> list[bool]:
        port = MemoryNetwork().port((bound, 7946))
        daemon.engine.port = port
        return [is_own_endpoint(daemon.engine, (host, 7946)) for host in hosts]

    daemon = Daemon(MemoryNetwork(), 1, ())
    daemon.engine.start()
    assert ours("127.0.0.7", "127.0.0.7", "127.0.0.1", "127.0.0.8", "192.0.2.1") == [True, True, False, False]
    assert ours("0.0.0.0", "127.0.1.1", "0.0.0.0", "::1", "192.0.2.1") == [True, True, True, False]
    assert ours("192.0.2.1", "127.0.1.1", "192.0.2.1", "192.0.2.2") == [True, True, False]
    assert not is_own_endpoint(daemon.engine, ("127.0.1.1", 7947))


# --- where addresses come from ---------------------------------------------------------------------------------------


async def failure(seed: str) -> str:
    with pytest.raises(GossipdError) as caught:
        await expand_seed(seed)
    return str(caught.value)


@in_real_time
async def test_a_file_has_one_address_a_line_and_is_read_each_time(tmp_path):
    path = tmp_path / "seeds"
    assert await failure(f"file:{path}") == f"{path}: No such file or directory"
    path.write_text("# ours\n10.0.0.1\n\n  db1.example:7947  # the old one\n")
    assert await expand_seed(f"file:{path}") == ["10.0.0.1", "db1.example:7947"]
    path.write_bytes(b"\xef\xbb\xbf10.0.0.1, 10.0.0.2 # K\xf6ln\r\n10.0.0.3\tdb1 db1.example\r\n")
    assert await expand_seed(f"file:{path}") == ["10.0.0.1", "10.0.0.2", "10.0.0.3", "db1", "db1.example"]
    path.write_text("# none\n")
    assert await failure(f"file:{path}") == "no addresses"
    path.write_text("10.0.0.1\n" * 5000)
    assert len(await expand_seed(f"file:{path}")) == seed_sources.ENTRIES_MAX


@in_real_time
async def test_a_command_writes_one_address_a_line(tmp_path, monkeypatch, capfd):
    script = tmp_path / "list"
    script.write_text("#!/bin/sh\necho 10.0.0.1\necho for the log >&2\necho $1\n")
    script.chmod(0o755)
    assert await expand_seed(f"exec:{script} 10.0.0.2") == ["10.0.0.1", "10.0.0.2"]
    assert capfd.readouterr().err == "for the log\n"
    assert await failure(f"exec:{script} ; exit 3") == "the command failed, status=3"
    names = [f"host-{number}.example.org" for number in range(1, 1001)]
    assert await expand_seed("exec:seq -f host-%g.example.org 1000") == names
    first, second = [set(await expand_seed("exec:seq -f host%g 5000")) for _ in range(2)]
    assert len(first) == len(second) == seed_sources.ENTRIES_MAX and first != second
    assert await failure(f"exec:head -c {TEXT_BYTES_MAX + 1} /dev/zero") == "the command printed more than 1 MiB"
    monkeypatch.setenv("NOTIFY_SOCKET", "/run/notify")
    monkeypatch.setenv("ZONE", "eu")
    monkeypatch.setenv("CREDENTIALS_DIRECTORY", "/run/credentials")
    assert await expand_seed("exec:echo $ZONE$NOTIFY_SOCKET $CREDENTIALS_DIRECTORY") == ["eu", "/run/credentials"]
    monkeypatch.setattr(seed_sources, "SOURCE_TIMEOUT_S", 0.1)
    assert await failure("exec:/bin/sleep 60") == "the command timed out"


@pytest.fixture
def name_server(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Run a name server with two SRV records and one unavailable service (RFC 2782). `lan.` is a search domain."""
    sock = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    sock.bind(("127.0.0.1", 0))

    known = {
        "_gossip._tcp.example.": ["0 0 7946 a.example.", "0 0 7 b.example."],
        "_gossip._tcp.lan.": ["0 0 7946 c.lan."],
        "_gone._tcp.lan.": ["0 0 0 ."],
    }

    def serve() -> None:
        while True:
            data, source = sock.recvfrom(4096)
            if not data:
                return
            query = dns.message.from_wire(data)
            reply = dns.message.make_response(query)
            name = query.question[0].name
            if records := known.get(str(name)):
                reply.answer.append(dns.rrset.from_text(name, 1, "IN", "SRV", *records))
            else:
                reply.set_rcode(3)
            sock.sendto(reply.to_wire(), source)

    made = dns.resolver.Resolver(configure=False)
    made.nameservers, made.port = ["127.0.0.1"], sock.getsockname()[1]
    made.search = [dns.name.from_text("lan.")]
    monkeypatch.setattr(dns.resolver, "Resolver", lambda: made)
    thread = threading.Thread(target=serve)
    thread.start()
    yield
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as end:
        end.sendto(b"", sock.getsockname())
    thread.join()
    sock.close()


@in_real_time
async def test_service_records_name_hosts_and_ports(name_server):
    assert sorted(await expand_seed("srv:_gossip._tcp.example")) == ["a.example:7946", "b.example:7"]
    assert "_nosuch._tcp.example" in await failure("srv:_nosuch._tcp.example")


@in_real_time
async def test_service_records_use_search_domains_and_may_mark_the_service_unavailable(name_server):
    assert await expand_seed("srv:_gossip._tcp") == ["c.lan:7946"]
    assert await failure("srv:_gone._tcp") == "the name service says that there is no such service"


@pytest.fixture
def no_jitter(monkeypatch):
    middle = SimpleNamespace(uniform=lambda low, high: (low + high) / 2)
    monkeypatch.setattr("gossipd.daemon.gossip.seeds.Random", lambda: middle)


@in_virtual_time
async def test_a_failing_seed_shows_its_next_attempt_and_is_logged_only_after_several(no_jitter, caplog):
    names = Names()
    trio.socket.set_custom_hostname_resolver(names)
    async with daemons(1, "nosuch") as (one,):
        shown = []
        for moment in (0.1, 1.4, 1.6, 3.6, 7.6):  # The look-ups are at 0, 0.5, 1.5, 3.5 and 7.5 s.
            await trio.sleep_until(moment)
            shown.append(one.backend.seeds.report()["nosuch"].removeprefix("no such host, next attempt "))
            assert ("seed not reached" in caplog.text) == (len(names.asked) >= QUIET_ATTEMPTS)
        assert shown == ["now", "now", "in 2s", "in 4s", "in 5s"]


@in_virtual_time
async def test_a_list_of_seeds_is_looked_up_again_while_a_host_that_is_a_member_is_not(no_jitter):
    names = Names(host=["127.0.0.2"], all=["127.0.0.2"])
    trio.socket.set_custom_hostname_resolver(names)
    async with daemons(2, "127.0.0.1") as (one, _):
        seeds = one.backend.seeds
        await trio.sleep(1.0)
        seeds.replace(JoinSection(("host", "dns:all"), retry_interval_s=6.0))
        await trio.sleep(5.5)
        assert sorted(names.asked) == ["all", "host"]
        assert seeds.report() == {"host": "member", "dns:all": "1 members"}
        del names.names["all"]  # The addresses of the last look-up remain.
        await trio.sleep(1.0)
        assert names.asked[2:] == ["all"] and seeds.report()["dns:all"] == "1 members" and not seeds.failing()
        names.names["all"] = ["127.0.0.2", "127.0.0.7", "127.0.0.8", "127.0.0.9"]
        await trio.sleep(9.0)
        assert seeds.failing() == ["dns:all (127.0.0.7:7946: connection refused, and 2 more)"]


@in_virtual_time
async def test_new_settings_keep_the_state_of_the_remaining_seeds_and_end_the_search_for_the_others():
    trio.socket.set_custom_hostname_resolver(Names())
    async with daemons(1, "127.0.0.8", "127.0.0.9", "127.0.0.9:7947") as (one,):
        seeds, rejoiner = one.backend.seeds, one.engine.node.rejoiner
        await trio.sleep(1.0)
        assert not seeds.is_resolving()
        seeds.replace(JoinSection(("127.0.0.9", "slow"), replay=True))
        assert seeds.failing() == ["127.0.0.9 (connection refused)"] and seeds.is_resolving()
        assert [*rejoiner.searched_addresses()] == [("127.0.0.9", 7946)] and rejoiner.replay


@in_virtual_time
async def test_seeds_wait_for_an_address_and_show_the_error_of_their_source(monkeypatch):
    async def expand_seed(seed):
        raise GossipdError("no addresses")

    monkeypatch.setattr("gossipd.daemon.gossip.seeds.expand_seed", expand_seed)
    async with daemons(1) as (one,):
        one.engine.has_address = trio.Event()
        one.backend.seeds.replace(JoinSection(("file:/seeds",)))
        await trio.sleep(1.0)
        assert one.backend.seeds.report() == one.backend.seeds.pending() == {"file:/seeds": "joining"}
        one.engine.has_address.set()
        await trio.sleep(0.1)
        assert one.backend.seeds.failing() == ["file:/seeds (file:/seeds: no addresses)"]


@in_virtual_time
async def test_all_entries_of_a_list_are_joined_and_each_failure_is_counted(monkeypatch):
    async def expand_seed(seed):
        return ["nosuch", "127.0.0.1:7947", "neither", "127.0.0.9", "127.0.0.1"]

    trio.socket.set_custom_hostname_resolver(Names())
    monkeypatch.setattr("gossipd.daemon.gossip.seeds.expand_seed", expand_seed)
    async with daemons(1, "file:/seeds") as (one,):
        await trio.sleep(2.0)
        assert {*one.engine.node.rejoiner.searched_addresses()} == {("127.0.0.1", 7947), ("127.0.0.9", 7946)}
        assert one.backend.seeds.failing() == ["file:/seeds (nosuch: no such host, and 3 more)"]


@in_virtual_time
async def test_a_seed_that_was_never_reached_is_named_but_not_one_whose_member_has_failed():
    async with daemons(3, "127.0.0.1", "127.0.0.3", "127.0.0.9") as made:
        await seconds_until(lambda: whole(made))
        made[2].kill()
        await trio.sleep(80)
        assert causes(made[0]) == ["crash", "unreached seed"]
        reason = troubles(made[0])[1]["Reason"]
        assert "127.0.0.9" in reason and "127.0.0.3" not in reason
