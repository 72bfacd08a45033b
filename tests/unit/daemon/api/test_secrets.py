"""Who reads the password hashes in labels, and what a new token does to the clients that are connected."""

from __future__ import annotations

import errno
from contextlib import asynccontextmanager
from types import SimpleNamespace
from urllib.parse import quote

import pytest
import trio

from gossipd.core.api.requests import LABELED_ROUTES
from gossipd.daemon.api import server
from gossipd.daemon.net.sockets import bind_tcp
from gossipd.daemon.rpc import identity, tcp_users
from gossipd.daemon.rpc_permissions import Permission, Permissions
from gossipd.model.services.password_hashes import without_hashes
from tests.support.virtual import in_real_time, in_virtual_time
from tests.unit.daemon.api.fakes import WEB, blob_of, read_response, request, running, web

HASH = "$apr1$salt$c2VjcmV0"
LOGIN = f"traefik.http.middlewares.login.basicauth.users=ann:{HASH}"
BLOB = blob_of("traefik.enable=true", LOGIN)
TARGETS = [
    *(f"{route}/web" for route in ("catalog/service", "health/service", "health/checks")),
    *("catalog/node/web1", "health/node/web1", "catalog/services", "health/state/any"),
]
TRAEFIK = 1001


def with_token(token):
    return f"Host: localhost\r\nX-Consul-Token: {token}"


@pytest.mark.parametrize(
    ("name", "fields"),
    [
        ("traefik.http.middlewares.a.basicauth.users", 2),
        (" Traefik.HTTP.middlewares.a.basicAuth.Users ", 2),
        ("other.http.middlewares.a.basicauth.users[1]", 2),
        ("traefik.http.middlewares.basicauth.digestauth.users", 3),
        ("traefik.frontend.auth.basic", 2),
    ],
)
def test_a_list_of_users_is_replaced_by_a_valid_one(name, fields):
    kept, _, value = without_hashes(f"{name}=ann:{HASH},bob:{HASH}=").partition("=")
    assert (kept, len(value.split(":"))) == (name, fields) and not any(part in value for part in (HASH, "ann", ","))


@pytest.mark.parametrize(
    "label",
    [
        "traefik.http.middlewares.a.basicauth.usersfile=/etc/users",
        "traefik.http.middlewares.a.basicauth.realm=a.basicauth.users=b",
        "traefik.http.middlewares.a.basicauth.users=",
        "traefik.http.routers.a.middlewares=basicauth.users",
    ],
)
def test_other_labels_stay(label):
    assert without_hashes(label) == label


@asynccontextmanager
async def on_tcp(monkeypatch):
    """Yield an API with real sockets. Its `owner` function gives the user of each client."""
    listener = bind_tcp(("127.0.0.1", 0))
    monkeypatch.setattr(identity, "getpwuid", lambda uid: SimpleNamespace(pw_name="traefik", pw_gid=uid))
    monkeypatch.setattr(identity, "getgrouplist", lambda name, gid: [gid])
    async with running(web(1, blob=BLOB), served=[BLOB], listener=listener) as api:
        api.access.permissions = Permissions(1000)
        api.network = SimpleNamespace(connect=lambda address: trio.open_tcp_stream(*listener.address))
        monkeypatch.setattr(tcp_users, "socket_owner", lambda *ends: api.owner())
        yield api
    listener.close()


@in_real_time
async def test_users_who_share_an_answer_differ_only_in_the_hashes(monkeypatch, caplog):
    assert len(TARGETS) == len(LABELED_ROUTES)
    async with on_tcp(monkeypatch) as api:
        for target in TARGETS:
            answers = []
            for uid in (0, TRAEFIK, 0, None):
                api.owner = lambda uid=uid: uid
                answers.append(await api.get(target))
            whole, hidden, again, unknown = answers
            assert LOGIN in str(whole.body) and whole == again and "X-Gossipd-Hidden" not in whole.headers
            assert repr(hidden.body) == repr(whole.body).replace(LOGIN, without_hashes(LOGIN)) == repr(unknown.body)
            assert "user traefik needs rpc.read" in hidden.headers["X-Gossipd-Hidden"]
        assert (await api.get(f"{WEB}?tag={quote(LOGIN)}")).body == []
    assert [text.split(";")[0].partition(" from ")[2] for text in caplog.messages if "hashes" in text] == [
        "user traefik",
        "an unidentified client",
    ]


@in_real_time
async def test_a_waiting_client_gets_or_loses_the_hashes_with_its_permission(monkeypatch):
    async with on_tcp(monkeypatch) as api:
        api.owner = lambda: TRAEFIK
        answer = await api.get()
        for users in ({TRAEFIK: Permission.READ}, {}):
            async with await api.send(request(f"{WEB}?index={answer.index}")) as stream:
                api.access.change("", Permissions(1000, users))
                answer = await read_response(stream)
            assert (HASH in str(answer.body)) == bool(users)


@in_real_time
async def test_a_failed_lookup_is_an_error_only_for_answers_with_hashes(monkeypatch):
    def fail(*arguments):
        raise OSError(errno.EAGAIN, "try again")

    async with on_tcp(monkeypatch) as api:
        api.owner = fail
        assert [(await api.get(target)).status for target in (WEB, "catalog/nodes")] == [503, 200]
        api.owner = lambda: TRAEFIK
        monkeypatch.setattr(identity, "getgrouplist", fail)
        assert (await api.get()).status == 200  # No group has a permission.
        api.access.change("", Permissions(1000, groups={77: Permission.READ}))
        assert (await api.get()).status == 503


@pytest.mark.parametrize(
    ("old", "new", "sent", "status", "has_hashes"),
    [
        ("", "new", "", 403, False),
        ("", "new", "new", 200, True),
        ("old", "new", "old", 403, False),
        ("old", "", "old", 200, False),
    ],
)
@in_virtual_time
async def test_a_change_of_the_token_applies_to_idle_and_waiting_clients(old, new, sent, status, has_hashes):
    async with running(web(1, blob=BLOB), served=[BLOB], token=old) as api:
        idle = await api.send(request(WEB, with_token(sent)))
        index = (await read_response(idle)).index
        waiting = await api.send(request(f"{WEB}?index={index}", with_token(sent)))
        await trio.sleep(1)
        api.access.change(new, api.access.permissions)
        await idle.send_all(request(WEB, with_token(sent)))
        with trio.fail_after(1):
            for stream in (waiting, idle):
                answer = await read_response(stream)
                assert (answer.status, HASH in str(answer.body)) == (status, has_hashes)


@in_virtual_time
async def test_connections_from_before_the_token_give_way_to_one_that_has_it(monkeypatch):
    monkeypatch.setattr(server, "CONNECTIONS_MAX", 1)
    async with running(web(1)) as api:
        early = await api.send(request())
        await read_response(early)
        api.access.change("new", api.access.permissions)
        assert (await api.get(WEB, with_token("new"))).status == 200
