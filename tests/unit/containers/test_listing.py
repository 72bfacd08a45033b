"""From the labels, ports and states of containers to a list of services."""

from __future__ import annotations

import json
import time

import pytest

from gossipd.config.service_lists import INSTANCES_MAX, TEXT_LENGTH_MAX, read_list
from gossipd.containers.labels import IGNORED_MAX, VALUE_LENGTH_MAX
from gossipd.containers.listing import ITEMS_BYTES_MAX, listing
from tests.support.container_engine import NEVER, at, container

PORT = "traefik.http.services.web.loadbalancer.server.port"
ADMIN_PORT = "traefik.http.services.admin.loadBalancer.server.port"
SSH_PORT = "traefik.tcp.services.ssh.loadbalancer.server.port"
UDP_PORT = "traefik.udp.services.dns.loadbalancer.server.port"
TWO = {80: 32768, 9000: 32769}
CRASHED = {"Status": "exited", "ExitCode": 137, "FinishedAt": at(30)}


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({}, {}),
        ({"hosts": [""]}, {}),
        ({"hosts": ["127.0.0.1", "fd00::1"]}, {"address": "fd00::1"}),
        ({"ports": {22: None, 80: 32768, "53/udp": 1}}, {}),
        ({"ports": TWO, "labels": {"gossipd.port": " 9000/tcp"}}, {"port": 32769}),
        ({"ports": TWO, "labels": {PORT: "9000"}}, {"port": 32769, "labels": [f"{PORT}="]}),
        ({"ports": TWO, "labels": {"traefik.enable": "true"}}, {"labels": ["traefik.enable=true"]}),
        ({"ports": TWO, "labels": {PORT: "80", ADMIN_PORT: "9000"}}, {"labels": [f"{ADMIN_PORT}=32769", f"{PORT}="]}),
        ({"ports": {80: 32768, "80/udp": 7}, "labels": {UDP_PORT: "80"}}, {"labels": [f"{UDP_PORT}=7"]}),
        (
            {"ports": {22: 7, 80: 32768}, "labels": {PORT: "80", SSH_PORT: "22"}},
            {"labels": [f"{PORT}=", f"{SSH_PORT}=7"]},
        ),
        ({"ports": {80: None}, "mode": "host"}, {"port": 80}),
        ({"labels": {"gossipd.network": "lan"}}, {"port": 80, "address": "172.17.0.2"}),
        ({"labels": {"gossipd.network": "six"}}, {"port": 80, "address": "fd00::2"}),
        ({"labels": {"gossipd.tags": "a, b,", "gossipd.fall": "3"}}, {"tags": ["a", "b"], "fall": 3}),
        ({"labels": {"gossipd.http": "http://shop.example/up?a"}}, {"http": "http://shop.example:32768/up?a"}),
        ({"labels": {"gossipd.tags": "," * VALUE_LENGTH_MAX}}, {"tags": []}),
        ({"labels": {"traefik.docker.network": "lan", "secret": "x"}}, {}),
        (
            {"labels": {"traefik.a.middlewares": "a@docker,b@docker", "traefik.middlewares.a.x": "a@docker"}},
            {"labels": ["traefik.a.middlewares=a@consulcatalog,b@docker", "traefik.middlewares.a.x=a@docker"]},
        ),
    ],
)
def test_a_running_container_is_listed_where_other_machines_reach_it(options, expected):
    item = {"name": "web", "port": 32768, "origin": "container web-1"} | expected
    assert listing([container(**options)], []) == ([item], [])


