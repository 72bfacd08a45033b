"""A running API with a member list that tests change by hand, and its clients."""

from __future__ import annotations

import json
import os
from contextlib import asynccontextmanager
from typing import Any, NamedTuple
from unittest.mock import patch

import trio

from gossipd.config.daemon_settings import ApiSection, DnsSection
from gossipd.core.serf.blobs.blobs import FetchFailure
from gossipd.core.serf.blobs.references import reference_to
from gossipd.core.services.labels import ServiceLabels, encode_labels, tag_for
from gossipd.daemon.api.server import run_api
from gossipd.daemon.api_access import ApiAccess
from gossipd.daemon.dns.current_zones import CurrentZones
from gossipd.daemon.engine import Engine
from gossipd.daemon.lifecycle import Lifecycle
from gossipd.daemon.rpc_permissions import Permissions
from tests.support.members import build_member
from tests.support.memory import MemoryNetwork
from tests.support.name_server import provider
from tests.support.virtual import call_without_thread
from tests.unit.daemon.dns.fakes import Cluster

WEB = "health/service/web"
DOWN = "80:down:refused"


def web(number, value="80", status="alive", blob=b"", tags=()):
    announced = {"service:web": value, **({"blob:services": tag_for(blob)} if blob else {}), **dict(tags)}
    return build_member(f"web{number}", bytes([10, 0, number >> 8, number & 255]), announced, status, incarnation=1)


def blob_of(*labels, **meta):
    return encode_labels({"web": ServiceLabels(labels, tuple(meta.items()))})


def request(target=WEB, headers="Host: localhost", method="GET"):
    return f"{method} /v1/{target} HTTP/1.1\r\n{headers}\r\n\r\n".encode()


class Response(NamedTuple):
    status: int
    headers: dict[str, str]
    body: Any

    @property
    def index(self):
        return int(self.headers["X-Consul-Index"])

    @property
    def names(self):
        return [entry["Node"]["Node"] for entry in self.body]

    @property
    def worst(self):
        order = ["passing", "warning", "critical"]
        return [max((check["Status"] for check in entry["Checks"]), key=order.index) for entry in self.body]


async def receive(stream, count):
    data = b""
    while len(data) < count:
        more = await stream.receive_some(count - len(data))
        assert more, "the connection was closed"
        data += more
    return data


async def read_response(stream):
    head = b""
    while not head.endswith(b"\r\n\r\n"):
        head += await receive(stream, 1 if b"\r" in head[-3:] else 4)
    first, *lines = head.decode().strip().split("\r\n")
    headers = dict(line.split(": ") for line in lines)
    body = await receive(stream, int(headers["Content-Length"]))
    status = int(first.split()[1])
    return Response(status, headers, json.loads(body) if status == 200 else body.decode())


class Bench(Cluster):
    """Also replaces the node's `Blobs`. A fetch succeeds for the blobs in `served`, and otherwise times out."""

    def __init__(self, nursery, members, served, not_ready):
        super().__init__(provider("me", "10.9.0.1", ""), *members, not_ready=not_ready)
        self.blobs = self
        self.served = list(served)
        self.unreachable = set()
        self.asked = []
        self.network = MemoryNetwork()
        self.port = self.network.port(("127.0.0.1", 8500))
        self.engine = Engine(self, self.port, Lifecycle(), self.clock, lambda: 1.8e9 + self.clock())
        self.zones = CurrentZones(self, self.catalog, self, DnsSection())
        self._nursery = nursery

    def set_responder_check(self, *checks):
        """This node gets no queries."""

    def fetch(self, name, reference, deadline, on_fetched, now, out):
        self.asked.append(name)
        found = [blob for blob in self.served if reference_to(blob) == reference and name not in self.unreachable]

        async def transfer():
            await trio.sleep_until(now + 0.01 if found else deadline)
            self.engine.run_in_core(lambda now, out: on_fetched(found[0] if found else FetchFailure("late"), now, out))

        self._nursery.start_soon(transfer)

    async def send(self, data):
        stream = await self.network.connect(self.port.address)
        await stream.send_all(data)
        return stream

    async def get(self, *arguments, **options):
        async with await self.send(request(*arguments, **options)) as stream:
            return await read_response(stream)

    def reasons(self):
        return [trouble.reason for trouble in self.engine.faults.troubles()]


@asynccontextmanager
async def running(*members, served=(), not_ready="", snapshot="", listener=None, **settings):
    with trio.fail_after(5000), patch("gossipd.daemon.api.labels.in_thread", call_without_thread):
        async with trio.open_nursery() as nursery:
            bench = Bench(nursery, members, served, not_ready)
            section = ApiSection(**settings)
            bench.access = ApiAccess(section.token, Permissions(os.getuid()))
            arguments = (
                bench.engine,
                bench.catalog,
                bench.zones,
                section.datacenter,
                bench.access,
                listener or bench.port,
            )
            bench.server = await nursery.start(run_api, *arguments, str(snapshot))
            yield bench
            assert "internal error" not in bench.engine.counters
            nursery.cancel_scope.cancel()
