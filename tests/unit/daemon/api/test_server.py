"""Blocking queries, access and the limits of the API, in virtual time."""

from __future__ import annotations

from itertools import pairwise

import pytest
import trio
import trio.testing

from gossipd.core.api.requests import WAIT_MAX_S, WAIT_S, Route
from gossipd.daemon.api import server
from gossipd.daemon.api.server import CONNECTIONS_MAX, HEAD_BYTES_MAX, HEAD_S, IDLE_S, LINGER_S, REFUSED_MAX, RESPONSE_S
from tests.support.virtual import in_virtual_time
from tests.unit.daemon.api.fakes import DOWN, WEB, read_response, request, running, web

REMOTE = "Host: lb\r\nX-Consul-Token: secret\r\nAccept-Encoding: gzip, deflate\r\n"


async def waiting(api, target=WEB, wait=""):
    stream = await api.send(request(f"{target}?index={(await api.get(target)).index}&wait={wait}"))
    await trio.testing.wait_all_tasks_blocked()
    return stream


@in_virtual_time
async def test_a_change_wakes_only_the_requests_that_it_concerns():
    async with running(web(1), web(2), web(3, "", tags={"service:db": "1"})) as api:
        concerned = [await waiting(api, target) for target in (WEB, "health/state/any")]
        others = [await waiting(api, target) for target in ("health/service/db", "catalog/services", "catalog/nodes")]
        api.add(web(1, DOWN))
        with trio.fail_after(0.2):
            assert all(["critical" in str((await read_response(stream)).body) for stream in concerned])
        for stream in others:
            with trio.move_on_after(10):
                pytest.fail(str(await read_response(stream)))


@in_virtual_time
async def test_a_service_that_appears_changes_its_port_and_vanishes_gets_rising_indexes():
    async with running() as api:
        responses = []
        for value in ("80", "81", ""):
            stream = await waiting(api)
            api.add(web(1, value))
            with trio.fail_after(0.2):
                responses.append(await read_response(stream))
        assert all(earlier.index < later.index for earlier, later in pairwise(responses))
        assert responses[0].body[0]["Checks"][1] != responses[1].body[0]["Checks"][1] and responses[2].body == []


@pytest.mark.parametrize(("wait", "seconds"), [("", WAIT_S), ("0s", WAIT_S), ("1500ms", 1.5), ("1h", WAIT_MAX_S)])
@in_virtual_time
async def test_without_a_change_a_request_waits_for_its_time(wait, seconds):
    async with running(web(1)) as api:
        assert (await read_response(await waiting(api, wait=wait))).names == ["web1"]
        assert trio.current_time() == pytest.approx(seconds)


@pytest.mark.parametrize("target", [WEB, "health/service/none", "catalog/services", "health/state/any"])
@in_virtual_time
async def test_a_request_with_an_index_is_held_during_a_doubt(target):
    async with running(web(1, DOWN), not_ready="half are back") as api:
        stream = await api.send(request(f"{target}?index=1"))
        assert ((await api.get(f"{target}?index=1&wait=5s")).status, trio.current_time()) == (503, 5)
        api.not_ready = ""
        with trio.fail_after(0.2):
            assert (await read_response(stream)).status == 200


@in_virtual_time
async def test_a_change_that_is_in_doubt_is_told_when_the_doubt_ends():
    async with running(web(1)) as api:
        stream = await waiting(api)
        api.not_ready = "a member responds again"
        api.add(web(1, DOWN))
        await trio.sleep(5)
        api.not_ready = ""
        with trio.fail_after(0.2):
            assert (await read_response(stream)).worst == ["warning"]


@in_virtual_time
async def test_no_task_runs_while_clients_wait():
    steps = []

    class Steps(trio.abc.Instrument):
        def before_task_step(self, task):
            steps.append(task)

    async with running(web(1)) as api:
        await waiting(api)
        await trio.sleep(1)
        trio.lowlevel.add_instrument(Steps())
        await trio.sleep(100)
        assert steps == [trio.lowlevel.current_task()]


@pytest.mark.parametrize("jobs", ["", " 7 gossipd.service stop running\n12 my-gossipd.service restart waiting\n"])
@in_virtual_time
async def test_a_stop_breaks_off_blocking_queries_and_answers_the_others_to_the_end(jobs, tmp_path, monkeypatch):
    monkeypatch.setenv("GOSSIPD_JOBS", str(tmp_path / "jobs"))
    (tmp_path / "jobs").write_text(jobs)
    async with running(web(1)) as api:
        woken_by_leave, woken_by_close = await waiting(api), await waiting(api, "catalog/services")
        api.engine.life.end_requested.set()
        api.add(web(1, DOWN))
        assert await woken_by_leave.receive_some() == b""
        assert (await api.get()).names == ["web1"]
        await api.server.close()
        assert await woken_by_close.receive_some() == b""


