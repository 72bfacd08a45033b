"""`gossipctl invite` and `gossipctl accept`: one pasted line makes a machine a member of the cluster."""

from __future__ import annotations

import logging
import os
import re
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any

import trio

from gossipd.core.addresses import WILDCARDS, Address, format_address, is_loopback, parse_address, unpack_ip
from gossipd.core.commands import AdoptCluster, AdoptKey, Command, Join
from gossipd.core.invitations import Invitation
from gossipd.core.swim.config import DEFAULT_PORT
from gossipd.core.swim.table import Member
from gossipd.core.wire.invitation import SECRET_BYTES, InvitationGrant, Invitee, read_secret
from gossipd.daemon.engine import Done, Engine
from gossipd.daemon.gossip.exchange import CHUNK_BYTES
from gossipd.daemon.gossip.exchange import reason as reason_of
from gossipd.daemon.gossip.join import is_own_endpoint, resolve_all, run_command
from gossipd.daemon.gossip.seeds import reason
from gossipd.daemon.net.sockets import Connect
from gossipd.daemon.settings import ConfigReloader
from gossipd.daemon.system.threads import in_thread
from gossipd.daemon.tasks import Tasks
from gossipd.errors import CommandError, WireError

NEW_KEY_BYTES = 32
ANSWER_S = 5.0  # to connect, ask and read the response
TRIES_MAX = 2  # with the same request, which counts as one use
ADDRESSES_MAX = 8  # of a host name
HOST = re.compile(r"[\w.:%-]+", re.ASCII)
RESPONSE_BYTES_MAX = 65536  # real ones have about 200
DISK_S = 10.0  # for the snapshot
UDP_S = 2.0  # for a ping to be acknowledged
UDP_PAUSE_S = 0.1

log = logging.getLogger("gossipd.invitations")


def slept_s() -> float:
    """For how long this machine has been suspended since it booted."""
    return time.clock_gettime(time.CLOCK_BOOTTIME) - time.monotonic()


