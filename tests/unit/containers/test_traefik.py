"""No port in a label for Traefik is passed on as a port of the machine."""

from __future__ import annotations

import pytest

from gossipd.containers.listing import listing
from tests.support.container_engine import container

WEB = "traefik.http.services.web.loadbalancer."
TCP = "traefik.tcp.services.db.loadBalancer."
UDP = "traefik.udp.services.web.loadbalancer."
ROUTER = "traefik.udp.routers.dns."
PORTS = {80: 32768, 9000: 32769, 9100: 9100}


def translated(labels, ports=PORTS, **options):
    [item], problems = listing([container(labels=labels, ports=ports, **options)], [])
    return item["port"], dict(label.split("=", 1) for label in item["labels"]), problems


@pytest.mark.parametrize(
    ("labels", "port", "expected"),
    [
        ({WEB + "healthcheck.port": "80", WEB + "healthcheck.path": "/"}, 32768, {WEB + "healthcheck.path": "/"}),
        ({WEB + "server.port": "9000", WEB + "HealthCheck.Port": "9000"}, 32769, {}),
        ({WEB + "server.url": "http://localhost:80"}, 32768, {WEB + "server.scheme": "http"}),
        ({WEB + "server.url": "h2c://[::1]/"}, 32768, {WEB + "server.scheme": "h2c"}),
        ({WEB + "server.url": "https://web:80"}, 32768, {WEB + "server.scheme": "https"}),
        ({WEB + "server.url": "http://172.17.0.2"}, 32768, {WEB + "server.scheme": "http"}),
        ({WEB + "server.url=http://0.0.0.0:80/#": ""}, 32768, {WEB + "server.scheme": "http"}),
        ({WEB + "server.port ": "9000"}, 32769, {}),
    ],
)
def test_the_announced_port_is_left_to_each_instance(labels, port, expected):
    assert translated(labels) == (port, {WEB + "server.port": ""} | expected, [])


@pytest.mark.parametrize(
    "labels",
    [
        {WEB + "healthcheck.port": "9100"},
        {WEB + "healthcheck.port": "0"},
        {WEB + "server.url": "http://nas.example:5000", WEB + "healthcheck.port": "5001"},
        {WEB + "server.url": "nonsense"},
        {"traefik.http.middlewares.a.redirectscheme.port": "443"},
        {"traefik.http.middlewares.a.forwardauth.address": "http://sso.example:9000/"},
        {ROUTER + "service": "dns@file"},
    ],
)
def test_a_port_that_is_the_same_outside_or_belongs_to_another_host_stays(labels):
    assert translated(labels) == (32768, labels, [])


@pytest.mark.parametrize("options", [{"mode": "host"}, {"labels": {"gossipd.network": "lan"}}])
def test_without_published_ports_a_check_keeps_its_port(options):
    check = {WEB + "healthcheck.port": "9000"}
    assert translated(**options | {"labels": check | options.get("labels", {})}) == (80, check, [])


@pytest.mark.parametrize("prefix", [WEB, TCP])
@pytest.mark.parametrize("port", ["9000", "22", "http"])
def test_a_check_on_another_port_is_dropped_and_reported(prefix, port):
    _, labels, [problem] = translated({prefix + "healthcheck.port": port, prefix + "healthCheck.interval": "1s"})
    assert labels == {prefix + "server.port": ""}
    assert f"left out, because {prefix}healthcheck.port would be a port of the machine" in problem


def test_a_url_with_a_further_port_is_translated_and_does_not_change_the_announced_one():
    labels = {WEB + "server.url": "http://127.0.0.1:9000", WEB + "healthcheck.port": "9000"}
    assert translated(labels) == (32768, {WEB + "server.port": "32769", WEB + "server.scheme": "http"}, [])


def test_a_label_that_is_repeated_in_another_case_is_passed_on_once():
    assert translated({WEB + "server.PORT": "22", WEB + "server.port": "80"})[1] == {WEB + "server.port": ""}


@pytest.mark.parametrize(("outer", "added"), [(7, {UDP + "server.port": "7"}), (32768, {})])
def test_a_udp_router_without_a_service_gets_the_published_udp_port(outer, added):
    router = {ROUTER + "entrypoints": "dns"}
    assert translated(router, {80: 32768, "53/udp": outer})[1] == router | added


def test_a_udp_router_prefers_the_announced_port():
    assert translated({ROUTER + "service": "web"}, {80: 1, "53/udp": 2, "80/udp": 3})[1][UDP + "server.port"] == "3"


@pytest.mark.parametrize(
    ("labels", "closed", "advice"),
    [
        ({WEB + "server.url": "http://localhost:22"}, WEB, "its port 22 is not published"),
        ({WEB + "server.url": "http://app.localhost:22"}, WEB, "its port 22 is not published"),
        ({WEB + "server.url": "http://localhost/a", WEB + "server.preservePath": "true"}, WEB, "middleware addprefix"),
        ({ROUTER + "entrypoints": "dns"}, UDP, "its port 80/udp is not published"),
    ],
)
def test_a_route_that_cannot_reach_the_container_is_closed_and_reported(labels, closed, advice):
    port, result, [problem] = translated(labels)
    assert (port, result[closed + "server.port"], result.get(WEB + "server.url")) == (32768, "0", None)
    assert advice in problem


def test_the_name_of_the_container_with_an_unpublished_port_stays_and_is_reported():
    labels = {WEB + "server.url": "http://web:5000"}
    _, result, [problem] = translated(labels)
    assert result == labels and "its port 5000 is not published" in problem
