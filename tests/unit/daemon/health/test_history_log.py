"""The journal entries about outages, silences and restarts."""

from __future__ import annotations

import logging
from contextlib import asynccontextmanager

import pytest
import trio

from gossipd.core.commands import AddSilence, EndSilence, SetTags
from gossipd.core.events import MemberEvent
from gossipd.core.serf.snapshot.restored_state import RestoredState
from gossipd.core.serf.tags import encode_map
from gossipd.daemon.health import history_log
from gossipd.daemon.log.member_events import NewsFilter, log_member_event
from gossipd.daemon.member_list_readiness import ViewReadiness
from gossipd.daemon.services.catalog import CurrentCatalog
from gossipd.daemon.services.troubles import ServiceTroubles
from tests.support.members import build_member
from tests.support.memory import MemoryNetwork
from tests.support.virtual import in_virtual_time
from tests.unit.daemon.test_cluster import Daemon

UP = {"service:db": "80"}
DOWN = {"service:db": "80:down:refused"}


@pytest.fixture
def logged(caplog):
    """Return a function that returns the entries since its last call."""
    caplog.set_level(logging.INFO, "gossipd")

    def entries():
        found = [dict(getattr(record, "fields", ())) for record in caplog.records]
        caplog.clear()
        return [f"{one['GOSSIPD_EVENT']} {one.get('GOSSIPD_REASON')}" for one in found if "GOSSIPD_EVENT" in one]

    return entries


@asynccontextmanager
async def running(tags, restored=None):
    """Yield a function that runs a command and waits for ten seconds."""
    daemon = Daemon(MemoryNetwork(), 1, ())
    engine = daemon.engine
    catalog = CurrentCatalog(engine)
    services = ServiceTroubles(engine, catalog, ViewReadiness(engine, bool), dict)

    async def run(command):
        result = await engine.result_of(command)
        await trio.sleep(10)
        return result

    async with trio.open_nursery() as nursery:
        nursery.start_soon(daemon.run)
        await trio.sleep(1)
        await run(SetTags(tags))
        nursery.start_soon(history_log.HistoryLog(engine, catalog, services, restored).run)
        await trio.sleep(2)
        yield run
        nursery.cancel_scope.cancel()


@in_virtual_time
async def test_an_outage_has_one_start_and_one_end_whatever_its_reasons(logged):
    async with running(UP) as run:
        await trio.sleep(10)  # What begins soon after a start may be older.
        for tags in (DOWN, {"service:db": "80:down:timeout"}, UP):
            await run(SetTags(tags))
        begun, over = logged()
        assert begun == "outage n1: db is down: connection refused; no instance is up"
        assert over.startswith("outage-over db is available again on n1, after 2")


@in_virtual_time
async def test_an_outage_that_is_found_at_the_start_has_lasted_at_least_since_then(logged):
    async with running(DOWN) as run:
        await run(SetTags(UP))
        assert logged()[1].startswith("outage-over db is available again on n1, after at least ")


@pytest.mark.parametrize(
    ("before", "after", "ends"),
    [(UP, UP, []), (DOWN, UP, ["on n1"]), (DOWN, DOWN, ["started)"]), (DOWN, {}, ["removed"]), (UP, DOWN, ["is up"])],
)
@in_virtual_time
async def test_a_restart_loses_neither_end_of_an_outage(logged, before, after, ends):
    async with running(after, RestoredState(alive={"n1": "127.0.0.1:7946"}, tags={"n1": encode_map(before)})):
        assert all(line.endswith(end) for line, end in zip(logged(), ends, strict=True))


@in_virtual_time
async def test_an_outage_of_a_member_that_had_left_ends_and_a_first_check_is_none(logged):
    restored = RestoredState(left={"b": "127.0.0.2:7946"}, tags={"b": encode_map(UP)})
    async with running(UP | {"service:web": "80:down:starting"}, restored):
        assert logged() == ["outage-over db is available again on n1"]


@in_virtual_time
async def test_the_number_of_outages_is_limited(logged, monkeypatch):
    monkeypatch.setattr(history_log, "OUTAGES_MAX", 2)
    async with running({f"service:{name}": "80:down:refused" for name in "abc"}):
        assert len(logged()) == 2


@in_virtual_time
async def test_a_silence_expires_or_is_ended(logged):
    async with running({}) as run:
        await run(AddSilence(3, "why", "n1", "", False, "ann"))
        await run(EndSilence((await run(AddSilence(60, "why", "", "", True, "ann"))).silence.id))
    assert logged() == [
        "silence ann silenced alerts about member n1 for 3s: why",
        "silence-over the silence for member n1 has expired",
        "silence ann silenced alerts about everything for 1m: why",
        "silence-over the silence for everything was ended early",
    ]


def test_only_news_about_members_is_logged_after_a_restart(logged):
    same, changed, returned = (build_member(name, bytes([10, 0, 0, 1]), {"v": "2"}) for name in "abc")
    address = f"10.0.0.1:{same.address[1]}"
    tags = {"a": same.meta, "b": encode_map({"v": "1"})}
    news = NewsFilter(RestoredState(dict.fromkeys("ab", address), {"c": address}, tags), log_member_event)
    news.log_event(MemberEvent("member-join", [same, changed, returned]))
    assert logged() == ["member-join None", "member-update tag v=2 (was 1)"]
    news.log_event(MemberEvent("member-join", [same]))
    assert logged() == ["member-join None"]
