"""The routine work of a small cluster: deploys of containers, failing checks, clients, and short-lived workers.

`Churn` does the work. It runs against whole daemons in this process (`VirtualSite`), or against real processes.
"""

from __future__ import annotations

import json
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AbstractContextManager, asynccontextmanager, contextmanager, nullcontext
from functools import partial
from itertools import count, product
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import Any, NamedTuple, Protocol
from unittest.mock import patch

import trio
import trio.testing

from gossipd.config.daemon_settings import API_PORT, DNS_PORT
from gossipd.config.loader import load
from gossipd.config.schema import Config
from gossipd.core.addresses import Address, pack_ip
from gossipd.core.serf.messages import JoinIntent, LeaveIntent, encode_join, encode_leave
from gossipd.core.serf.tags import TAGS_SINCE, encode_tags
from gossipd.core.swim.config import VERSIONS
from gossipd.core.swim.table import ALIVE
from gossipd.core.wire.codec import decode, encode
from gossipd.core.wire.messages import PING, USER, Ack, Alive, Dead, Ping, PushPullEntry
from gossipd.core.wire.packet import Envelope
from gossipd.core.wire.stream import encode_push_pull
from gossipd.daemon import app
from gossipd.daemon.api_access import ApiAccess
from gossipd.daemon.frontend import Frontend
from gossipd.daemon.handlers.launch.launcher import Finish, Launcher
from gossipd.daemon.handlers.launch.process import ProcessResult
from gossipd.daemon.net.sockets import UdpPort
from gossipd.daemon.rpc.backend import Backend
from gossipd.daemon.rpc_permissions import Permissions
from tests.support.crowd import serf_state
from tests.support.memory import MemoryNetwork, MemoryPort
from tests.support.name_server import framed, query
from tests.support.processes import GOSSIP_PORT

DAEMONS = 3
API_PAUSE_S = 1.0
FIRST_PORT = 20_000
PORTS = 10_000

_ENVELOPE = Envelope(None, b"", False, bytes)

SETTINGS = """
node.name = "{name}"
network.bind = "{host}"
join.seeds = ["{seed}"]
snapshot.path = "{directory}/snapshot"
sources.directory = "{directory}/sources"
rpc.socket = "{directory}/socket"
dns.bind = "{host}"
api.bind = "{host}"
serf.reconnect_timeout = "{retention_s}s"
serf.reap_interval = "1s"
serf.tombstone_timeout = "{retention_s}s"

[[handler]]
on = ["members"]
run = "cat >/dev/null"

[[handler]]
on = ["trouble"]
once = "alert"
run = "cat >/dev/null"
"""


class Pace(NamedTuple):
    interval_s: float  # The time between the starts of two workers.
    life_s: float  # How long a worker stays.
    changes: int  # The number of changes to the daemons' services in each interval.

    @property
    def step_s(self) -> float:
        return self.interval_s / self.changes


class Site(Protocol):
    """The network on which the daemons and the workers run."""

    hosts: list[str]  # Those of the daemons.
    worker_network: str  # The first two bytes of the workers' addresses.

    def bind(self, address: Address) -> AbstractContextManager[UdpPort | MemoryPort]:
        """Open a worker's UDP port for the duration of a block."""

    async def connect(self, to: Address) -> trio.abc.Stream: ...

    def set_listening(self, address: Address, listens: bool) -> None:
        """Open or close the port of a container."""


def write_settings(directory: Path, hosts: list[str], number: int, retention_s: float) -> Path:
    """Create the directory and the settings file of one daemon, and return the file."""
    home = directory / str(number)
    (home / "sources").mkdir(parents=True)
    text = SETTINGS.format(
        name=f"app{number}", host=hosts[number], seed=hosts[0], directory=home, retention_s=retention_s
    )
    (home / "gossipd.toml").write_text(text)
    return home / "gossipd.toml"


