"""The user's name in permission errors, which is looked up without blocking the daemon."""

from __future__ import annotations

import threading
from types import SimpleNamespace

import pytest
import trio
import trio.testing

from gossipd.core.guard import Guard
from gossipd.daemon.rpc import identity, server
from gossipd.daemon.rpc.identity import LOOKUP_KEPT_S, LOOKUP_WAIT_S, LOOKUPS_MAX, UserNames
from gossipd.daemon.rpc_permissions import PeerCredentials, Permission, Permissions
from gossipd.daemon.tasks import open_tasks
from gossipd.errors import how_to_get_access
from tests.support.virtual import in_real_time, in_virtual_time
from tests.unit.daemon.rpc.test_server import a_daemon, with_unix_sockets

OWN, DEPLOY = 990, 1001


class UserDatabase:
    """Replaces the lookup in a thread. Each lookup takes `delay_s` of virtual time."""

    def __init__(self) -> None:
        self.names = {DEPLOY: "deploy"}
        self.delay_s = 0.0
        self.lookups: list[int] = []

    async def in_thread(self, function: object, uid: int) -> SimpleNamespace:
        self.lookups.append(uid)
        await trio.sleep(self.delay_s)
        return SimpleNamespace(pw_name=self.names[uid])


@pytest.fixture
def database(monkeypatch):
    database = UserDatabase()
    monkeypatch.setattr(identity, "in_thread", database.in_thread)
    return database


def connect_as(monkeypatch, uid: int) -> None:
    monkeypatch.setattr(server, "peer_credentials", lambda sock: PeerCredentials(1, uid, frozenset()))


@pytest.mark.parametrize(
    ("uid", "delay_s", "user"),
    [(DEPLOY, 0.0, "user deploy"), (1002, 0.0, "uid 1002"), (DEPLOY, 3600.0, "uid 1001")],
    ids=["known", "unknown", "slow"],
)
@with_unix_sockets
async def test_the_error_names_the_user_and_the_action(tmp_path, monkeypatch, database, uid, delay_s, user):
    database.delay_s = delay_s
    connect_as(monkeypatch, uid)
    async with a_daemon(tmp_path, permissions=Permissions(OWN, group_names={Permission.EVENT: "ops"})) as daemon:
        caller = await daemon.caller()
        error = (await caller.ask("members"))["Error"]
        assert error == f"Permission denied: {user} may not list members: {how_to_get_access('read', '')}"
        error = (await caller.ask("event", {}))["Error"]
        assert error == f"Permission denied: {user} may not send events: {how_to_get_access('event', 'ops')}"


@with_unix_sockets
async def test_no_name_is_looked_up_for_an_admin(tmp_path, monkeypatch, database):
    connect_as(monkeypatch, DEPLOY)
    async with a_daemon(tmp_path, permissions=Permissions(OWN, {DEPLOY: Permission.ADMIN})) as daemon:
        await daemon.caller()
    assert database.lookups == []


@with_unix_sockets
async def test_clients_that_wait_for_a_lookup_are_evicted_at_once(tmp_path, monkeypatch, database):
    database.delay_s = 3600.0
    connect_as(monkeypatch, DEPLOY)
    monkeypatch.setattr(server, "CLIENTS_MAX", 2)
    async with a_daemon(tmp_path, permissions=Permissions(OWN)) as daemon:
        callers = [await daemon.connect() for _ in range(10)]
        await trio.testing.wait_all_tasks_blocked()
        assert len(daemon.server.clients) == 2
        assert await callers[0].read() is None


@in_virtual_time
async def test_a_hanging_lookup_delays_only_the_first_clients_and_is_not_repeated(database):
    database.delay_s = 10 * LOOKUP_KEPT_S
    async with open_tasks(Guard()) as tasks:
        names = UserNames(tasks)
        assert await names.label_for(DEPLOY) == "uid 1001"
        assert trio.current_time() == LOOKUP_WAIT_S
        await trio.sleep(LOOKUP_KEPT_S)
        assert await names.label_for(DEPLOY) == "uid 1001"
        assert trio.current_time() == LOOKUP_WAIT_S + LOOKUP_KEPT_S
    assert database.lookups == [DEPLOY]


@in_virtual_time
async def test_a_name_is_reused_until_it_expires(database):
    async with open_tasks(Guard()) as tasks:
        names = UserNames(tasks)
        assert await names.label_for(DEPLOY) == "user deploy"
        database.names[DEPLOY] = "renamed"
        assert await names.label_for(DEPLOY) == "user deploy"
        assert trio.current_time() == 0.0
        await trio.sleep(LOOKUP_KEPT_S)
        assert await names.label_for(DEPLOY) == "user renamed"


@in_virtual_time
async def test_each_users_name_expires_at_its_own_time(database):
    database.names[OWN] = "gossipd"
    async with open_tasks(Guard()) as tasks:
        names = UserNames(tasks)
        for uid in (DEPLOY, OWN):
            await names.label_for(uid)
            await trio.sleep(LOOKUP_KEPT_S / 2)
        assert [await names.label_for(uid) for uid in (OWN, DEPLOY)] == ["user gossipd", "user deploy"]
    assert database.lookups == [DEPLOY, OWN, DEPLOY]


@in_virtual_time
async def test_the_number_of_lookups_is_limited(database):
    async with open_tasks(Guard()) as tasks:
        names = UserNames(tasks)
        for uid in range(LOOKUPS_MAX):
            await names.label_for(uid)
        assert await names.label_for(DEPLOY) == "uid 1001"
    assert len(database.lookups) == LOOKUPS_MAX


@in_real_time
async def test_the_lookup_runs_outside_of_the_event_loops_thread(monkeypatch):
    monkeypatch.setattr(identity, "LOOKUP_WAIT_S", float("inf"))
    monkeypatch.setattr(identity, "getpwuid", lambda uid: SimpleNamespace(pw_name=threading.get_ident()))
    async with open_tasks(Guard()) as tasks:
        label = await UserNames(tasks).label_for(DEPLOY)
    assert label.startswith("user ") and label != f"user {threading.get_ident()}"


@in_virtual_time
async def test_without_a_thread_for_the_lookup_the_user_is_named_by_number_at_once(monkeypatch):
    async def no_thread(function: object, uid: int) -> None:
        raise OSError("cannot start a thread")

    bugs: list[BaseException] = []
    monkeypatch.setattr(identity, "in_thread", no_thread)
    async with open_tasks(Guard(bugs.append)) as tasks:
        assert await UserNames(tasks).label_for(DEPLOY) == "uid 1001"
    assert (bugs, trio.current_time()) == ([], 0)
