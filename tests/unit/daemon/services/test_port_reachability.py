"""The ports of a member's services are tried only if that member is named."""

from __future__ import annotations

import errno

import pytest
import trio
import trio.testing

from gossipd.core.commands import SetTags
from gossipd.daemon.services import port_reachability
from tests.support.virtual import in_virtual_time
from tests.unit.daemon.test_cluster import a_cluster


async def connect(to):
    if to[1] == 2:
        raise ConnectionRefusedError(errno.ECONNREFUSED, "")
    await trio.sleep(port_reachability.CONNECT_TIMEOUT_S + (0.1 if to[1] == 3 else -0.1))
    return trio.testing.memory_stream_pair()[0]


@pytest.mark.parametrize(
    ("names", "limit", "passed"), [(("n2",), 3, [True, False, False, None]), (("n2",), 0, [None] * 4), ((), 3, [])]
)
@in_virtual_time
async def test_each_service_that_is_up_gets_a_connection(names, limit, passed, monkeypatch):
    monkeypatch.setattr(port_reachability, "CONNECTIONS_MAX", limit)
    async with a_cluster(2) as (one, other):
        await other.engine.run_command(
            SetTags({"service:a": "1", "service:b": "2", "service:c": "3", "service:d": "1:drained"})
        )
        one.connect = connect
        await trio.sleep(1)
        with trio.fail_after(5):
            results = await one.backend.test_paths(names)
        assert [test.passed for test in results[0].tests if test.test.startswith("service ")] == passed
