"""gossipctl keys, keygen."""

from __future__ import annotations

import os
import sys
from binascii import b2a_base64

from gossipd.client.blocking import Client, ClientError, KeyResult
from gossipd.config.fingerprint import DIGITS, fingerprint_of_text
from gossipd.ctl.arguments import Arguments, UsageError
from gossipd.ctl.connection import connect
from gossipd.ctl.output import Exit, printable, show, table, warn
from gossipd.ctl.payload import payload_argument
from gossipd.ctl.progress import Progress
from gossipd.errors import ConfigError

KEY_BYTES = 32


def run(arguments: Arguments) -> int:
    if arguments.name == "keygen":
        sys.stdout.write(_new_key(int(arguments.text("bytes") or KEY_BYTES)) + "\n")
        return Exit.OK
    action, listing = arguments.words[0], arguments.words == ["list"]
    if action == "rotate":
        return _rotate(arguments)
    key = "" if listing else _key(arguments)
    if not listing and not (key and action in ("install", "use", "remove")) or arguments.flag("force"):
        raise UsageError("keys needs rotate, list, install KEY, use KEY or remove KEY; only rotate takes --force")
    with connect(arguments) as client, Progress(lambda: "waiting for all members"):
        if len(key) == DIGITS:  # no key in base64 is so short
            key = _with_fingerprint(client, key)
        change = {"install": client.install_key, "use": client.use_key, "remove": client.remove_key}
        result = client.list_keys() if action == "list" else change[action](key)
    show(arguments, _json(result, action), _listing(result) if action == "list" else _by_node(result))
    if not result.error:
        return Exit.OK
    if action == "list" or result.done is None:
        for node in sorted(result.messages):
            warn(f"{printable(node)}: {result.messages[node]}")
    warn(result.error)
    return Exit.PARTLY if result.responses > result.errors else Exit.ERROR


def _rotate(arguments: Arguments) -> int:
    from gossipd.ctl.commands.rotate import rotate

    if arguments.words not in (["rotate"], ["rotate", "-"]):
        raise UsageError("keys rotate reads a KEY only from standard input: other users see the command line")
    key = _checked(_key(arguments)) if len(arguments.words) > 1 else _new_key(KEY_BYTES)
    with connect(arguments) as client:
        return rotate(client, key, arguments)


def _key(arguments: Arguments) -> str:
    """A key or fingerprint. A key in several parts is checked, as these could be several keys."""
    from gossipd.config.source import decoded

    try:
        text = decoded(payload_argument(arguments) or b"", "standard input").strip()
    except ConfigError as error:
        raise UsageError(str(error)) from None
    return _checked(text) if len(text.split()) > 1 else text


def _checked(text: str) -> str:
    """The key as members list it."""
    from gossipd.config.value_types import Key

    try:
        key = Key().read("".join(text.split()))
    except ValueError:
        key = b""
    if not key:
        parts = f", not {len(text.split())} parts" if len(text.split()) > 1 else ""
        raise UsageError(f"expected a key of 16, 24 or 32 bytes in base64{parts}")
    return b2a_base64(key, newline=False).decode()


def _with_fingerprint(client: Client, fingerprint: str) -> str:
    found = [key for key in client.list_keys().keys if fingerprint_of_text(key) == fingerprint.lower()]
    if not found:
        raise ClientError(f"no member has a key {fingerprint}")
    return found[0]


def _listing(result: KeyResult) -> str:
    """Sorted by the number of members that encrypt with the key, then of those that have it."""
    primaries = result.primaries
    keys = sorted(result.keys, key=lambda key: (-(primaries or {}).get(key, 0), -result.keys[key], key))
    columns = [result.keys] if primaries is None else [result.keys, primaries]
    return table(
        ["KEY", "MEMBERS", "IN USE"][: 1 + len(columns)],
        [[fingerprint_of_text(key), *(f"{counts.get(key, 0)}/{result.nodes}" for counts in columns)] for key in keys],
    )


def _by_node(result: KeyResult) -> str:
    if result.done is None or result.silent is None:
        return f"done on {result.responses - result.errors} of {result.nodes} members\n"
    outcomes = dict.fromkeys(result.done, "done") | result.messages | dict.fromkeys(result.silent, "no reply")
    return table(["NODE", "RESULT"], [[printable(name), printable(outcomes[name])] for name in sorted(outcomes)])


def _json(result: KeyResult, action: str) -> dict[str, object]:
    """As documented in docs/json.md; keys are only ever added."""
    record: dict[str, object] = {
        "error": result.error,
        "nodes": result.nodes,
        "responses": result.responses,
        "errors": result.errors,
        "messages": dict(sorted(result.messages.items())),
        "done": None if result.done is None else sorted(result.done),
        "silent": None if result.silent is None else sorted(result.silent),
    }
    if action == "list":
        primaries = result.primaries
        record["keys"] = [
            {
                "fingerprint": fingerprint_of_text(key),
                "key": fingerprint_of_text(key),
                "nodes": result.keys[key],
                "in_use": None if primaries is None else primaries.get(key, 0),
            }
            for key in sorted(result.keys)
        ]
    return record


def _new_key(size: int) -> str:
    return b2a_base64(os.urandom(size), newline=False).decode()
