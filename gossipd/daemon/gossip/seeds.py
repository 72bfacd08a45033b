"""Configured seeds: names, files and commands become addresses for the search in the core, again and again."""

from __future__ import annotations

import logging
import os
import re
from dataclasses import dataclass, field
from functools import partial
from random import Random

import trio

from gossipd.config.schema import JoinSection
from gossipd.config.source import TEXT_BYTES_MAX, read_text
from gossipd.config.value_types import seeds_in, split_seed
from gossipd.core.addresses import Address, format_address
from gossipd.core.serf.local_node import FAILURES_SHOWN
from gossipd.core.serf.rejoin import ALONE_PAUSE_S, FIRST_PAUSE_S, QUIET_ATTEMPTS, AddressSource
from gossipd.daemon.engine import Engine
from gossipd.daemon.gossip.join import is_own_endpoint, resolve_all
from gossipd.daemon.handlers.environment import inherited
from gossipd.daemon.handlers.process import Child
from gossipd.daemon.lifecycle import EXIT_GAVE_UP
from gossipd.daemon.log.notices import hint
from gossipd.daemon.log.throttle import Throttle, suppressed_suffix
from gossipd.daemon.system.threads import in_thread
from gossipd.daemon.tasks import open_tasks
from gossipd.errors import GossipdError

LOOK_TIMEOUT_S = 10.0  # for a DNS server or a command
ENTRIES_MAX = 1024  # of a file, a command, or DNS service records, that are looked up at a time
WARNING_INTERVAL_S = 600.0  # for seeds with the same error
REASON_MAX = 200  # characters of what a peer may have sent

NO_RESPONSE = "no response"
STDERR = 2
CREDENTIALS = b"CREDENTIALS_DIRECTORY"
_SERFS_WORDS = re.compile(r"^Failed to (join|resolve) .*?: (dial tcp .*?: |lookup .*?: )?(connect: )?")

log = logging.getLogger("gossipd.gossiper")


@dataclass(slots=True, eq=False)
class Seed:
    text: str
    source: AddressSource
    problems: dict[str, str] = field(default_factory=dict)  # of the last look-up, by name
    next_look: float = 0.0  # 0: there was none yet

    @property
    def is_host(self) -> bool:
        """One node, perhaps with several addresses. Else each address is a node."""
        return not split_seed(self.text)[0]


class Seeds:
    def __init__(self, engine: Engine, join: JoinSection, default_port: int) -> None:
        self._engine, self._search, self._default_port = engine, engine.node.search, default_port
        self._rng, self._tasks = Random(), trio.CancelScope()
        self._warnings = Throttle(WARNING_INTERVAL_S)
        self._seeds: dict[str, Seed] = {}
        self.replace(join)
        engine.seeds, engine.failing_seeds = self.report, self.failing

    def replace(self, join: JoinSection) -> None:
        """Use these settings from now on. What is known about seeds that stay remains."""
        before, self._seeds, self._join = self._seeds, {}, join
        for text in dict.fromkeys(join.seeds):
            self._seeds[text] = before.pop(text) if text in before else Seed(text, AddressSource(f"joined seed={text}"))
            self._seeds[text].source.pause_max_s = join.retry_interval_s
        for seed in before.values():
            self._engine.resume(partial(self._search.offer, seed.source, ()))
        self._search.replay = join.replay
        self._tasks.cancel()

    async def run(self) -> None:
        """Until the daemon ends or leaves."""
        while not self._engine.life.end_requested.is_set():
            async with open_tasks(self._engine.guard) as tasks:
                self._tasks = tasks.cancel_scope
                for seed in self._seeds.values():
                    tasks.start_loop(self._keep, seed)
                if self._join.retry_max:
                    tasks.start(self._give_up)
                await self._engine.life.end_requested.wait()
                tasks.cancel_scope.cancel()

    def report(self) -> dict[str, str]:
        """The state of each seed."""
        return {text: self._describe(seed) for text, seed in self._seeds.items()}

    def failing(self) -> list[str]:
        return [f"{text} ({problem})" for text, seed in self._seeds.items() if (problem := self._problem(seed))]

    def _describe(self, seed: Seed) -> str:
        if self._is_member(seed):
            return "member" if seed.is_host else f"{len(seed.source.addresses)} members"
        problem = self._problem(seed)
        if not problem:
            return "joining" if seed.source.addresses or not seed.next_look else "this node"
        wait_s = min(seed.next_look, self._search.next_attempt(seed.source)) - self._engine.clock()
        return f"{problem}, next attempt {f'in {wait_s:.0f}s' if wait_s >= 1 else 'now'}"

    def _is_member(self, seed: Seed) -> bool:
        count, empty = len(seed.source.addresses), len(self._search.empty(seed.source))
        return empty < count if seed.is_host else not empty and count > 0

    def _problem(self, seed: Seed) -> str:
        """Why it is no member, or ""."""
        if self._is_member(seed):
            return ""
        failed = {
            address: problem
            for address in self._search.empty(seed.source)
            if (problem := seed.source.addresses[address].problem)
        }
        problems = seed.problems | {format_address(address): reason(problem) for address, problem in failed.items()}
        if not problems:
            return ""
        where, why = next(iter(problems.items()))
        return why if seed.is_host else f"{where}: {why}" + (f", and {len(problems) - 1} more" * (len(problems) > 1))

    async def _keep(self, seed: Seed) -> None:
        """Look up its addresses again and again. The core joins those where no member is alive."""
        await self._engine.has_address.wait()
        pause_s, failures = FIRST_PAUSE_S, 0
        while True:
            if not (seed.is_host and self._is_member(seed)):  # other kinds of seeds may have new addresses
                with self._engine.guard:
                    found = await self._look_up(seed) or [*seed.source.addresses]  # those may still be right
                    self._engine.resume(partial(self._search.offer, seed.source, found))
            longest_s = self._join.retry_interval_s
            if not self._engine.node.live_addresses():
                longest_s = min(longest_s, ALONE_PAUSE_S)
            problem = self._problem(seed)
            failures = failures + 1 if problem else 0
            settled = self._is_member(seed) or not (problem or seed.source.addresses)  # this node, then
            pause_s = FIRST_PAUSE_S if settled else min(2 * pause_s, longest_s)
            nap_s = (longest_s if settled else pause_s) * self._rng.uniform(0.8, 1.2)
            seed.next_look = self._engine.clock() + nap_s
            if failures >= QUIET_ATTEMPTS and (held := self._warnings.admit(problem, self._engine.clock())) is not None:
                log.warning(
                    "seed not reached, trying again seed=%s error=%r in_s=%.1f%s",
                    seed.text,
                    problem,
                    nap_s,
                    suppressed_suffix(held),
                )
            await trio.sleep(nap_s)

    async def _look_up(self, seed: Seed) -> list[Address]:
        """Its addresses, without those of this node."""
        try:
            texts = await entries(seed.text)
        except GossipdError as error:
            seed.problems = {seed.text: str(error)}
            return []
        found = await resolve_all(texts, self._default_port, self._engine.guard)
        seed.problems = {text: reason(one) for text, one in zip(texts, found, strict=True) if isinstance(one, str)}
        living = self._engine.node.live_addresses()
        return [
            address
            for one in found
            if not isinstance(one, str)
            for address in one
            if address in living or not is_own_endpoint(self._engine, address)
        ]

    async def _give_up(self) -> None:
        patience_s = self._join.retry_max * self._join.retry_interval_s
        await trio.sleep(patience_s)
        problems = [f"{seed.text}: {problem}" for seed in self._seeds.values() if (problem := self._problem(seed))]
        if not self._search.met and problems:
            log.error(
                "no seed reached, giving up after_s=%.0f error=%r", patience_s, "; ".join(problems[:FAILURES_SHOWN])
            )
            self._engine.life.stop(EXIT_GAVE_UP)


