"""Tests load balancers whose configuration follows the member list, under load: `python -m tests.soak.balancing`.

HAProxy and nginx each run on their own host in one cluster, and balance the same HTTP servers. Servers die, leave,
return and are replaced. The balancers' own agents restart, and finally a firewall blocks their gossip port. With
gossipd, the servers are a checked service, and the recipes in packaging/render write the configuration. With Serf, a
join script and a leave script edit it. The test needs root.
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
import tomllib
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException
from statistics import median

import pytest

from gossipd import __version__
from gossipd.render.template import Template
from tests.bench.page import machine
from tests.support.netns import Namespace, Network
from tests.support.processes import GOSSIP_PORT, GOSSIPCTL, ROOT, WAIT_S, Agent, Lab, spawn, wait_until
from tests.support.require import need_iptables, need_program

KINDS = ("serf", "gossipd")
PROGRAMS = ("haproxy", "nginx")
NAMES = {"haproxy": "HAProxy", "nginx": "nginx", "serf": "Serf", "gossipd": "gossipd"}
WHAT = "load balancers that follow the members"  # Names these tests in the message for a missing requirement.
RATE = 100  # Requests per second to each balancer.
CLIENTS = 20  # Threads for each balancer, so that a few slow responses do not delay the other requests.
REQUEST_TIMEOUT_S = 10.0
SERVERS = 3  # The number of servers at the start.
STOP_S = 4.0  # The time from a server's leave until its HTTP server is stopped.
LATE_S = 1.0  # How long after the daemon began a run its script may record the time, unless the machine is busy.
BUSY_S = LATE_S / 10  # The machine counts as busy if a client thread ever wakes up this much too late.
RECIPES = ROOT / "packaging/render"
INTERVAL_S = min(  # The least time between two runs of a recipe's handler.
    float(tomllib.loads((RECIPES / f"{program}.toml").read_text())["handler"][0]["interval"].removesuffix("s"))
    for program in PROGRAMS
)
SERVICE = '[[service]]\nname = "web"\nport = 80\nhttp = "/"\n'
FILES = {"haproxy": "haproxy.cfg", "nginx": "members.conf"}  # The files that are generated from the member list.
CHECKS = {"haproxy": "-c -q -f {0}/haproxy.cfg", "nginx": "-t -q -c {0}/nginx.conf"}
# The lines of the template that depend on HAProxy's package, or that would put HAProxy into the background.
INSTALLED = re.compile(r"^ +(user|group|chroot|daemon|log|option httplog|stats socket|errorfile)\b.*\n", re.MULTILINE)
STARTS = {"haproxy": "-W -f {0}/haproxy.cfg", "nginx": "-c {0}/nginx.conf"}
RELOADS = {"haproxy": signal.SIGUSR2, "nginx": signal.SIGHUP}
NGINX = """daemon off; user root; pid {0}/nginx.pid; error_log stderr; events {{}}
http {{ access_log off; client_body_temp_path {0}/temp; proxy_temp_path {0}/temp; fastcgi_temp_path {0}/temp;
uwsgi_temp_path {0}/temp; scgi_temp_path {0}/temp;"""
BALANCER = NGINX + "\ninclude {0}/members.conf; server {{ listen 80; location / {{ proxy_pass http://web; }} }} }}\n"
SERVER = "master_process off; " + NGINX + "\nserver {{ listen 80; return 200 {1}; }} }}\n"

# The handlers for Serf. A server's line is identified by its address. The join script removes any existing line first,
# because a restarted agent announces all members again.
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
    """Sends HTTP requests at a steady rate, each on a new connection, while it is used as a context manager."""

    def __init__(self, client: Namespace, host: str, rate: float = RATE, site: str = "") -> None:
        self._site = site
        self._client = client
        self._host = host
        self._pause_s = CLIENTS / rate
        self._begun = time.monotonic()
        self.responses: list[tuple[float, float, str]] = []  # (monotonic time, duration in seconds, server name)
        self.failures: list[tuple[float, str]] = []  # (seconds since the start of the load, reason)
        self.machine_was_busy = False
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
        """Send one thread's share of the requests, starting after `delay_s`."""
        due = time.monotonic() + delay_s
        with self._client.inside():
            while True:
                wake_at = max(due, time.monotonic())
                if self._end.wait(max(0.0, wake_at - time.monotonic())):
                    return
                begun = time.monotonic()
                if begun - wake_at > BUSY_S:
                    self.machine_was_busy = True
                try:
                    server = request(self._host, REQUEST_TIMEOUT_S, self._site)
                    self.responses.append((time.monotonic(), time.monotonic() - begun, server))
                except (OSError, HTTPException) as error:
                    self.failures.append((begun - self._begun, str(error) or type(error).__name__))
                due = max(due + self._pause_s, begun)


def request(host: str, timeout_s: float, site: str = "") -> str:
    """Send one HTTP request, and return the name of the server that responds. Raises OSError or HTTPException."""
    connection = HTTPConnection(host, 80, timeout=timeout_s)
    try:
        connection.request("GET", "/", headers={"Connection": "close"} | ({"Host": site} if site else {}))
        response = connection.getresponse()
        if response.status != 200:
            raise HTTPException(f"status {response.status}")
        return response.read().decode()
    finally:
        connection.close()


@dataclass(slots=True)
class Figures:
    """The measurements for one balancer during one part of a run."""

    requests: int
    failures: list[tuple[float, str]]  # (seconds since the start of the load, reason)
    slowest_s: float
    reloads: int
    refused: int  # The number of configurations that the balancer rejected.
    shortest_s: float  # The shortest time between the starts of two reloading runs of the same daemon.
    shortest_of_three_s: float  # The same from the first to the last of three consecutive runs.
    machine_was_busy: bool
    new_s: list[float]  # For each new server, the time from the start of its agent to its first response.

    def good(self) -> bool:
        """Return True if no request failed, no configuration was rejected, and reloads kept to the interval."""
        return not self.failures and not self.refused and self._kept_interval()

    def _kept_interval(self) -> bool:
        """Return True unless the recorded times show that the daemon began two runs less than INTERVAL_S apart.

        A script that records its time late makes the following gap look too short, so single gaps are judged only if
        the machine was not busy. Three consecutive runs must span the interval under any load: the first has recorded
        its time before the second begins, and the third begins at least INTERVAL_S after the second.
        """
        if self.shortest_of_three_s < INTERVAL_S:
            return False
        return self.machine_was_busy or self.shortest_s > INTERVAL_S - LATE_S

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
    """HAProxy or nginx, together with the agent on its host. `kind` is "gossipd" or "serf"."""

    def __init__(self, lab: Lab, kind: str, program: str, host: Namespace) -> None:
        self.program = program
        self.host = host
        self.directory = lab.directory / program
        self.directory.mkdir()
        self._log = self.directory / "reloads"
        self._log.touch()
        self.restarted = 0.0  # The Unix time at which the agent was restarted.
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
        """Write an executable shell script into the balancer's directory, and return its path."""
        path = self.directory / name
        path.write_text(text if text.startswith("#!") else f"#!/bin/sh\n{text}\n")
        path.chmod(0o755)
        return str(path)

    def _gossipd(self, lab: Lab) -> Agent:
        """Create a gossipd agent that uses the shipped recipe, with only its paths and its reload command replaced."""
        here = self.directory
        program = self.program
        recipe = (RECIPES / f"{program}.toml").read_text()
        for old, new in {
            "/etc/gossipd": here,
            f"/etc/{program}/conf.d": here,
            f"/etc/{program}": here,
            f"systemctl try-reload-or-restart {program} --job-mode=fail": f"{here}/reload",
            "systemctl list-jobs": "true",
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
        """Create a Serf agent whose handlers edit the balancer's configuration."""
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
        """Write the configuration for these members from the recipe's template, without reloading."""
        template = Template(f"{self.directory}/{self.program}.j2")
        (self.directory / FILES[self.program]).write_text(template.render(members))

    @contextmanager
    def running(self) -> Iterator[None]:
        """Run the balancer for the duration of the block.

        Its process group is then killed, because HAProxy loses a SIGTERM that arrives together with a reload. If this
        process is killed, the balancer gets SIGTERM instead, because nginx would otherwise leave its workers behind.
        """
        command = f"{self.directory}/{self.program} {STARTS[self.program].format(self.directory)}"
        process = spawn(["setpriv", "--pdeathsig", "TERM", *command.split()], self.directory / "log", self.host.inside)
        (self.directory / "pid").write_text(str(process.pid))
        try:
            yield
            assert process.poll() is None, f"{self.program} ended:\n{(self.directory / 'log').read_text()}"
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait(WAIT_S)

    def reloads(self) -> list[tuple[float, bool]]:
        """Return, for each reload, the Unix time at which its run started and whether the configuration was
        accepted.
        """
        return [(float(begun), status == "0") for begun, status in map(str.split, self._log.read_text().splitlines())]

    def wait_for(self, servers: Iterable[Server], client: Namespace) -> None:
        """Send requests from `client` until each of `servers` has responded through this balancer."""
        missing = {server.name for server in servers}

        def found_all() -> bool:
            with client.inside(), suppress(OSError, HTTPException):
                missing.discard(request(self.host.host, REQUEST_TIMEOUT_S))
            return not missing

        wait_until(found_all, lambda: f"{self.program} sends requests to {missing}", WAIT_S)


class Server:
    """A small HTTP server that responds with its name, together with the agent on its host."""

    def __init__(self, lab: Lab, kind: str, name: str, host: Namespace) -> None:
        self.name = name
        self._lab = lab
        self._host = host
        self.agent = lab.agent(kind, name, host.host, host.inside, tags={"role": "web"})
        if kind == "gossipd":
            with self.agent.config.open("a") as config:
                config.write(SERVICE)

    def serve(self) -> None:
        """Start the HTTP server."""
        directory = self._lab.directory / f"http-{self.name}"
        directory.mkdir()
        (directory / "nginx.conf").write_text(SERVER.format(directory, self.name))
        with self._host.inside():
            self._http = self._lab.spawn(directory.name, [need_program("nginx", WHAT), "-c", f"{directory}/nginx.conf"])

    def stop(self, number: int) -> None:
        """Send the signal `number` to the HTTP server, and wait for it to exit."""
        self._http.send_signal(number)
        self._http.wait(WAIT_S)


class Cluster:
    """Both balancers and all servers of one run, with the changes that the run applies to them."""

    def __init__(self, lab: Lab, kind: str, network: Network, names: Iterable[str]) -> None:
        self.network = network
        self.balancers = [Balancer(lab, kind, program, network[program]) for program in PROGRAMS]
        self._seeds = [balancer.agent.gossip for balancer in self.balancers]
        self._later = [Server(lab, kind, name, network[name]) for name in names]
        self.servers: list[Server] = []  # The servers that are in service, oldest first.
        self._begun: dict[str, float] = {}  # The monotonic time at which each server's agent was first started.

    def add(self, count: int) -> None:
        """Start `count` new servers at the same time."""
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
        """Kill the oldest server and its agent, as if their machine had crashed."""
        server = self.servers.pop(0)
        server.agent.kill()
        server.stop(signal.SIGKILL)

    def drain(self, count: int) -> None:
        """Make the `count` oldest servers leave the cluster, and stop their HTTP servers STOP_S later."""
        old, self.servers = self.servers[:count], self.servers[count:]
        for server in old:
            server.agent.signal(signal.SIGINT)
        time.sleep(STOP_S)
        for server in old:
            server.stop(signal.SIGTERM)
            server.agent.wait_for_exit(WAIT_S)

    def flap(self, times: int) -> None:
        """Make one agent after another leave and rejoin immediately. Their HTTP servers keep running."""
        for number in range(times):
            agent = self.servers[number % len(self.servers)].agent
            agent.signal(signal.SIGINT)
            agent.wait_for_exit(WAIT_S)
            agent.launch(self._seeds)
            self.servers[(number - 1) % len(self.servers)].agent.ready()  # At least one agent is always a member.
        for server in self.servers:
            server.agent.ready()

    def restart(self) -> None:
        """Restart the agents of both balancers."""
        for balancer in self.balancers:
            balancer.restarted = time.time()
            balancer.agent.signal(signal.SIGTERM)
        for balancer in self.balancers:
            balancer.agent.wait_for_exit(WAIT_S)
            balancer.agent.launch(self._seeds)
        for balancer in self.balancers:
            balancer.agent.ready()

    def close_ports(self) -> None:
        """Drop all gossip traffic that arrives at the balancers. Sending still succeeds, as with an external
        firewall.
        """
        for balancer in self.balancers:
            for rule in ("udp --dport", "tcp --dport", "tcp --sport"):
                balancer.host.run("iptables", "-A", "INPUT", "-p", *rule.split(), str(GOSSIP_PORT), "-j", "DROP")

    def open_ports(self) -> None:
        for balancer in self.balancers:
            balancer.host.run("iptables", "-F")

    def change(self, added: int, flaps: int) -> Iterator[None]:
        """Apply the run's changes to the members, and yield after each so that the caller can pause."""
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
        """Put both balancers under load during the block, and then append their figures, by program, to `parts`."""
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
        """Compute a balancer's figures. Reloads count from the Unix time `begun`; servers in `known` are not new."""
        reloads = [(at, accepted) for at, accepted in balancer.reloads() if at > begun]
        starts = [at for at, _ in reloads]

        def shortest_span_s(runs: int) -> float:
            """Return the shortest time spanned by the starts of this many consecutive runs of the same daemon."""
            spans = zip(starts, starts[runs - 1 :], strict=False)
            return min(
                (last - first for first, last in spans if not first < balancer.restarted < last), default=INTERVAL_S
            )

        first = {server: at for at, _, server in reversed(load.responses)}
        return Figures(
            requests=len(load.responses) + len(load.failures),
            failures=load.failures,
            slowest_s=max(took_s for _, took_s, _ in load.responses),
            reloads=len(reloads),
            refused=sum(not accepted for _, accepted in reloads),
            shortest_s=shortest_span_s(2),
            shortest_of_three_s=shortest_span_s(3),
            machine_was_busy=load.machine_was_busy,
            new_s=[at - self._begun[server] for server, at in first.items() if server not in known],
        )


def balance(kind: str, pause_s: float, added: int, flaps: int, closed_s: float = 0.0) -> list[dict[str, Figures]]:
    """Run the test with agents of one kind, and return the figures of each part by program.

    In the first part the members change, with a pause of `pause_s` after each change. `added` servers join at once, and
    later half as many replace all but one of the others. `flaps` is the number of times that a server leaves and
    rejoins. In the second part the gossip port is blocked for `closed_s` and then opened again; the value 0 skips that
    part.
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
    """Format the results as the Markdown table of tests/bench/README.md."""
    columns = [(program, kind) for program in PROGRAMS for kind in results]
    changing, closed = ([results[kind][part][program] for program, kind in columns] for part in (0, 1))

    def failed(figures: Figures) -> str:
        return f"{len(figures.failures):,} of {figures.requests:,}"

    rows = [
        ["", *(f"{NAMES[program]}, {NAMES[kind]}" for program, kind in columns)],
        ["---", *("--:" for _ in columns)],
        ["members change: failed requests", *map(failed, changing)],
        ["members change: reloads", *(str(figures.reloads) for figures in changing)],
        [
            "from a new server's start to its first request (median)",
            *(f"{median(figures.new_s):.1f} s" if figures.new_s else "never" for figures in changing),
        ],
        ["gossip closed: failed requests", *map(failed, closed)],
        ["gossip closed: reloads", *(str(figures.reloads) for figures in closed)],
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
    passed = all(figures.good() for part in results.get("gossipd", []) for figures in part.values())
    return 0 if passed else 1


if __name__ == "__main__":
    sys.exit(main())
