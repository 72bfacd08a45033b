"""The format of the statement, which is the signed line of JSON that says what may run, where and when.

A query's signature is that line, a newline, and the output of `ssh-keygen -Y sign` for the line. gossipd-handlers(7)
describes it. The signer writes it with this module, and the verifier, which may run as root, reads it.
"""

from __future__ import annotations

import json
from hashlib import sha256
from typing import NamedTuple

from gossipd.errors import GossipdError
from gossipd.model.commands.handlers import RUN_ID_DIGITS, is_run_id

NAMESPACE = "gossipd-query"
"""The namespace for `ssh-keygen -Y`. It keeps signatures that a key has made for git or for files from counting."""
VALID_MAX_S = 3600
"""A member refuses a statement that expires more than this long after it was signed."""
CLOCK_SKEW_S = 300
"""A member accepts a statement that was signed up to this far in the future, by its own clock."""
TIME_MAX = 1 << 40
"""A later time, in seconds since 1970, is invalid. This one is in the year 36812."""
QUOTED_CHARACTERS_MAX = 80
"""An error quotes at most this much of a value in the statement."""

# The JSON keys in the order in which they are written, and the types of their values.
_TYPES = {
    "query": str,
    "input_sha256": str,
    "cluster": str,
    "tags": dict,
    "nodes": list,
    "signed": int,
    "expires": int,
    "nonce": str,
}


class InvalidStatement(GossipdError):
    """A signed line is not a statement that this version understands."""


class Statement(NamedTuple):
    """What a signer allows. The field names are the JSON keys, and the times are in seconds since 1970."""

    query: str
    input_sha256: str
    cluster: str
    tags: dict[str, str]  # This has a regular expression for each tag.
    nodes: list[str]
    signed: int
    expires: int
    nonce: str


def input_digest(stdin: bytes) -> str:
    """Return the value of `input_sha256` for a script that reads `stdin`."""
    return sha256(stdin).hexdigest()


def encode_statement(statement: Statement) -> bytes:
    """Return the line that is signed, without a newline."""
    return json.dumps(statement._asdict()).encode()


def join_signature(line: bytes, armored: bytes) -> bytes:
    """Return the signature of a query, from the encoded statement and the output of ssh-keygen for it."""
    return line + b"\n" + armored


def split_signature(signature: bytes) -> tuple[bytes, bytes]:
    """Return the encoded statement and the output of ssh-keygen. Neither is validated."""
    line, _, armored = signature.partition(b"\n")
    return line, armored


def parse_statement(line: bytes) -> Statement:
    """Parse a signed line. Raises InvalidStatement, also for an unknown key, which may be a condition."""
    try:
        fields = json.loads(line.decode(), object_pairs_hook=_without_duplicates)
    except (ValueError, RecursionError):
        raise InvalidStatement("the signed statement is not valid JSON, or repeats a key") from None
    if not isinstance(fields, dict):
        raise InvalidStatement("the signed statement is not a JSON object")
    for key in fields:
        if key not in _TYPES:
            raise InvalidStatement(f"the signed statement has the key {quoted(key)}, which this version does not know")
    for key, expected_type in _TYPES.items():
        if type(fields.get(key)) is not expected_type:
            raise InvalidStatement(f"the signed statement has no valid {key!r}")
    statement = Statement(**fields)
    if not all(isinstance(text, str) for text in (*statement.nodes, *statement.tags.values())):
        raise InvalidStatement("the signed statement has a node or a tag filter that is not a string")
    if not 0 <= statement.signed <= statement.expires <= TIME_MAX:
        raise InvalidStatement("the signed statement has invalid times")
    if statement.expires - statement.signed > VALID_MAX_S:
        raise InvalidStatement(f"the signature is valid for more than {VALID_MAX_S // 60} minutes, which is the limit")
    return statement


def run_id_of(signature: bytes) -> str:
    """Return the ID of the run that a signature starts, which is the end of its nonce, or "" if it has none."""
    try:
        run_id = parse_statement(split_signature(signature)[0]).nonce[-RUN_ID_DIGITS:]
    except InvalidStatement:
        return ""
    return run_id if is_run_id(run_id) else ""


def quoted(text: str) -> str:
    """Return the beginning of a value in a statement, in quotes, for an error message."""
    return repr(text[:QUOTED_CHARACTERS_MAX])


def _without_duplicates(pairs: list[tuple[str, object]]) -> dict[str, object]:
    """Return the members of a JSON object. Raises ValueError for a repeated key, whose meaning is ambiguous."""
    members = dict(pairs)
    if len(members) < len(pairs):
        raise ValueError("repeated key")
    return members
