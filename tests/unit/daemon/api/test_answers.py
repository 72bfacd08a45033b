"""What the API answers, and when it declines to."""

from __future__ import annotations

from random import Random
from unittest.mock import ANY
from uuid import UUID

import pytest
import trio

from gossipd.core.api.answers import CHUNKS_CACHED_MAX
from gossipd.core.api.requests import PARAMETERS_MAX
from gossipd.core.services.labels import ServiceLabels, encode_labels
from gossipd.daemon.api.current_directory import BODIES_MAX
from gossipd.daemon.dns.current_zones import HOLD_S
from gossipd.daemon.member_list_readiness import RETURN_TIMEOUT_S
from gossipd.model.members.stops import Stop, StopKind
from tests.support.name_server import look_up, provider, summary
from tests.support.slow import seeds, sized
from tests.support.virtual import in_virtual_time
from tests.unit.daemon.api.fakes import DOWN, WEB, blob_of, read_response, request, running, web

BLOB = blob_of("Rule=Host(`a`)", version="2")
SHOP = (
    web(1, blob=BLOB, tags={"tags:web": "canary,v2", "rack": "r:1", "service:db": "5432:down:timeout"}),
    web(2, DOWN, tags={"tags:web": "v2", "rack": "r2"}),
    web(3, tags={"drain": "yes"}),
    web(4, status="failed"),
    web(5, status="left"),
)
LISTS = (
    "catalog/services",
    "catalog/nodes",
    "health/state/any",
    "health/node/web1",
    "agent/members",
    "catalog/node/web1",
)


@in_virtual_time
async def test_an_instance_has_the_fields_that_consuls_clients_read():
    async with running(*SHOP, served=[BLOB], datacenter="fra") as api:
        entry, other, *_ = (await api.get()).body
        assert UUID(entry["Node"]["ID"]) != UUID(other["Node"]["ID"])
        node = {"ID": entry["Node"]["ID"], "Node": "web1", "Address": "10.0.0.1", "Datacenter": "fra"}
        node["TaggedAddresses"] = dict.fromkeys(("lan", "lan_ipv4", "wan", "wan_ipv4"), "10.0.0.1")
        service = {"ID": "web", "Tags": ["canary", "v2", "Rule=Host(`a`)"], "Address": "10.0.0.1", "Port": 80}
        service |= {"Meta": {"version": "2"}, "Weights": {"Passing": 1, "Warning": 1}, "EnableTagOverride": False}
        service |= {"Proxy": {"MeshGateway": {}, "Expose": {}}, "Connect": {}}
        indexes = {"CreateIndex": ANY, "ModifyIndex": ANY}
        assert entry["Node"] == node | {"Meta": {"rack": "r:1"}} | indexes
        assert entry["Service"] == service | {"Service": "web"} | indexes
        check = {"Node": "web1", "CheckID": "service:web", "Name": "Service 'web' check", "Status": "passing"}
        check |= {"ServiceID": "web", "ServiceName": "web", "ServiceTags": service["Tags"], "Definition": {}}
        assert entry["Checks"][1] == check | {"Notes": "", "Output": "", "Type": ""} | indexes
        flat = node | {"NodeMeta": {"rack": "r:1"}, "ServiceKind": "", "ServiceName": "web"}
        flat |= {key: entry["Service"][key] for key in indexes}
        assert (await api.get("catalog/service/web")).body[0] == flat | {f"Service{k}": v for k, v in service.items()}
        assert (await api.get("catalog/node/WEB1")).body["Services"]["web"] == entry["Service"]
        assert (await api.get("health/checks/web")).body[0] == entry["Checks"][1]
        checks = (await api.get("health/node/WEB1")).body
        assert sorted(check["CheckID"] for check in checks) == "fallback:db serfHealth service:db service:web".split()
        own = (await api.get("agent/self?dc=FRA")).body
        assert own["Config"]["Datacenter"] == "fra"
        assert own["Config"]["NodeID"] == (await api.get("catalog/node/me")).body["Node"]["ID"]
        assert own["Member"] == (await api.get("agent/members")).body[0]
        assert [own["Member"][key] for key in ("ProtocolMin", "ProtocolCur", "DelegateMax")] == [1, 2, 5]


