"""The record of hosts with another encryption key."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from gossipd.core.diagnosis.evidence.key_mismatches import KeyMismatches


def test_a_mismatch_keeps_its_start_and_is_forgotten_a_minute_after_its_last_message():
    mismatches = KeyMismatches()
    mismatches.note("a", 1.0, dialled=True)
    mismatches.note("a", 30.0)
    mismatches.note("b", 30.0)
    mismatches.expire([], 89.9)
    assert mismatches.hosts() == {"a": (1.0, True), "b": (30.0, False)}
    mismatches.expire([], 90.0)
    assert mismatches.hosts() == {}


@pytest.mark.parametrize(("host", "joined", "is_kept"), [("a", 5.0, True), ("a", 5.1, False), ("b", 5.1, True)])
def test_a_mismatch_ends_when_a_member_joins_from_its_host(host, joined, is_kept):
    mismatches = KeyMismatches()
    mismatches.note("a", 5.0)
    mismatches.note("a", 5.5)
    up = [SimpleNamespace(address=(one, 7946), since=joined) for one in ("c", host)]
    mismatches.expire(up, 6.0)
    assert bool(mismatches.hosts()) == is_kept


def test_a_full_record_follows_its_hosts_and_takes_no_other():
    mismatches = KeyMismatches()
    for number in range(65):
        mismatches.note(str(number), 0.0)
    assert len(mismatches.hosts()) == 64
    mismatches.note("0", 30.0)
    mismatches.expire([], 60.0)
    assert mismatches.hosts() == {"0": (0.0, False)}
