"""The reasons why a query cannot be signed."""

from __future__ import annotations

from gossipd.errors import GossipdError


class SigningError(GossipdError):
    """A query cannot be signed."""


class KeygenMissing(SigningError):
    """ssh-keygen is not in the search path."""

    def __init__(self) -> None:
        super().__init__("ssh-keygen is not installed")


class NoKey(SigningError):
    """No key file was named, and neither the agent nor `directory` has a key."""

    def __init__(self, directory: str, agent_error: str) -> None:
        super().__init__(f"{agent_error}, and {directory} has no key file id_*")


class UnusableKey(SigningError):
    """The named key file cannot be used. The text begins with its path."""


class KeyNotInAgent(UnusableKey):
    """The named file is a public key, whose private key is neither in the agent nor beside it."""

    def __init__(self, path: str, agent_error: str) -> None:
        super().__init__(f"{path} is a public key, and {agent_error or 'the ssh-agent does not have it'}")


class KeygenFailed(SigningError):
    """ssh-keygen has made no signature.

    `key_file` is "" if the key is in the agent. `needs_terminal` is True if there was none for the key's passphrase.
    """

    def __init__(self, key_name: str, complaint: str, *, key_file: str, needs_terminal: bool) -> None:
        super().__init__(f"ssh-keygen failed with {key_name}: {complaint}")
        self.key_file = key_file
        self.needs_terminal = needs_terminal


class SignedQueryTooLarge(SigningError):
    """The payload fits a query, but not together with its signature."""

    def __init__(self, payload_bytes: int, signature_bytes: int, bytes_max: int) -> None:
        super().__init__(
            f"the payload ({payload_bytes} bytes) and its signature ({signature_bytes} bytes) together "
            f"exceed the limit of {bytes_max} bytes"
        )