@in_virtual_time
async def test_for_balancers_only_unused_instances_are_critical():
    async with running(*SHOP, served=[BLOB]) as api:
        assert (await api.get()).worst == ["passing", "critical", "critical", "critical"]
        assert (await api.get("health/service/db")).worst == ["warning"]
        critical = (await api.get("health/state/critical")).body
        assert [(check["Node"], check["CheckID"]) for check in critical] == [
            ("web1", "service:db"),
            ("web2", "service:web"),
            ("web3", "_service_maintenance:web"),
            ("web4", "serfHealth"),
            ("web4", "service:web"),
        ]
        assert critical[1]["Output"] == "connection refused"
        assert [member["Status"] for member in (await api.get("agent/members")).body] == [1, 1, 1, 1, 4, 3]
        assert [node["Node"] for node in (await api.get("catalog/nodes")).body] == "me web1 web2 web3 web4".split()


@pytest.mark.parametrize(
    ("value", "status", "failed"),
    [(DOWN, "alive", ["service:web"]), ("80", "failed", ["serfHealth", "service:web"])],
)
@in_virtual_time
async def test_the_fallback_hides_no_failure_from_the_routes_that_report_health(value, status, failed):
    async def checks(target, state):
        return [(one["Node"], one["CheckID"]) for one in (await api.get(target)).body if one["Status"] == state]

    async with running(web(1, value, status), web(2)) as api:
        assert await checks("health/state/any", "warning") == []
        stream = await api.send(
            request(f"health/state/critical?index={(await api.get('health/state/critical')).index}")
        )
        api.add(web(2, value, status))
        expected = [(node, check) for node in ("web1", "web2") for check in failed]
        assert [(one["Node"], one["CheckID"]) for one in (await read_response(stream)).body] == expected
        assert await checks("health/state/any", "critical") == expected
        assert await checks("health/node/web2", "critical") == expected[len(failed) :]
        for target in ("health/checks/web", "health/checks/web?passing"):
            assert ("web2", "service:web") in await checks(target, "critical")
        assert (await api.get()).worst[1] == "warning"
        used = (await api.get(f"{WEB}?passing")).names
        for target in ("health/state/any", "health/state/warning"):  # Fabio routes by the former.
            assert await checks(target, "warning") == [(name, "fallback:web") for name in used]


@in_virtual_time
async def test_each_object_has_an_index_that_grows_only_with_its_own_changes():
    async def indexes():
        entry = (await api.get()).body[0]
        member, check = entry["Checks"]
        objects = {"node": entry["Node"], "service": entry["Service"], "member": member, "check": check}
        return {name: (one["CreateIndex"], one["ModifyIndex"]) for name, one in objects.items()}

    labels = ServiceLabels(("a",))
    blobs = [encode_labels(one) for one in ({"web": labels}, {"web": labels, "db": ServiceLabels(("b",))})]
    async with running(web(1), web(2), served=blobs) as api:
        before = await indexes()
        for member, changed in [
            (web(1), []),
            (web(2, "81"), []),
            (web(1, DOWN), ["check"]),
            (web(1, "81"), ["service", "check"]),
            (web(1, "81", status="failed"), ["member", "check"]),
            (web(1, "81", tags={"rack": "r1"}), ["node", "member", "check"]),
            (web(1, "81", tags={"tags:web": "v2"}), ["node", "service", "check"]),
            (web(1, "81", blob=blobs[0]), ["service", "check"]),
            (web(1, "81", blob=blobs[1], tags={"service:db": "1"}), []),
        ]:
            api.add(member)
            await trio.sleep(1)
            after = await indexes()
            assert [name for name in after if after[name] != before[name]] == changed
            assert all(after[name][0] == before[name][0] and after[name][1] > before[name][1] for name in changed)
            before = after