def reason(error: str) -> str:
    """Why a look-up or a join failed, for people: without Serf's words around it."""
    lines = error.strip().split("\n\t* ")
    text = _SERFS_WORDS.sub("", lines[-1])
    if text == "i/o timeout":
        text = "the name service does not respond" if "lookup " in error else NO_RESPONSE
    return hint(text) or text[:REASON_MAX]


# --- where addresses come from ---------------------------------------------------------------------------------------


async def entries(seed: str) -> list[str]:
    """The addresses or names that a seed stands for now. Raises GossipdError with the reason if there are none.

    Of a longer list, each call returns another sample, so that every address is tried sooner or later.
    """
    kind, rest = split_seed(seed)
    try:
        if kind == "srv":
            found = await in_thread(_service_records, rest)
        elif kind == "file":
            found = [text for _, text in seeds_in(await in_thread(read_text, rest, "replace"))]
        elif kind == "exec":
            found = [text for _, text in seeds_in(await _output(rest))]
        else:
            return [rest]
    except OSError as error:
        raise GossipdError(str(error)) from None
    if not found:
        raise GossipdError("no addresses")
    return found if len(found) <= ENTRIES_MAX else Random().sample(found, ENTRIES_MAX)


def _service_records(name: str) -> list[str]:
    """In a thread, as the import takes 100 ms."""
    from dns.exception import DNSException
    from dns.resolver import Resolver

    try:
        # a new one reads resolv.conf again; with its search domains, as `dns:` has them
        records = Resolver().resolve(name, "SRV", lifetime=LOOK_TIMEOUT_S, search=True)
    except DNSException as error:
        raise GossipdError(str(error)[:REASON_MAX]) from None
    found = [(record.target.to_text(omit_final_dot=True), record.port) for record in records]
    if [target for target, _ in found] == ["."]:  # RFC 2782
        raise GossipdError("the name service says that there is no such service")
    return [f"{target}:{port}" for target, port in found]


async def _output(command: str) -> str:
    """What it writes to stdout. Its stderr is that of this daemon."""
    environment = inherited(os.environb)
    if credentials := os.environb.get(CREDENTIALS):  # it runs in our sandbox, and may need a token from there
        environment[CREDENTIALS] = credentials
    try:
        child = Child(command, environment, b"", errors=STDERR, kept_bytes=TEXT_BYTES_MAX)
    except ValueError as error:
        raise GossipdError(str(error)) from None
    ended = await child.finish(LOOK_TIMEOUT_S, lambda: None)
    if ended.timed_out or ended.status:
        raise GossipdError("the command timed out" if ended.timed_out else f"the command failed, {ended.describe()}")
    if ended.left_out:
        raise GossipdError(f"the command printed more than {TEXT_BYTES_MAX >> 20} MiB")
    return ended.output.decode("utf-8-sig", "replace")
