"""Which handlers with `signers` make a script need a signature."""

from __future__ import annotations

from gossipd.daemon.handlers.signatures.claim import signed_counterparts
from tests.unit.daemon.handlers.support import table


def test_a_counterpart_has_signers_and_runs_the_same_script_as_the_same_user_for_the_same_query():
    counterparts = [table("x", ("query", name), signers="/keys") for name in ("deploy", "")]
    others = [
        table("x", ("query", "deploy")),
        table("y", ("query", "deploy"), signers="/keys"),
        table("x", ("query", "deploy"), signers="/keys", user="ann"),
        table("x", ("query", "restart"), signers="/keys"),
    ]
    assert signed_counterparts(others + counterparts, table("x"), "dep\0loy") == counterparts
