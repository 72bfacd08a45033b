"""What a query for a handler with `signers` claims, and the refusal of that claim. verifier.py decides between them."""

from __future__ import annotations

import shutil
from collections.abc import Mapping
from typing import NamedTuple

from gossipd.daemon.handlers.launch.user import HandlerError
from gossipd.model.commands.handlers import REFUSAL_PREFIX

TYPE_CHECKING = False
if TYPE_CHECKING:  # `gossipctl apply` sends this module to members, without the core
    from gossipd.config.handlers import Handler

SSH_KEYGEN = "ssh-keygen"
REVOKED_SUFFIX = ".revoked"  # The path of a signers file and this suffix give the path of its revocation list.
REFUSAL_LOG_INTERVAL_S = 10.0  # Any member can cause refusals, so those of one script are logged at most this often.


class Claim(NamedTuple):
    """The unchecked signature of a query, and the facts about this node that its statement must match.

    `handlers` are all of this node's handlers with `signers`. Without them, only a signature's first identity counts.
    """

    signature: bytes
    node: str
    cluster: str
    tags: Mapping[str, str]
    handlers: tuple[Handler, ...] = ()


class Refused(HandlerError):
    """A handler with `signers` does not run for a query. Any member can cause this, so it is not a fault."""

    def __init__(self, reason: str) -> None:
        super().__init__(REFUSAL_PREFIX + reason)
        self.reason = reason


class CannotVerify(Refused):
    """This machine is set up in a way that refuses valid signatures too."""


def find_ssh_keygen() -> str:
    """Return the path of ssh-keygen. Raises CannotVerify if it is not installed."""
    if path := shutil.which(SSH_KEYGEN):
        return path
    raise CannotVerify(f"{SSH_KEYGEN} is not installed; install the package openssh-client")


def missing_signature() -> Refused:
    """Return the refusal of a query that has no signature."""
    return Refused("this handler needs a signature; use gossipctl exec, or gossipctl query --sign")
