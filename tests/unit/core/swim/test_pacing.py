"""The pacer moves bursts apart under load, and back together when the load ends."""

from __future__ import annotations

from math import inf

import pytest

from gossipd.core.swim.config import SwimConfig
from gossipd.core.swim.pacing import QUIET_S, BurstPacer, bursts_can_replace_rounds

ROOM = 1200


class Bursts:
    """Drives a pacer with the default settings, whose shortest gap is 10 ms."""

    def __init__(self) -> None:
        self.pacer = BurstPacer(SwimConfig("me", bytes(4)))
        self.now = 100.0

    def send(
        self, after_s: float, messages: int = 2, bytes_per_peer: float = 10, backlogged: bool = False
    ) -> tuple[float, bool]:
        """Report a burst of user messages, and return the gap to the next one and whether the load is sustained."""
        self.now += after_s
        sustained = self.pacer.plan_user_burst(self.now, messages, bytes_per_peer, ROOM, backlogged)
        return round(self.pacer.next_user_burst - self.now, 6), sustained


def under_load() -> Bursts:
    """Return a pacer that has reached its longest gap."""
    bursts = Bursts()
    for _ in range(4):
        bursts.send(0.1)
    return bursts


def test_the_gap_grows_fourfold_up_to_its_maximum_and_the_load_is_sustained_from_the_third_burst() -> None:
    bursts = Bursts()
    assert [bursts.send(0.1) for _ in range(4)] == [(0.01, False), (0.04, False), (0.16, True), (0.16, True)]


@pytest.mark.parametrize(("after_s", "gap_s"), [(0.049, 0.04), (0.051, 0.01)])
def test_single_messages_are_paced_only_if_they_follow_each_other_closely(after_s: float, gap_s: float) -> None:
    bursts = Bursts()
    bursts.send(1.0, messages=1)
    assert bursts.send(after_s, messages=1) == (gap_s, False)


def test_the_gap_is_the_time_that_it_takes_to_fill_a_packet() -> None:
    """Bursts carry three quarters of the copies, so 3200 bytes in 0.16 s are two packets."""
    assert under_load().send(0.16, bytes_per_peer=3200) == (0.08, True)


def test_the_gap_shrinks_when_bursts_have_only_one_new_message() -> None:
    bursts = under_load()
    assert [bursts.send(0.2, messages=1) for _ in range(3)] == [(0.04, True), (0.01, False), (0.01, False)]


def test_pacing_starts_again_after_a_quiet_period() -> None:
    assert under_load().send(QUIET_S - 0.01) == (0.16, True)
    assert under_load().send(QUIET_S + 0.01) == (0.01, False)


def test_a_backlog_is_sent_as_quickly_as_possible() -> None:
    assert under_load().send(0.16, backlogged=True) == (0.01, False)


def test_user_messages_do_not_delay_updates_about_members() -> None:
    assert under_load().pacer.next_update_burst == -inf


@pytest.mark.parametrize(
    ("lengths", "had_to_wait", "gap_s"),
    [([50, 50], True, 0.03), ([50, 50], False, 0.01), ([50], True, 0.01), ([ROOM - 50, 50], True, 0.01)],
    ids=["busy", "none waited", "only one", "a full packet"],
)
def test_updates_wait_longer_only_while_several_share_a_packet_that_is_not_full(
    lengths: list[int], had_to_wait: bool, gap_s: float
) -> None:
    pacer = Bursts().pacer
    pacer.plan_update_burst(5.0, lengths, ROOM, had_to_wait)
    assert pacer.next_update_burst == pytest.approx(5.0 + gap_s)


@pytest.mark.parametrize(
    ("lengths", "expected"), [([], True), ([300] * 12, True), ([300] * 12 + [1], False), ([399], True), ([401], False)]
)
def test_rounds_continue_if_too_much_or_a_long_message_is_waiting(lengths: list[int], expected: bool) -> None:
    assert bursts_can_replace_rounds(lengths, ROOM) is expected
