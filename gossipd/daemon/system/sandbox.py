"""Paths in the settings that `gossipd --check` can use, but the service cannot: systemd/gossipd.service hides them."""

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
NOT_EXECUTABLE = {"NoExecPaths": ("/var/lib/gossipd", "/run/gossipd")}


def sandbox_warnings(config: Config, files: Iterable[str]) -> Iterator[str]:
    """`files`: those with the settings."""
    seeds = [split_seed(seed) for seed in config.join.seeds]
    programs = [rest.split()[0] for kind, rest in seeds if kind == "exec"]
    paths = [
        *files,
        *(rest for kind, rest in seeds if kind == "file"),
        config.encryption.keyring_file,
        config.node.tags_file,
        config.snapshot.path,
        config.rpc.socket,
    ]
    for path in dict.fromkeys(filter(None, [*paths, *programs])):
        for option, directories in (HIDDEN | NOT_EXECUTABLE if path in programs else HIDDEN).items():
            if any(
                name.startswith(f"{directory}/") for name in (path, os.path.realpath(path)) for directory in directories
            ):
                yield f"{path}: the service cannot use this path, as gossipd.service has {option}="
                break
