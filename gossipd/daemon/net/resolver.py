"""Resolves the host names that are given to a join, to `accept` and as seeds."""

from __future__ import annotations

import socket
from dataclasses import dataclass

import trio

from gossipd.config.value_types import validate_host
from gossipd.core.addresses import Address, parse_address
from gossipd.core.failures import PEER_TEXT_MAX
from gossipd.core.guard import Guard
from gossipd.daemon.net.sockets import from_sockaddr
from gossipd.daemon.tasks import open_tasks

LOOKUP_TIMEOUT_S = 10.0  # This limit applies to all names of one join together.
ADDRESSES_OF_NAME_MAX = 32  # A name may have several A and AAAA records. Each of them is joined separately.
SILENT_NAME_SERVICE = "the name service does not respond"


@dataclass(frozen=True, slots=True)
class LookupFailure:
    """The reason why a name or address could not be resolved."""

    text: str  # The name as the user wrote it.
    error: str
    host: str = ""  # The host that was looked up, or "" if the text was rejected before that.
    timed_out: bool = False

    @property
    def serf_text(self) -> str:
        """The sentence that Serf's agent sends to its clients for this failure."""
        lookup = f"lookup {self.host}: " if self.host else ""
        return f"Failed to resolve {self.text}: {lookup}{self.error}"

    @property
    def description(self) -> str:
        """A short explanation for people, which does not repeat the name."""
        return SILENT_NAME_SERVICE if self.timed_out else self.error[:PEER_TEXT_MAX]


Resolved = list[Address] | LookupFailure


async def resolve_all(texts: list[str], default_port: int, guard: Guard) -> list[Resolved]:
    """Resolve all `texts` concurrently, within LOOKUP_TIMEOUT_S. The results have the order of `texts`."""
    results: list[Resolved] = [LookupFailure(text, "i/o timeout", host=text, timed_out=True) for text in texts]

    async def resolve_one(index: int, text: str) -> None:
        try:
            results[index] = await resolve(text, default_port)
        except Exception:
            results[index] = LookupFailure(text, "internal error")
            raise

    with trio.move_on_after(LOOKUP_TIMEOUT_S):
        async with open_tasks(guard) as tasks:
            for index, text in enumerate(texts):
                tasks.start(resolve_one, index, text)
    return results


async def resolve(text: str, default_port: int) -> Resolved:
    """Return the addresses of `[node/]host[:port]`, or the reason why there are none.

    The node name is ignored, because memberlist uses it only to verify TLS certificates.
    """
    node_name, slash, address = text.partition("/")
    if not slash:
        address = text
    elif not node_name:
        return LookupFailure(text, "empty node name provided")
    try:
        host, port = parse_address(address, default_port)
    except ValueError as error:
        return LookupFailure(text, str(error))
    try:
        validate_host(host)  # getaddrinfo would read 010.0.0.1 as octal.
        answers = await trio.socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    except OSError as error:
        return LookupFailure(text, describe_lookup_error(error), host)
    except ValueError:  # The text is not a valid host name.
        return LookupFailure(text, "no such host", host)
    except RuntimeError as error:  # The process cannot start another thread.
        return LookupFailure(text, str(error), host)
    return list(dict.fromkeys(from_sockaddr(name) for _, _, _, _, name in answers[:ADDRESSES_OF_NAME_MAX]))


def describe_lookup_error(error: OSError) -> str:
    is_unknown = error.errno in (None, socket.EAI_NONAME, socket.EAI_NODATA)
    return "no such host" if is_unknown else str(error.strerror)