@in_virtual_time
async def test_no_two_instances_share_an_index():
    """@creditkarma/consul-client would otherwise keep the address of one that has failed."""
    async with running(web(1, "81:::80/refused,81"), web(2), web(3)) as api:
        for _ in range(2):
            response = await api.get()
            indexes = {entry["Service"]["ModifyIndex"] for entry in response.body}
            assert len(indexes) == 4 and max(indexes) <= response.index
            api.add(web(2, "81"), web(3, "81"))


@in_virtual_time
async def test_a_restart_raises_the_indexes_and_lua_can_print_them():
    indexes = []
    for _ in range(2):
        async with running(*map(web, range(500))) as api:
            response = await api.get()
            indexes.append([response.index, *(entry["Service"]["CreateIndex"] for entry in response.body)])
        await trio.sleep(0.2)
    assert max(indexes[0]) < min(indexes[1]) and f"{response.index:.14g}" == str(response.index)


@in_virtual_time
async def test_an_update_that_changes_nothing_changes_no_index():
    async with running(web(1), web(2, DOWN)) as api:
        targets = WEB, "agent/self", *LISTS
        before = [await api.get(target) for target in targets]
        api.add(web(1), web(2, DOWN))
        assert [await api.get(target) for target in targets] == before


@in_virtual_time
async def test_consul_template_keeps_the_instances_to_which_gossipd_falls_back():
    """It asks for `passing`, and then drops each instance whose worst check has another status."""
    async with running(web(1)) as api:
        stopped = web(1, status="left")
        stopped.last_stop = Stop(1, StopKind.DAEMON)
        for member in (web(1, status="failed"), stopped, web(1, DOWN)):
            api.add(member)
            response = await api.get(f"{WEB}?passing=1&stale=")
            assert (response.worst, (await api.get()).worst) == (["passing"], ["warning"])
        assert response.body[0]["Checks"][1]["Output"] == "connection refused"


@in_virtual_time
async def test_filters_must_all_match():
    async with running(*SHOP, served=[BLOB]) as api:
        for query, numbers in {
            "stale&cached=&filter=&tag=&passing=false": "1234",
            "passing": "1",
            "tag=V2": "12",
            "tag=v2&tag=canary": "1",
            "tag=rule%3Dhost(%60a%60)": "1",
            "tag=v": "",
            "node-meta=rack:r:1": "1",
            "node-meta=rack:r:1&node-meta=rack:r2": "",
            "node-meta=rack": "",
        }.items():
            assert (await api.get(f"health/service/WEB?{query}")).names == [f"web{one}" for one in numbers], query
        for target, body in {
            "catalog/services": {"db": [], "web": ["canary", "v2", "Rule=Host(`a`)"]},
            "catalog/services?node-meta=rack:r2": {"web": ["v2"]},
            "catalog/nodes?node-meta=rack:r3": [],
            "health/state/warning?node-meta=rack:r2": [],
            "health/service/none": [],
            "catalog/node/none": None,
            "catalog/datacenters": ["dc1"],
            "health/node/none": [],
            "status/peers": ["10.9.0.1:7946"],
            "status/leader": "10.9.0.1:7946",
        }.items():
            assert (await api.get(target)).body == body


@pytest.mark.parametrize(
    ("first", "second", "listed"),
    [
        (["traefik.enable=true"], ["traefik.enable=false", "a=false"], ["traefik.enable=true", "a=false"]),
        (["traefik.Enable=0"], ["traefik.enable=True"], ["traefik.enable=True"]),
        (["traefik.enable=false", "traefik.enabled=false"], [], ["traefik.enabled=false"]),
        (["traefik.enable=false"], ["traefik.enable=false", "a"], ["traefik.enable=false", "a"]),
    ],
)
@in_virtual_time
async def test_the_list_of_services_disables_traefik_only_if_all_instances_do(first, second, listed):
    blobs = [blob_of(*labels, version="1") for labels in (first, second)]
    async with running(web(1, blob=blobs[0]), web(2, blob=blobs[1]), served=blobs) as api:
        assert (await api.get("catalog/services")).body == {"web": listed}
        assert [one["Service"]["Tags"] for one in (await api.get()).body] == [first, second]