@in_virtual_time
async def test_a_restart_answers_waiting_clients_and_their_index_does_not_block_afterwards(tmp_path, monkeypatch):
    monkeypatch.setenv("GOSSIPD_JOBS", str(tmp_path / "jobs"))
    (tmp_path / "jobs").write_text("12 nginx.service   stop    waiting\n 7 gossipd.service restart running\n")
    async with running(web(1)) as api:
        stream = await waiting(api)
        api.engine.life.stop()
        await api.server.close()
        last = await read_response(stream)
        assert (last.names, last.headers["Connection"]) == (["web1"], "close")
    async with running(web(2)) as api:
        with trio.fail_after(0.2):
            for index in (last.index, 10 * last.index):
                assert (await api.get(f"{WEB}?index={index}")).names == ["web2"]


@pytest.mark.parametrize(
    ("token", "headers", "status"),
    [
        ("", "Host: [::1]:8500\r\nX-Consul-Token: any\r\nSec-Fetch-Site: none\r\nContent-Length: 0", 200),
        ("", "Host: localhost.example", 403),
        ("", "Host: consul", 200),
        ("", "Host: consul:8500", 403),
        ("", "Host: consul.example", 403),
        ("", "Host: example", 403),
        ("", "Host: consul\r\nAccept-Encoding: gzip, deflate\r\nAccept-Language: en", 403),
        ("", "Accept: */*", 400),
        ("secret", "Host: consul", 403),
        ("", "Host: localhost\r\nOrigin: null", 403),
        ("", "Host: localhost\r\nSec-Fetch-Site: same-site", 403),
        ("", "Host: localhost\r\nContent-Length: 10", 400),
        ("", "Host: localhost\r\nTransfer-Encoding: chunked", 400),
        ("", "nonsense", 400),
        ("", "Host: localhost\r\nX-Consul-Namespace: a", 400),
        pytest.param("", "Host: localhost\r\nContent-Length: " + "1" * 5000, 400, id="huge length"),
        ("secret", "Host: lb\r\nX-Consul-Token: secret", 200),
        ("secret", "Host: lb\r\nAuthorization: Bearer secret", 200),
        ("secret", "Host: lb\r\nAuthorization: Basic secret", 403),
        ("secret", "Host: lb\r\nX-Consul-Token: sécret", 403),
        ("secret", "Host: localhost", 403),
        ("secret", f"{REMOTE}User-Agent: Mozilla/5.0 Chrome/140\r\nAccept-Language:", 403),
        ("secret", f"{REMOTE}User-Agent: curl\r\nAccept-Language: en", 403),
        ("secret", f"{REMOTE}User-Agent: Mozilla/5.0\r\nAccept-Language: en\r\nSec-Fetch-Site: none", 200),
        ("secret", f"{REMOTE}User-Agent: Mozilla/5.0 PowerShell/7.4", 200),
        ("secret", f"{REMOTE}User-Agent: node\r\nAccept-Language: *\r\nSec-Fetch-Mode: cors", 200),
        ("secret", REMOTE.replace("deflate", "br") + "Accept-Language: *", 200),
        ("secret", REMOTE.replace("gzip, deflate", "identity") + "Accept-Language: *\r\nRange: bytes=0-", 403),
        ("", "Host: localhost\r\nUser-Agent: Mozilla/5.0\r\nAccept-Language: en", 200),
    ],
)
@in_virtual_time
async def test_who_may_read(token, headers, status):
    async with running(web(1), token=token) as api:
        assert (await api.get(WEB, headers)).status == status


@pytest.mark.parametrize(
    ("token", "line", "headers", "status"),
    [
        ("", "GET /v1/status/leader", "", 200),
        ("", "GET /v1/health/service/web", "", 200),
        ("", "GET /v1/status/leader", "Host: site.example:8500\r\n", 403),
        ("", "GET /v1/status/leader", "Host:\r\n", 403),
        ("", "GET /v1/status/leader", "Origin: null\r\n", 403),
        ("", "GET /", "", 501),
        ("", "OPTIONS /v1/health/service/web", "", 200),
        ("", "OPTIONS /v1/kv/a", "", 501),
        ("", "OPTIONS /", "Host: localhost\r\nOrigin: http://site.example\r\n", 403),
        ("secret", "GET /v1/status/leader", "", 200),
        ("secret", "GET /v1/health/service/web", "", 403),
        ("secret", "OPTIONS /", "", 200),
        ("secret", "OPTIONS /v1/health/service/web", "", 403),
    ],
)
@in_virtual_time
async def test_a_balancers_check_needs_no_host(token, line, headers, status):
    async with running(web(1), token=token) as api:
        stream = await api.send(f"{line} HTTP/1.0\r\n{headers}\r\n".encode())
        head, _, body = b"".join([part async for part in stream]).partition(b"\r\n\r\n")
        assert int(head.split()[1]) == status
        assert (body == b"") == (status == 200 and line.startswith("OPTIONS"))


