"""Finds configured paths and ports that are valid, but that the sandbox in systemd/gossipd.service blocks."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterable, Iterator
from contextlib import suppress

from gossipd.config.schema import Config
from gossipd.config.value_types import split_seed
from gossipd.core.addresses import parse_address

PRIVILEGED_PORTS = 1024
"""By default, only a process with CAP_NET_BIND_SERVICE can bind the ports below this one."""
UNPRIVILEGED_PORT_START = "/proc/sys/net/ipv4/ip_unprivileged_port_start"
SYSTEMCTL_TIMEOUT_S = 2.0
HIDDEN = {
    "ProtectHome": ("/home", "/root", "/run/user"),
    "PrivateTmp": ("/tmp", "/var/tmp"),
    "InaccessiblePaths": ("/dev/shm", "/dev/mqueue", "/run/lock"),
}
"""The directories that the service cannot see, by the unit option that hides them."""
NOT_EXECUTABLE = {"NoExecPaths": ("/var/lib/gossipd", "/run/gossipd")}
"""The directories that the service can see but cannot run programs from, by unit option."""


def sandbox_warnings(config: Config, files: Iterable[str]) -> Iterator[str]:
    """Yield a warning for each path in `config`, and each of the settings `files`, that the service cannot use."""
    seeds = [split_seed(seed) for seed in config.join.seeds]
    programs = [argument.split()[0] for kind, argument in seeds if kind == "exec"]
    paths = [
        *files,
        *(argument for kind, argument in seeds if kind == "file"),
        config.encryption.keyring_file,
        config.node.tags_file,
        config.snapshot.path,
        config.rpc.socket,
        config.sources.directory,
        *(service.ca_file for service in config.services),
        *programs,
    ]
    for path in dict.fromkeys(filter(None, paths)):
        restrictions = (HIDDEN | NOT_EXECUTABLE) if path in programs else HIDDEN
        for option, directories in restrictions.items():
            if _is_inside(path, directories):
                yield f"{path}: the service cannot use this path, because gossipd.service sets {option}="
                break


def port_warnings(config: Config, lowest: int) -> Iterator[str]:
    """Yield a warning for each port to listen on that is below the `lowest` one that the service can bind."""
    for section, key in (("network", "bind"), ("dns", "bind"), ("api", "bind"), ("rpc", "tcp")):
        address = config.value(section, key)
        if address and 0 < (port := parse_address(address, 0)[1]) < lowest:
            yield (
                f"{config.where(section, key)}: the packaged gossipd.service cannot bind port {port}; use a port from "
                f"{lowest} on, or add CAP_NET_BIND_SERVICE to its AmbientCapabilities= and CapabilityBoundingSet="
            )


def lowest_port() -> int:
    """Return the lowest port that the service can bind on this machine."""
    with suppress(OSError, subprocess.TimeoutExpired):
        command = ["systemctl", "show", "--property=AmbientCapabilities,CapabilityBoundingSet", "gossipd.service"]
        shown = subprocess.run(command, capture_output=True, timeout=SYSTEMCTL_TIMEOUT_S, check=False).stdout
        if shown.count(b"cap_net_bind_service") == 2:
            return 0
    with suppress(OSError), open(UNPRIVILEGED_PORT_START) as file:
        return int(file.read())
    return PRIVILEGED_PORTS


def _is_inside(path: str, directories: Iterable[str]) -> bool:
    """Return True if `path` is below one of `directories`, either as written or after resolving symbolic links."""
    prefixes = tuple(f"{directory}/" for directory in directories)
    return path.startswith(prefixes) or os.path.realpath(path).startswith(prefixes)
