"""`gossipctl keys` and `gossipctl keygen`: manage the cluster's encryption keys."""

from __future__ import annotations

import sys
from binascii import b2a_base64
from os import urandom

from gossipd.client.blocking import Client, KeyResult
from gossipd.client.operations.rotation import (
    Absence,
    ConcurrentKeyChange,
    ConfirmationsUnavailable,
    InstallationTooSlow,
    MembersMissing,
    OldKeysRemain,
    OwnNodeMissing,
    Step,
    rotate_key,
)
from gossipd.config.fingerprint import FINGERPRINT_DIGITS, fingerprint, fingerprint_of_text
from gossipd.ctl.cli.arguments import Arguments, UsageError
from gossipd.ctl.cli.payload import read_payload
from gossipd.ctl.connection import connect
from gossipd.ctl.text.names import names_by_reason, names_in_lines
from gossipd.ctl.text.output import INDENT, CommandFailed, Exit, show, show_message, warn, wrap_prose
from gossipd.ctl.text.progress import Progress
from gossipd.ctl.text.tables import KEEP, WHOLE, is_taller_than_screen, table, table_width
from gossipd.ctl.text.terminal import terminal_size
from gossipd.errors import ConfigError
from gossipd.text import pluralize, printable

KEY_BYTES = 32  # the default length of a new key, which selects AES-256
RANGE_LINES_MAX = 10  # on a terminal, the lines that the members with one result may take

_STEPS = {
    Step.FIND_MEMBERS: "looking for all members",
    Step.WAIT_FOR_OTHER_ROTATION: "there are several keys: waiting to see whether another rotation is under way",
    Step.INSTALL_NEW_KEY: "installing the new key",
    Step.FIND_OTHER_NEW_KEYS: "looking for other new keys",
    Step.USE_NEW_KEY: "changing to the new key",
    Step.FIND_OLD_KEYS: "looking for old keys",
    Step.REMOVE_OLD_KEYS: "removing old keys",
}
_ABSENCES = {"failed": "has failed", "left": "has left, or is stopped"}  # by member status
_STOPPED = (
    "rotation stopped, because the next step could lock these members out; the old keys are still valid. Run the "
    "command again when they are back, or after gossipctl forget. To continue without them, add --force"
)


def run(arguments: Arguments) -> int:
    """Run `keygen` or one of the `keys` subcommands, and return the exit status."""
    if arguments.name == "keygen":
        sys.stdout.write(_base64(urandom(int(arguments.text("bytes") or KEY_BYTES))) + "\n")
        return Exit.OK
    return _rotate(arguments) if arguments.words[0] == "rotate" else _list_or_change(arguments)


# Reading a key


def _read_key(arguments: Arguments) -> str:
    """Return the key or fingerprint from the KEY argument or standard input. Raises UsageError.

    Text that contains whitespace is validated here, because it could be several keys instead of one wrapped key.
    """
    from gossipd.config.source import decode_text

    try:
        text = decode_text(read_payload(arguments) or b"", "standard input").strip()
    except ConfigError as error:
        raise UsageError(str(error)) from None
    return _base64(_decode_key(text)) if len(text.split()) > 1 else text


def _decode_key(text: str) -> bytes:
    """Return the key that `text` has in base64, ignoring whitespace. Raises UsageError if it is invalid."""
    from gossipd.config.value_types import Key

    try:
        key = Key().read("".join(text.split()))
    except ValueError:
        key = b""
    if not key:
        parts = f", not {len(text.split())} parts" if len(text.split()) > 1 else ""
        raise UsageError(f"expected a key of 16, 24 or 32 bytes in base64{parts}")
    return key


def _base64(key: bytes) -> str:
    return b2a_base64(key, newline=False).decode()


def _find_key(client: Client, wanted: str) -> str:
    """Return the key in the cluster that has the fingerprint `wanted`. Raises CommandFailed if there is none."""
    matches = [key for key in client.list_keys().keys if fingerprint_of_text(key) == wanted.lower()]
    if not matches:
        raise CommandFailed(Exit.ERROR, f"no member has a key with the fingerprint {wanted}")
    return matches[0]


# keys rotate


def _rotate(arguments: Arguments) -> int:
    """Rotate to the key on standard input, or to a random one. Report the result, and return the exit status."""
    if arguments.words not in (["rotate"], ["rotate", "-"]):
        raise UsageError(
            "keys rotate reads a KEY only from standard input, because other users can see the command line"
        )
    key = _decode_key(_read_key(arguments)) if len(arguments.words) > 1 else urandom(KEY_BYTES)
    try:
        missing = _run_rotation(key, arguments)
        error = ""
    except MembersMissing as stop:
        missing = stop.missing
        error = _STOPPED
    reasons = {name: _describe_absence(missing[name]) for name in sorted(missing)}
    show_message(
        arguments,
        {"error": error, "fingerprint": fingerprint(key), "missing": reasons},
        "" if error else f"the cluster's key is now {fingerprint(key)}; all other keys were removed\n",
    )
    for names, count, reason in names_by_reason(reasons):
        subject = names if count == 1 else f"each of {names}"
        if error:
            warn(f"{subject}: {reason}")
        else:
            warn(f"{subject}: {reason}; it may have only the old key; to readmit it, run:", "gossipctl invite")
    if error:
        warn(error)
    return Exit.PARTIAL if missing else Exit.OK


def _run_rotation(key: bytes, arguments: Arguments) -> dict[str, Absence]:
    """Call `rotate_key` and show its progress. Raises MembersMissing, and CommandFailed for the other safeguards."""
    steps = [Step.FIND_MEMBERS]
    try:
        with connect(arguments) as client, Progress(lambda: _STEPS[steps[-1]]):
            return rotate_key(client, key, force=arguments.flag("force"), on_progress=steps.append)
    except OwnNodeMissing as error:
        text = f"{error.name}: {_describe_absence(error.absence)}"
    except ConcurrentKeyChange:
        text = "another key change is in progress: run the command again when it has finished"
    except InstallationTooSlow as error:
        text = (
            f"installing the new key took {error.took_s:.0f} s, but should take at most {error.limit_s:.0f} s: "
            "gossipctl or the daemon here was stalled. The old keys are still valid; run the command again"
        )
    except OldKeysRemain:
        text = "cannot remove all old keys: members keep listing more"
    except ConfirmationsUnavailable:
        text = "a Serf agent does not report which members have a key: connect to gossipd"
    raise CommandFailed(Exit.ERROR, text)


def _describe_absence(absence: Absence) -> str:
    return absence.error or _ABSENCES.get(absence.status, "no reply")


# keys list, install, use and remove


def _list_or_change(arguments: Arguments) -> int:
    """Send one key command to all members, show their results, and return the exit status."""
    action = arguments.words[0]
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
    """Format each result once, the most common first. A table would cut results that cannot be shown again."""
    members: dict[str, list[str]] = {}
    for name in sorted(outcomes):
        members.setdefault(outcomes[name], []).append(name)
    text = ""
    for outcome, names in sorted(members.items(), key=lambda item: -len(item[1])):
        text += wrap_prose(f"{len(names)} of {pluralize(len(outcomes), 'member')}: {printable(outcome)}", width)
        if outcome != "done":
            lines, _ = names_in_lines(names, width, RANGE_LINES_MAX, prefix=INDENT)
            text += "".join(f"{line}\n" for line in lines)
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
