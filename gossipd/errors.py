"""The exceptions that gossipd raises on purpose. Any other uncaught exception is a bug."""

from __future__ import annotations


class GossipdError(Exception):
    """The base class of all exceptions that gossipd raises on purpose."""


class WireError(GossipdError):
    """A peer sent bytes that cannot be used.

    `reason` is one of a small set of phrases (see `core/wire/reasons.py`), and serves as the name of a counter.
    `detail` describes the individual case.
    """

    def __init__(self, reason: str, detail: str = "") -> None:
        super().__init__(f"{reason}: {detail}" if detail else reason)
        self.reason = reason
        self.detail = detail


class CommandError(GossipdError):
    """A request cannot be carried out.

    The text is Serf's if Serf has one for this error. `detail` adds what only gossipd knows. It is shown in the log and
    to clients that were written for gossipd.
    """

    def __init__(self, text: str, detail: str = "") -> None:
        super().__init__(text)
        self.detail = detail

    @property
    def full(self) -> str:
        """The text followed by the detail, for display to a person."""
        return f"{self}: {self.detail}" if self.detail else str(self)


class ConfigError(GossipdError):
    """A setting cannot be used. The text names the file, the key and what was expected."""


def how_to_get_access(right: str, group: str) -> str:
    """Return advice for a user who lacks the permission `right` ("read", "event" or "admin") on the RPC socket.

    The advice continues a sentence about that user, such as "user deploy may not list members: ". `group` is a Unix
    group that grants this permission and no higher one, or "" if there is none.
    """
    if group:
        return f"add the user to the group {group} (usermod -aG {group} USER) and log in again, or run this as root"
    return f'add it to "{right}" under [rpc] in a file in /etc/gossipd and run "gossipctl reload", or run this as root'
