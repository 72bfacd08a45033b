"""The daemon's side of `gossipctl invite` and `gossipctl accept`, in virtual time."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from errno import EHOSTUNREACH
from types import SimpleNamespace
from typing import Any

import pytest
import trio
import trio.testing

from gossipd.base.boot import suspended_s
from gossipd.config.daemon_settings import DiscoverySection, EncryptionSection, JoinSection
from gossipd.config.schema import Config, ExplicitValue
from gossipd.config.source import SideFileSource
from gossipd.core.addresses import Address
from gossipd.core.commands import AdoptKey, Forget, Join, Leave
from gossipd.core.effects import Effect, Reply
from gossipd.core.failures import ExchangeFailure, FailureKind, JoinFailure
from gossipd.core.invitations import SAME_NAME_S
from gossipd.core.serf.change_queue import OnSaved
from gossipd.core.wire.invitation import Invitee, read_secret, secret_text
from gossipd.daemon.address.learning import AddressLearner
from gossipd.daemon.invitations import (
    ATTEMPTS_MAX,
    HEAD_START_S,
    PING_TIMEOUT_S,
    REPLY_BYTES_MAX,
    REPLY_TIMEOUT_S,
    InvitationCommands,
    parse_inviter_address,
)
from gossipd.daemon.state.snapshot import SnapshotWriter
from gossipd.errors import CommandError
from tests.support.commands import outcome_of
from tests.support.memory import MemoryNetwork
from tests.support.slow import first_is_quick
from tests.support.virtual import call_without_thread, in_virtual_time
from tests.unit.daemon.gossip.test_join import Names
from tests.unit.daemon.test_cluster import Daemon

OLD, NEW = b"o" * 32, b"n" * 32
AGAIN = (
    "does not know this invitation, perhaps because its gossipd was restarted. On that machine, run: gossipctl invite"
)


@pytest.fixture(autouse=True)
def no_threads(monkeypatch: Any) -> None:
    monkeypatch.setattr("gossipd.daemon.invitations.in_thread", call_without_thread)


class Machine(Daemon):
    """Node `n1` at 127.0.0.1, and so on. `settings` is its configuration; other arguments go to the node."""

    def __init__(self, network: MemoryNetwork, number: int, settings: Config | None = None, **changes: Any) -> None:
        super().__init__(network, number, (), **changes)
        self.engine.node.keeps_keys = True
        self.config = settings or Config(core={"swim.cluster": changes.get("cluster", "")})
        self.connect: Callable[[Address], Any] = network.connect

    @property
    def commands(self) -> InvitationCommands:
        return self.backend.invitations

    async def ask(self, command: Callable[..., Any], *arguments: Any) -> Any:
        """Run a command, and return its result or its error."""
        with trio.fail_after(60):
            result, error = await outcome_of(command(*arguments))
        return error or result

    async def invite(self, uses: int = 1, ttl_s: int = 600, address: str = "") -> Any:
        return await self.ask(self.commands.invite, uses, ttl_s, address)

    async def accept(self, line: str) -> Any:
        return await self.ask(self.commands.accept, line)

    @property
    def keys(self) -> list[bytes]:
        return self.engine.node.keyring.keys


Start = Callable[..., Machine]


@asynccontextmanager
async def machines() -> AsyncIterator[Start]:
    network = MemoryNetwork()
    async with trio.open_nursery() as nursery:

        def start(number: int, settings: Config | None = None, **changes: Any) -> Machine:
            machine = Machine(network, number, settings, **changes)
            nursery.start_soon(machine.run)
            return machine

        yield start
        nursery.cancel_scope.cancel()


@asynccontextmanager
async def started(count: int) -> AsyncIterator[list[Machine]]:
    """Start this many machines, and yield them one second later."""
    async with machines() as start:
        made = [start(number) for number in range(1, count + 1)]
        await trio.sleep(1)
        yield made


def alive(*numbers: int) -> dict[str, str]:
    return {f"n{number}": "alive" for number in numbers}


@in_virtual_time
async def test_two_pasted_lines_make_three_machines_an_encrypted_cluster():
    async with started(3) as (one, two, three):
        made = await one.invite(2)
        assert made["Line"].startswith("127.0.0.1/") and made["Loopback"] and made["NewKey"] and made["Encrypted"]
        accepted = await two.accept(made["Line"])
        assert accepted == {
            "Already": False,
            "Cluster": "",
            "Members": 2,
            "Encrypted": True,
            "Peer": "127.0.0.1:7946",
            "Udp": True,
            "Kept": False,
            "UnusedKey": "",
            "Replaced": "",
        }
        assert (await three.accept(f" {made['Line'].upper()}\n"))["Members"] == 3
        await trio.sleep(5)
        assert [machine.sees() for machine in (one, two, three)] == [alive(1, 2, 3)] * 3
        assert len(one.keys) == 1 and len(one.keys[0]) == 32 and one.keys == two.keys == three.keys
        assert not (await one.invite())["NewKey"] and one.keys == two.keys
        again = await three.accept(made["Line"])
        assert (again["Already"], again["Members"]) == (True, 3)
        await trio.sleep(60)
        assert [machine.sees() for machine in (one, two, three)] == [alive(1, 2, 3)] * 3


@in_virtual_time
async def test_only_one_of_several_concurrent_machines_gets_a_single_use_invitation():
    async with machines() as start:
        one, others = start(1), [start(number) for number in (2, 3, 4)]
        await trio.sleep(1)
        line = (await one.invite())["Line"]
        answers: list[Any] = []

        async def accept(machine: Machine) -> None:
            answers.append(await machine.accept(line))

        async with trio.open_nursery() as nursery:
            for machine in others:
                nursery.start_soon(accept, machine)
        refused = [answer for answer in answers if isinstance(answer, str)]
        winner = next(name for name in one.sees() if name != "n1")
        assert (
            refused
            == [f"127.0.0.1:7946 refused: this invitation was used already, by {winner} from 127.0.0.1, 0 s ago"] * 2
        )


@pytest.mark.parametrize(
    "line, error",
    [
        ("10.0.0.5", "expected ADDRESS/SECRET, as gossipctl invite prints it"),
        ("", "expected ADDRESS/SECRET, as gossipctl invite prints it"),
        (f"/{secret_text(bytes(15))}", "expected ADDRESS/SECRET, as gossipctl invite prints it"),
        (f"[x/{secret_text(bytes(15))}", "expected ADDRESS/SECRET, as gossipctl invite prints it"),
        (
            f"10.0.0.5/{secret_text(bytes(15))[3:]}",
            "the invitation has 23 characters after the /, not 26: copy the whole line",
        ),
        (f"10.0.0.5/1{secret_text(bytes(15))[1:]}", "the invitation is mistyped: copy the line again"),
        (f"127.0.0.9/{secret_text(bytes(15))}", "127.0.0.9:7946: connection refused"),
        (f"127.0.0.9:1/{secret_text(bytes(15))}", "127.0.0.9:1: connection refused"),
    ],
)
@in_virtual_time
async def test_an_unusable_invitation_is_reported_with_the_reason(line, error):
    async with machines() as start:
        machine = start(2)
        await trio.sleep(1)
        assert await machine.accept(line) == error


@in_virtual_time
async def test_an_unreachable_or_silent_inviter_is_reported():
    async with machines() as start:
        machine = start(2)
        await trio.sleep(1)
        line = f"10.0.0.5/{secret_text(bytes(15))}"

        async def no_route(to: Address) -> Any:
            raise OSError(EHOSTUNREACH, "No route to host")

        async def silent(to: Address) -> Any:
            await trio.sleep_forever()

        machine.connect = no_route
        assert await machine.accept(line) == "10.0.0.5:7946: no route to host"
        machine.connect, began = silent, trio.current_time()
        assert await machine.accept(line) == ("10.0.0.5:7946 did not reply within 5 s: is its TCP port 7946 open?")
        assert trio.current_time() - began == pytest.approx(ATTEMPTS_MAX * REPLY_TIMEOUT_S, abs=0.1)


@in_virtual_time
async def test_a_peer_that_does_not_know_the_invitation_is_reported():
    """The peers are a restarted daemon, a daemon without a key, and a peer that sends data without end."""
    async with machines() as start:
        plain, encrypted, machine = start(1), start(2, keys=(OLD,)), start(3)
        await trio.sleep(1)
        secret = secret_text(bytes(15))
        for peer in plain, encrypted:
            assert await machine.accept(f"127.0.0.{peer.engine.node.name[1]}/{secret}") == (
                f"127.0.0.{peer.engine.node.name[1]}:7946 {AGAIN}"
            )
        sent = 0

        async def endless(to: Address) -> Any:
            ours, theirs = trio.testing.memory_stream_pair()

            async def pour() -> None:
                nonlocal sent
                with suppress(trio.BrokenResourceError):
                    while True:
                        await theirs.send_all(bytes(1000))
                        sent += 1000

            nursery.start_soon(pour)
            return ours

        async with trio.open_nursery() as nursery:
            machine.connect = endless
            assert await machine.accept(f"10.0.0.5/{secret}") == f"10.0.0.5:7946 {AGAIN}"
        assert sent < 2 * REPLY_BYTES_MAX and machine.sees() == alive(3) and machine.keys == []


@in_virtual_time
async def test_a_member_of_another_cluster_stays_there():
    async with machines() as start:
        one, two, three = start(1), start(2, keys=(OLD,)), start(3, keys=(OLD,))
        await trio.sleep(1)
        three.start_join("127.0.0.2")
        await trio.sleep(2)
        line = (await one.invite())["Line"]
        assert await three.accept(line) == "n3 is a member of another cluster, with n2. First run: gossipctl leave"
        assert three.keys == [OLD] == two.keys
        assert one.engine.node.invitations.counters == {}


@in_virtual_time
async def test_an_invitation_is_refused_on_the_machine_that_created_it():
    """The machine is tested both alone and with other members."""
    async with started(2) as (one, two):
        made = await one.invite()
        made_here = "127.0.0.1:7946 refused: this line was made here: type it on the new machine"
        assert await one.accept(made["Line"]) == made_here
        assert (await two.accept(made["Line"]))["Members"] == 2
        assert await one.accept((await one.invite())["Line"]) == made_here


@pytest.mark.parametrize("same", [False, True])
@in_virtual_time
async def test_a_node_that_lost_its_cluster_can_accept_and_forgets_old_members_unless_the_cluster_is_the_same(same):
    async with machines() as start:
        lost, gone, one = start(2, keys=(OLD,)), start(3, keys=(OLD,)), start(1, keys=(OLD if same else NEW,))
        await trio.sleep(1)
        lost.start_join("127.0.0.3")
        await trio.sleep(2)
        gone.kill()
        await trio.sleep(30)
        assert lost.sees() == {**alive(2), "n3": "failed"}
        accepted = await lost.accept((await one.invite())["Line"])
        assert accepted["Members"] == 2 and lost.keys == one.keys
        await trio.sleep(5)
        assert lost.sees() == {**alive(1, 2), **({"n3": "failed"} if same else {})}
        assert one.sees() == lost.sees()


@in_virtual_time
async def test_a_lost_response_costs_one_use_and_the_second_attempt_succeeds():
    async with started(2) as (one, two):
        line = (await one.invite())["Line"]
        attempts = []

        async def lossy(to: Address) -> Any:
            stream = await two.network.connect(to)
            attempts.append(to)
            if len(attempts) == 1:
                await stream.send_all(two.commands._pending[1].request)  # type: ignore[index]
                await trio.sleep(0.1)
                raise OSError(104, "Connection reset by peer")
            return stream

        two.connect = lossy
        assert (await two.accept(line))["Members"] == 2 and len(attempts) == 3
        assert one.engine.node.invitations.counters == {"invitations used": 1}


@in_virtual_time
async def test_an_unwritable_keyring_fails_the_accept_and_the_same_invitation_works_afterwards():
    async with machines() as start:
        one, two = start(1), start(2)
        await trio.sleep(1)
        line, error = (await one.invite())["Line"], "cannot write /var/lib/gossipd/keyring: No space left on device"
        changes = two.engine.node.serf.keys._changes
        save = changes._save

        def full(keys: Any, kept: OnSaved, now: float, out: list[Effect]) -> None:
            kept(error, now, out)

        changes._save = full
        assert await two.accept(line) == error and two.keys == [] and two.sees() == alive(2)
        changes._save = save
        assert (await two.accept(line))["Members"] == 2
        assert one.engine.node.invitations.counters == {"invitations used": 1}

        one.engine.node.keyring.replace([])
        three = start(3)
        await trio.sleep(1)
        three.engine.node.serf.keys._changes._save = full
        assert await three.invite() == error and three.commands.all_open() == {"Invitations": []}


@in_virtual_time
async def test_a_failed_join_is_retried():
    async with started(2) as (one, two):
        line = (await one.invite())["Line"]
        run_command = two.engine.run_command

        async def time_out_joins(command: Any) -> Reply:
            if not isinstance(command, Join):
                return await run_command(command)
            failure = JoinFailure(one.address, ExchangeFailure(FailureKind.CONNECT_TIMEOUT))
            return Reply(0, 0, failure.serf_text, [failure])

        two.engine.run_command = time_out_joins
        assert (
            await two.accept(line)
            == "127.0.0.1:7946 accepted the invitation, but the join failed: no response. Retrying in the background"
        )
        two.engine.run_command = run_command
        await trio.sleep(5)
        assert one.sees() == two.sees() == alive(1, 2)
        assert (await two.accept(line))["Already"]


@in_virtual_time
async def test_a_closed_udp_port_is_noticed_within_two_seconds():
    # All streams of this network come from 127.0.0.1, so only that machine is listed without acknowledging a ping.
    async with started(2) as (one, two):
        line = (await two.invite())["Line"]
        one.port.send = lambda data, to: ""  # type: ignore[method-assign]
        began = trio.current_time()
        accepted = await one.accept(line)
        assert (accepted["Udp"], accepted["Peer"], accepted["Members"]) == (False, "127.0.0.2:7946", 2)
        assert PING_TIMEOUT_S <= trio.current_time() - began < PING_TIMEOUT_S + 0.5
        again = await one.accept(line)
        assert (again["Already"], again["Udp"], again["Peer"]) == (True, False, "127.0.0.2:7946")


@in_virtual_time
async def test_a_machine_that_no_member_lists_is_neither_joined_nor_already_a_member():
    async with started(2) as (one, two):
        line = (await one.invite())["Line"]
        two.port.send = lambda data, to: ""  # type: ignore[method-assign]
        for _ in range(2):
            error = await two.accept(line)
            assert error.startswith("not joined: n1 has not reached this node at its advertised address 127.0.0.2:7946")
        assert one.sees() == alive(1)


@in_virtual_time
async def test_another_address_of_the_inviter_works_and_accepting_twice_is_harmless():
    async with started(2) as (one, two):
        one.network.ports["203.0.113.5", 7946] = one.port
        line = (await one.invite(address="203.0.113.5"))["Line"]
        assert line.startswith("203.0.113.5/") and (await two.accept(line))["Members"] == 2
        for entrance in two.commands._inviter_address, None:  # None: as after a restart
            two.commands._inviter_address = entrance
            assert (await two.accept(line))["Already"]
            await trio.sleep(5)
        assert one.engine.node.invitations.counters == {"invitations used": 1}


# names and keys


@in_virtual_time
async def test_the_cluster_name_comes_with_the_invitation(caplog):
    """A cluster that admits only nodes with its name can therefore invite a machine without settings."""
    caplog.set_level("INFO", "gossipd")
    async with machines() as start:
        one, two = start(1, cluster="shop", admit_unnamed=False), start(2)
        lab = start(3, cluster="lab")
        await trio.sleep(1)
        line = (await one.invite(20, 3600))["Line"]
        accepted = await two.accept(line)
        assert (accepted["Cluster"], accepted["Members"]) == ("shop", 2)
        assert {"invitation made id=1 uses=20 ttl_s=3600", "accepted by=n1 cluster=shop keys=1 members=2"} <= {
            *caplog.messages
        }
        assert line.rpartition("/")[2] not in caplog.text
        await trio.sleep(60)
        assert one.sees() == two.sees() == alive(1, 2)
        assert (await two.accept((await one.invite())["Line"]))["Cluster"] == "shop"
        assert await lab.accept((await one.invite())["Line"]) == (
            "127.0.0.1:7946 refused: this is cluster 'shop', and the settings of this machine say 'lab'"
        )


@in_virtual_time
async def test_only_the_first_machine_of_a_cluster_generates_a_key():
    async with machines() as start:
        one, two, seeded, forgetful = start(1), start(2), start(3), start(4)
        await trio.sleep(1)
        two.start_join("127.0.0.1")
        seeded.backend.seeds.replace(JoinSection(seeds=("127.0.0.9",)))
        forgetful.engine.node.keeps_keys = False
        await trio.sleep(2)
        for machine in one, forgetful:
            made = await machine.invite()
            assert (made["NewKey"], made["Encrypted"], machine.keys) == (False, False, [])
        assert (await seeded.invite())["NewKey"], "its seed is gone, as after the loss of all machines"
        five = start(5)
        await trio.sleep(1)
        accepted = await five.accept((await one.invite())["Line"])
        assert (accepted["Encrypted"], accepted["Members"]) == (False, 3)


@pytest.mark.parametrize("keys", [(), (bytes(32),)], ids=["no key", "a generated key"])
@in_virtual_time
async def test_a_node_that_is_set_to_plaintext_invites_to_an_unencrypted_cluster(keys):
    async with machines() as start:
        one = start(1, keys=keys, verify_incoming=False, verify_outgoing=False)
        two = start(2, keys=(bytes([2] * 32),))
        await trio.sleep(1)
        made = await one.invite()
        accepted = await two.accept(made["Line"])
        assert (made["NewKey"], made["Encrypted"]) == (False, False)
        assert (accepted["Encrypted"], accepted["Members"], two.keys) == (False, 2, [])


@in_virtual_time
async def test_a_node_may_have_a_cluster_until_its_seeds_have_been_tried():
    """Otherwise a `members` handler that runs at start-up would write a file without members."""
    async with machines() as start:
        seeded = start(1)
        await trio.sleep(0.01)
        seeded.backend.seeds.replace(JoinSection(seeds=("127.0.0.1",)))
        assert seeded.backend.seeds.report() == {"127.0.0.1": "joining"} and seeded.engine.node.may_have_cluster()
        await trio.sleep(1)
        assert seeded.backend.seeds.report() == {"127.0.0.1": "this node"}
        assert not seeded.engine.node.may_have_cluster()


@in_virtual_time
async def test_a_configured_key_that_the_cluster_does_not_use_is_reported():
    async with machines() as start:
        settings = Config(encryption=EncryptionSection(key=OLD))
        one, two = start(1, keys=(NEW,)), start(2, settings, keys=(OLD,))
        await trio.sleep(1)
        assert (await two.accept((await one.invite())["Line"]))["UnusedKey"] == "encryption.key"
        assert two.commands._unused_key_location() and two.keys == [NEW]
        two.engine.node.keyring.add(OLD)
        assert two.commands._unused_key_location() == ""


@pytest.mark.parametrize(
    "address, where",
    [
        ("", "127.0.0.1/"),
        ("web1.example.org", "web1.example.org/"),
        ("10.0.0.5:7947", "10.0.0.5:7947/"),
        ("fd00::5", "fd00::5/"),
        ("[fd00::5]:7947", "[fd00::5]:7947/"),
        ("[fd00::5]", "fd00::5/"),
    ],
)
@in_virtual_time
async def test_the_invitation_contains_the_right_address(address, where):
    async with started(1) as [one]:
        made = await one.invite(address=address)
        assert made["Line"].startswith(where) and made["Loopback"] == (address == "")


@pytest.mark.parametrize("uses, ttl_s, address", [(0, 600, ""), (1, 0, ""), (1, 600, "[x"), (1, 600, "a:99999")])
@in_virtual_time
async def test_an_invitation_that_is_refused_changes_nothing(uses, ttl_s, address):
    async with started(1) as [one]:
        assert isinstance(await one.invite(uses, ttl_s, address), str)
        assert one.keys == [] and one.commands.all_open() == {"Invitations": []}


@in_virtual_time
async def test_open_invitations_are_listed_and_revoked():
    async with machines() as start:
        one, two = start(1), start(2)
        await trio.sleep(1)
        line = (await one.invite(20, 3600))["Line"]
        await two.accept(line)
        (listed,) = one.commands.all_open()["Invitations"]
        assert listed == {
            "Id": 1,
            "Uses": 20,
            "Used": 1,
            "Expires": pytest.approx(3600, abs=5),
            "Name": "n2",
            "Host": "127.0.0.1",
        }
        assert [one.commands.revoke(id) for id in (7, 1, 0)] == [{"Revoked": count} for count in (0, 1, 0)]
        three = start(3)
        await trio.sleep(1)
        assert await three.accept(line) == "127.0.0.1:7946 refused: this invitation was revoked"


@in_virtual_time
async def test_a_key_rotation_in_progress_reaches_a_machine_that_is_accepted_meanwhile():
    async with machines() as start:
        one, two = start(1, keys=(OLD, NEW)), start(2)  # a rotation has installed the new key
        await trio.sleep(1)
        ring, invitations = one.engine.node.keyring, one.engine.node.invitations
        line, answer = (await one.invite())["Line"], invitations.reply_to

        def then_use(*arguments: Any) -> bytes:
            response = answer(*arguments)
            ring.replace([NEW, OLD])  # the rotation's next step comes before the join
            return response

        invitations.reply_to = then_use  # type: ignore[method-assign]
        assert (await two.accept(line))["Members"] == 2
        ring.replace([NEW])  # the rotation's last step
        await trio.sleep(300)
        assert one.sees() == two.sees() == alive(1, 2) and two.keys[0] == NEW


@pytest.mark.slow
@in_virtual_time
async def test_a_member_that_missed_a_key_change_is_readmitted_although_it_still_lists_the_others():
    async with machines() as start:
        one, *_, last = others = [start(number) for number in range(1, 9)]
        await trio.sleep(1)
        line = (await one.invite(7))["Line"]
        for machine in others[1:]:
            await machine.accept(line)
        for machine in others[:-1]:
            machine.engine.node.keyring.replace([NEW])
        while one.sees()["n8"] == "alive":
            await trio.sleep(0.1)
        assert "alive" in [status for name, status in last.sees().items() if name != "n8"]
        accepted = await last.accept((await one.invite())["Line"])
        assert (accepted["Already"], last.keys) == (False, [NEW])
        await trio.sleep(60)
        assert one.sees() == last.sees() == alive(*range(1, 9))


@in_virtual_time
async def test_an_invitation_is_invalid_after_its_machine_moved_to_another_cluster():
    async with machines() as start:
        shop, two, stranger = start(1, keys=(NEW,)), start(2, keys=(OLD,)), start(3)
        await trio.sleep(1)
        line = (await two.invite(5, 86400))["Line"]
        await two.accept((await shop.invite())["Line"])
        assert two.commands.all_open() == {"Invitations": []}
        assert await stranger.accept(line) == (
            "127.0.0.2:7946 refused: the keys of the cluster have changed since: this needs a new invitation"
        )


@in_virtual_time
async def test_accepting_into_a_cluster_that_the_settings_exclude_changes_nothing():
    """This also applies if the settings give an empty cluster name."""
    async with machines() as start:
        one, two = start(1), start(2, cluster="lab", admit_unnamed=False)
        shop = start(3, cluster="shop", admit_unnamed=False)
        unnamed = start(4, Config(explicit={("network", "cluster"): ExplicitValue("", SideFileSource("x.toml"))}))
        await trio.sleep(1)
        assert await two.accept((await one.invite())["Line"]) == (
            "cannot join 127.0.0.1:7946: node n2 is in cluster lab, which admits no nodes without a cluster name"
        )
        assert two.keys == []
        assert "the join failed" in await unnamed.accept((await shop.invite())["Line"])


@in_virtual_time
async def test_machines_that_accept_each_other_concurrently_report_it_and_can_retry():
    async with started(2) as (one, two):
        lines = [(await machine.invite())["Line"] for machine in (one, two)]
        answers: list[Any] = []

        async def accept(machine: Machine, line: str) -> None:
            answers.append(await machine.accept(line))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(accept, one, lines[1])
            nursery.start_soon(accept, two, lines[0])
        busy = "refused: this machine is joining a cluster itself: try again in a few seconds"
        assert busy in "".join(answer for answer in answers if isinstance(answer, str))
        await two.accept(lines[0])
        await trio.sleep(5)
        assert one.sees() == two.sees() == alive(1, 2) and one.keys == two.keys


@in_virtual_time
async def test_a_host_name_may_have_several_addresses(monkeypatch):
    async with started(3) as (one, other, new):
        line = (await one.invite(address="cluster.example"))["Line"]
        assert line.startswith("cluster.example/") and (await other.invite())["NewKey"]

        async def resolve_all(texts: list[str], *others: Any) -> list[list[Address]]:
            return [[("127.0.0.9", 7946), other.address, one.address]]

        monkeypatch.setattr("gossipd.daemon.invitations.resolve_all", resolve_all)
        assert (await new.accept(line))["Peer"] == "127.0.0.1:7946"


@pytest.mark.parametrize(
    "address", ["10.0.0.5/24", "0.0.0.0", "::", "10.0.0.5:0", "10.0.0.5,", "my host", "x;id", "$(id)", "x\x1b[2J", ""]
)
def test_the_invitations_address_cannot_contain_shell_syntax(address):
    with pytest.raises(CommandError):
        parse_inviter_address(address, 7946)


@in_virtual_time
async def test_the_advice_to_leave_first_names_the_seeds_that_would_rejoin_the_old_cluster():
    async with machines() as start:
        one, old = start(1), start(2)
        settings = Config(
            explicit={
                ("join", "seeds"): ExplicitValue(("127.0.0.2",), SideFileSource("/etc/gossipd/x.toml")),
                ("discovery", "cluster"): ExplicitValue("shop", SideFileSource("y.toml")),
            }
        )
        new = start(3, settings)
        await trio.sleep(1)
        assert (await new.accept((await old.invite())["Line"]))["Members"] == 2
        assert (await new.accept((await one.invite())["Line"])).endswith(
            "with n2. First run: gossipctl leave, and remove join.seeds from /etc/gossipd/x.toml "
            "and discovery.cluster from y.toml"
        )


@in_virtual_time
async def test_a_clock_that_is_a_year_off_does_not_matter():
    async with machines() as start:
        one, two = start(1), start(2)
        two.engine._wall = lambda: 365 * 86400.0
        await trio.sleep(1)
        assert (await two.accept((await one.invite(ttl_s=1))["Line"]))["Members"] == 2


@in_virtual_time
async def test_a_healthy_member_does_not_follow_one_that_lost_its_state():
    async with machines() as start:
        one, *_, last = others = [start(number) for number in range(1, 5)]
        await trio.sleep(1)
        line = (await one.invite(3))["Line"]
        for machine in others[1:]:
            await machine.accept(line)
        await trio.sleep(5)
        one.engine.node.keyring.replace([NEW])
        assert last.sees()["n1"] == "alive"
        assert await last.accept((await one.invite())["Line"]) == (
            "n4 is a member of another cluster, with n2. First run: gossipctl leave"
        )


@in_virtual_time
async def test_an_inviter_does_not_move_to_another_cluster_until_its_invitee_has_joined():
    async with started(2) as (one, two):
        line = (await two.invite())["Line"]
        request = Invitee(read_secret(line.rpartition("/")[2]), "n3", "", bytes).request
        two.engine.node.invitations.reply_to(request, ("127.0.0.3", 1), trio.current_time(), [])
        to_one = (await one.invite())["Line"]
        assert await two.accept(to_one) == "n3 is joining this machine: try again in a few seconds"
        await trio.sleep(SAME_NAME_S)
        assert (await two.accept(to_one))["Members"] == 2


@in_virtual_time
async def test_a_silent_address_in_the_line_only_delays_the_next_one():
    async with started(2) as (one, two):
        two.network.refuses = False
        secret = (await one.invite())["Line"].rpartition("/")[2]
        began = trio.current_time()
        assert (await two.accept(f"127.0.0.1,127.0.0.9/{secret}"))["Peer"] == "127.0.0.1:7946"
        assert HEAD_START_S <= trio.current_time() - began < 2 * HEAD_START_S


@in_virtual_time
async def test_the_failure_of_each_address_in_the_line_is_reported():
    async with started(1) as [one]:
        error = await one.accept(f"127.0.0.8,127.0.0.8,127.0.0.9:1,127.0.0.9/{secret_text(bytes(15))}")
        assert error.split("; ") == [
            f"{address}: connection refused" for address in ("127.0.0.9:7946", "127.0.0.9:1", "127.0.0.8:7946")
        ]
        error = await one.accept(
            f"{','.join(f'127.0.0.{number}' for number in range(10, 19))}/{secret_text(bytes(15))}"
        )
        assert error.split("; ") == [f"127.0.0.{number}:7946: connection refused" for number in range(18, 10, -1)]


def test_the_time_in_suspension_is_what_the_monotonic_clock_has_missed(monkeypatch):
    clocks = SimpleNamespace(CLOCK_BOOTTIME="boot", clock_gettime={"boot": 100.0}.get, monotonic=lambda: 70.0)
    monkeypatch.setattr("gossipd.base.boot.time", clocks)
    assert suspended_s() == 30.0


@in_virtual_time
async def test_a_node_that_discovers_no_cluster_creates_a_key():
    async with machines() as start:
        one = start(1, Config(discovery=DiscoverySection(cluster="shop")), label="shop")
        await trio.sleep(0.1)
        made = await one.invite()
        assert (made["NewKey"], made["Encrypted"], made["Label"]) == (True, True, True)


@in_virtual_time
async def test_a_node_that_has_just_started_waits_for_its_cluster_and_creates_no_key():
    async with machines() as start:
        one, two = start(1), start(2)
        await trio.sleep(1)
        two.backend.seeds.replace(JoinSection(seeds=("127.0.0.1",)))
        assert not two.engine.node.knows_others
        assert ((await two.invite())["NewKey"], one.keys, two.keys) == (False, [], [])


@in_virtual_time
async def test_the_advertised_address_is_last_in_the_line_and_a_given_one_stands_alone(monkeypatch):
    monkeypatch.setattr(AddressLearner, "alternative_hosts", lambda learner: ["10.0.0.1", "10.0.1.1"])
    async with started(1) as [one]:
        made = await one.invite()
        assert made["Line"].startswith("10.0.1.1,10.0.0.1,127.0.0.1/") and made["Loopback"]
        one.engine.on_address_changed(bytes([127, 0, 0, 1]), 7950)
        assert (await one.invite())["Line"].startswith("10.0.1.1:7950,10.0.0.1:7950,127.0.0.1:7950/")
        assert (await one.invite(address="10.0.2.1"))["Line"].startswith("10.0.2.1:7950/")
        assert [listed["Id"] for listed in one.commands.all_open()["Invitations"]] == [1, 2, 3]


@in_virtual_time
async def test_a_line_is_refused_if_its_name_is_unknown_or_its_address_is_this_machines():
    trio.socket.set_custom_hostname_resolver(Names())
    secret = secret_text(bytes(15))
    async with started(1) as [one]:
        assert await one.accept(f"127.0.0.8,nosuch,127.0.0.9/{secret}") == "nosuch: no such host"
        assert (await one.accept(f"a/b/{secret}")).startswith("expected ADDRESS/SECRET")
        assert await one.accept(f"127.0.0.1/{secret}") == f"127.0.0.1:7946 {AGAIN}"
        one.engine.on_address_changed(bytes([10, 0, 0, 1]), 7946)
        assert (await one.accept(f"10.0.0.1/{secret}")).startswith("10.0.0.1:7946 is an address of this machine")
        began = trio.current_time()
        assert await one.accept(f"127.0.0.8,127.0.0.9,10.0.0.1/{secret}") == (
            "127.0.0.9:7946: connection refused; 127.0.0.8:7946: connection refused"
        )
        assert trio.current_time() - began < HEAD_START_S


@in_virtual_time
async def test_an_accept_saves_the_snapshot_and_counts_no_member_that_has_left(monkeypatch):
    saved = []

    async def save(snapshot, timeout_s):
        saved.append(two.sees()["n1"])

    async with started(3) as (one, two, three):
        line = (await one.invite(2))["Line"]
        await three.accept(line)
        monkeypatch.setattr(SnapshotWriter, "save", save)
        assert (await two.accept(line))["Members"] == 3 and saved == ["alive"]
        await three.engine.run_command(Leave())
        assert two.sees()["n3"] == "left" and (await two.accept(line))["Members"] == 2


@pytest.mark.parametrize("keeps_keys", [False, True])
@in_virtual_time
async def test_a_membership_is_kept_only_if_both_the_keys_and_the_members_are_stored(keeps_keys):
    async with started(2) as (one, two):
        two.engine.node.keeps_keys, two.engine.node.keeps_members = keeps_keys, True
        assert (await two.accept((await one.invite())["Line"]))["Kept"] == keeps_keys


@in_virtual_time
async def test_an_inviter_that_is_gone_after_its_first_reply_is_still_joined():
    async def reset():
        raise trio.BrokenResourceError

    async def connect(to):
        streams.append(await two.network.connect(to))
        if len(streams) > 1:
            streams[-1].send_stream.send_all_hook = reset
        return streams[-1]

    streams = []
    async with started(2) as (one, two):
        two.connect = connect
        assert (await two.accept((await one.invite())["Line"]))["Members"] == 2


async def replace_n3(start: Start, after_s: float) -> list[Machine]:
    """Return n1 and n2 `after_s` after the failure of n3, and a new machine with its name at 127.0.0.4."""
    one, two, three = start(1), start(2), start(3)
    await trio.sleep(1)
    for machine in two, three:
        await machine.accept((await one.invite())["Line"])
    new = start(4, name="n3")
    await trio.sleep(5)
    three.kill()
    with trio.fail_after(30):
        while one.sees()["n3"] != "failed":
            await trio.sleep(0.1)
    await trio.sleep(after_s)
    return [one, two, new]


@pytest.mark.parametrize("is_forgotten", [False, True])
@pytest.mark.parametrize("after_s", first_is_quick(0, 10, 29, 60))
@in_virtual_time
async def test_an_invitee_takes_the_place_of_a_failed_member_at_another_address(after_s, is_forgotten):
    async with machines() as start:
        one, _, new = cluster = await replace_n3(start, after_s)
        if is_forgotten:
            await one.engine.run_command(Forget("n3"))
        result = await new.accept((await one.invite())["Line"])
        assert isinstance(result, dict), result
        await trio.sleep(5)
        assert [machine.sees() for machine in cluster] == [alive(1, 2, 3)] * 3
        assert {machine.engine.node.member("n3").address for machine in cluster} == {new.address}
        assert not any(machine.engine.node.troubles({}, trio.current_time()) for machine in cluster)


@pytest.mark.parametrize("is_forgotten", [False, True])
@in_virtual_time
async def test_without_an_invitation_a_replacement_is_listed_when_the_name_is_free(is_forgotten):
    async with machines() as start:
        one, _, new = cluster = await replace_n3(start, 1)
        await new.engine.run_command(AdoptKey(one.keys[0]))
        await new.engine.run_command(Join([one.address]))
        if is_forgotten:
            await one.engine.run_command(Forget("n3"))
        await trio.sleep(10)
        assert one.sees().get("n3") != "alive"
        assert "hostnamectl" not in str(one.engine.node.troubles({}, trio.current_time()))
        await trio.sleep(80)
        assert [machine.sees() for machine in cluster] == [alive(1, 2, 3)] * 3