@in_virtual_time
async def test_three_routes_need_no_token():
    async with running(web(1), token="secret") as api:
        targets = [route.removeprefix("/v1/") for route in Route]
        allowed = {one: status for one in targets if (status := (await api.get(one, "Host: lb")).status) != 403}
        assert allowed == {"catalog/datacenters": 200, "status/leader": 200, "status/peers": 200}


@pytest.mark.parametrize("data", [b"G", request(), request("status/leader")], ids=["slow", "refused", "idle"])
@in_virtual_time
async def test_connections_without_the_token_give_way_to_those_with_it(monkeypatch, data):
    monkeypatch.setattr(server, "CONNECTIONS_MAX", 4)
    async with running(web(1), token="secret") as api:
        streams = []
        for status in (200, 200, 200, 200, 429):
            for _ in range(10):
                await api.send(data)
            streams.append(await api.send(request(f"{WEB}?token=secret")))
            assert (await read_response(streams[-1])).status == status
        await streams[0].send_all(request(f"{WEB}?token=secret"))
        assert ((await read_response(streams[0])).status, trio.current_time()) == (200, 0)


@pytest.mark.parametrize("method", ["PUT", "DELETE", "HEAD", "CONNECT"])
@in_virtual_time
async def test_other_methods_are_refused(method):
    async with running() as api:
        stream = await api.send(request("kv/a", "Host: localhost\r\nContent-Length: 2", method) + b"{}")
        response = b"".join([part async for part in stream])
        assert response.startswith(b"HTTP/1.1 405") and (b"[[service]]" in response) == (method != "HEAD")


@in_virtual_time
async def test_pipelined_requests_are_answered_in_order_and_an_idle_connection_is_closed():
    async with running(web(1)) as api:
        stream = await api.send(request() + request("health/service/db"))
        assert [(await read_response(stream)).names for _ in range(2)] == [["web1"], []]
        assert (await stream.receive_some(), trio.current_time()) == (b"", IDLE_S)


@pytest.mark.parametrize(("size", "status"), [(HEAD_BYTES_MAX, 200), (HEAD_BYTES_MAX + 1, 431)])
@in_virtual_time
async def test_the_size_of_a_request_is_limited(size, status):
    async with running() as api:
        assert (await api.get(f"{WEB}?" + "x" * (size - len(request()) - 1))).status == status


@in_virtual_time
async def test_a_request_that_trickles_in_is_refused():
    async with running() as api:
        stream = await api.send(b"GET /")
        for _ in range(3):
            await trio.sleep(HEAD_S / 4)
            await stream.send_all(b"x")
        assert ((await read_response(stream)).status, trio.current_time()) == (408, HEAD_S)


@in_virtual_time
async def test_a_client_that_does_not_read_is_disconnected_and_delays_no_other():
    async with running(web(1)) as api:
        pairs = [trio.testing.lockstep_stream_pair() for _ in range(server.SENDERS_MAX + 1)]
        api.port.dialled.extend(theirs for _, theirs in pairs)
        api.port.stream_bell.set()
        for ours, _ in pairs:
            await ours.send_all(request())
            await ours.receive_some()
        assert ((await api.get()).status, trio.current_time()) == (200, 0)
        with pytest.raises(trio.BrokenResourceError):
            await ours.send_all(b"x")
        assert trio.current_time() == RESPONSE_S


@pytest.mark.parametrize(("files", "limit"), [(8192, CONNECTIONS_MAX), (256, 64)])
@in_virtual_time
async def test_connections_are_limited_and_a_waiting_client_that_goes_frees_its_own(monkeypatch, files, limit):
    monkeypatch.setattr(server.resource, "getrlimit", lambda _: (files, files))
    async with running(web(1)) as api:
        first = await waiting(api)
        streams = [await api.send(b"G") for _ in range(limit + REFUSED_MAX)]
        assert (await read_response(streams[limit - 1])).status == 429
        assert (await read_response(streams[-2])).status == 429
        assert await streams[-1].receive_some() == b""
        await trio.sleep(2 * LINGER_S)
        assert (await api.get()).status == 429
        await first.aclose()
        await trio.testing.wait_all_tasks_blocked()
        assert (await api.get()).status == 200


@in_virtual_time
async def test_other_tasks_run_between_the_requests_of_many_clients(monkeypatch):
    admit, admitted, counts = server.admit, [], []
    monkeypatch.setattr(server, "admit", lambda *arguments: admitted.append(1) or admit(*arguments))
    async with running() as api:
        for _ in range(20):
            await api.send(request() * 20)
        for _ in range(100):
            counts.append(len(admitted))
            await trio.lowlevel.checkpoint()
        assert 1 <= max(later - earlier for earlier, later in pairwise(counts)) <= 2
