"""Dividing work on a long member list into slices."""

from __future__ import annotations

import pytest
import trio.testing

from gossipd.daemon.slices import MEMBERS_PER_SLICE, map_in_slices
from tests.support.virtual import in_virtual_time


@pytest.mark.parametrize("sizes", [[], [MEMBERS_PER_SLICE], [MEMBERS_PER_SLICE, 1]])
@in_virtual_time
async def test_other_tasks_run_only_if_the_list_has_several_slices(sizes):
    with trio.testing.assert_checkpoints() if len(sizes) > 1 else trio.testing.assert_no_checkpoints():
        assert await map_in_slices(len, [*range(sum(sizes))]) == sizes
