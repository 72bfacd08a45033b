"""Keeps this node joined to its configured seeds.

One task for each seed resolves it periodically and offers the addresses to the core (core/serf/members/rejoin.py),
which joins those at which no member is alive. The pause between look-ups, and its back-off, is set here. The pause
between attempts to join a known address is set in the core.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator
from dataclasses import dataclass, field
from enum import Enum, auto
from functools import partial
from random import Random

import trio

from gossipd.config.daemon_settings import JoinSection
from gossipd.config.value_types import split_seed
from gossipd.core.addresses import Address, format_address
from gossipd.core.serf.local_node import FAILURES_SHOWN
from gossipd.core.serf.members.rejoin import ALONE_PAUSE_S, FIRST_PAUSE_S, QUIET_ATTEMPTS, AddressSource
from gossipd.daemon.engine import Engine
from gossipd.daemon.gossip.join import is_own_endpoint
from gossipd.daemon.gossip.seed_sources import expand_seed
from gossipd.daemon.lifecycle import EXIT_GAVE_UP
from gossipd.daemon.log.notices import describe_failure
from gossipd.daemon.log.throttle import Throttle
from gossipd.daemon.net.resolver import LookupFailure, resolve_all
from gossipd.daemon.tasks import open_tasks
from gossipd.errors import GossipdError

WARNING_INTERVAL_S = 600.0  # Seeds that fail with the same error are logged once in this time.
PAUSE_FACTORS = 0.8, 1.2  # Each pause between look-ups is multiplied by a random factor in this range.

log = logging.getLogger("gossipd.gossiper")


class SeedState(Enum):
    """This node's progress in joining one seed."""

    JOINING = auto()
    """The first look-up or the first attempt to join has not finished."""
    MEMBER = auto()
    """A member is alive at the seed's address, or at all addresses of a seed that lists several nodes."""
    THIS_NODE = auto()
    """The seed stands only for this node."""
    FAILING = auto()
    """The last look-up or the last attempt to join failed."""


@dataclass(slots=True, eq=False)
class Seed:
    """One entry of `join.seeds` and the result of its last look-up."""

    text: str
    source: AddressSource
    lookup_errors: dict[str, str] = field(default_factory=dict)  # The keys are the names that were not resolved.
    next_lookup: float = 0.0  # This monotonic time is 0 until the first look-up has finished.

    @property
    def is_host(self) -> bool:
        """True if the seed is one node, which may have several addresses. Otherwise each address is another node."""
        kind, _ = split_seed(self.text)
        return not kind