@in_virtual_time
async def test_any_text_stays_text():
    texts = ['"\\ud800"', "\U00010000", '"]},\n', "\udcff"]
    blob = blob_of(*texts, **dict.fromkeys(texts, texts[0]))
    members = web(1, blob=blob, tags=dict.fromkeys(texts, texts[1])), provider("x/ é\udce9", "fd00::1")
    texts[-1] = "\ufffd"
    addresses = dict.fromkeys(("lan", "lan_ipv6", "wan", "wan_ipv6"), "fd00::1")
    async with running(*members, served=[blob]) as api:
        entry = (await api.get()).body[0]
        assert entry["Service"]["Tags"] == texts and entry["Service"]["Meta"] == dict.fromkeys(texts, texts[0])
        assert entry["Node"]["Meta"] == dict.fromkeys(texts, texts[1])
        for last in ("%E9", "%EF%BF%BD"):
            assert (await api.get(f"catalog/node/x%2F%20%C3%A9{last}")).body["Node"]["TaggedAddresses"] == addresses
        for target in LISTS:
            assert "\\udc" not in repr((await api.get(target)).body)


@in_virtual_time
async def test_what_cannot_be_answered_correctly_is_refused_in_one_line():
    queries = "filter=x filter=&filter=x ns=a partition=a peer=a dc=dc2 index=-1 wait=5 wait=-1s passing=x".split()
    queries += [f"index={'9' * 5000}", "&".join("a" * (PARAMETERS_MAX + 1))]
    others = "health/service/ health/service/web/ health/state/bad catalog/services?tag=a agent/members?wan=1"
    async with running(web(1)) as api:
        for status, targets in {
            400: [*(f"{WEB}?{query}" for query in queries), *others.split()],
            501: ["kv/a", "session/list", "health/connect/web", "catalog/servicesx", "agent/services"],
        }.items():
            for target in targets:
                response = await api.get(target)
                assert (response.status, response.body.count("\n")) == (status, 1), target
        assert (await api.get(f"{WEB}?{'&'.join('a' * PARAMETERS_MAX)}")).status == 200


@in_virtual_time
async def test_after_a_start_lists_wait_for_the_cluster_and_then_omit_the_services_in_doubt():
    async with running(*SHOP, served=[BLOB], not_ready="half are back") as api:
        in_doubt = ("health/service/db", "health/service/none", f"{WEB}?tag=none", "catalog/node/none")
        assert {(await api.get(target)).status for target in LISTS + in_doubt} == {503}
        assert {(await api.get(target)).status for target in (WEB, "agent/self")} == {200}
        await trio.sleep_until(RETURN_TIMEOUT_S - 1)
        assert (await api.get("catalog/services")).status == 503
        await trio.sleep(2)
        assert {(await api.get(target)).status for target in in_doubt} == {503}
        services = await api.get("catalog/services")
        assert list(services.body) == ["web"]
        stream = await api.send(request(f"catalog/services?index={services.index}"))
        await trio.sleep(10)
        api.not_ready = ""
        with trio.fail_after(0.2):
            assert list((await read_response(stream)).body) == ["db", "web"]


@pytest.mark.parametrize(
    ("missing", "target", "seconds"),
    [
        (web(2, ""), "catalog/services", HOLD_S),
        (web(2), "health/state/any", HOLD_S),
        (web(2), "health/state/passing", 10),
        (web(2), "catalog/nodes", 10),
        (web(2, tags={"service:db": "1"}), "catalog/services", 10),
    ],
)
@in_virtual_time
async def test_a_list_waits_for_a_missing_member_only_if_it_would_be_short(missing, target, seconds):
    async def give_up():
        await trio.sleep(10)
        api.missing = []

    async with running(web(1), not_ready="half are back") as api, trio.open_nursery() as nursery:
        api.missing, api.not_ready = [missing], ""
        nursery.start_soon(give_up)
        assert (await api.get(target)).status == 200
        assert trio.current_time() == pytest.approx(seconds, abs=0.2)


