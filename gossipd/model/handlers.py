"""The conventions of handlers on which the sender of a query and the members that run it must agree."""

from __future__ import annotations

EXEC_QUERY = "exec"
"""The name of the query that `gossipctl exec` sends."""


def script_input(payload: bytes) -> bytes:
    """Return what a script reads for an event or query: the payload, which ends in a newline unless it is empty."""
    return payload if not payload or payload.endswith(b"\n") else payload + b"\n"
