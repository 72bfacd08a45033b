"""Expands a seed of the kind `srv:`, `file:` or `exec:` into the names and addresses that it stands for."""

from __future__ import annotations

import os
from random import Random

from gossipd.config.source import TEXT_BYTES_MAX, read_text
from gossipd.config.value_types import parse_seed_lines, split_seed
from gossipd.core.failures import PEER_TEXT_MAX
from gossipd.daemon.handlers.launch.environment import inheritable_variables
from gossipd.daemon.handlers.launch.process import ScriptProcess
from gossipd.daemon.system.threads import in_thread
from gossipd.errors import GossipdError

SOURCE_TIMEOUT_S = 10.0  # A DNS server or a command has this long to answer.
ENTRIES_MAX = 1024  # At most this many entries of a file, a command or DNS are resolved at a time.
STDERR = 2
CREDENTIALS = b"CREDENTIALS_DIRECTORY"


async def expand_seed(seed: str) -> list[str]:
    """Return the names and addresses that a seed currently stands for. Raises GossipdError if there are none.

    If there are more than ENTRIES_MAX, each call returns a new random sample, so every address is tried eventually.
    """
    kind, rest = split_seed(seed)
    try:
        if kind == "srv":
            entries = await in_thread(_service_records, rest)
        elif kind == "file":
            entries = [text for _, text in parse_seed_lines(await in_thread(read_text, rest, "replace"))]
        elif kind == "exec":
            entries = [text for _, text in parse_seed_lines(await _command_output(rest))]
        else:
            return [rest]
    except OSError as error:
        raise GossipdError(str(error)) from None
    if not entries:
        raise GossipdError("no addresses")
    return entries if len(entries) <= ENTRIES_MAX else Random().sample(entries, ENTRIES_MAX)


def _service_records(name: str) -> list[str]:
    """Return the targets of a name's SRV records as HOST:PORT. Raises GossipdError.

    This blocks, and the first call also spends 100 ms importing dnspython, so it runs in a thread.
    """
    from dns.exception import DNSException
    from dns.resolver import Resolver

    try:
        # A new resolver reads resolv.conf again. Search domains apply, as they do to `dns:` seeds.
        records = Resolver().resolve(name, "SRV", lifetime=SOURCE_TIMEOUT_S, search=True)
    except DNSException as error:
        raise GossipdError(str(error)[:PEER_TEXT_MAX]) from None
    entries = [(record.target.to_text(omit_final_dot=True), record.port) for record in records]
    if [target for target, _ in entries] == ["."]:  # In RFC 2782, this target means "not available".
        raise GossipdError("the name service says that there is no such service")
    return [f"{target}:{port}" for target, port in entries]


async def _command_output(command: str) -> str:
    """Run a command and return its standard output. Its standard error is the daemon's. Raises GossipdError."""
    environment = inheritable_variables(os.environb)
    if credentials := os.environb.get(CREDENTIALS):  # The command shares our sandbox and may need a token from it.
        environment[CREDENTIALS] = credentials
    try:
        child = ScriptProcess(command, environment, b"", errors=STDERR, kept_bytes=TEXT_BYTES_MAX)
    except ValueError as error:
        raise GossipdError(str(error)) from None
    result = await child.finish(SOURCE_TIMEOUT_S, lambda: None)
    if result.timed_out or result.status:
        raise GossipdError("the command timed out" if result.timed_out else f"the command failed, {result.describe()}")
    if result.left_out:
        raise GossipdError(f"the command printed more than {TEXT_BYTES_MAX >> 20} MiB")
    return result.output.decode("utf-8-sig", "replace")
