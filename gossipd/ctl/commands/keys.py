"""`gossipctl keys` and `gossipctl keygen`: manage the cluster's encryption keys. Rotation is in `rotate.py`."""

from __future__ import annotations

import os
import sys
from binascii import b2a_base64

from gossipd.client.blocking import Client, ClientError, KeyResult
from gossipd.config.fingerprint import FINGERPRINT_DIGITS, fingerprint_of_text
from gossipd.ctl.cli.arguments import Arguments, UsageError
from gossipd.ctl.connection import connect
from gossipd.ctl.text.names import name_lines, names_by_reason
from gossipd.ctl.text.output import INDENT, Exit, show, warn, wrap_prose
from gossipd.ctl.text.payload import read_payload
from gossipd.ctl.text.progress import Progress
from gossipd.ctl.text.tables import KEEP, WHOLE, is_taller_than_screen, table, table_width
from gossipd.ctl.text.terminal import terminal_size
from gossipd.errors import ConfigError
from gossipd.text import pluralize, printable

KEY_BYTES = 32  # the default length of a new key, which selects AES-256
RANGE_LINES_MAX = 10  # on a terminal, the lines that the members with one result may take


def run(arguments: Arguments) -> int:
    """Run `keygen` or one of the `keys` subcommands, and return the exit status."""
    if arguments.name == "keygen":
        sys.stdout.write(_generate_key(int(arguments.text("bytes") or KEY_BYTES)) + "\n")
        return Exit.OK
    action = arguments.words[0]
    if action == "rotate":
        return _rotate(arguments)
    is_listing = arguments.words == ["list"]
    key = "" if is_listing else _read_key(arguments)
    is_change = bool(key) and action in ("install", "use", "remove")
    if not (is_listing or is_change) or arguments.flag("force"):
        raise UsageError("keys needs rotate, list, install KEY, use KEY or remove KEY; only rotate takes --force")
    with connect(arguments) as client, Progress(lambda: "waiting for all members"):
        if len(key) == FINGERPRINT_DIGITS:  # no key in base64 is so short
            key = _find_key(client, key)
        change = {"install": client.install_key, "use": client.use_key, "remove": client.remove_key}
        result = client.list_keys() if action == "list" else change[action](key)
    show(
        arguments,
        _result_json(result, action),
        _keys_table(result, arguments) if action == "list" else _format_change_result(result),
    )
    if not result.error:
        return Exit.OK
    if action == "list" or result.done is None:
        for names, _, message in names_by_reason(dict(sorted(result.messages.items()))):
            warn(f"{names}: {message}")
    warn(result.error)
    return Exit.PARTIAL if result.responses > result.errors else Exit.ERROR


def _names_by_text(texts: dict[str, str]) -> dict[str, list[str]]:
    """Return the members that have each text, with the most common text first."""
    names: dict[str, list[str]] = {}
    for name in sorted(texts):
        names.setdefault(texts[name], []).append(name)
    return dict(sorted(names.items(), key=lambda item: -len(item[1])))


def _rotate(arguments: Arguments) -> int:
    """Rotate to the key on standard input, or to a new random one, and return the exit status."""
    from gossipd.ctl.commands.rotate import rotate

    if arguments.words not in (["rotate"], ["rotate", "-"]):
        raise UsageError(
            "keys rotate reads a KEY only from standard input, because other users can see the command line"
        )
    key = _canonical_key(_read_key(arguments)) if len(arguments.words) > 1 else _generate_key(KEY_BYTES)
    with connect(arguments) as client:
        return rotate(client, key, arguments)


def _read_key(arguments: Arguments) -> str:
    """Return the key or fingerprint from the KEY argument or standard input. Raises UsageError.

    Text that contains whitespace is validated here, because it could be several keys instead of one wrapped key.
    """
    from gossipd.config.source import decode_text

    try:
        text = decode_text(read_payload(arguments) or b"", "standard input").strip()
    except ConfigError as error:
        raise UsageError(str(error)) from None
    return _canonical_key(text) if len(text.split()) > 1 else text


def _canonical_key(text: str) -> str:
    """Return the key in canonical base64, as members list it, ignoring whitespace. Raises UsageError if invalid."""
    from gossipd.config.value_types import Key

    try:
        key = Key().read("".join(text.split()))
    except ValueError:
        key = b""
    if not key:
        parts = f", not {len(text.split())} parts" if len(text.split()) > 1 else ""
        raise UsageError(f"expected a key of 16, 24 or 32 bytes in base64{parts}")
    return b2a_base64(key, newline=False).decode()


def _find_key(client: Client, fingerprint: str) -> str:
    """Return the key in the cluster that has this fingerprint. Raises ClientError if there is none."""
    matches = [key for key in client.list_keys().keys if fingerprint_of_text(key) == fingerprint.lower()]
    if not matches:
        raise ClientError(f"no member has a key with the fingerprint {fingerprint}")
    return matches[0]


def _keys_table(result: KeyResult, arguments: Arguments) -> str:
    """Format the table of keys, sorted by how many members encrypt with each key, then by how many have it."""
    primaries = result.primaries
    keys = sorted(result.keys, key=lambda key: (-(primaries or {}).get(key, 0), -result.keys[key], key))
    columns = [result.keys] if primaries is None else [result.keys, primaries]
    return table(
        ["KEY", "MEMBERS", "IN USE"][: 1 + len(columns)],
        [[fingerprint_of_text(key), *(f"{counts.get(key, 0)}/{result.nodes}" for counts in columns)] for key in keys],
        roles=[KEEP, WHOLE, WHOLE][: 1 + len(columns)],
        arguments=arguments,
    )


def _format_change_result(result: KeyResult) -> str:
    """Format each member's result of a key change, or only a count if the daemon is a Serf agent."""
    if result.done is None or result.silent is None:
        return f"done on {result.responses - result.errors} of {result.nodes} members\n"
    outcomes = dict.fromkeys(result.done, "done") | result.messages | dict.fromkeys(result.silent, "no reply")
    heading = ["NODE", "RESULT"]
    rows = [[printable(name), printable(outcomes[name])] for name in sorted(outcomes)]
    size = terminal_size()
    if size and (is_taller_than_screen(len(rows)) or table_width(heading, rows) > size[0]):
        return _summarize_outcomes(outcomes, size[0])
    return table(heading, rows)


def _summarize_outcomes(outcomes: dict[str, str], width: int) -> str:
    """Format each result once, with its members as ranges. A table would cut results that cannot be shown again."""
    text = ""
    for outcome, names in _names_by_text(outcomes).items():
        text += wrap_prose(f"{len(names)} of {pluralize(len(outcomes), 'member')}: {printable(outcome)}", width)
        if outcome != "done":
            ranges, omitted = name_lines(names, width - len(INDENT), RANGE_LINES_MAX)
            text += "".join(f"{INDENT}{line}\n" for line in ranges + ([f"and {omitted} more"] if omitted else []))
    return text


def _result_json(result: KeyResult, action: str) -> dict[str, object]:
    """Return the JSON document that docs/json.md describes. Keys may be added, but never removed."""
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


def _generate_key(size: int) -> str:
    """Return `size` random bytes in base64."""
    return b2a_base64(os.urandom(size), newline=False).decode()