class Churn:
    """Starts workers, and changes the services of the daemons in between."""

    def __init__(self, site: Site, directory: Path, pace: Pace) -> None:
        self.workers = 0
        self.api_answers = 0
        self.dns_answers = 0
        self._site = site
        self._directory = directory
        self._pace = pace
        self._rng = Random(1)
        self._deploys = count()
        self._containers: list[dict[str, dict[str, Any]]] = [{} for _ in site.hosts]

    async def run(self) -> None:
        """Work until cancelled."""
        started_at = trio.current_time()
        async with trio.open_nursery() as nursery:
            for number, host in enumerate(self._site.hosts):
                for slot in ("web", "shop", "preview"):
                    self._deploy(number, slot)
                nursery.start_soon(self._follow_api, host)
            for step in count():
                if step % self._pace.changes == 0:
                    self.workers += 1
                    nursery.start_soon(self._run_worker, self.workers)
                number = step % len(self._site.hosts)
                self._change(number)
                await trio.sleep_until(started_at + (step + 1) * self._pace.step_s)
                nursery.start_soon(self._look_up, number)

    def _change(self, number: int) -> None:
        """Replace a container or, in one case of four, let its check fail until it is replaced."""
        slot = self._rng.choice(list(self._containers[number]))
        self._site.set_listening((self._site.hosts[number], self._containers[number][slot]["port"]), False)
        if self._rng.random() >= 0.25:
            self._deploy(number, slot)

    def _deploy(self, number: int, slot: str) -> None:
        """List a container with a new port and new labels. A preview also has a new name."""
        deploy = next(self._deploys)
        name = f"preview-{deploy}" if slot == "preview" else slot
        port = FIRST_PORT + deploy % PORTS
        self._containers[number][slot] = {
            "name": name,
            "port": port,
            "tags": [f"v{deploy}"],
            "labels": ["traefik.enable=true", f"traefik.http.routers.{name}.rule=Host(`{deploy}.shop.example`)"],
            "interval": "2s",
            "origin": f"container {name}-{deploy}",
        }
        self._site.set_listening((self._site.hosts[number], port), True)
        draft = self._directory / str(number) / "draft"
        draft.write_text(json.dumps({"services": list(self._containers[number].values())}))
        draft.replace(draft.parent / "sources/containers.json")

    async def _run_worker(self, number: int) -> None:
        """Stand in for a member with a new name and address. Every second one leaves, and the others fail.

        It joins by a push/pull and acknowledges pings. A whole node would cost more than the daemons that are measured.
        """
        name = f"worker-{number:05}.prod.example.com"
        host = f"{self._site.worker_network}.{number // 250}.{1 + number % 250}"
        meta = encode_tags({"role": "worker", "id": f"i-{number:016x}", "service:queue": "9000"}, TAGS_SINCE)
        entry = PushPullEntry(name, pack_ip(host), GOSSIP_PORT, meta, 1, ALIVE, VERSIONS)
        with self._site.bind((host, GOSSIP_PORT)) as port:
            async with await self._site.connect((self._rng.choice(self._site.hosts), GOSSIP_PORT)) as stream:
                await stream.send_all(encode_push_pull(True, [entry], serf_state([entry])))
                async for _ in stream:
                    pass
            alive = Alive(1, name, entry.addr, entry.port, meta, entry.vsn)
            self._send_to_daemons(port, encode(alive), bytes([USER]) + encode_join(JoinIntent(2 * number, name)))
            with trio.move_on_after(self._pace.life_s):
                while True:
                    await port.wait()
                    port.refusals()
                    port.drain(partial(_acknowledge, port))
            if number % 2:
                intent = encode_leave(LeaveIntent(2 * number + 1, name))
                self._send_to_daemons(port, bytes([USER]) + intent, encode(Dead(1, name, name)))
            else:  # At a fast pace, three daemons could not probe all the workers that fail.
                self._send_to_daemons(port, encode(Dead(1, name, "another-worker")))

    def _send_to_daemons(self, port: UdpPort | MemoryPort, *messages: bytes) -> None:
        for host, message in product(self._site.hosts, messages):
            port.send(message, (host, GOSSIP_PORT))

    async def _follow_api(self, host: str) -> None:
        """Hold a blocking query for all checks, and read the services after each change, as Traefik does."""
        index = b"0"
        while True:
            head = await self._get(host, b"health/state/any?index=" + index)
            if head.startswith(b"HTTP/1.1 200"):
                self.api_answers += 1
                index = head.partition(b"X-Consul-Index: ")[2].split()[0]
                for route in (b"catalog/services", b"health/service/web"):
                    await self._get(host, route)
            await trio.sleep(max(self._pace.step_s, API_PAUSE_S))

    async def _get(self, host: str, route: bytes) -> bytes:
        """Return the head of the API's response."""
        async with await self._site.connect((host, API_PORT)) as stream:
            await stream.send_all(b"GET /v1/%s HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n" % route)
            return b"".join([part async for part in stream]).partition(b"\r\n\r\n")[0]

    async def _look_up(self, number: int) -> None:
        name = self._rng.choice([one["name"] for one in self._containers[number].values()] + ["queue"])
        async with await self._site.connect((self._site.hosts[number], DNS_PORT)) as stream:
            await stream.send_all(framed(query(f"{name}.service.internal", self._rng.choice(["A", "SRV"]))))
            self.dns_answers += bool(await stream.receive_some())