@in_virtual_time
async def test_a_node_that_never_finds_its_cluster_never_claims_that_there_are_no_services():
    async with running(not_ready="another member is found") as api:
        await trio.sleep(10 * RETURN_TIMEOUT_S)
        assert (await api.get("catalog/services")).status == 503
        api.not_ready = ""
        assert (await api.get("catalog/services")).body == {}


@in_virtual_time
async def test_isolation_alone_changes_no_answer():
    async with running(web(1), web(2)) as api:
        targets = (WEB, "catalog/services", "health/state/any")
        before = [await api.get(target) for target in targets]
        api.not_ready = "a member responds again"
        api.doubtful = [web(1, status="failed"), web(2, status="failed")]
        api.add(*api.doubtful)
        assert [await api.get(target) for target in targets] == before


@in_virtual_time
async def test_a_long_answer_is_whole_and_few_are_cached():
    async with running(*map(web, range(300))) as api:
        assert (await api.get()).names == sorted(f"web{number}" for number in range(300))
        (body,) = api.server._view._bodies.values()
        assert 1 < len(body.chunks) <= CHUNKS_CACHED_MAX / 6, "clients can share the pieces of 1,800 instances"
        for number in range(BODIES_MAX):
            await api.get(f"health/service/{number}")
        assert len(api.server._view._bodies) == BODIES_MAX


@pytest.mark.parametrize("seed", seeds(sized(2, 4)))
@in_virtual_time
async def test_after_any_changes_the_api_agrees_with_dns_and_equal_indexes_mean_equal_answers(seed):
    rng = Random(seed)
    seen = {}
    last_index = {}
    async with running() as api:
        for _ in range(50):
            await trio.sleep(rng.choice([0, 2, 20]))
            api.not_ready = rng.choice(["", "", "cut off"])
            for number in rng.sample(range(1, 5), rng.choice([1, 3])):
                value = rng.choice(["80", "81", DOWN, "80:drained", ""])
                status = rng.choice(["alive", "alive", "failed", "leaving", "left"])
                member = web(number, value, status, tags={rng.choice(["tags:web", "rack"]): rng.choice("ab")})
                member.since = api.clock()
                member.last_stop = Stop(1, rng.choice([StopKind.NONE, StopKind.DAEMON]))
                api.add(member)
            for query, prefix in (("passing", ""), ("passing&tag=a", "a.")):
                response = await api.get(f"{WEB}?{query}")
                code, *hosts = summary(look_up(api.zones.get(), f"{prefix}web.service.internal"))
                assert response.status == (503 if code == "SERVFAIL" else 200)
                if response.status == 200:
                    assert [entry["Node"]["Address"] for entry in response.body] == hosts
                    assert set(response.worst) <= {"passing"}
            for target in (WEB, *LISTS[:4]):
                if (response := await api.get(target)).status == 200:
                    assert seen.setdefault((target, response.index), response.body) == response.body
                    assert response.index >= last_index.get(target, 0)
                    last_index[target] = response.index
                    if target == WEB:
                        used = [one.used for one in api.catalog.get().instances("web")]
                        assert [worst != "critical" for worst in response.worst] == used


@in_virtual_time
async def test_each_instance_has_an_entry_and_a_shared_one_comes_from_a_member_that_serves_it():
    outside = "0:::80@10.9.9.9"
    members = web(1, "81:::80/refused,81"), web(2, outside, status="failed"), web(3, outside), web(4, outside)
    async with running(*members) as api:
        entries = (await api.get("catalog/service/web")).body
        assert [(one["Node"], one["ServiceID"], one["ServiceAddress"], one["ServicePort"]) for one in entries] == [
            ("web1", "web@80", "10.0.0.1", 80),
            ("web1", "web@81", "10.0.0.1", 81),
            ("web3", "web@10.9.9.9:80", "10.9.9.9", 80),
        ]
        passing = (await api.get("health/service/web?passing")).body
        assert [one["Checks"][1]["CheckID"] for one in passing] == ["service:web@81", "service:web@10.9.9.9:80"]
