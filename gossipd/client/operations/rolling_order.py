"""Decides the order of the members in a rolling run, and divides them into batches.

1. With a wait, members on which a service is down go first, because a bad script can do least harm there. If the first
   batch has the last instances of a service, so do the members on which it is drained, because the script may put them
   back into use. Those that go first share no batch with the others.
2. In a paced run, the daemon's own node ends its group, in a batch by itself, because the run depends on it.
3. Otherwise, the names are in the order of code points, in which web10 precedes web2. Administrators rely on it, so it
   must not follow the order in which names are shown.

If the plan `keeps_order`, the order in which the members were named replaces the last two rules.
"""

from __future__ import annotations

from collections.abc import Container

from gossipd.client.operations.plan import Plan
from gossipd.client.operations.query_progress import Hold, Observer
from gossipd.client.operations.readiness import Readiness
from gossipd.client.operations.targets import Targets
from gossipd.model.services.tags import ServiceState


def choose_batches(
    own_name: str | None, targets: Targets, plan: Plan, readiness: Readiness | None, observer: Observer
) -> list[list[str]]:
    """Return the batches of the live targets, and report what is unusual about them. Raises ClientError."""
    alive = set(targets.alive)
    names = [name for name in targets.nodes if name in alive] if plan.keeps_order and targets.nodes else sorted(alive)
    down, ignored = _services_not_up(readiness) if readiness else ({}, {})
    first = {name for members in down.values() for name in members}
    last = None if plan.keeps_order else own_name
    batches = divide(plan, names, first, last)
    if readiness and (drained := readiness.drained_peers(batches[0])):
        batches = divide(plan, names, first | drained, last)
    holds = [hold for hold in readiness.holds(batches) if hold.service not in down] if readiness else []
    for hold in holds:
        ignored.pop(hold.service, None)
    holds += _holds_of_services_down(down, batches)
    if down:
        observer.on_down_first(down)
    if ignored:
        observer.on_services_ignored(ignored)
    if own_name is not None and own_name in alive:
        observer.on_own_node(own_name, is_last=own_name in batches[-1])
    if holds:
        observer.on_holds(sorted(holds), plan.wait_s or 0.0)
    return batches


def _services_not_up(readiness: Readiness) -> tuple[dict[str, list[str]], dict[str, list[str]]]:
    """Return, by service, the members on which it is down while another has it up, and others where it is not up."""
    readiness.record_start()
    down: dict[str, list[str]] = {}
    ignored: dict[str, list[str]] = {}
    for name, service in readiness.services_not_up():
        counts = service.state is ServiceState.DOWN and service.service in readiness.at_stake
        for one in service.instances_in(ServiceState.DOWN) if service.state is ServiceState.UP else [service]:
            (down if counts else ignored).setdefault(one.id, []).append(name)
    return down, ignored


def _holds_of_services_down(down: dict[str, list[str]], batches: list[list[str]]) -> list[Hold]:
    """Return a hold for each batch and each service that is `down` on members of it."""
    holds = []
    for service, members in down.items():
        affected = set(members)
        for number, batch in enumerate(batches, 1):
            if in_batch := [name for name in batch if name in affected]:
                holds.append(Hold(number, service, in_batch, {}))
    return holds


def divide(plan: Plan, names: list[str], first: Container[str], last: str | None) -> list[list[str]]:
    """Divide the names into batches. They keep their order, apart from those that go `first` or `last`."""
    size = plan.size_for(len(names))
    batches = []
    for group in ([name for name in names if name in first], [name for name in names if name not in first]):
        others = [name for name in group if name != last]
        batches += [others[start : start + size] for start in range(0, len(others), size)]
        batches += [[name] for name in group if name == last]
    return batches
