"""The pacer lets a node run a few rounds ahead of memberlist, and then holds it to memberlist's rate."""

from __future__ import annotations

from math import inf
from typing import Any

import pytest

from gossipd.core.swim.config import PROFILES, SwimConfig
from gossipd.core.swim.pacing import (
    FALLBACK_INTERVAL_S,
    PAUSE_MAX_INTERVALS,
    UPDATE_DEBT_LIMIT,
    USER_DEBT_LIMIT,
    Pacer,
)

NEVER_FULL = inf
ALREADY_FULL = -inf


def config_with(**settings: Any) -> SwimConfig:
    return SwimConfig("me", bytes(4), **settings)


def send_bursts(pacer: Pacer, count: int, packets: int = 3, full_at: float = NEVER_FULL) -> list[float]:
    """Send `count` bursts as early as the pacer allows, from the time 0, and return their times."""
    times = []
    for _ in range(count):
        times.append(max(0.0, pacer.next_burst(full_at)))
        pacer.charge(times[-1], packets)
    return times


def test_an_idle_node_sends_at_once() -> None:
    pacer = Pacer(config_with(), USER_DEBT_LIMIT)
    assert pacer.next_burst(NEVER_FULL) == pacer.next_round(NEVER_FULL) == -inf


def test_bursts_are_quick_up_to_the_limit_and_then_one_gossip_interval_apart() -> None:
    times = send_bursts(Pacer(config_with(), USER_DEBT_LIMIT), 8)
    assert times == pytest.approx([0.0, 0.01, 0.02, 0.03, 0.04, 0.2, 0.4, 0.6])


@pytest.mark.parametrize("limit", [USER_DEBT_LIMIT, UPDATE_DEBT_LIMIT])
@pytest.mark.parametrize("profile", PROFILES)
def test_a_node_is_never_more_rounds_ahead_of_memberlist_than_its_first_bursts_may_be(profile: str, limit: int) -> None:
    config = config_with(**PROFILES[profile])
    times = send_bursts(Pacer(config, limit), 100, config.gossip_nodes)
    ahead = [sent - at / config.gossip_interval_s for sent, at in enumerate(times, 1)]
    assert max(ahead) == pytest.approx(limit + len(config.eager_delays_s) - 1)


def test_later_bursts_of_a_message_are_given_up_before_earlier_ones() -> None:
    pacer = Pacer(config_with(), USER_DEBT_LIMIT)
    allowed = []
    for _ in range(5):
        pacer.charge(0.0, 3)
        allowed.append(pacer.bursts_allowed())
    assert allowed == [4, 3, 2, 1, 0]


@pytest.mark.parametrize("bursts", [1, 3, 6])
def test_a_single_message_gets_all_its_bursts_and_its_round_on_time(bursts: int) -> None:
    pacer = Pacer(config_with(eager_delays_s=(0.0,) * bursts), USER_DEBT_LIMIT)
    for sent in range(1, bursts):
        pacer.charge(0.0, 3)
        assert pacer.bursts_allowed() > sent
    pacer.charge(0.0, 3)
    assert pacer.next_round(NEVER_FULL) == -inf


def test_above_the_limit_a_round_waits_for_the_next_burst_to_take_its_place() -> None:
    pacer = Pacer(config_with(), USER_DEBT_LIMIT)
    last = send_bursts(pacer, 10)[-1]
    assert pacer.next_burst(NEVER_FULL) < pacer.next_round(NEVER_FULL)
    assert pacer.next_round(NEVER_FULL) == pytest.approx(last + PAUSE_MAX_INTERVALS * 0.2)
    assert pacer.next_round(ALREADY_FULL) == pytest.approx(last + 0.2)


def test_full_packets_do_not_wait_for_the_debt() -> None:
    pacer = Pacer(config_with(), USER_DEBT_LIMIT)
    last = send_bursts(pacer, 10)[-1]
    assert pacer.next_burst(last + 0.07) == last + 0.07
    assert pacer.next_burst(ALREADY_FULL) == last + 0.01


def test_a_flood_does_not_delay_the_messages_that_follow_it() -> None:
    pacer = Pacer(config_with(), USER_DEBT_LIMIT)
    last = send_bursts(pacer, 1000, full_at=ALREADY_FULL)[-1]
    assert pacer.next_burst(NEVER_FULL) == pytest.approx(last + 0.2)
    pacer.charge(last + 1.0, 3)
    assert pacer.bursts_allowed() >= 3


def test_a_burst_to_many_peers_delays_the_next_one_only_up_to_the_longest_pause() -> None:
    times = send_bursts(Pacer(config_with(), USER_DEBT_LIMIT), 3, packets=30)
    assert times[2] - times[1] == pytest.approx(PAUSE_MAX_INTERVALS * 0.2)


def test_bursts_are_paced_even_if_rounds_are_off() -> None:
    times = send_bursts(Pacer(config_with(gossip_interval_s=0.0), USER_DEBT_LIMIT), 10)
    assert times[-1] - times[-2] == pytest.approx(FALLBACK_INTERVAL_S)
