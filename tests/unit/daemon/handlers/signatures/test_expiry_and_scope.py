"""When a statement is valid. test_signatures.py covers its other conditions, with real signatures."""

from __future__ import annotations

import pytest

from gossipd.daemon.handlers.signatures.claim import Claim, Refused
from gossipd.daemon.handlers.signatures.expiry_and_scope import verify_statement
from gossipd.model.signatures.statement import Statement, encode_statement, input_digest

SIGNED = 1_800_000_000
STATEMENT = Statement("exec", input_digest(b"id\n"), "prod", {}, ["bea", "ann", "cal"], SIGNED, SIGNED + 60, "nonce")


def verify_at(age_s: int) -> Statement:
    return verify_statement(encode_statement(STATEMENT), "exec", b"id\n", Claim(b"", "ann", "prod", {}), SIGNED + age_s)


def test_a_statement_is_valid_from_five_minutes_before_it_was_signed_until_it_expires():
    assert verify_at(-300) == verify_at(60) == STATEMENT


@pytest.mark.parametrize(
    ("age_s", "reason"),
    [
        (-301, "made 5 minutes in the future"),
        (61, "made 61 seconds ago"),
        (120, "made 2 minutes ago"),
        (7140, "made 119 minutes ago"),
        (7200, "made 2 hours ago"),
        (47 * 3600, "made 47 hours ago"),
        (48 * 3600, "made 2 days ago"),
    ],
)
def test_at_any_other_time_the_refusal_has_the_difference_of_the_clocks(age_s, reason):
    with pytest.raises(Refused, match=reason):
        verify_at(age_s)
