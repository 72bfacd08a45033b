"""Three whole daemons in virtual time, whose size must follow the member list and not the work that they have done."""

from __future__ import annotations

import gc
import logging
from collections import Counter
from collections.abc import Iterator

import pytest
import trio

from gossipd.model.services.tags import Announcement
from tests.support.churn import Churn, Pace, VirtualSite
from tests.support.virtual import in_virtual_time


@pytest.fixture(autouse=True)
def without_log() -> Iterator[None]:
    """Keep pytest from collecting the log's records, which refer to what the daemons have dropped."""
    logging.disable()
    yield
    logging.disable(logging.NOTSET)


def live_announcements() -> int:
    gc.collect()
    return Counter(map(type, gc.get_objects()))[Announcement]


@in_virtual_time
async def test_deploys_leave_no_decoded_services_behind(tmp_path):
    site = VirtualSite()
    async with site.running(tmp_path, retention_s=2.0) as nursery:
        churn = Churn(site, tmp_path, Pace(interval_s=2.0, life_s=1.0, changes=6))
        nursery.start_soon(churn.run)
        await trio.sleep(4)
        before = live_announcements()
        await trio.sleep(12.1)
        growth = live_announcements() - before
    assert churn.workers == 9 and min(churn.api_answers, churn.dns_answers, site.scripts.runs) > 5
    assert [daemon.engine.counters.get("internal error", 0) for daemon in site.daemons] == [0, 0, 0]
    assert growth < 3 * 3 * 3  # The daemons may be in the middle of a change of each of their three services.
