"""Real gossipd and Serf processes for tests. Each agent has its own address and dies with the process that started it.

A `Lab` holds the agents of one test or module. This module does not import pytest, because `make demo` uses it too.

Tests must pass on a busy machine, where starting a process can take many seconds. They therefore wait for a condition
with `wait_until` instead of sleeping. A deadline that only bounds such a wait should be generous, since it costs time
only when the test fails.
"""

from __future__ import annotations

import atexit
import ctypes
import json
import os
import random
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
import uuid
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext, suppress
from functools import partial
from pathlib import Path
from typing import Any, ClassVar, TypeVar

from gossipd.client.blocking import Client, ClientError, Event, Member

ROOT = Path(__file__).resolve().parent.parent.parent
GOSSIP_PORT = 7946
RPC_PORT = 7373
GOSSIPCTL = (sys.executable, "-c", "import sys; from gossipd.ctl.main import main; sys.exit(main())")
# The deadline for a wait whose duration is not under test. It is long enough for a heavily loaded machine.
WAIT_S = 60.0
# The deadline for an agent to reply to RPC requests after it was launched.
START_S = WAIT_S
# The deadline for all members to list each other. If gossip misses a Serf agent, that takes a push/pull, which
# happens every 30 s.
TOGETHER_S = 90.0
# The deadline for one run of gossipctl.
COMMAND_S = 60.0
# A wait pauses for a share of the time that it has lasted, within these limits. A poll can cost several processes,
# which would otherwise take the CPU from those that the test is waiting for.
POLL_S = 0.02
POLL_S_MAX = 0.5
POLL_SHARE = 0.2
# How much of each log a failure report shows.
LOG_TAIL_BYTES = 12000
# The longest temporary directory that leaves room for a lab's directory and a socket's name.
TEMP_DIR_LENGTH_MAX = 60
# The tag that `Watch.catch_up` changes.
MARKER_TAG = "marker"
# Serf logs these lines when the ack of a probe is late, which happens whenever the machine is busy enough.
LATE_PROBE = re.compile(r"but other probes failed|Refuting a suspect message|timeout waiting for ack|fallback.* ping")
# A Python program that loads the daemon's modules, stops itself, and runs the daemon when it gets SIGCONT.
PAUSED_GOSSIPD = """
import os, runpy, signal
import gossipd.daemon.app, gossipd.main
os.kill(os.getpid(), signal.SIGSTOP)
runpy.run_module("gossipd", run_name="__main__", alter_sys=True)
"""
_PR_SET_PDEATHSIG = 1
_libc = ctypes.CDLL(None, use_errno=True)

T = TypeVar("T")
Place = Callable[[], AbstractContextManager[object]]
"""A function whose result enters a network namespace. `nullcontext` stays in the current one."""


def wait_until(condition: Callable[[], T], what: str | Callable[[], str], within_s: float = WAIT_S) -> T:
    """Poll `condition` and return its first true result.

    Raises AssertionError after `within_s` seconds. `what` describes the expected state in that error, and may be a
    function that returns the description.
    """
    started = time.monotonic()
    while not (result := condition()):
        waited_s = time.monotonic() - started
        if waited_s >= within_s:
            raise AssertionError(f"not within {within_s:g} s: {what() if callable(what) else what}")
        time.sleep(min(max(POLL_S, POLL_SHARE * waited_s), POLL_S_MAX, within_s - waited_s))
    return result


def free_host(rng: random.Random | None = None) -> str:
    """Return a random loopback address on which the ports of an agent are free.

    The address is not reserved. There are eleven million candidates, so parallel tests practically never pick the same
    one.
    """
    rng = rng or random.Random()
    for _ in range(1000):
        host = f"127.{rng.randint(64, 250)}.{rng.randint(0, 250)}.{rng.randint(2, 250)}"
        if is_free(host):
            return host
    raise RuntimeError("no loopback address has its ports free")


def is_free(host: str) -> bool:
    """Return True if the gossip and RPC ports can be bound on `host`."""
    return _can_bind(host, GOSSIP_PORT) and _can_bind(host, RPC_PORT, [socket.SOCK_STREAM])


def reserve(name: str) -> socket.socket | None:
    """Claim `name` among all test processes on this machine, or return None if it is taken.

    The claim lasts until the returned socket is closed. It is an abstract Unix socket, so a crash leaves nothing.
    """
    claim = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    try:
        claim.bind(f"\0gossipd-tests/{name}")
    except OSError:
        claim.close()
        return None
    return claim


