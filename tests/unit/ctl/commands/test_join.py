"""gossipctl join."""

from __future__ import annotations

import json

import pytest

from gossipd.core.wire.reasons import KEY_REASONS, SERF_ERROR_TEXTS
from tests.support.screens import assert_screen
from tests.unit.daemon.rpc.fakes import a_member


@pytest.mark.parametrize(("options", "replay"), [([], False), (["--replay"], True)])
def test_the_addresses_are_passed_on_and_the_join_is_confirmed(ctl, daemon, options, replay):
    joins = []

    async def join(addresses, replay, own_client, confirm):
        joins.append((addresses, replay, confirm))
        return 2

    daemon.backend.join = join
    assert (ctl("join", *options, "a", "b")[0], joins) == (0, [(["a", "b"], replay, True)])


@pytest.mark.parametrize(("contacted", "status"), [(1, 4), (2, 4), (3, 0), (4, 0)])
def test_a_join_is_partial_unless_every_address_was_contacted(ctl, daemon, contacted, status):
    daemon.backend.join_outcome = contacted, ""
    code, out, _ = ctl("join", "a", "b", "c", "--json")
    assert (code, json.loads(out)) == (status, {"addresses": 3, "contacted": contacted})


@pytest.mark.parametrize(("other", "warns"), [("failed", True), ("left", True), ("alive", False)])
def test_a_join_warns_if_this_node_is_still_alone(ctl, daemon, other, warns):
    daemon.backend.member_list[1:] = [a_member("beta", 12, other)]
    code, _, err = ctl("join", "a")
    assert (code, bool(err)) == (0, warns)


def test_screen_of_successful_joins(transcript, daemon):
    text = transcript("join a", "join a b c")
    daemon.backend.join_outcome = 2, ""
    text += transcript("join a b")
    del daemon.backend.member_list[1:]
    assert_screen("join/joined", text + transcript("join a"))


def test_screen_of_failed_joins(transcript, daemon):
    daemon.backend.join_outcome = 0, "2 errors occurred:\n\t* Failed to join a: x\n\t* Failed to join b: y\n\n"
    text = transcript("join a b", "join a,b")
    for error in ("EOF", *sorted(SERF_ERROR_TEXTS[reason] for reason in KEY_REASONS)):
        daemon.backend.join_outcome = 0, f"1 error occurred:\n\t* Failed to join a: {error}\n\n"
        text += transcript("join a", columns=80)
    assert_screen("join/failed", text)
