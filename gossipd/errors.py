"""The exceptions that gossipd raises on purpose. Any other exception that is not caught is a bug."""

from __future__ import annotations


class GossipdError(Exception):
    """Base class of all of them."""


class WireError(GossipdError):
    """A peer sent bytes that cannot be used. `reason` is one of a small set of words, for counting."""

    def __init__(self, reason: str, detail: str = "") -> None:
        super().__init__(f"{reason}: {detail}" if detail else reason)
        self.reason = reason
        self.detail = detail


class CommandError(GossipdError):
    """A request that cannot be carried out. The text is Serf's, if Serf has one for this error.

    `detail` adds what only gossipd knows, for the log and for clients made for gossipd.
    """

    def __init__(self, text: str, detail: str = "") -> None:
        super().__init__(text)
        self.detail = detail

    @property
    def full(self) -> str:
        """For a person: text and detail."""
        return f"{self}: {self.detail}" if self.detail else str(self)


class ConfigError(GossipdError):
    """A setting that cannot be used: the text names file, key and what was expected."""


def how_to_get_access(right: str, group: str) -> str:
    """For the error of a user without this right on the RPC socket. `group`: one that has it and no more, "" for none."""
    if group:
        return f"run it as root, or add the user to the group {group} (usermod -aG {group} USER), then log in again"
    return (
        f'run it as root, or let root put {right} = ["USER"] below [rpc] in a file in /etc/gossipd, '
        "then type: gossipctl reload"
    )