@pytest.mark.parametrize(
    ("options", "advice"),
    [
        ({"ports": {}}, "publishes no TCP port; publish one"),
        ({"ports": {8080: None}}, "port 8080 is not published; add -p 8080"),
        ({"ports": TWO}, "in the label gossipd.port"),
        ({"ports": {}, "mode": "host"}, "in the label gossipd.port"),
        ({"hosts": ["127.0.0.1", "::1"]}, "only on loopback"),
        ({"labels": {"gossipd.port": "http"}}, "gossipd.port: expected"),
        ({"labels": {"gossipd.service": "My_Shop"}}, "gossipd.service: expected a name"),
        ({"labels": {"gossipd.http": "health"}}, "must begin with /"),
        ({"labels": {"gossipd.network": "wan"}}, "one of: lan, six"),
        ({"labels": {"gossipd.tags": "," * (VALUE_LENGTH_MAX + 1)}}, "longer than 4096"),
        ({"labels": {"traefik.x": "x" * 17000}}, "may have only 16384"),
        ({"Status": "exited", "ExitCode": 1, "FinishedAt": "yesterday"}, "unknown way"),
    ],
)
def test_an_unusable_container_is_a_problem_and_harms_no_other(options, advice):
    [item], [problem] = listing([container("bad", **options), container("good")], [])
    assert item["origin"] == "container good"
    assert problem.startswith("container bad is not announced: ") and advice in problem


@pytest.mark.parametrize(
    ("url", "options", "expected"),
    [
        ("http://localhost/up", {}, "http://localhost:32768/up"),
        ("http://127.0.0.9:9000/up", {}, "http://localhost:32769/up"),
        ("http://[::1]/up", {"hosts": ["0.0.0.0"]}, "http://localhost:32768/up"),
        ("http://localhost/up", {"hosts": ["::"]}, "http://[::1]:32768/up"),
        ("http://LocalHost.:9000/up", {"hosts": ["10.0.0.5"]}, "http://10.0.0.5:32769/up"),
        ("http://[::ffff:127.0.0.1]/up", {"hosts": ["fd00::5"]}, "http://[fd00::5]:32768/up"),
        ("http://localhost:8500/v1/", {"labels": {"gossipd.network": "lan"}}, "http://172.17.0.2:8500/v1/"),
        ("http://[::1]:9000/up", {"mode": "host"}, "http://[::1]:9000/up"),
    ],
)
def test_loopback_in_a_check_leads_to_the_container(url, options, expected):
    labels = {"gossipd.http": url, "gossipd.port": "80", **options.get("labels", {})}
    [item], problems = listing([container(ports=TWO, **options | {"labels": labels})], [])
    assert (item["http"], problems) == (expected, [])


@pytest.mark.parametrize("labels", [{"gossipd.http": "http://localhost:9000/"}, {ADMIN_PORT: "9000"}])
def test_a_further_port_must_be_published_on_the_announced_address(labels):
    details = container(labels={"gossipd.port": "80"} | labels, ports=TWO, hosts=["10.0.0.5"])
    details["NetworkSettings"]["Ports"]["9000/tcp"][0]["HostIp"] = "10.0.0.6"
    [], [problem] = listing([details], [])
    assert problem.endswith("its port 9000 is published on 10.0.0.6; publish it on 10.0.0.5 too")


@pytest.mark.parametrize(
    "labels",
    [
        {f"gossipd.{number}{'x' * 1000}": "" for number in range(1200)},
        {"gossipd." + "x" * 1_200_000: ""},
        {"gossipd.network": "x" * 1_200_000},
        {"gossipd.tags": "a," * 600_000},
        {"traefik.http.routers.a.middlewares": "x" * 30_000},
        {"traefik.http.routers.a.middlewares": "a@docker," * 10_000} | {f"traefik.{n}": "" for n in range(10_000)},
        {f"traefik.http.services.s{number}.loadbalancer.healthcheck.port": "1" for number in range(5000)},
        {"traefik.http.services" + ".loadbalancer" * 90_000: "x"},
    ],
    ids=lambda labels: next(iter(labels))[:30],
)
def test_huge_labels_affect_no_other_container_and_take_little_time(labels):
    started = time.process_time()
    items, problems = listing([container("bad", labels | {"gossipd.service": "bad"}), container("good")], [])
    assert time.process_time() - started < 2
    assert items[-1] == {"name": "web", "port": 32768, "origin": "container good"}
    assert len(json.dumps(items)) < ITEMS_BYTES_MAX
    assert 0 < len(problems) <= IGNORED_MAX + 1 and max(map(len, problems)) <= TEXT_LENGTH_MAX


