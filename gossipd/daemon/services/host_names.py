"""Resolves the host names that services have as their `address`, and reports those that fail.

Only the members with the service's table resolve them, so the others see ordinary instances. A failed lookup changes no
state, because the server probably still works, which its check decides.

An address that joins or replaces others gets a *trial* first: one check, before it is announced. If that passes, the
instance is up from the start, so a move among working addresses is no failure, whatever `rise` is.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Hashable, Sequence
from dataclasses import dataclass, field, replace
from math import inf

import trio

from gossipd.config.schema import Config
from gossipd.config.services import Service
from gossipd.core.services.name_addresses import NameAddresses
from gossipd.core.services.name_agreement import DISAGREEMENT_S, OVERDUE_S, Answers, NameAgreement, answers_of
from gossipd.daemon.engine import Engine
from gossipd.daemon.health.faults import Fault
from gossipd.daemon.net.name_lookup import NameLookup, family_of, usable
from gossipd.daemon.net.resolver import SILENT_NAME_SERVICE, describe_lookup_error
from gossipd.daemon.services.name_faults import Disputed, Unresolved, disputed_fault, room_fault, unresolved_fault
from gossipd.daemon.services.named_instances import instances_of, name_tags, with_addresses
from gossipd.daemon.system.threads import in_thread
from gossipd.daemon.tasks import Tasks, open_tasks
from gossipd.model.services.tags import (
    RESOLVED_PREFIX,
    STARTING,
    Announcement,
    ServiceState,
    announced_instances,
    has_drain,
    service_tags,
    with_states_from,
)

LOOKUP_INTERVAL_S = 5.0
FIRST_FAULT_AFTER_S = 1.0  # A name without addresses has this much time. Others have OVERDUE_S.
UNANSWERED_POLL_S = 1.0  # While a name has no answer, the addresses of the other members are read this often.
TRIAL_S = 5.0  # A trial has this much time, for which the former addresses stay.

log = logging.getLogger("gossipd.services")


@dataclass(slots=True)
class _Name:
    name: str
    state: NameAddresses
    addresses: list[str]  # Those in effect. They lag behind `state` during a trial.
    agreement: NameAgreement = field(default_factory=NameAgreement)
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    has_news: trio.Event = field(default_factory=trio.Event)
    new_answer: Collection[str] = ()  # `state` has yet to get this.
    error: str = ""  # That of the last lookup.
    is_current: bool = False  # This is what the tags say.


class HostNames:
    """Has two tasks and at most one thread for each name.

    It calls `apply` when the tags may have to change, and `passes` for the trial of an instance.
    """

    def __init__(
        self, engine: Engine, tasks: Tasks, apply: Callable[[], object], passes: Callable[[Service], Awaitable[bool]]
    ) -> None:
        self._engine = engine
        self._local_node = engine.node.host.local_node
        self._tasks = tasks
        self._apply = apply
        self._passes = passes
        self._config = Config()
        self._names: dict[str, _Name] = {}
        self._passed: Sequence[Service] = ()  # During `apply`, these are the instances whose trial has just passed.
        self._without_room: list[tuple[str, str]] = []  # The services of which no address fits, with their names.
        self._lacks_name_tags = False
        engine.faults.add_poll(self._report)

    def resolved(self, config: Config) -> Config:
        """Follow the host names in `config` from now on, and return it with their current addresses."""
        self._config = config
        for name in self._names.keys() - config.host_names:
            self._names.pop(name).scope.cancel()
        published = self._local_node.published_tags
        taken = {host for one in self._names.values() if one.state.answer for host in one.addresses}
        for name in config.host_names:
            if name not in self._names:
                state = NameAddresses(one.host for one in instances_of(name, config, published))
                state.disown(taken)
                self._names[name] = _Name(name, state, state.addresses)
                self._tasks.start(self._follow, self._names[name])
        addresses = {name: one.addresses for name, one in self._names.items()}
        result = with_addresses(config, addresses, self._local_node.tags, published)
        keys = {one.key for one in result.services}
        named = (one for one in config.services if one.is_named and addresses[one.address])
        left_out = (one for one in named if keys.isdisjoint(map(one.key_at, addresses[one.address])))
        self._without_room = [*dict.fromkeys((one.name, one.address) for one in left_out)]
        return result

    def managed_tags(self, config: Config) -> dict[str, str]:
        """Return those of a `resolved` config, with the results of trials, and with the names that have room."""
        managed = config.managed_tags()
        if self._passed:
            passed = (Announcement(one.name, one.port, ServiceState.UP, "", one.address) for one in self._passed)
            managed = with_states_from(managed, service_tags(passed))
        unanswered = {name for name, one in self._names.items() if not one.is_current}
        names = name_tags(config, unanswered, self._local_node.tags)
        self._lacks_name_tags = any(
            one.host_name and RESOLVED_PREFIX + one.name not in names for one in config.services
        )
        return managed | names

    def _tables(self, followed: _Name) -> list[Service]:
        return [one for one in self._config.services if one.address == followed.name]

    def _services(self, followed: _Name) -> list[str]:
        return [*dict.fromkeys(one.name for one in self._tables(followed))]

    def _results(self, followed: _Name) -> dict[str, list[bool]]:
        """Return for each announced address whether its instances pass, or may still do so."""
        reasons = {one.key: one.reason for one in announced_instances(self._local_node.managed_tags)}
        results: dict[str, list[bool]] = {}
        for table in self._tables(followed):
            for host in followed.addresses:
                if (reason := reasons.get(table.key_at(host))) is not None:
                    results.setdefault(host, []).append(reason in ("", STARTING))
        return results

    # Lookups

    async def _follow(self, followed: _Name) -> None:
        """Update the addresses after each lookup, and also while one hangs."""
        with followed.scope:
            await self._engine.has_address.wait()
            async with open_tasks(self._engine.guard) as tasks:
                tasks.start(self._look_up_regularly, followed)
                while True:
                    is_answered = followed.agreement.unanswered_since == inf
                    with trio.move_on_after(UNANSWERED_POLL_S + (LOOKUP_INTERVAL_S if is_answered else 0.0)):
                        await followed.has_news.wait()
                    followed.has_news = trio.Event()
                    with self._engine.guard:
                        await self._update(followed)

    async def _look_up_regularly(self, followed: _Name) -> None:
        lookup = NameLookup(followed.name)
        while True:
            with self._engine.guard:
                await self._look_up(followed, lookup)
            followed.has_news.set()
            await trio.sleep(LOOKUP_INTERVAL_S)

    async def _look_up(self, followed: _Name, lookup: NameLookup) -> None:
        followed.agreement.note_lookup(self._engine.clock())
        any_works = any(map(any, self._results(followed).values()))
        try:
            answer = await in_thread(lookup.addresses, self._engine.node.address[0], followed.addresses, any_works)
        except OSError as error:
            followed.agreement.note_failure()
            if followed.error != describe_lookup_error(error):
                followed.error = describe_lookup_error(error)
                log.warning("cannot resolve name=%s error=%r", followed.name, followed.error)
        else:
            if followed.error:
                log.info("resolved again name=%s", followed.name)
            followed.error = ""
            followed.new_answer = answer
            followed.agreement.note_answer(answer, self._answers_of_others(followed))

    def _answers_of_others(self, followed: _Name) -> Answers:
        """Return the addresses that other members have for a name, as far as they are comparable with its own."""
        node = self._engine.node
        families = {*map(family_of, followed.addresses)}
        members = (one for one in node.members() if one.name != node.name)
        answers = {}
        for member, hosts in answers_of(members, followed.name, self._services(followed)).items():
            comparable = (host for host in hosts if not families or family_of(host) in families)
            if shared := usable(comparable, "", node.address[0]):  # Each machine has its own localhost.
                answers[member] = frozenset(shared)
        return answers

    # Changes of the addresses

    async def _update(self, followed: _Name) -> None:
        state, agreement = followed.state, followed.agreement
        now = self._engine.clock()
        others = self._answers_of_others(followed)
        results = self._results(followed)
        failing = [host for host in results if not all(results[host])]
        answer = followed.new_answer or agreement.follow(others, now)
        followed.new_answer = ()
        if answer:
            state.record(answer, failing, now)
        new = [host for host in state.addresses if host not in followed.addresses] if followed.addresses else []
        pause_s = max([LOOKUP_INTERVAL_S, *(one.interval_s for one in self._tables(followed))])
        spares = state.take_spares([*results, *new], pause_s, now) if failing else []
        passed = await self._try(followed, [*new, *spares])
        counts = Counter(one.address for one in passed)
        state.replace_failing({host: sum(results[host]) for host in failing}, {one: counts[one] for one in spares}, now)
        self._publish(followed, answer, passed)
        tags = self._local_node.tags
        is_used = not all(has_drain(tags, service) for service in self._services(followed))
        agreement.compare(others if is_used and not state.rotates else {}, followed.addresses, now)

    async def _try(self, followed: _Name, hosts: Sequence[str]) -> list[Service]:
        """Return the instances at these addresses whose trial passes."""
        passed = []

        async def try_one(instance: Service) -> None:
            if await self._passes(instance):
                passed.append(instance)

        with trio.move_on_after(TRIAL_S):
            async with open_tasks(self._engine.guard) as tasks:
                for table in self._tables(followed):
                    for host in hosts:
                        tasks.start(try_one, replace(table, address=host, host_name=followed.name))
        await trio.lowlevel.checkpoint_if_cancelled()
        return passed

    def _publish(self, followed: _Name, answer: Collection[str], passed: Sequence[Service]) -> None:
        """Put the addresses of a name into effect. Those of its `answer` are not left over from another name."""
        before = {name: (one.addresses, one.is_current) for name, one in self._names.items()}
        for other in self._names.values():
            if not other.state.answer:
                other.state.disown(answer)
                other.addresses = other.state.addresses
        if followed.addresses != followed.state.addresses:
            followed.addresses = followed.state.addresses
            source = f" member={followed.agreement.followed}" if followed.agreement.followed else ""
            log.info("resolved name=%s addresses=%s%s", followed.name, ",".join(followed.addresses), source)
        followed.is_current = followed.agreement.is_current(self._engine.clock())
        after = {name: (one.addresses, one.is_current) for name, one in self._names.items()}
        if before != after or self._without_room or self._lacks_name_tags:
            self._passed = passed
            try:
                self._apply()
            finally:
                self._passed = ()

    # Faults

    def _report(self) -> None:
        now = self._engine.clock()
        unresolved, disputed = [], []
        unresolved_s = disputed_s = 0.0
        for name, one in self._names.items():
            agreement = one.agreement
            if now >= agreement.unanswered_since + (OVERDUE_S if one.addresses else FIRST_FAULT_AFTER_S):
                error = one.error or SILENT_NAME_SERVICE
                unresolved.append(Unresolved(name, self._services(one), error, bool(one.addresses), agreement.followed))
                unresolved_s = max(unresolved_s, now - agreement.unanswered_since)
            elif agreement.dispute and now >= agreement.disputed_since + DISAGREEMENT_S:
                addresses = dict([agreement.dispute, (self._engine.node.name, frozenset(one.addresses))])
                disputed.append(Disputed(name, self._services(one), addresses))
                disputed_s = max(disputed_s, now - agreement.disputed_since)
        self._set_fault("unresolved", unresolved_fault(unresolved) if unresolved else None, unresolved_s)
        self._set_fault("disputed", disputed_fault(disputed) if disputed else None, disputed_s)
        self._set_fault("room", room_fault(self._without_room) if self._without_room else None, 0.0)

    def _set_fault(self, key: Hashable, fault: Fault | None, age_s: float) -> None:
        if fault:
            self._engine.faults.report((self, key), fault, age_s=age_s)
        else:
            self._engine.faults.clear((self, key))
