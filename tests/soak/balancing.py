"""Load balancers whose configuration follows the members, while requests come in: `python -m tests.soak.balancing`.

HAProxy and nginx have a host each in one cluster, and balance the same HTTP servers. Servers die, leave, return, and
are replaced; the balancers' own daemons restart; at last a firewall closes their gossip port. With gossipd, the recipes
in packaging/render write the configuration; with Serf, a join script and a leave script edit it. Needs root.
"""

from __future__ import annotations

import argparse
import os
import re
import shlex
import signal
import sys
import threading
import time
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException
from itertools import pairwise
from statistics import median

import pytest

from gossipd import __version__
from gossipd.config.handlers import INTERVAL_S
from gossipd.ctl.commands.render.template import Template
from tests.bench.__main__ import machine
from tests.support.netns import Namespace, Network
from tests.support.processes import GOSSIP_PORT, GOSSIPCTL, ROOT, Agent, Lab, spawn, wait_until
from tests.support.require import need_iptables, need_program

KINDS = ("serf", "gossipd")
PROGRAMS = ("haproxy", "nginx")
NAMES = {"haproxy": "HAProxy", "nginx": "nginx", "serf": "Serf", "gossipd": "gossipd"}
WHAT = "load balancers that follow the members"
RATE = 100  # requests a second to each balancer
CLIENTS = 20  # for each balancer, so a few slow responses do not hold back the others
REQUEST_TIMEOUT_S = 10.0
SERVERS = 3  # at first
STOP_S = 4.0  # from a server's leave to the end of its HTTP server
READY_S = 30.0
LATE_S = 1.0  # that a script may start late, on a busy machine
RECIPES = ROOT / "packaging/render"
FILES = {"haproxy": "haproxy.cfg", "nginx": "members.conf"}  # that follow the members
CHECKS = {"haproxy": "-c -q -f {0}/haproxy.cfg", "nginx": "-t -q -c {0}/nginx.conf"}
# lines of the template that need what HAProxy's package sets up, or that would put it into the background
INSTALLED = re.compile(r"^ +(user|group|chroot|daemon|log|option httplog|stats socket|errorfile)\b.*\n", re.MULTILINE)
STARTS = {"haproxy": "-W -f {0}/haproxy.cfg", "nginx": "-c {0}/nginx.conf"}
RELOADS = {"haproxy": signal.SIGUSR2, "nginx": signal.SIGHUP}
NGINX = """daemon off; user root; pid {0}/nginx.pid; error_log stderr; events {{}}
http {{ access_log off; client_body_temp_path {0}/temp; proxy_temp_path {0}/temp; fastcgi_temp_path {0}/temp;
uwsgi_temp_path {0}/temp; scgi_temp_path {0}/temp;"""
BALANCER = NGINX + "\ninclude {0}/members.conf; server {{ listen 80; location / {{ proxy_pass http://web; }} }} }}\n"
SERVER = "master_process off; " + NGINX + "\nserver {{ listen 80; return 200 {1}; }} }}\n"

# Serf's way. The address marks a server's line, which may be there already: a restarted agent announces all members
JOINED = """#!/bin/sh
while read -r name addr role tags; do
    [ "$role" = web ] || continue
    sed -i -e "/ $addr:80/d" -e "/{after}/a\\\\    server {line}" {file}
done
{reload}
"""
GONE = """#!/bin/sh
while read -r name addr role tags; do
    sed -i "/ $addr:80/d" {file}
done
{reload}
"""
LINES = {"haproxy": ("balance roundrobin", "$name $addr:80 check"), "nginx": ("^upstream web", "$addr:80;")}