class InvitationCommands:
    """Each result is the body of the reply; `done` is called as for other commands. One `invite` or `accept` at a time:
    they change the keyring."""

    def __init__(self, engine: Engine, connect: Connect, tasks: Tasks, settings: ConfigReloader) -> None:
        self._engine, self._connect, self._tasks, self._settings = engine, connect, tasks, settings
        self._turn = trio.Lock()
        engine.node.invitations.slept = slept_s
        self._asked: tuple[bytes, Invitee] | None = None  # a secret, until this machine is let in and has joined
        self._entrance: Address | None = None  # where it was let in: perhaps a translated address of a member

    def invite(self, uses: int, ttl_s: int, address: str, done: Done) -> None:
        """`address`: where others reach this machine, "" for the advertised one."""
        self._tasks.start(self._run, partial(self._invite, uses, ttl_s, address), done)

    def accept(self, line: str, done: Done) -> None:
        self._tasks.start(self._run, partial(self._accept, line), done)

    def all_open(self) -> dict[str, Any]:
        found = self._engine.node.invitations.all_open(self._engine.clock())
        return {"Invitations": [self._describe(one) for one in found]}

    def revoke(self, id: int) -> dict[str, Any]:
        """0: all."""
        return {"Revoked": self._engine.node.invitations.revoke(id, self._engine.clock())}

    def _describe(self, one: Invitation) -> dict[str, Any]:
        last = one.last_use()
        return {
            "Id": one.id,
            "Uses": one.uses_max,
            "Used": len(one.uses),
            "Expires": self._engine.wall(one.expires),
            "Name": last.name if last else "",
            "Host": last.host if last else "",
        }

    async def _run(self, work: Callable[[], Awaitable[dict[str, Any]]], done: Done) -> None:
        result, error = None, "internal error"
        with self._engine.guard:
            try:
                async with self._turn:
                    result, error = await work(), ""
            except CommandError as refusal:
                error = refusal.full
        done(result, error)

    async def _submit(self, command: Command) -> None:
        """Raises CommandError if the keyring cannot be written."""
        _, error = await run_command(self._engine, command)
        if error:
            raise CommandError(error)

    # the machine that is in the cluster

    async def _invite(self, uses: int, ttl_s: int, address: str) -> dict[str, Any]:
        engine, node = self._engine, self._engine.node
        host, port = reachable(address, node.address[1]) if address else node.address
        # the first use of cryptography takes 50 ms, in which the daemon has to respond to probes
        await in_thread(Invitee, bytes(SECRET_BYTES), "", "", os.urandom)
        invitation = node.invitations.make(uses, ttl_s, engine.clock())
        makes_key = not node.keyring and node.keeps_keys and not self.may_have_cluster()
        if makes_key:
            try:
                await self._submit(AdoptKey(os.urandom(NEW_KEY_BYTES)))
                invitation.key = node.keyring.primary
            except CommandError:
                node.invitations.revoke(invitation.id, engine.clock())
                raise
        log.info("invitation made id=%d uses=%d ttl_s=%d", invitation.id, uses, ttl_s)
        # without the usual port, IPv6 needs no brackets, which some shells take for a pattern
        where = host if port == DEFAULT_PORT else format_address((host, port))
        return {
            **self._describe(invitation),
            "Line": f"{where}/{invitation.text}",
            "NewKey": makes_key,
            "Encrypted": bool(node.keyring),
            "Loopback": is_loopback(host),
            "Label": bool(node.config.swim.label),
        }

    def may_have_cluster(self) -> bool:
        """Whether a key of our own might keep other nodes out: they are members, were members, are seeds, or
        are discovered."""
        config = self._settings.config
        seeds = self._engine.seeds() or dict.fromkeys(config.join.seeds, "not looked up yet")
        return (
            self._engine.node.knows_others
            or bool(config.discovery.cluster)
            or any(state != "this node" for state in seeds.values())
        )

    # the new machine

    async def _accept(self, line: str) -> dict[str, Any]:
        engine, node = self._engine, self._engine.node
        address, secret = _read(line)
        (found,) = await resolve_all([format_address(address)], DEFAULT_PORT, engine.guard)
        if isinstance(found, str):
            raise CommandError(f"{address[0]}: {reason(found)}")
        found = [one for one in found if not is_own_endpoint(engine, one)] or found  # our own node says what is wrong
        if self.may_have_cluster():  # after a start, the members are about to be found
            with trio.move_on_after(UDP_S):
                while not self._others():
                    await trio.sleep(UDP_PAUSE_S)
        others = self._others()
        if others and not is_own_endpoint(engine, found[0]):
            addresses = {(unpack_ip(member.addr), member.port): member.name for member in others}
            # by its key, a member is also known at a translated address
            members = [one for one in found if node.keyring or one in addresses or one == self._entrance]
            if await self._responds(members):
                return {**self._membership(), "Already": True}
            for one in members:  # only UDP may be blocked; after a change of keys, a stream fails, too
                if one in addresses and (await run_command(engine, Join([one])))[0]:
                    return {**self._membership(), "Already": True, "Peer": format_address(one), "Udp": False}
            rest = [one for one in addresses if one not in found][:ADDRESSES_MAX]
            if await self._responds(rest):
                raise CommandError(
                    f"{node.name} is a member of another cluster, with {addresses[rest[0]]}: "
                    f"gossipctl leave first{self._brings_back()}"
                )
            # else this node is cut off, and does not know it yet: perhaps it missed a change of keys
        if not others and (guest := node.invitations.guest(engine.clock())):
            raise CommandError(f"{guest} is joining this machine: try again in a few seconds")
        node.invitations.moving = True
        try:
            return await self._move(found, secret, others)
        finally:
            node.invitations.moving = False

    async def _move(self, addresses: list[Address], secret: bytes, others: list[Member]) -> dict[str, Any]:
        """Into the cluster of one of these addresses, which may be that of `others`."""
        engine, node = self._engine, self._engine.node
        to, welcome = await self._ask(addresses, secret)
        if not others and (joined := self._others()):
            raise CommandError(f"{joined[0].name} has joined this machine meanwhile: gossipctl leave first")
        config = self._settings.config
        required = config.core.get("swim.cluster", "")
        if required and (refusal := node.config.swim.refusal(welcome.cluster)):
            raise CommandError(f"cannot join {format_address(to)}: {refusal}")
        cluster = required if ("network", "cluster") in config.given else welcome.cluster
        contacted, error = 0, ""
        for _ in range(TRIES_MAX):  # the keys of the cluster may be changed meanwhile, without this node
            await self._submit(AdoptCluster(welcome.keys, cluster, welcome.by, to))
            self._entrance = to
            contacted, error = await run_command(engine, Join([to]))
            with suppress(CommandError):
                _, welcome = await self._ask([to], secret)
            if welcome.keys == node.keyring.keys:
                break
        if not contacted:
            raise CommandError(f"let in by {format_address(to)}, but cannot join: {reason(error)}; trying on")
        self._asked = None
        await engine.save(DISK_S)  # from here on, a power cut is a restart like any other
        udp = await self._responds([to])
        result = {
            **self._membership(),
            "Peer": format_address(to),
            "Udp": udp,
            "UnusedKey": self._unused_key(),
            "Kept": node.keeps_keys and node.keeps_members,
        }
        log.info(
            "accepted by=%s cluster=%s keys=%d members=%d", welcome.by, cluster, len(welcome.keys), result["Members"]
        )
        return result

    def _brings_back(self) -> str:
        """The end of an advice to leave: what would bring this node back to its cluster."""
        places = [
            f"{section}.{key} out of {source}"
            for section, key in (("join", "seeds"), ("discovery", "cluster"))
            if (source := self._settings.config.source(section, key))
        ]
        return f", and take {' and '.join(places)}" if places else ""

    def _others(self) -> list[Member]:
        """The other members that are alive."""
        node = self._engine.node
        return [member for member in node.members() if member.status == "alive" and member.name != node.name]

    def _membership(self) -> dict[str, Any]:
        node = self._engine.node
        return {
            "Already": False,
            "Cluster": node.config.swim.cluster,
            "Members": 1 + len(self._others()),
            "Encrypted": bool(node.keyring),
            "Peer": "",
            "Udp": True,
            "Kept": True,
            "UnusedKey": "",
        }

    def _unused_key(self) -> str:
        """Where a key is configured that the cluster does not use, "" for nowhere."""
        config = self._settings.config
        if not config.encryption.key or config.encryption.key in self._engine.node.keyring.keys:
            return ""
        return config.where("encryption", "key")

    async def _ask(self, addresses: list[Address], secret: bytes) -> tuple[Address, InvitationGrant]:
        """Which address responded, and what it said. Raises CommandError."""
        if self._asked is None or self._asked[0] != secret:
            cluster = self._settings.config.core.get("swim.cluster", "")
            self._asked = secret, await in_thread(Invitee, secret, self._engine.node.name, cluster, os.urandom)
        newcomer, failure = self._asked[1], ""
        for to in addresses[:ADDRESSES_MAX] if len(addresses) > 1 else addresses * TRIES_MAX:
            where = format_address(to)
            failure = f"{where} does not answer within {ANSWER_S:.0f} s: is TCP port {to[1]} open there?"
            with trio.move_on_after(ANSWER_S):
                try:
                    response = await self._exchange(to, newcomer.request)
                except OSError as error:
                    failure = f"{where}: {reason_of(error).lower()}"
                    continue
                failure = (
                    f"{where} does not know this line: was gossipd restarted there? Type gossipctl invite there again"
                )
                if response and (welcome := _welcome(newcomer, response, where)):
                    return to, welcome
                if response and len(addresses) == 1:
                    break
        raise CommandError(failure)

    async def _exchange(self, to: Address, request: bytes) -> bytes:
        """What the peer sends until it closes the connection. Raises OSError if there is none."""
        response = b""
        async with await self._connect(to) as stream:
            try:
                await stream.send_all(self._engine.node.label_header + request)
                while len(response) < RESPONSE_BYTES_MAX and (data := await stream.receive_some(CHUNK_BYTES)):
                    response += data
            except trio.BrokenResourceError:
                pass
        return response

    async def _responds(self, peers: list[Address]) -> bool:
        """Whether one of them acknowledges a ping by UDP."""
        ping = Join(peers, replay=True, intent=False, ping=True)
        with trio.move_on_after(UDP_S * bool(peers)):
            while not (await run_command(self._engine, ping))[0]:
                await trio.sleep(UDP_PAUSE_S)
            return True
        return False


def reachable(text: str, default_port: int) -> Address:
    """An address for a line that people paste into a shell. Raises CommandError."""
    try:
        host, port = parse_address(text, default_port)
    except ValueError as error:
        raise CommandError(str(error)) from None
    if not HOST.fullmatch(host) or host in WILDCARDS or not port:
        raise CommandError(f"{text!r} is no address at which other machines reach this one")
    return host, port


def _read(line: str) -> tuple[Address, bytes]:
    """Address and secret. Raises CommandError."""
    where, slash, text = line.strip().rpartition("/")
    try:
        address = parse_address(where, DEFAULT_PORT) if slash and "/" not in where else None
    except ValueError:
        address = None
    if address is None:
        raise CommandError("expected ADDRESS/SECRET, as gossipctl invite prints it")
    try:
        return address, read_secret(text)
    except ValueError as error:
        raise CommandError(str(error)) from None


def _welcome(newcomer: Invitee, response: bytes, where: str) -> InvitationGrant | None:
    """None if the peer does not have the secret. Raises CommandError with its reason to refuse."""
    try:
        welcome = newcomer.read(response)
    except WireError:
        return None
    if isinstance(welcome, str):
        raise CommandError(f"{where} says: {welcome}")
    return welcome
