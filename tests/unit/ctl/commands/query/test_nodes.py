"""The members that the values of --node stand for."""

from __future__ import annotations

from gossipd.client.blocking import Client
from gossipd.ctl.commands.query.nodes import expand_nodes, unmatched_nodes
from tests.unit.daemon.rpc.fakes import a_member


def test_a_name_that_looks_like_a_range_stands_for_its_member_even_right_after_a_restart(daemon):
    daemon.backend.not_found = [a_member("db[1-2]", 14, "failed")]
    with Client(daemon.path) as client:
        assert expand_nodes(["web[1-2]", "db[1-2]", "web1"], client) == ["web1", "web2", "db[1-2]"]


def test_a_value_is_unmatched_only_if_none_of_its_names_is_known():
    assert unmatched_nodes(["db[1-2]", "web[1-3]", "lb", "web2"], {"web2", "other"}) == ["db1", "db2", "lb"]