class Load:
    """Requests at a steady rate, each by a connection of its own."""

    def __init__(self, client: Namespace, host: str, rate: float = RATE) -> None:
        self._client, self._host, self._pause_s = client, host, CLIENTS / rate
        self._begun = time.monotonic()
        self.responses: list[tuple[float, float, str]] = []  # monotonic time, seconds it took, server
        self.failures: list[tuple[float, str]] = []  # seconds since the start of the load, reason
        self._end = threading.Event()
        self._threads = [threading.Thread(target=self._run, args=(number / rate,)) for number in range(CLIENTS)]

    def __enter__(self) -> Load:
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *exception: object) -> None:
        self._end.set()
        for thread in self._threads:
            thread.join()

    def _run(self, delay_s: float) -> None:
        due = time.monotonic() + delay_s
        with self._client.inside():
            while not self._end.wait(max(0.0, due - time.monotonic())):
                begun = time.monotonic()
                try:
                    server = request(self._host, REQUEST_TIMEOUT_S)
                    self.responses.append((time.monotonic(), time.monotonic() - begun, server))
                except (OSError, HTTPException) as error:
                    self.failures.append((begun - self._begun, str(error) or type(error).__name__))
                due = max(due + self._pause_s, begun)


def request(host: str, timeout_s: float) -> str:
    """The name of the server that responds. Raises OSError or HTTPException."""
    connection = HTTPConnection(host, timeout=timeout_s)
    try:
        connection.request("GET", "/", headers={"Connection": "close"})
        response = connection.getresponse()
        if response.status != 200:
            raise HTTPException(f"status {response.status}")
        return response.read().decode()
    finally:
        connection.close()


@dataclass(slots=True)
class Figures:
    """Of one balancer and one part of a run."""

    requests: int
    failures: list[tuple[float, str]]  # after how many seconds, and why
    slowest_s: float
    reloads: int
    refused: int  # configurations that the program did not accept
    shortest_s: float  # between the starts of two runs that reloaded, by one daemon
    new_s: list[float]  # from the start of each new server's agent to its first response

    def good(self) -> bool:
        """No request failed, no configuration was refused, and there was one reload in `interval` at most."""
        return not self.failures and not self.refused and self.shortest_s > INTERVAL_S - LATE_S

    def __str__(self) -> str:
        text = f"{len(self.failures)} of {self.requests:,} requests failed"
        if self.failures:
            times, reasons = zip(*self.failures, strict=True)
            text += f" ({dict(Counter(reasons))}, after {min(times):.1f} to {max(times):.1f} s)"
        text += f", the slowest took {self.slowest_s:.1f} s; {self.reloads} reloads, {self.refused} refused"
        if self.reloads > 1:
            text += f", at least {self.shortest_s:.1f} s apart"
        if self.new_s:
            text += f"; new servers after {median(self.new_s):.1f} s, at most {max(self.new_s):.1f} s"
        return text


