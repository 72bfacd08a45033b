"""The copies of a claim are decoded only once, and the memory for that is bounded."""

from __future__ import annotations

import pytest

from gossipd.core.wire.codec import CACHED_CLAIM_BYTES_MAX, CACHED_CLAIMS_MAX, decode, encode
from gossipd.core.wire.messages import Dead, Ping, Suspect

CLAIM = Suspect(1, "bea", "cal")


@pytest.mark.parametrize(("size", "is_kept"), [(CACHED_CLAIM_BYTES_MAX, True), (CACHED_CLAIM_BYTES_MAX + 1, False)])
def test_only_a_claim_of_limited_size_is_kept(size, is_kept):
    padded = encode(CLAIM).ljust(size)
    assert decode(padded) == CLAIM and (decode(padded) is decode(padded)) == is_kept


@pytest.mark.parametrize(("others", "is_kept"), [(CACHED_CLAIMS_MAX - 1, True), (CACHED_CLAIMS_MAX, False)])
def test_later_claims_displace_a_claim_and_pings_do_not(others, is_kept):
    first = decode(encode(CLAIM))
    for number in range(others):
        assert decode(encode(Dead(number, "bea", "cal"))) == Dead(number, "bea", "cal")
        decode(encode(Ping(number, "bea")))
    assert (decode(encode(CLAIM)) is first) == is_kept
