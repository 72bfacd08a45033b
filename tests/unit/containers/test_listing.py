"""From the labels, ports and states of containers to a list of services."""

from __future__ import annotations

import pytest

from gossipd.containers.listing import listing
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
        ({"labels": {"traefik.x": "x" * 17000}}, "may have only 16384"),
        ({"Status": "exited", "ExitCode": 1, "FinishedAt": "yesterday"}, "unknown way"),
    ],
)
def test_an_unusable_container_is_a_problem_and_harms_no_other(options, advice):
    [item], [problem] = listing([container("bad", **options), container("good")], [])
    assert item["origin"] == "container good"
    assert problem.startswith("container bad is not announced: ") and advice in problem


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
