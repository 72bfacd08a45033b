"""Tells an instance at another address from the members that check it. Their failure says nothing about it."""

from __future__ import annotations

from gossipd.core.services.name_tags import host_name_of, server_label
from gossipd.core.swim.table import Member
from gossipd.model.health.advice import Advice, advise, command, shell_word
from gossipd.model.services.catalog import Catalog, Instance, is_elsewhere
from gossipd.model.services.tags import CONNECTION_FAILURES, ServiceState, is_failed_check


def is_outside(instance: Instance[Member]) -> bool:
    """Return True if an instance need not run on its member's machine."""
    return is_elsewhere(instance.host, instance.member.host)


def fails_outside(instance: Instance[Member]) -> bool:
    return is_outside(instance) and is_failed_check(instance.reason)


def reached_from(catalog: Catalog[Member], instance: Instance[Member]) -> list[str]:
    """Return the live members whose check of the same server passes, sorted."""
    return sorted(
        name
        for name, said in catalog.live(instance.service, ServiceState.UP).items()
        if any(one.place == instance.suffix and one.state is ServiceState.UP for one in said.listed)
    )


def server_advice(instance: Instance[Member], is_reached: bool) -> Advice:
    """Return the advice for an instance that `fails_outside`. It is the same on all members, and has no secret."""
    name = shell_word(instance.member.name)
    host = server_label(instance.host, host_name_of(instance.member.meta, instance.id))
    if instance.reason not in CONNECTION_FAILURES:
        what = f"compare the check on {name} with theirs" if is_reached else f"check the server at {host}"
        return advise(f"{what}; for the last result, on {name}, run:", command("sudo gossipctl status"))
    if is_reached:
        return advise(f"check the route and the firewalls between {name} and {host}")
    return advise(f"check the server at {host}, and that {name} may connect to it")
