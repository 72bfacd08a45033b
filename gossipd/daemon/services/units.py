"""Reads the state of a service's systemd unit from the files that gossipd-drain@UNIT.service maintains.

Files need neither D-Bus nor a change to the daemon's sandbox. systemd/gossipd-drain@.service is the other half.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator
from shlex import quote

from gossipd.config.services import Service

MARKERS = "/run/gossipd-units"
"""This directory has a directory for each unit whose gossipd-drain@ instance runs."""
INVOCATIONS = "/run/systemd/units"
"""systemd keeps a link in this directory for each unit that runs."""
UNIT_DIRECTORIES = ("/etc/systemd/system", "/run/systemd/system", "/usr/lib/systemd/system", "/lib/systemd/system")
"""An enabled instance has a link below one of these directories."""


def is_active(unit: str) -> bool:
    """Return True if the unit has started, and systemd is not about to stop it."""
    return os.access(f"{MARKERS}/{unit}/active", os.F_OK)


def is_stopping_as_planned(unit: str) -> bool:
    """Return True if the unit still runs while its clients move away, which shows that it has not crashed."""
    return os.access(f"{MARKERS}/{unit}/planned", os.F_OK)


def is_drain_enabled(unit: str) -> bool:
    """Return True if systemd starts the unit's gossipd-drain@ instance together with it."""
    link = f"{unit}.service.wants/gossipd-drain@{unit}.service"
    return any(os.path.lexists(f"{directory}/{link}") for directory in UNIT_DIRECTORIES)


def runs_without_drain(unit: str) -> bool:
    """Return True if the unit runs and its gossipd-drain@ instance does not, as after `enable` without `--now`."""
    return os.path.lexists(f"{INVOCATIONS}/invocation:{unit}.service") and not os.path.isdir(f"{MARKERS}/{unit}")


def enable_command(unit: str) -> str:
    """Return the shell command that enables and starts the unit's gossipd-drain@ instance."""
    return f"systemctl enable --now {quote(f'gossipd-drain@{unit}')}"


def unit_warnings(services: Iterable[Service]) -> Iterator[str]:
    """Yield a warning for each service that is or will be down because its gossipd-drain@ instance is missing."""
    for service in services:
        if service.unit and (not is_drain_enabled(service.unit) or runs_without_drain(service.unit)):
            yield (
                f"service {service.name} counts as down unless gossipd-drain@{service.unit} runs; "
                f"run: {enable_command(service.unit)}"
            )
