"""The part of `gossipctl render` that is specific to --service: which instances go into the file."""

from __future__ import annotations

from gossipd.client.blocking import Member, ServiceInstance
from gossipd.client.services import list_instances, services_in
from gossipd.ctl.service_names import suggest_service
from gossipd.model.services.catalog import instances_of, undrained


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
