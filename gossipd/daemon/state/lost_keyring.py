"""The error of a node that cannot start because its keyring is missing or damaged."""

from __future__ import annotations

import os
from shlex import quote

from gossipd.errors import ConfigError


def lost_keyring_error(path: str, cause: str) -> ConfigError:
    """Return an error that states `cause`, and how to get a keyring at `path` again.

    A node that waits for an invitation gets a key of its own. Without one, it would contact its peers in plaintext.
    """
    install = f"install -o {os.geteuid()} -g {os.getegid()} -m 600 /dev/stdin {quote(path)}"
    return ConfigError(
        f"{cause}\n"
        "to join again, copy the keyring of any member, and start gossipd:\n"
        f"  ssh root@MEMBER cat {quote(path)} | {install}\n"
        "or give this node a temporary key, and then use gossipctl invite on a member and gossipctl accept here:\n"
        f"""  printf '["%s"]' "$(gossipctl keygen)" | {install}\n"""
        "only if this node is meant to run without encryption:\n"
        f"  echo '[]' | {install}"
    )
