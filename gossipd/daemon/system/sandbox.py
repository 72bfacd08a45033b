"""Finds configured paths that work for `gossipd --check`, but that the sandbox in systemd/gossipd.service blocks."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator

from gossipd.config.schema import Config
from gossipd.config.value_types import split_seed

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
        *programs,
    ]
    for path in dict.fromkeys(filter(None, paths)):
        restrictions = (HIDDEN | NOT_EXECUTABLE) if path in programs else HIDDEN
        for option, directories in restrictions.items():
            if _is_inside(path, directories):
                yield f"{path}: the service cannot use this path, because gossipd.service sets {option}="
                break


def _is_inside(path: str, directories: Iterable[str]) -> bool:
    """Return True if `path` is below one of `directories`, either as written or after resolving symbolic links."""
    prefixes = tuple(f"{directory}/" for directory in directories)
    return path.startswith(prefixes) or os.path.realpath(path).startswith(prefixes)
