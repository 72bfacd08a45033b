"""The conventions of handlers on which the sender of a query and the members that run it must agree."""

from __future__ import annotations

EXEC_QUERY = "exec"
"""The name of the query that `gossipctl exec` sends."""
REFUSAL_PREFIX = "refused: "
"""If a member does not accept a signature, its output begins with this."""
RUN_ID_DIGITS = 16
"""A signed query has an ID of so many hexadecimal digits, which is the same on all members and in all batches."""


def is_run_id(text: str) -> bool:
    return len(text) == RUN_ID_DIGITS and not text.strip("0123456789abcdef")


def script_input(payload: bytes) -> bytes:
    """Return what a script reads for an event or query: the payload, which ends in a newline unless it is empty."""
    return payload if not payload or payload.endswith(b"\n") else payload + b"\n"