def _acknowledge(port: UdpPort | MemoryPort, packet: bytes, source: Address) -> None:
    for part in _ENVELOPE.open(packet)[0]:
        if part[0] == PING and isinstance(ping := decode(part), Ping):
            port.send(encode(Ack(ping.seq)), source)


class NoScripts(Launcher):
    """Lets every script succeed at once, because virtual time would jump while a process runs."""

    def __init__(self) -> None:
        self.runs = 0

    async def start(self, *arguments: object, **options: object) -> Finish:
        self.runs += 1
        return self._finish

    async def _finish(self, timeout_s: float, on_near_timeout: Callable[[], None]) -> ProcessResult:
        await trio.lowlevel.checkpoint()
        return ProcessResult(0, b"", 0.0, False)

    async def read_output(self, request: object) -> None:
        return None


class _Frontend(Frontend):
    def __init__(self, settings: Path, site: VirtualSite) -> None:
        super().__init__(partial(load, [str(settings)]))
        self._site = site
        self.started = trio.Event()

    def launcher(self, rpc_address: str, side_path: str) -> Launcher:
        return self._site.scripts

    def on_started(self, daemon: Backend) -> None:
        super().on_started(daemon)
        self._site.daemons.append(daemon)
        self.started.set()

    async def run_signals(self, daemon: Backend, signals: AsyncIterator[int]) -> None:
        await trio.sleep_forever()


class VirtualSite:
    """Whole daemons in this process, on the in-memory network. They have real files, but no RPC clients."""

    def __init__(self) -> None:
        self.hosts = [f"127.62.0.{1 + number}" for number in range(DAEMONS)]
        self.worker_network = "127.63"
        self.daemons: list[Backend] = []
        self.scripts = NoScripts()
        self._network = MemoryNetwork()
        self._listening: set[Address] = set()

    @asynccontextmanager
    async def running(self, directory: Path, retention_s: float) -> AsyncIterator[trio.Nursery]:
        """Run the daemons during the block. They list departed members for `retention_s`."""
        with (
            patch.object(app, "ListeningSockets", self._sockets),
            patch.object(app, "connector", lambda bound: self.connect),
            patch.object(trio, "open_signal_receiver", lambda *signals: nullcontext()),
            patch.object(trio.to_thread, "run_sync", _without_thread),
        ):
            async with trio.open_nursery() as nursery:
                for number in range(DAEMONS):
                    frontend = _Frontend(write_settings(directory, self.hosts, number, retention_s), self)
                    nursery.start_soon(app.run, frontend.read(), None, frontend)
                    await frontend.started.wait()
                yield nursery
                nursery.cancel_scope.cancel()

    @contextmanager
    def bind(self, address: Address) -> Iterator[MemoryPort]:
        try:
            yield self._port(address)
        finally:
            self._network.crash(address)

    async def connect(self, to: Address) -> trio.abc.Stream:
        if to in self._listening:
            return trio.testing.memory_stream_pair()[0]
        return await self._network.connect(to)

    def set_listening(self, address: Address, listens: bool) -> None:
        if listens:
            self._listening.add(address)
        else:
            self._listening.discard(address)

    def _port(self, address: Address) -> MemoryPort:
        port = self._network.port(address)
        port.sent = deque(maxlen=0)  # The record of all packets would be the largest thing that grows.
        return port

    def _sockets(self, config: Config, *_: object) -> SimpleNamespace:
        """Return a stand-in for `ListeningSockets`."""
        gossip, dns, api = (self._port((config.network.bind, port)) for port in (GOSSIP_PORT, DNS_PORT, API_PORT))
        methods = "move", "set_permissions", "require_secrets", "poll_faults", "close"
        unused = dict.fromkeys(methods, lambda *_, **__: None)
        unused["unbound"] = {}
        access = ApiAccess(config.api.token, Permissions(0))
        return SimpleNamespace(
            udp=gossip, tcp=gossip, dns=(dns, dns), api=api, api_access=access, rpc=[], rpc_address="", **unused
        )


async def _without_thread(work: Callable[[], object], **options: object) -> object:
    await trio.lowlevel.checkpoint()
    return work()
