"""The part of `gossipctl render` that is specific to --service: which instances go into the file, and a safeguard.

A name that no member announces may be a typing error, or a service that is not deployed yet or not any longer. The
first must not empty a file that is in use, and the others must work. So such a name is rejected only if the file has
servers that did not come from this service. To tell, `.FILE.service-name` names the service while FILE lists
instances of it. For a file without that record, the members that would disappear from its text count.
"""

from __future__ import annotations

from collections.abc import Collection

from gossipd.client.blocking import Member, ServiceInstance
from gossipd.client.services import list_instances, services_in
from gossipd.ctl.service_names import suggest_service
from gossipd.ctl.text.names import names_in_sentence
from gossipd.model.services.catalog import instances_of, undrained
from gossipd.render.managed_file import hidden_sibling, read_if_exists, replace_state_file

SERVICE_SUFFIX = "service-name"


def providers_of(service: str, members: list[Member]) -> list[Member]:
    """Return the members that announce `service`, whatever their status."""
    return [member for member in members if service in services_in(member.tags)]


def undrained_providers(service: str, providers: list[Member]) -> list[Member]:
    """Return those of the `providers` that count for the panic threshold."""
    return undrained((member, services_in(member.tags)[service]) for member in providers)


def used_instances(service: str, providers: list[Member], serving: list[Member]) -> dict[str, ServiceInstance]:
    """Return the instances that are used, by member. `serving` has the `providers` that the panic threshold keeps."""
    instances = instances_of([(member, services_in(member.tags)[service]) for member in providers], serving)
    return {instance.member.name: ServiceInstance(instance) for instance in instances if instance.used}


def all_instances(service: str, everyone: list[Member]) -> dict[str, ServiceInstance]:
    """Return all instances in the cluster, by member."""
    return {instance.member: instance for instance in list_instances(everyone, [service])}


def describe_unknown(service: str, everyone: list[Member]) -> str:
    """Return the message for a service that no member announces."""
    known = {name for member in everyone for name in services_in(member.tags)}
    return f"no member has the service {service!r}{suggest_service([service], known)}"


def endangered_servers(service: str, path: str, disappearing: Collection[str]) -> str:
    """Return the servers that the file would lose to an unknown `service`, as words for a message, or "" if none.

    `disappearing` names the members that appear in the file's present text, but not in its new one.
    """
    recorded = (read_if_exists(_record_path(path)) or b"").decode(errors="replace").strip()
    if recorded == service or not read_if_exists(path):
        return ""
    return f"the instances of {recorded!r}" if recorded else names_in_sentence(disappearing)


def record_service(path: str, service: str) -> None:
    """Record that the file at `path` lists instances of `service`, or of none if that is "". Raises OSError."""
    replace_state_file(_record_path(path), f"{service}\n".encode() if service else None)


def _record_path(path: str) -> str:
    return hidden_sibling(path, SERVICE_SUFFIX)