class Seeds:
    """All configured seeds. `run` keeps joining them, and the other methods report their state."""

    def __init__(self, engine: Engine, join: JoinSection, default_port: int) -> None:
        self._engine = engine
        self._rejoiner = engine.node.rejoiner
        self._default_port = default_port
        self._rng = Random()
        self._scope = trio.CancelScope()  # It contains the tasks for the current settings.
        self._warnings = Throttle(WARNING_INTERVAL_S)
        self._seeds: dict[str, Seed] = {}
        self.replace(join)

    def replace(self, join: JoinSection) -> None:
        """Use these settings from now on. Seeds that remain in the list keep their state."""
        previous = self._seeds
        self._seeds = {}
        self._join = join
        for text in dict.fromkeys(join.seeds):
            seed = previous.pop(text, None) or Seed(text, AddressSource(f"joined seed={text}"))
            seed.source.pause_max_s = join.retry_interval_s
            self._seeds[text] = seed
        for removed in previous.values():
            self._offer(removed, [])
        self._rejoiner.replay = join.replay
        self._scope.cancel()

    def _offer(self, seed: Seed, addresses: list[Address]) -> None:
        """Replace the addresses of a seed, which the node joins and trusts."""
        self._engine.trusted.offer(seed, addresses)
        self._engine.run_in_core(partial(self._rejoiner.offer, seed.source, addresses))

    async def run(self) -> None:
        """Keep joining the seeds until the daemon stops or leaves. The tasks restart after each `replace`."""
        while not self._engine.life.end_requested.is_set():
            async with open_tasks(self._engine.guard) as tasks:
                self._scope = tasks.cancel_scope
                for seed in self._seeds.values():
                    tasks.start_loop(self._poll, seed)
                if self._join.retry_max:
                    tasks.start(self._stop_if_none_reached)
                await self._engine.life.end_requested.wait()
                tasks.cancel_scope.cancel()

    def report(self, with_secrets: bool = False) -> dict[str, str]:
        """Return a description of each seed's state, by seed."""
        return {name: description for name, _, description in self._rows(with_secrets)}

    def pending(self, with_secrets: bool = False) -> dict[str, str]:
        """Return "joining" or "failing" for each seed that remains to be joined."""
        words = {SeedState.JOINING: "joining", SeedState.FAILING: "failing"}
        return {name: words[state] for name, state, _ in self._rows(with_secrets) if state in words}

    def other_nodes(self) -> list[str]:
        """Return "SEED (state)", without secrets, for each seed that is not known to be this node itself."""
        rows = self._rows(with_secrets=False)
        return [f"{name} ({description})" for name, state, description in rows if state is not SeedState.THIS_NODE]

    def _rows(self, with_secrets: bool) -> Iterator[tuple[str, SeedState, str]]:
        """Yield each seed's name, state and description. A command is a secret, as is its error, which may quote it."""
        for number, (text, seed) in enumerate(self._seeds.items(), 1):
            state = self._state(seed)
            if with_secrets or split_seed(text)[0] != "exec":
                yield text, state, self._describe(seed)
            else:
                yield f"exec:(seed {number})", state, "failing" if state is SeedState.FAILING else self._describe(seed)

    def failing(self) -> list[str]:
        """Return "SEED (error)" for each seed that cannot be resolved or joined."""
        return [f"{text} ({error})" for text, seed in self._seeds.items() if (error := self._error(seed))]

    def unreached(self) -> list[str]:
        """Return "SEED (error)" for each failing seed that has never been joined, and is no departed member."""
        errors = {seed: error for seed in self._seeds.values() if (error := self._error(seed))}
        departed = {entry.address for entry in self._engine.node.departures} if errors else set()

        def is_unreached(seed: Seed) -> bool:
            unknown = [
                address not in departed and seed.source.addresses[address].departures_at_success < 0
                for address in self._rejoiner.vacant_addresses(seed.source)
            ]
            return all(unknown) if seed.is_host else any(unknown) or bool(seed.lookup_errors)

        return [f"{seed.text} ({error})" for seed, error in errors.items() if is_unreached(seed)]

    def is_resolving(self) -> bool:
        """Return True if the first look-up of some seed has not finished."""
        return any(not seed.next_lookup for seed in self._seeds.values())

    def _state(self, seed: Seed) -> SeedState:
        if self._is_member(seed):
            return SeedState.MEMBER
        if self._error(seed):
            return SeedState.FAILING
        if seed.source.addresses or not seed.next_lookup:
            return SeedState.JOINING
        return SeedState.THIS_NODE

    def _describe(self, seed: Seed) -> str:
        """Return the seed's state as `gossipctl info` shows it."""
        match self._state(seed):
            case SeedState.MEMBER:
                return "member" if seed.is_host else f"{len(seed.source.addresses)} members"
            case SeedState.JOINING:
                return "joining"
            case SeedState.THIS_NODE:
                return "this node"
            case SeedState.FAILING:
                wait_s = min(seed.next_lookup, self._rejoiner.next_attempt_at(seed.source)) - self._engine.clock()
                when = f"in {wait_s:.0f}s" if wait_s >= 1 else "now"
                return f"{self._error(seed)}, next attempt {when}"

    def _is_member(self, seed: Seed) -> bool:
        """Return True if a member is alive at one address of a host, or at every address of another kind of seed."""
        total = len(seed.source.addresses)
        missing = len(self._rejoiner.vacant_addresses(seed.source))
        if seed.is_host:
            return missing < total
        return missing == 0 and total > 0

    def _error(self, seed: Seed) -> str:
        """Return why the seed could not be resolved or joined, or "" if nothing has failed."""
        if self._is_member(seed):
            return ""
        errors = dict(seed.lookup_errors)
        for address in self._rejoiner.vacant_addresses(seed.source):
            if failure := seed.source.addresses[address].last_failure:
                errors[format_address(address)] = describe_failure(failure.cause)
        if not errors:
            return ""
        name, error = next(iter(errors.items()))
        if seed.is_host:
            return error
        if len(errors) == 1:
            return f"{name}: {error}"
        return f"{name}: {error}, and {len(errors) - 1} more"

    async def _poll(self, seed: Seed) -> None:
        """Resolve a seed periodically and offer its addresses to the core. Warn if it keeps failing."""
        await self._engine.has_address.wait()
        backoff_s = FIRST_PAUSE_S
        failures = 0
        while True:
            # The look-up is skipped only for a single host that is a member, because a list of nodes may grow.
            if not (seed.is_host and self._is_member(seed)):
                with self._engine.guard:
                    # If the look-up fails, the previous addresses may still be right.
                    addresses = await self._resolve(seed) or [*seed.source.addresses]
                    self._offer(seed, addresses)
            longest_s = self._join.retry_interval_s
            if not self._engine.node.live_addresses():
                longest_s = min(longest_s, ALONE_PAUSE_S)
            error = self._error(seed)
            failures = failures + 1 if error else 0
            is_this_node = not error and not seed.source.addresses
            if self._is_member(seed) or is_this_node:
                backoff_s = FIRST_PAUSE_S
                pause_s = longest_s
            else:
                backoff_s = min(2 * backoff_s, longest_s)
                pause_s = backoff_s
            pause_s *= self._rng.uniform(*PAUSE_FACTORS)
            seed.next_lookup = self._engine.clock() + pause_s
            if failures >= QUIET_ATTEMPTS:
                line = f"seed not reached, trying again seed={seed.text} error={error!r} in_s={pause_s:.1f}"
                self._warnings.log(log, logging.WARNING, line, error, self._engine.clock())
            await trio.sleep(pause_s)

    async def _resolve(self, seed: Seed) -> list[Address]:
        """Return the seed's addresses except this node's own, and record the look-up errors in the seed."""
        try:
            texts = await expand_seed(seed.text)
        except GossipdError as error:
            seed.lookup_errors = {seed.text: str(error)}
            return []
        resolved = await resolve_all(texts, self._default_port, self._engine.guard)
        live = self._engine.node.live_addresses()
        seed.lookup_errors = {}
        addresses: list[Address] = []
        for result in resolved:
            if isinstance(result, LookupFailure):
                seed.lookup_errors[result.text] = result.description
            else:
                addresses += [
                    address for address in result if address in live or not is_own_endpoint(self._engine, address)
                ]
        return addresses

    async def _stop_if_none_reached(self) -> None:
        """Stop the daemon if seeds still fail after `join.retry_max` intervals and it has never met another member."""
        timeout_s = self._join.retry_max * self._join.retry_interval_s
        await trio.sleep(timeout_s)
        errors = [f"{seed.text}: {error}" for seed in self._seeds.values() if (error := self._error(seed))]
        if errors and not self._rejoiner.has_met_member:
            log.error("no seed reached, giving up after_s=%.0f error=%r", timeout_s, "; ".join(errors[:FAILURES_SHOWN]))
            self._engine.life.stop(EXIT_GAVE_UP)