@pytest.mark.parametrize(
    ("count", "label", "listed"),
    [(INSTANCES_MAX - 1, "", INSTANCES_MAX - 1), (INSTANCES_MAX + 1, "", INSTANCES_MAX - 1), (70, "x" * 16000, 56)],
    ids=["full", "too many", "too large"],
)
def test_the_containers_of_one_service_leave_room_for_other_services(count, label, listed):
    many = [container(f"api-{n}", {"gossipd.service": "api", "traefik.x": label}, {80: n + 1}) for n in range(count)]
    items, problems = listing([*many, container()], [])
    assert [one.name for one in read_list({"services": items}).services] == ["api"] * listed + ["web"]
    assert len(json.dumps({"services": items}, indent=1)) <= ITEMS_BYTES_MAX
    excess = f"{count - listed} of the containers of api are not announced: the list is full; see man gossipd-limits"
    assert problems == ([excess] if count > listed else [])


def test_a_full_list_keeps_the_containers_that_it_has():
    many = [container(f"web-{number}", ports={80: number + 1}, created=2) for number in range(INSTANCES_MAX)]
    earlier, _ = listing(many, [])
    assert listing([container("first", created=1), *many], earlier)[0] == earlier


def test_an_unknown_label_is_reported_and_has_no_effect():
    [item], [problem] = listing([container(labels={"gossipd.htpp": "/"})], [])
    assert "http" not in item and problem.endswith("did you mean gossipd.http?")


@pytest.mark.parametrize(
    ("options", "alone", "beside_another"),
    [
        ({"Health": {"Status": "healthy"}}, "", ""),
        ({"Health": {"Status": "starting"}}, "starting", None),
        ({"Health": {"Status": "unhealthy"}}, "unhealthy", "unhealthy"),
        ({"Status": "paused"}, "stopped", "stopped"),
        (CRASHED, "exited", "exited"),
        (CRASHED | {"Status": "restarting"}, "exited", "exited"),
        (CRASHED | {"ExitCode": 0}, "exited", None),
        (CRASHED | {"ExitCode": 143}, "exited", None),
        (CRASHED | {"FinishedAt": at(9)}, "exited", None),
        ({"Status": "created", "StartedAt": NEVER, "Error": "port in use", "created": 20}, "exited", "exited"),
        ({"Status": "created", "StartedAt": NEVER}, None, None),
        ({"Status": "created"}, "exited", None),
        ({"Status": "stopping"}, None, None),
        ({"name": "web-1-drain"}, None, None),
        ({"labels": {"com.docker.compose.oneoff": "True"}}, None, None),
    ],
)
def test_the_state_of_a_container_decides_whether_it_is_held_or_left_out(options, alone, beside_another):
    def held(*others):
        items, _ = listing([container(**options), *others], [])
        return next((item.get("held", "") for item in items if item["port"] != 1), None)

    assert (held(), held(container("web-2", ports={80: 1}, created=10))) == (alone, beside_another)


def test_a_drained_container_without_a_successor_is_reported():
    assert "has no successor" in listing([container("log-drain")], [])[1][0]
    assert listing([container("log-drain"), container()], [])[1] == []


def test_a_crashed_container_keeps_the_port_that_docker_has_forgotten():
    [item], _ = listing([container()], [])
    assert listing([container(**CRASHED)], [item]) == ([item | {"held": "exited"}], [])


def test_the_oldest_working_container_supplies_the_tags_and_labels():
    old = container("c", {"gossipd.tags": "v1", "traefik.v": "1"})
    new = container("b", {"traefik.v": "2"}, {80: 2}, created=2)
    broken = container("a", {"traefik.v": "3"}, {80: 3}, created=0, Health={"Status": "unhealthy"})
    items, _ = listing([broken, old, new], [])
    assert [(item.get("tags"), item["labels"]) for item in items] == [(["v1"], ["traefik.v=1"])] * 3