class Balancer:
    """HAProxy or nginx, and the agent beside it."""

    def __init__(self, lab: Lab, kind: str, program: str, host: Namespace) -> None:
        self.program, self.host = program, host
        self.directory = lab.directory / program
        self.directory.mkdir()
        self._log = self.directory / "reloads"
        self._log.touch()
        self.restarted = 0.0  # the agent: Unix time
        libraries = ":".join(map(str, (ROOT / ".venv/recipes/usr/lib").glob("*-linux-*")))
        self._script(program, f'LD_LIBRARY_PATH={libraries} exec {need_program(program, WHAT)} "$@"')
        self._script("gossipctl", f'cd {ROOT} && BEGUN=$(date +%s.%N) exec {shlex.join(GOSSIPCTL)} "$@"')
        self._script(
            "reload",
            f"""{self.directory}/{program} {CHECKS[program].format(self.directory)}; status=$?
echo "${{BEGUN:-$(date +%s.%N)}} $status" >>{self._log}
[ $status = 0 ] && kill -{RELOADS[program]:d} $(cat {self.directory}/pid)""",
        )
        (self.directory / f"{program}.j2").write_text(INSTALLED.sub("", (RECIPES / f"{program}.j2").read_text()))
        self.configure([])
        (self.directory / "nginx.conf").write_text(BALANCER.format(self.directory))
        self.agent = self._gossipd(lab) if kind == "gossipd" else self._serf(lab)

    def _script(self, name: str, text: str) -> str:
        path = self.directory / name
        path.write_text(text if text.startswith("#!") else f"#!/bin/sh\n{text}\n")
        path.chmod(0o755)
        return str(path)

    def _gossipd(self, lab: Lab) -> Agent:
        """With the recipe as it is, but for paths and the command that reloads."""
        here, program = self.directory, self.program
        recipe = (RECIPES / f"{program}.toml").read_text()
        for old, new in {
            "/etc/gossipd": here,
            f"/etc/{program}/conf.d": here,
            f"/etc/{program}": here,
            f"systemctl try-reload-or-restart {program}": f"{here}/reload",
            "gossipctl": f"{here}/gossipctl",
            "haproxy -c": f"{here}/haproxy -c",
            "nginx -t": f"{here}/nginx -t -c {here}/nginx.conf",
        }.items():
            recipe = recipe.replace(old, str(new))
        assert "/etc/" not in recipe and "systemctl" not in recipe, recipe
        agent = lab.gossipd(
            f"lb-{program}",
            self.host.host,
            self.host.inside,
            tags={"role": "lb"},
            settings={"snapshot": {"path": f"{here}/snapshot"}},
        )
        with agent.config.open("a") as config:
            config.write(recipe)
        return agent

    def _serf(self, lab: Lab) -> Agent:
        after, line = LINES[self.program]
        words = {
            "after": after,
            "line": line,
            "file": self.directory / FILES[self.program],
            "reload": self.directory / "reload",
        }
        handlers = {
            "member-join": self._script("joined", JOINED.format(**words)),
            "member-leave,member-failed": self._script("gone", GONE.format(**words)),
        }
        return lab.serf(
            f"lb-{self.program}",
            self.host.host,
            self.host.inside,
            tags={"role": "lb"},
            options=[
                f"-snapshot={self.directory}/snapshot",
                *(f"-event-handler={events}={path}" for events, path in handlers.items()),
            ],
        )

    def configure(self, members: list[dict[str, object]]) -> None:
        """By the recipe's template, without a reload."""
        template = Template(f"{self.directory}/{self.program}.j2")
        (self.directory / FILES[self.program]).write_text(template.fill_in(members))

    @contextmanager
    def running(self) -> Iterator[None]:
        """SIGTERM, also when we are killed: else nginx leaves its workers behind."""
        command = f"{self.directory}/{self.program} {STARTS[self.program].format(self.directory)}"
        process = spawn(["setpriv", "--pdeathsig", "TERM", *command.split()], self.directory / "log", self.host.inside)
        (self.directory / "pid").write_text(str(process.pid))
        try:
            yield
            assert process.poll() is None, f"{self.program} ended:\n{(self.directory / 'log').read_text()}"
        finally:
            process.terminate()
            process.wait(READY_S)

    def reloads(self) -> list[tuple[float, bool]]:
        """When the script that reloads was started: Unix time; and whether the program accepted its configuration."""
        return [(float(begun), status == "0") for begun, status in map(str.split, self._log.read_text().splitlines())]

    def wait_for(self, servers: Iterable[Server], client: Namespace) -> None:
        """Until each of them has responded to `client`."""
        missing = {server.name for server in servers}

        def found_all() -> bool:
            with client.inside(), suppress(OSError, HTTPException):
                missing.discard(request(self.host.host, REQUEST_TIMEOUT_S))
            return not missing

        wait_until(found_all, lambda: f"{self.program} sends requests to {missing}", READY_S)


class Server:
    """A small HTTP server, and the agent beside it."""

    def __init__(self, lab: Lab, kind: str, name: str, host: Namespace) -> None:
        self.name, self._lab, self._host = name, lab, host
        self.agent = lab.agent(kind, name, host.host, host.inside, tags={"role": "web"})

    def serve(self) -> None:
        directory = self._lab.directory / f"http-{self.name}"
        directory.mkdir()
        (directory / "nginx.conf").write_text(SERVER.format(directory, self.name))
        with self._host.inside():
            self._http = self._lab.spawn(directory.name, [need_program("nginx", WHAT), "-c", f"{directory}/nginx.conf"])

    def stop(self, number: int) -> None:
        self._http.send_signal(number)
        self._http.wait(READY_S)


