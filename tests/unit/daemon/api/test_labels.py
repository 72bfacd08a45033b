"""How the API fetches, applies and saves labels."""

from __future__ import annotations

from random import Random
from types import SimpleNamespace

import pytest
import trio

from gossipd.config.schema import Config
from gossipd.core.api.documents import MISSING_LABELS
from gossipd.core.api.label_store import FETCH_TIMEOUT_S, RETRY_MAX_S, STORED_BYTES_MAX, LabelStore
from gossipd.core.serf.blobs.blobs import FetchFailure
from gossipd.core.serf.blobs.references import reference_to
from gossipd.core.services.labels import FETCHES_MAX, LABELS_BYTES_MAX, decode_labels, tag_for
from gossipd.core.wire.codec import pack
from gossipd.daemon.api.labels import MISSING_GRACE_S, SAVE_PAUSE_S
from gossipd.daemon.member_list_readiness import RETURN_TIMEOUT_S
from gossipd.daemon.state.tags_recovery import recover_tags
from tests.support.virtual import in_virtual_time
from tests.unit.daemon.api.fakes import WEB, blob_of, read_response, request, running, web

OLD = blob_of("old")
NEW = blob_of("new")


async def labels(api):
    return [entry["Service"]["Tags"] for entry in (await api.get()).body]


@in_virtual_time
async def test_equal_machines_share_one_fetch_for_which_the_first_request_waits():
    async with running(web(1, blob=OLD), web(2, blob=OLD), served=[OLD]) as api:
        assert await labels(api) == [["old"], ["old"]] and api.asked == ["web1"]


@in_virtual_time
async def test_an_instance_is_critical_until_its_labels_arrive_and_status_says_so():
    async with running(web(1, blob=OLD), web(2)) as api:
        assert [(await api.get(one)).status for one in (WEB, "catalog/services", "catalog/nodes")] == [503, 503, 200]
        await trio.sleep(FETCH_TIMEOUT_S)
        assert (await api.get(f"{WEB}?passing")).worst == ["passing", "passing"]
        response = await api.get()
        assert response.worst == ["critical", "passing"] and api.reasons() == []
        await trio.sleep(MISSING_GRACE_S)
        assert api.reasons() == ["the API lacks the current labels of web1: late"]
        await trio.sleep(10 * RETRY_MAX_S)
        assert 10 < len(api.asked) < 20
        stream = await api.send(request(f"{WEB}?index={response.index}"))
        api.served.append(OLD)
        with trio.fail_after(RETRY_MAX_S + FETCH_TIMEOUT_S):
            assert (await read_response(stream)).worst == ["passing", "passing"]
        assert api.reasons() == []


@in_virtual_time
async def test_previous_labels_apply_until_the_next_arrive_but_not_to_a_new_service():
    async with running(web(1, blob=OLD, tags={"service:db": "1"}), served=[OLD]) as api:
        await trio.sleep(1)
        api.add(web(1, blob=NEW, tags={"service:db": "1", "service:admin": "2"}))
        assert await labels(api) == [["old"]]
        worst = [(await api.get(f"health/service/{name}")).worst for name in ("web", "db", "admin")]
        assert worst == [["passing"], ["passing"], ["critical"]]
        api.served.append(NEW)
        await trio.sleep(2 * FETCH_TIMEOUT_S)
        assert await labels(api) == [["new"]] and (await api.get("health/service/admin")).worst == ["passing"]


@pytest.mark.parametrize(
    ("earlier", "at_first", "later"),
    [
        (web(1), "passing", "critical"),
        (web(1, "80:drained"), "critical", "critical"),
        (web(1, blob=OLD), "passing", "passing"),
        (web(1, status="left", blob=OLD), "critical", "critical"),
    ],
)
@in_virtual_time
async def test_labels_that_do_not_arrive_never_open_an_unprotected_route(earlier, at_first, later):
    async with running(web(1, blob=OLD), served=[OLD]) as api:
        for member in (earlier, web(1, blob=NEW)):
            await trio.sleep(1)
            api.add(member)
        assert (await api.get()).worst == [at_first]
        await trio.sleep(FETCH_TIMEOUT_S + 0.1)
        assert (await api.get()).worst == [later]


@in_virtual_time
async def test_a_removed_service_is_not_served_without_its_labels_while_the_catalog_lags():
    async with running(served=[OLD]) as api:
        api.add(member := web(1, blob=OLD))
        api.catalog.get()
        member.meta = web(1, "").meta
        assert (await api.get()).body == []


def test_a_saved_blob_waits_for_further_members_after_the_first_has_moved_on():
    store = LabelStore(SimpleNamespace(fetch=None))
    store.restore(OLD)
    for name, tag in (("a", tag_for(OLD)), ("a", ""), ("b", tag_for(OLD))):
        store.follow(name, tag, False)
    assert store.labels_of("b", "web", None).texts == ("old",)


def test_recovered_tags_announce_no_labels_that_the_settings_have_lost():
    assert recover_tags(Config(), "tags", {"blob:services": tag_for(OLD), "a": "b"}, True)[0] == {"a": "b"}