def reserve_port() -> int:
    """Return a port that is free on all addresses, and that no other test process gets while this one runs."""
    # The kernel assigns ports from 32768 upwards to outgoing connections.
    for port in random.Random().sample(range(10_000, 30_000), 1000):
        claim = reserve(f"port/{port}") if _can_bind("", port) else None
        if claim is not None:
            atexit.register(claim.close)
            return port
    raise RuntimeError("no port is free")


def _can_bind(host: str, port: int, kinds: Iterable[int] = (socket.SOCK_DGRAM, socket.SOCK_STREAM)) -> bool:
    for kind in kinds:
        with socket.socket(socket.AF_INET, kind) as sock:
            try:
                sock.bind((host, port))
            except OSError:
                return False
    return True


def die_with_parent() -> None:
    """Ask the kernel to kill this process when its parent ends. Pass this function as `preexec_fn`."""
    _libc.prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)


def spawn(argv: list[str], log: Path, place: Place = nullcontext) -> subprocess.Popen[bytes]:
    """Start a child in its own process group, and append its output to `log`. The child dies with this process."""
    with log.open("ab") as output, place():
        return subprocess.Popen(
            argv,
            cwd=ROOT,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            start_new_session=True,
            preexec_fn=die_with_parent,
        )


def _wait_until_stopped(process: subprocess.Popen[bytes]) -> None:
    """Wait until SIGSTOP has stopped all threads of the process."""
    status = os.waitid(os.P_PID, process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
    assert status is not None and status.si_code == os.CLD_STOPPED, f"{process.args} has exited"


class Agent:
    """One cluster member, which may or may not be running. Subclasses supply the command line."""

    kind = ""

    def __init__(self, name: str, host: str, directory: Path, place: Place) -> None:
        self.name = name
        self.host = host
        self.place = place
        self.directory = directory
        self.log = directory / f"{name}.log"
        self.process: subprocess.Popen[bytes] | None = None

    def __repr__(self) -> str:
        return f"{self.kind} {self.name}"

    @property
    def gossip(self) -> str:
        """The address at which other members reach this one."""
        return f"{self.host}:{GOSSIP_PORT}"

    @property
    def rpc(self) -> str:
        """The TCP address for Serf's clients. An agent in its own network namespace listens on the loopback address
        there.
        """
        return f"{self.host if self.host.startswith('127.') else '127.0.0.1'}:{RPC_PORT}"

    @property
    def client_address(self) -> str:
        """The address that `client` and `ctl` connect to."""
        return self.rpc

    def argv(self, join: Iterable[str]) -> list[str]:
        """Return the command line that starts the agent and makes it join the addresses in `join`."""
        raise NotImplementedError

    # Starting and stopping

    def launch(self, join: Iterable[str] = ()) -> None:
        """Start the process and return at once. Call `ready` to wait for the agent."""
        assert not self.running, f"{self} is already running"
        self.process = spawn(self.argv(join), self.log, self.place)

    def ready(self) -> None:
        """Wait until the agent replies to RPC requests."""
        wait_until(self._replies, f"{self} replies to RPC requests", START_S)

    def start(self, join: Iterable[str] = ()) -> None:
        """Start the process and wait until it replies to RPC requests."""
        self.launch(join)
        self.ready()

    def _replies(self) -> bool:
        assert self.running, f"{self} exited during its start:\n{self.log_tail()}"
        try:
            with self.client() as client:
                return self.name in [member.name for member in client.members()]
        except ClientError:
            return False

    @property
    def running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    @property
    def pid(self) -> int:
        assert self.process is not None, f"{self} was never started"
        return self.process.pid

    def signal(self, number: int) -> None:
        assert self.process is not None, f"{self} was never started"
        self.process.send_signal(number)

    def pause(self) -> None:
        """Send SIGSTOP, and wait until the process has stopped."""
        assert self.process is not None, f"{self} was never started"
        self.signal(signal.SIGSTOP)
        _wait_until_stopped(self.process)

    def resume(self) -> None:
        self.signal(signal.SIGCONT)

    def kill(self) -> None:
        """Send SIGKILL if the process is running, and wait until it has exited."""
        if self.running:
            self.signal(signal.SIGKILL)
            self.wait_for_exit()

    def wait_for_exit(self, within_s: float = WAIT_S) -> int:
        """Wait until the process has exited, and return its exit status."""
        assert self.process is not None
        try:
            return self.process.wait(within_s)
        except subprocess.TimeoutExpired:
            raise AssertionError(f"{self} is still running after {within_s:g} s") from None

    # Requests and observations

    def client(self, timeout_s: float = 30.0) -> Client:
        with self.place():
            return Client(self.client_address, timeout_s=timeout_s)

    def ctl(self, *words: str, payload: str = "") -> tuple[int, str, str]:
        """Run gossipctl against this agent with `payload` as stdin. Return its exit status, stdout and stderr."""
        with self.place():
            done = subprocess.run(
                [*GOSSIPCTL, *words],
                env={**os.environ, "GOSSIPCTL_RPC": self.client_address},
                cwd=ROOT,
                input=payload,
                capture_output=True,
                text=True,
                timeout=COMMAND_S,
            )
        return done.returncode, done.stdout, done.stderr

    def stats(self) -> dict[str, dict[str, str]]:
        with self.client() as client:
            return client.stats()

    def members(self) -> dict[str, Member]:
        with self.client() as client:
            return {member.name: member for member in client.members()}

    def statuses(self) -> dict[str, str]:
        """Return the status of each member that the agent lists, by name."""
        return {name: member.status for name, member in self.members().items()}

    def join(self, *addresses: str) -> int:
        """Join the addresses, and return how many of them were reached."""
        with self.client() as client:
            return client.join(list(addresses))

    def set_tags(self, changes: dict[str, str], delete: Iterable[str] = ()) -> None:
        with self.client() as client:
            client.change_tags(changes, list(delete))

    def watch(self, *kinds: str) -> Watch:
        """Start collecting the agent's events of these kinds."""
        return Watch(self, kinds)

    def rss_bytes(self) -> int:
        fields = Path(f"/proc/{self.pid}/statm").read_text().split()
        return int(fields[1]) * 4096

    def cpu_s(self) -> float:
        """Return the CPU time that the process has used. Unlike wall time, it hardly depends on the machine's load."""
        fields = Path(f"/proc/{self.pid}/stat").read_text().rpartition(")")[2].split()
        user_ticks, system_ticks = fields[11:13]
        return (int(user_ticks) + int(system_ticks)) / os.sysconf("SC_CLK_TCK")

    def wait_for_log(self, text: str) -> None:
        """Wait until the log contains `text`. A line may be written after its effect has become visible."""
        wait_until(lambda: text in self.log_text(), f"{self} logs {text!r}")

    def log_text(self) -> str:
        return self.log.read_text(errors="replace") if self.log.exists() else ""

    def log_tail(self) -> str:
        """Return the last complete lines of the log, for an error message."""
        text = self.log_text()
        return text if len(text) <= LOG_TAIL_BYTES else "...\n" + text[-LOG_TAIL_BYTES:].partition("\n")[2]


class Gossipd(Agent):
    """A gossipd daemon. `settings` becomes its configuration file, by section and key. `options` are extra flags."""

    kind = "gossipd"

    def __init__(
        self,
        name: str,
        host: str,
        directory: Path,
        place: Place,
        *,
        tags: Mapping[str, str] | None = None,
        key: str = "",
        settings: Mapping[str, Mapping[str, Any]] | None = None,
        python: str = sys.executable,
        options: Iterable[str] = (),
    ) -> None:
        super().__init__(name, host, directory, place)
        self.socket = directory / f"{name}.sock"
        self._tags = dict(tags or {})
        self._key = key
        self._python = python
        self.options = list(options)
        self.config = directory / f"{name}.toml"
        self.config.write_text(
            "".join(
                f"[{section}]\n" + "".join(f"{setting} = {json.dumps(value)}\n" for setting, value in values.items())
                for section, values in (settings or {}).items()
            )
        )

    @property
    def client_address(self) -> str:
        return str(self.socket)

    def argv(self, join: Iterable[str]) -> list[str]:
        flags = [
            "--config",
            str(self.config),
            "--node",
            self.name,
            "--bind",
            self.gossip,
            "--rpc-addr",
            self.rpc,
            "--rpc-socket",
            str(self.socket),
        ]
        flags += ["--encrypt-key", self._key] if self._key else []
        flags += [word for key, value in self._tags.items() for word in ("--tag", f"{key}={value}")]
        flags += [word for address in join for word in ("--join", address)]
        return [self._python, "-m", "gossipd", *flags, *self.options]

    @contextmanager
    def quick_restart(self, join: Iterable[str] = ()) -> Iterator[None]:
        """Start the daemon again after the `with` block, which must end the running process.

        Use this where the other members must not notice the restart. Most of a start is spent on imports, which take
        seconds on a busy machine, so the new process does them before the block runs.
        """
        argv = self.argv(join)
        module = argv.index("-m")
        argv[module : module + 2] = ["-c", PAUSED_GOSSIPD]
        successor = spawn(argv, self.log, self.place)
        try:
            _wait_until_stopped(successor)
            yield
            assert not self.running, f"{self} is still running"
        except BaseException:
            successor.kill()
            successor.wait()
            raise
        self.process = successor
        self.resume()
        self.ready()

    def states(self) -> dict[str, str]:
        """Return the SWIM state of each member, by name. Unlike a status, a state can be "suspect"."""
        return {name: member.state or "" for name, member in self.members().items()}


class Serf(Agent):
    """An agent of HashiCorp's Serf. `options` are extra flags for `serf agent`."""

    kind = "serf"

    def __init__(
        self,
        name: str,
        host: str,
        directory: Path,
        place: Place,
        program: str,
        *,
        tags: Mapping[str, str] | None = None,
        key: str = "",
        options: Iterable[str] = (),
    ) -> None:
        super().__init__(name, host, directory, place)
        self.program = program
        self._tags = dict(tags or {})
        self._key = key
        self.options = list(options)

    def argv(self, join: Iterable[str]) -> list[str]:
        flags = [f"-node={self.name}", f"-bind={self.gossip}", f"-rpc-addr={self.rpc}", "-log-level=debug"]
        flags += [f"-encrypt={self._key}"] if self._key else []
        flags += [word for key, value in self._tags.items() for word in ("-tag", f"{key}={value}")]
        flags += [f"-retry-join={address}" for address in join]
        return [self.program, "agent", *flags, *self.options]

    def complaints(self) -> list[str]:
        """Return the warnings and errors in the log, except those about late probes."""
        lines = [line for line in self.log_text().splitlines() if "[ERR]" in line or "[WARN]" in line]
        return [line for line in lines if not LATE_PROBE.search(line)]


class Watch:
    """Collects an agent's events in a thread, from now until the agent exits."""

    def __init__(self, agent: Agent, kinds: tuple[str, ...]) -> None:
        self.agent = agent
        # Each event is paired with its time of arrival, in monotonic seconds.
        self.events: list[tuple[float, Event]] = []
        self._client = agent.client()
        stream = self._client.events(*kinds)
        # Serf's agent subscribes only after it has replied, but before it handles the next request.
        self._client.stats()
        threading.Thread(target=self._collect, args=(stream,), daemon=True).start()

    def __repr__(self) -> str:
        return f"the stream of {self.agent}"

    def _collect(self, stream: Iterator[Event]) -> None:
        with suppress(ClientError):
            for event in stream:
                self.events.append((time.monotonic(), event))

    def told(self) -> list[str]:
        """Return the member events so far, one string per member, such as "member-join bea".

        The updates that `catch_up` causes are left out.
        """
        return [
            f"{event.kind} {member.name}"
            for _, event in list(self.events)
            for member in event.members
            if not (event.kind == "member-update" and MARKER_TAG in member.tags)
        ]

    def catch_up(self, bystander: Agent) -> None:
        """Wait until the member events that the agent is holding back to coalesce them have arrived.

        This changes a tag of `bystander`, another live member, and waits for the update, so the watch must include
        "member-update". It does so twice, because the events that are released together come in no fixed order.
        """
        for _ in range(2):
            marker = uuid.uuid4().hex
            bystander.set_tags({MARKER_TAG: marker})
            wait_until(partial(self._has_marker, marker), f"{self} has the update of {bystander}")

    def _has_marker(self, marker: str) -> bool:
        return any(member.tags.get(MARKER_TAG) == marker for _, event in list(self.events) for member in event.members)


def _short_directory() -> str:
    """Return a temporary directory that is short enough for Unix sockets, whose paths are limited to 107 bytes."""
    default = tempfile.gettempdir()
    return default if len(default) < TEMP_DIR_LENGTH_MAX else "/tmp"


class Lab:
    """A temporary directory and the agents that use it. Leaving the context kills them and removes the directory.

    A daemon survives its internal errors, so leaving the context also fails the test if a log shows one.
    """

    in_use: ClassVar[list[Lab]] = []
    """The open labs. The report of a failed test includes their logs."""

    def __init__(self) -> None:
        self.directory = Path(tempfile.mkdtemp(prefix="lab-", dir=_short_directory()))
        self.agents: dict[str, Agent] = {}
        self._cleanup = ExitStack()

    def __enter__(self) -> Lab:
        self.in_use.append(self)
        return self

    def __exit__(self, *exception: object) -> None:
        self.in_use.remove(self)
        with self._cleanup:
            for agent in self.agents.values():
                agent.kill()
        internal_errors = [agent.log_tail() for agent in self.agents.values() if "internal error, " in agent.log_text()]
        shutil.rmtree(self.directory, ignore_errors=True)
        assert exception[0] is not None or not internal_errors, internal_errors[0]

    def gossipd(self, name: str, host: str = "", place: Place = nullcontext, **options: Any) -> Gossipd:
        """Add a gossipd daemon without starting it. It gets a free loopback address unless `host` is given."""
        agent = Gossipd(name, host or self._unused_host(), self.directory, place, **options)
        self.agents[name] = agent
        return agent

    def serf(self, name: str, host: str = "", place: Place = nullcontext, **options: Any) -> Serf:
        """Add a Serf agent without starting it. The test is skipped if Serf is not installed."""
        # This import needs pytest, which `make demo` does not install.
        from tests.support.require import need_program

        program = need_program("serf", "gossipd beside Serf's agent")
        agent = Serf(name, host or self._unused_host(), self.directory, place, program, **options)
        self.agents[name] = agent
        return agent

    def agent(self, kind: str, name: str, host: str = "", place: Place = nullcontext, **options: Any) -> Agent:
        """Add an agent of `kind`, which is "gossipd" or "serf". Both kinds accept the flag --event-handler."""
        return (self.gossipd if kind == "gossipd" else self.serf)(name, host, place, **options)

    def _unused_host(self) -> str:
        taken = {agent.host for agent in self.agents.values()}
        return next(host for host in iter(free_host, "") if host not in taken)

    def start(self, *agents: Agent) -> None:
        """Start the agents in parallel, and wait until all of them reply to RPC requests."""
        for agent in agents:
            agent.launch()
        for agent in agents:
            agent.ready()

    def start_cluster(self, *agents: Agent) -> None:
        """Start the agents, join them to the first one, and wait until each of them lists all as alive."""
        self.start(*agents)
        for agent in agents[1:]:
            agent.join(agents[0].gossip)
        wait_until_all_alive(*agents)

    def keep(self, context: AbstractContextManager[T]) -> T:
        """Enter `context` now, and leave it when the lab closes, after all agents have been killed."""
        return self._cleanup.enter_context(context)

    def spawn(self, name: str, argv: list[str]) -> subprocess.Popen[bytes]:
        """Start a helper process that logs to NAME.log and is killed when the lab closes."""
        process = spawn(argv, self.directory / f"{name}.log")
        self._cleanup.callback(process.wait)
        self._cleanup.callback(process.kill)
        return process

    def logs(self) -> list[tuple[str, str]]:
        """Return a title and the end of the log for each agent."""
        return [(f"log of {agent} at {agent.host}", agent.log_tail()) for agent in self.agents.values()]


def wait_until_all_see(agents: Iterable[Agent], expected: Mapping[str, str], within_s: float = WAIT_S) -> None:
    """Wait until every agent lists exactly the members in `expected`, which maps names to statuses."""
    agents = list(agents)
    deadline = time.monotonic() + within_s
    for agent in agents:
        while agent.statuses() != expected:
            if time.monotonic() >= deadline:
                views = "\n".join(
                    f"  {peer}: {dict(sorted(peer.statuses().items()))}" for peer in agents if peer.running
                )
                raise AssertionError(f"not within {within_s:g} s: all see {dict(expected)}\n{views}")
            time.sleep(POLL_S)


def wait_until_all_alive(*agents: Agent, within_s: float = TOGETHER_S) -> None:
    """Wait until every agent lists exactly these agents, all of them alive."""
    wait_until_all_see(agents, alive(agents), within_s)


def wait_until_gossip_ends(*agents: Agent) -> None:
    """Wait until no running agent has an intent, event or query left to retransmit.

    Call this before a member restarts that would take a late copy of an old message for a new one.
    """

    def queues_are_empty() -> bool:
        sections = [agent.stats()["serf"] for agent in agents if agent.running]
        return all(section[f"{kind}_queue"] == "0" for section in sections for kind in ("intent", "event", "query"))

    # The second pass finds a message that moved to an agent after the first pass had asked it.
    wait_until(lambda: queues_are_empty() and queues_are_empty(), "the broadcast queues are empty")


def alive(agents: Iterable[Agent]) -> dict[str, str]:
    """Return the statuses of a cluster in which all these agents are alive."""
    return {agent.name: "alive" for agent in agents}