class Cluster:
    def __init__(self, lab: Lab, kind: str, network: Network, names: Iterable[str]) -> None:
        self.network = network
        self.balancers = [Balancer(lab, kind, program, network[program]) for program in PROGRAMS]
        self._seeds = [balancer.agent.gossip for balancer in self.balancers]
        self._later = [Server(lab, kind, name, network[name]) for name in names]
        self.servers: list[Server] = []  # that take requests
        self._begun: dict[str, float] = {}  # when each server's agent was started first: monotonic time

    def add(self, count: int) -> None:
        """At the same time."""
        new, self._later = self._later[:count], self._later[count:]
        for server in new:
            server.serve()
        for server in new:
            self._begun[server.name] = time.monotonic()
            server.agent.launch(self._seeds)
        for server in new:
            server.agent.ready()
        self.servers += new

    def kill(self) -> None:
        """The oldest server, as if its machine had crashed."""
        server = self.servers.pop(0)
        server.agent.kill()
        server.stop(signal.SIGKILL)

    def drain(self, count: int) -> None:
        """The oldest servers leave, and stop a little later."""
        old, self.servers = self.servers[:count], self.servers[count:]
        for server in old:
            server.agent.signal(signal.SIGINT)
        time.sleep(STOP_S)
        for server in old:
            server.stop(signal.SIGTERM)
            server.agent.wait_for_end(READY_S)

    def flap(self, times: int) -> None:
        """One member after the other leaves, and returns at once. They serve meanwhile."""
        for number in range(times):
            agent = self.servers[number % len(self.servers)].agent
            agent.signal(signal.SIGINT)
            agent.wait_for_end(READY_S)
            agent.launch(self._seeds)
            self.servers[(number - 1) % len(self.servers)].agent.ready()  # never are all away
        for server in self.servers:
            server.agent.ready()

    def restart(self) -> None:
        """The balancers' agents."""
        for balancer in self.balancers:
            balancer.restarted = time.time()
            balancer.agent.signal(signal.SIGTERM)
        for balancer in self.balancers:
            balancer.agent.wait_for_end(READY_S)
            balancer.agent.launch(self._seeds)
        for balancer in self.balancers:
            balancer.agent.ready()

    def close_ports(self) -> None:
        """All gossip to the balancers is lost, and all answers; sending works, as with a firewall on the way."""
        for balancer in self.balancers:
            for rule in ("udp --dport", "tcp --dport", "tcp --sport"):
                balancer.host.run("iptables", "-A", "INPUT", "-p", *rule.split(), str(GOSSIP_PORT), "-j", "DROP")

    def open_ports(self) -> None:
        for balancer in self.balancers:
            balancer.host.run("iptables", "-F")

    def change(self, added: int, flaps: int) -> Iterator[None]:
        """All that happens to the members; the caller waits after each event."""
        yield self.kill()
        yield self.drain(1)
        yield self.add(added)
        yield self.flap(flaps)
        yield self.restart()
        old = len(self.servers)
        yield self.add(added // 2)
        yield self.drain(old - 1)

    @contextmanager
    def measured(self, parts: list[dict[str, Figures]]) -> Iterator[None]:
        """Under load meanwhile; adds the figures of each program to `parts`."""
        begun, known = time.time(), list(self._begun)
        loads = [Load(self.network["client"], balancer.host.host) for balancer in self.balancers]
        with loads[0], loads[1]:
            yield
        parts.append(
            {
                balancer.program: self._figures(balancer, load, begun, known)
                for balancer, load in zip(self.balancers, loads, strict=True)
            }
        )

    def _figures(self, balancer: Balancer, load: Load, begun: float, known: list[str]) -> Figures:
        """`begun`: Unix time from which on reloads count. `known`: servers that were not new then."""
        reloads = [(at, accepted) for at, accepted in balancer.reloads() if at > begun]
        pauses = [
            after - before for (before, _), (after, _) in pairwise(reloads) if not before < balancer.restarted < after
        ]
        first = {server: at for at, _, server in reversed(load.responses)}
        return Figures(
            requests=len(load.responses) + len(load.failures),
            failures=load.failures,
            slowest_s=max(took_s for _, took_s, _ in load.responses),
            reloads=len(reloads),
            refused=sum(not accepted for _, accepted in reloads),
            shortest_s=min(pauses, default=INTERVAL_S),
            new_s=[at - self._begun[server] for server, at in first.items() if server not in known],
        )


def balance(kind: str, pause_s: float, added: int, flaps: int, closed_s: float = 0.0) -> list[dict[str, Figures]]:
    """Figures by program: while members change, and while the gossip port is closed and open again.

    `pause_s`: after each event. `added`: servers that join at once; later half as many replace all others but one.
    `flaps`: leaves and returns. `closed_s`: 0 for never.
    """
    names = [f"web{number}" for number in range(1, SERVERS + added + added // 2 + 1)]
    parts: list[dict[str, Figures]] = []
    with Lab() as lab:
        network = lab.keep(Network([*PROGRAMS, "client", *names]))
        cluster = Cluster(lab, kind, network, names)
        first, second = cluster.balancers
        with first.running(), second.running():
            lab.start(first.agent, second.agent)
            cluster.add(SERVERS)
            for balancer in cluster.balancers:
                balancer.wait_for(cluster.servers, network["client"])
            with cluster.measured(parts):
                for _ in cluster.change(added, flaps):
                    time.sleep(pause_s)
            if closed_s:
                with cluster.measured(parts):
                    cluster.close_ports()
                    time.sleep(closed_s)
                    cluster.open_ports()
                    time.sleep(pause_s)
    return parts


def table(results: Mapping[str, list[dict[str, Figures]]]) -> str:
    """In Markdown, as in docs/performance.md."""
    columns = [(program, kind) for program in PROGRAMS for kind in results]
    changing, closed = ([results[kind][part][program] for program, kind in columns] for part in (0, 1))

    def failed(figures: Figures) -> str:
        return f"{len(figures.failures):,} of {figures.requests:,}"

    rows = [
        ["", *(f"{NAMES[program]}, {NAMES[kind]}" for program, kind in columns)],
        ["---", *("--:" for _ in columns)],
        ["members change: failed requests", *map(failed, changing)],
        ["members change: reloads", *(str(one.reloads) for one in changing)],
        [
            "from a new server's start to its first request (median)",
            *(f"{median(one.new_s):.1f} s" if one.new_s else "never" for one in changing),
        ],
        ["gossip closed: failed requests", *map(failed, closed)],
        ["gossip closed: reloads", *(str(one.reloads) for one in closed)],
    ]
    return "\n".join(f"| {' | '.join(row)} |" for row in rows)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--kinds", nargs="+", choices=KINDS, default=KINDS)
    parser.add_argument("--pause", type=float, default=8.0, help="seconds after each event (8)")
    parser.add_argument("--added", type=int, default=6, help="servers that join at once (6)")
    parser.add_argument("--flaps", type=int, default=20, help="leaves and returns (20)")
    parser.add_argument("--closed", type=float, default=70.0, help="seconds with a closed gossip port (70)")
    options = parser.parse_args()
    try:
        need_iptables(WHAT)
        results = {
            kind: balance(kind, options.pause, options.added, options.flaps, options.closed) for kind in options.kinds
        }
    except pytest.skip.Exception as error:
        print(error, file=sys.stderr)
        return 1
    print(f"{time.strftime('%Y-%m-%d')}, gossipd {__version__}, {machine()}, load {os.getloadavg()[2]:.1f}")
    for kind, parts in results.items():
        for part, what in zip(parts, ("members change", "gossip port closed"), strict=True):
            for program, figures in part.items():
                print(f"{NAMES[kind]}, {NAMES[program]}, {what}: {figures}")
    print(f"\n{table(results)}")
    return int(not all(one.good() for part in results.get("gossipd", []) for one in part.values()))


if __name__ == "__main__":
    sys.exit(main())
