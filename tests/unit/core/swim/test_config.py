"""The settings of the membership layer: the timing profiles, and which peers a cluster admits."""

from __future__ import annotations

import pytest

from gossipd.core.swim.config import PROFILES, SwimConfig

TIMINGS = {  # The values of the profiles lan, wan and local.
    "probe_interval_s": (1.0, 5.0, 1.0),
    "probe_timeout_s": (0.5, 3.0, 0.2),
    "tcp_timeout_s": (10.0, 30.0, 1.0),
    "indirect_checks": (3, 3, 1),
    "awareness_max": (8, 8, 8),
    "suspicion_mult": (4, 6, 3),
    "suspicion_max_timeout_mult": (6, 6, 6),
    "retransmit_mult": (4, 4, 2),
    "gossip_interval_s": (0.2, 0.5, 0.1),
    "gossip_nodes": (3, 4, 3),
    "gossip_to_the_dead_s": (30.0, 60.0, 15.0),
    "push_pull_interval_s": (30.0, 60.0, 15.0),
}


def test_the_profiles_have_the_timings_of_serfs_agents() -> None:
    configs = [SwimConfig("me", bytes(4), **PROFILES[profile]) for profile in ("lan", "wan", "local")]
    assert {key: tuple(getattr(config, key) for config in configs) for key in TIMINGS} == TIMINGS


@pytest.mark.parametrize(
    ("ours", "admit_unnamed", "theirs", "named_only", "vouches", "refusal"),
    [
        ("", True, "", False, True, ""),
        ("", False, "shop", False, True, ""),
        ("", True, "shop", True, True, "node me has no cluster name, and cluster shop admits no such nodes"),
        ("shop", False, "shop", True, True, ""),
        ("shop", True, "", False, False, ""),
        ("shop", False, "", False, False, "node me is in cluster shop, which admits no nodes without a cluster name"),
        ("shop", True, "bakery", False, False, "node me is in cluster shop, not in bakery"),
    ],
)
def test_the_cluster_names_decide_whether_a_peer_is_admitted_and_vouches_for_others(
    ours: str, admit_unnamed: bool, theirs: str, named_only: bool, vouches: bool, refusal: str
) -> None:
    config = SwimConfig("me", bytes(4), cluster=ours, admit_unnamed=admit_unnamed)
    assert (config.vouches(theirs), config.refusal(theirs, named_only)) == (vouches, refusal)
