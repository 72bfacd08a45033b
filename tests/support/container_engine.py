"""A stand-in for Docker's API on a unix socket, with the fields and events that Docker 26 has."""

from __future__ import annotations

import json
import os
import sys
import time
from contextlib import suppress
from http.server import BaseHTTPRequestHandler
from queue import SimpleQueue
from socketserver import ThreadingUnixStreamServer
from threading import Event, Thread

from tests.support.paths import ROOT

PROGRAM = [sys.executable, str(ROOT / "packaging/bin/gossipd-containers")]
NEVER = "0001-01-01T00:00:00Z"


def at(second):
    return f"2027-01-01T00:00:{second:02}.123456789Z"


def container(name="web-1", labels=None, ports=None, hosts=("0.0.0.0", "::"), created=1, mode="bridge", **state):
    """Return the result of an inspection. `ports` maps those in the container to those on the machine."""
    ports = {80: 32768} if ports is None else ports
    ports = {inner if isinstance(inner, str) else f"{inner}/tcp": outer for inner, outer in ports.items()}
    state = {"Status": "running", "ExitCode": 0, "Error": "", "StartedAt": at(created), "FinishedAt": NEVER} | state
    state.setdefault("Pid", 0)  # A test that sets this needs a real process.
    bound = {one: outer and [{"HostIp": ip, "HostPort": str(outer)} for ip in hosts] for one, outer in ports.items()}
    requested = {one: [{"HostIp": "", "HostPort": ""}] for one in ports if ports[one]}
    return {
        "Id": name.removesuffix("-drain"),
        "Name": f"/{name}",
        "Created": at(created),
        "State": state,
        "Config": {"Labels": {"gossipd.service": "web", **(labels or {})}, "ExposedPorts": {one: {} for one in ports}},
        "HostConfig": {"NetworkMode": mode, "PortBindings": requested},
        "NetworkSettings": {
            "Ports": bound if state["Status"] in ("running", "paused") else {},
            "Networks": {
                "lan": {"IPAddress": "172.17.0.2", "DNSNames": [name, "web"]},
                "six": {"IPAddress": "", "GlobalIPv6Address": "fd00::2"},
            },
        },
    }


def sharing(owner, name="app-1", labels=None, exposed=(), **state):
    """Return the result of an inspection for a container with `network_mode: service:NAME`."""
    details = container(name, labels, dict.fromkeys(exposed), mode=f"container:{owner['Id']}", **state)
    return details | {"NetworkSettings": {"Ports": {}, "Networks": {}}}


def unlabelled(details):
    return details | {"Config": details["Config"] | {"Labels": {}}}


class StandInEngine(ThreadingUnixStreamServer):
    """Serves while it is used as a context manager. If `response` is set, it answers every request."""

    daemon_threads = True

    def __init__(self, path, *containers):
        super().__init__(str(path), _Handler)
        self.containers = {one["Id"]: one for one in containers}
        self.requests = []
        self.streams = []
        self.damaged = set()
        self.response = b""
        self.is_ready = Event()  # Until then, requests wait, as they do at the socket that systemd holds for Docker.
        self.is_ready.set()

    def __enter__(self):
        Thread(target=self.serve_forever, args=(0.01,), daemon=True).start()
        return self

    def __exit__(self, *exception):
        self.shutdown()
        self.server_close()
        os.unlink(self.server_address)
        self.is_ready.set()
        self.end_events()

    def end_events(self):
        while self.streams:
            self.streams.pop().put(None)

    def send(self, action, details, signal=None, status=None, **fields):
        attributes = details["Config"]["Labels"] | ({"signal": str(signal)} if signal else {})
        attributes |= {} if status is None else {"exitCode": str(status)}
        actor = {"ID": details["Id"], "Attributes": attributes}
        for stream in self.streams:
            stream.put({"Type": "container", "Action": action, "Actor": actor, **fields})

    def change(self, action, details):
        self.containers = self.containers | {details["Id"]: details}
        if action == "destroy":
            del self.containers[details["Id"]]
        self.send(action, details)


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        path = self.path.partition("?")[0]
        self.server.requests.append(path)
        self.server.is_ready.wait()
        containers = dict(self.server.containers)
        with suppress(OSError):
            if self.server.response:
                self.wfile.write(self.server.response)
            elif path == "/events":
                self.server.streams.append(stream := SimpleQueue())
                self._respond(200, iter(stream.get, None))
            elif path == "/containers/json":
                self._respond(200, [[*map(_listed, containers.values())]])
            elif path.split("/")[2] in self.server.damaged:
                self._respond(500, [{"message": "layer not known"}])
            else:
                found = containers.get(path.split("/")[2])
                self._respond(200 if found else 404, [found or {"message": "no such container"}])

    def _respond(self, status, documents):
        self.wfile.write(b"HTTP/1.1 %d \r\nTransfer-Encoding: chunked\r\nConnection: close\r\n\r\n" % status)
        for document in documents:
            line = json.dumps(document).encode() + b"\n"
            self.wfile.write(b"%x\r\n%s\r\n" % (len(line), line))
        self.wfile.write(b"0\r\n\r\n")


def _listed(one):
    health = one["State"].get("Health")
    bindings = (binding for bound in one["NetworkSettings"]["Ports"].values() for binding in bound or ())
    return {
        "Id": one["Id"],
        "Names": [one["Name"]],
        "Labels": one["Config"]["Labels"],
        "State": one["State"]["Status"],
        "Status": f"Up {time.monotonic()} seconds" + (f" ({health['Status']})" if health else ""),
        "Ports": [{"IP": binding["HostIp"], "PublicPort": int(binding["HostPort"])} for binding in bindings],
    }
