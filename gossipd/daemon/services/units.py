"""Reads the state of a service's systemd unit from the files that gossipd-drain@UNIT.service maintains.

Files need neither D-Bus nor a change to the daemon's sandbox. systemd/gossipd-drain@.service is the other half.
"""

from __future__ import annotations

import os
import re
import time
from collections.abc import Iterable, Iterator
from glob import escape, glob
from math import inf
from shlex import quote

from gossipd.config.services import Service
from gossipd.daemon.state.files import read_small_file

MARKERS = "/run/gossipd-units"
"""This directory has a directory for each unit whose gossipd-drain@ instance runs."""
INVOCATIONS = "/run/systemd/units"
"""systemd keeps a link in this directory for each unit that runs."""
UNIT_DIRECTORIES = tuple(f"{base}/systemd/system" for base in ("/etc", "/run", "/usr/local/lib", "/usr/lib", "/lib"))
"""An enabled instance has a link below one of these directories."""
DRAIN_START_S = 90.0
"""An instance may start this long after its unit has begun to. This is systemd's default time limit for a start."""


def is_active(unit: str) -> bool:
    """Return True if the unit has started, and systemd is not about to stop it."""
    return os.access(f"{MARKERS}/{unit}/active", os.F_OK)


def is_stopping_as_planned(unit: str) -> bool:
    """Return True if the unit still runs while its clients move away, which shows that it has not crashed."""
    return os.access(f"{MARKERS}/{unit}/planned", os.F_OK)


def is_drain_enabled(unit: str) -> bool:
    """Return True if systemd starts the unit's gossipd-drain@ instance together with it."""
    return any(map(os.path.lexists, _drain_links(unit)))


def _drain_links(unit: str) -> list[str]:
    return [f"{directory}/{unit}.service.wants/gossipd-drain@{unit}.service" for directory in UNIT_DIRECTORIES]


def runs_without_drain(unit: str) -> bool:
    """Return True if the unit runs and its gossipd-drain@ instance does not, as after `enable` without `--now`."""
    return os.path.lexists(f"{INVOCATIONS}/invocation:{unit}.service") and not os.path.isdir(f"{MARKERS}/{unit}")


def lacks_drain(unit: str) -> bool:
    """Return True if the unit's gossipd-drain@ instance needs `enable_command`, and is not merely yet to start."""
    return not is_drain_enabled(unit) or (runs_without_drain(unit) and not _is_drain_queued(unit))


def _is_drain_queued(unit: str) -> bool:
    """Return True if the unit began to start recently, and its instance has been neither enabled nor stopped since.

    systemd has then queued the instance, which waits until both the unit and gossipd have started.
    """
    started_at = _modified_at(f"{INVOCATIONS}/invocation:{unit}.service")
    held = f"{MARKERS}/{unit}.service.held"  # gossipd-resume creates this if the instance is stopped on its own.
    changed_at = max(map(_modified_at, [held, *_drain_links(unit)]))
    return changed_at < started_at and abs(time.time() - started_at) < DRAIN_START_S


def _modified_at(path: str) -> float:
    """Return the wall time at which a file or link was last modified, or -inf if that is unknown."""
    try:
        return os.lstat(path).st_mtime
    except OSError:
        return -inf


def enable_command(unit: str) -> str:
    """Return the shell command that enables and starts the unit's gossipd-drain@ instance."""
    return f"systemctl enable --now {quote(f'gossipd-drain@{unit}')}"


def direct_dependency_advice(unit: str) -> str:
    """Return what to do before `enable_command` if the unit names its drain in `Wants=`, or else an empty string.

    gossipd-drain-generator explains the harm. It cannot correct this, because no drop-in can remove a dependency.
    """
    own = {f"gossipd-drain@{name}.service" for name in (unit, "%N", "%p", "%p@%i")} | {"gossipd-drain@%n"}
    for path in _unit_files(unit):
        if not own.isdisjoint(_wanted_units(path)):
            return f"remove gossipd-drain@ from Wants= in {path}, where it can defeat RestartSec=, and run:"
    return ""


def _unit_files(unit: str) -> list[str]:
    """Return the file and the drop-ins of the unit or its template, without those that others override."""
    names = dict.fromkeys([unit, re.sub("@.*", "@", unit)])
    bases = [f"{directory}/{name}.service" for name in names for directory in UNIT_DIRECTORIES]
    drop_ins = {os.path.basename(path): path for base in reversed(bases) for path in glob(f"{escape(base)}.d/*.conf")}
    return [*filter(os.path.exists, bases)][:1] + [*drop_ins.values()]


def _wanted_units(path: str) -> list[str]:
    """Return the names in the `Wants=` lines of a unit file, or none if it cannot be read."""
    try:
        text = os.fsdecode(read_small_file(path) or b"")
    except OSError:
        return []
    text = re.sub(r"(?m)^[ \t]*[#;].*\n?", "", text).replace("\\\n", " ")
    return " ".join(re.findall(r"(?m)^[ \t]*Wants[ \t]*=(.*)", text)).split()


def unit_warnings(services: Iterable[Service]) -> Iterator[str]:
    """Yield a warning for each service whose gossipd-drain@ instance is missing, or is started in a harmful way."""
    for service in services:
        if service.unit and (advice := direct_dependency_advice(service.unit)):
            yield f"service {service.name}: {advice} {enable_command(service.unit)}"
        elif service.unit and lacks_drain(service.unit):
            yield (
                f"service {service.name} counts as down unless gossipd-drain@{service.unit} runs; "
                f"run: {enable_command(service.unit)}"
            )