@in_virtual_time
async def test_the_live_members_with_a_blob_are_asked_in_turn():
    async with running(served=[OLD]) as api:
        api.unreachable.add("web2")
        api.add(web(1, status="failed", blob=OLD), web(2, blob=OLD), web(3, blob=OLD))
        await trio.sleep(2 * FETCH_TIMEOUT_S)
        assert await labels(api) == [["old"]] * 3 and api.asked == ["web2", "web3"]


@in_virtual_time
async def test_few_fetches_run_at_once_and_the_start_waits_for_them_only_so_long():
    async with running(*(web(number, blob=blob_of(str(number))) for number in range(100))) as api:
        await trio.sleep(1)
        assert len(api.asked) == FETCHES_MAX
        await trio.sleep(RETURN_TIMEOUT_S)
        assert set((await api.get()).worst) == {"critical"}
        assert len(set(api.asked)) == len(api.asked)


@pytest.mark.parametrize(
    "blob",
    [
        b"\xc1",
        pack({"web": {"labels": [1]}}),
        pack({"web": {"labels": "a"}}),
        pack({"web": {"meta": {"a": ["b"]}}}),
        pytest.param(blob_of("x" * LABELS_BYTES_MAX), id="large"),
    ],
)
@in_virtual_time
async def test_invalid_labels_count_as_missing(blob):
    async with running(web(1, blob=blob), web(2, tags={"blob:services": "é"}), served=[blob]) as api:
        assert (await api.get()).worst == ["critical", "critical"]


def test_later_versions_may_add_keys():
    assert decode_labels(pack({"web": {"labels": ["a"], "more": [{"b": []}]}})) == {"web": (("a",), ())}


@in_virtual_time
async def test_saved_labels_survive_a_restart_and_damage_to_other_lines_and_go_when_unneeded(tmp_path):
    snapshot, file = tmp_path / "snapshot", tmp_path / "snapshot.labels"
    async with running(web(1, blob=OLD), served=[OLD, NEW], snapshot=snapshot) as api:
        await api.get()
        api.add(web(2, blob=NEW))
        await trio.sleep(SAVE_PAUSE_S / 2)
        await api.server.close()
    old, new = file.read_bytes().split()
    assert file.stat().st_mode & 0o777 == 0o600
    file.write_bytes(b"\r\n".join([b"\0\xff", old[:-3], old[:-4], old, new, new]))
    async with running(web(2, status="failed", blob=NEW), snapshot=snapshot) as api:
        assert await labels(api) == [["new"]] and api.asked == []
        await trio.sleep(3 * RETURN_TIMEOUT_S)
        assert file.read_bytes().split() == [new]


@in_virtual_time
async def test_an_unusable_file_is_a_fault_until_it_can_be_written(tmp_path):
    file = tmp_path / "snapshot.labels"
    file.mkdir()
    async with running(web(1, blob=OLD), served=[OLD], snapshot=tmp_path / "snapshot") as api:
        await trio.sleep(SAVE_PAUSE_S)
        assert await labels(api) == [["old"]] and str(file) in api.reasons()[0]
        file.rmdir()
        await trio.sleep(2 * SAVE_PAUSE_S)
        assert api.reasons() == [] and file.is_file()


def test_the_store_is_limited_and_regains_its_room():
    store = LabelStore(SimpleNamespace(fetch=None))
    for _ in range(2):
        for number in range(1100):
            store.restore(blob_of(f"{number:16000}"))
        assert 0.9 * STORED_BYTES_MAX < sum(map(len, store.stored.values())) <= STORED_BYTES_MAX
        store.drop_unclaimed()
        assert not store.stored


@pytest.mark.parametrize("seed", range(1, 21))
def test_after_any_history_live_members_get_their_labels_and_nothing_is_left_over(seed):
    rng = Random(seed)
    blobs = {reference_to(blob_of(text)): blob_of(text) for text in "abcdef"}
    fetches, announced = [], {}
    store = LabelStore(SimpleNamespace(fetch=lambda name, ref, deadline, done, *_: fetches.append((ref, done))))

    def announce(name, text, is_alive):
        announced[name] = text, is_alive
        store.follow(name, text and tag_for(blob_of(text)), is_alive)

    for now in range(300):
        if now < 200:
            announce(rng.choice("12345"), rng.choice(["", *"abcdef"]), rng.random() < 0.7)
        store.advance(now, [])
        if fetches and rng.random() < 0.5:
            reference, done = fetches.pop(rng.randrange(len(fetches)))
            done(FetchFailure("no") if now < 200 and rng.random() < 0.5 else blobs[reference], now, [])
    for name, (text, is_alive) in announced.items():
        announce(name, text, is_alive)
        found = store.labels_of(name, "web", None)
        assert not is_alive or (found is not MISSING_LABELS and found.texts == tuple(text))
        announce(name, "", False)
    assert (store.stored, store.untried, store._blobs, store._size) == ({}, {}, {}, 0)
