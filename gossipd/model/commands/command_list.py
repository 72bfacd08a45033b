"""The signed request for the commands that run on a member, and its response."""

from __future__ import annotations

import json
from typing import NamedTuple

from gossipd.model.commands.handlers import is_run_id
from gossipd.model.json_values import JSON_ERRORS, read_text

LIST_PAYLOAD = b"# gossipctl running\necho 'it runs an earlier gossipd, or its handler has no signers'\n"
"""A handler without signers runs this as a script. Members compare all of its bytes, so its text must not change."""
LISTED_CHARACTERS_MAX = 200  # of a command or a signer

_HEADING = b"running commands:"  # Without this, a script that prints nothing would look like an idle member.
_TIME_MAX = 1 << 36


class RunningCommand(NamedTuple):
    run_id: str
    signer: str
    started: int  # in seconds since 1970, by the member's clock
    command: str  # its beginning, without its input


def encode_list(commands: list[RunningCommand]) -> bytes:
    rows = [[each.run_id, each.signer, each.started, each.command] for each in commands]
    return b"%b%b\n" % (_HEADING, json.dumps(rows).encode())


def decode_list(response: bytes) -> list[RunningCommand] | None:
    """Return the commands in a response, or None if it is not a whole list. Further fields are ignored."""
    if not response.startswith(_HEADING):
        return None
    commands = []
    try:
        for row in json.loads(response.removeprefix(_HEADING)):
            match row:
                case [str(run_id), str(signer), int(started), str(command), *_] if (
                    is_run_id(run_id) and 0 <= started < _TIME_MAX
                ):
                    signer, command = (read_text(text, LISTED_CHARACTERS_MAX) for text in (signer, command))
                    commands.append(RunningCommand(run_id, signer, started, command))
                case _:
                    return None
    except JSON_ERRORS:
        return None
    return commands
