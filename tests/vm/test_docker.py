"""docs/containers.md with Docker on its own kernel, and what follows when Docker or its machine restarts."""

from __future__ import annotations

import json
from contextlib import contextmanager

import pytest

from tests.packages import podman
from tests.packages.guides import follow
from tests.soak.balancing import Load
from tests.support.processes import wait_until

ROLLOUT = "cd /root; /usr/share/gossipd/examples/compose-rollout docker web"
SITE = "www.example.com"
RATE = 10  # requests per second
WITHIN_S = 180.0
ROUTED = f"""
    labels:
      gossipd.service: web
      gossipd.http: /
      traefik.enable: "true"
      traefik.http.routers.web.rule: Host(`{SITE}`)
"""


@pytest.fixture
def web1(machines):
    web1, _ = machines
    web1.run("systemctl enable --now gossipd-containers@docker")
    yield web1
    web1.run("cd /root; docker compose down --volumes --timeout 0")


@pytest.fixture
def lb(machines):
    return machines[1]


def read(web1, lb, heading):
    follow("containers.md", {"web1": web1, "lb": lb}, False, heading, lambda text: text.replace("podman", "docker"))


def build(web1, page, script=podman.SERVER, options=""):
    podman.build(web1, page, script, "docker", options)


def compose_up(web1, services):
    web1.write("/root/compose.yaml", f"name: shop\nservices:\n{services}")
    web1.run("cd /root; docker compose up --detach")


def instances(lb):
    listed = json.loads(lb.output("gossipctl services --json 2>/dev/null"))["services"]
    return {one["name"]: (one["state"], one["port"]) for one in listed}


def wait_for(lb, **states):
    """Wait until the services are in these states, and return their ports."""
    wait_until(
        lambda: {name: one[0] for name, one in instances(lb).items()} == states, lambda: str(instances(lb)), WITHIN_S
    )
    return {name: port for name, (_, port) in instances(lb).items()}


def wait_for_route(lb):
    lb.wait(f"curl -sf -H 'Host: {SITE}' 127.0.0.1", WITHIN_S)


@contextmanager
def requests(lb):
    """Send requests for the site, from before the block until two seconds after it."""
    wait_for_route(lb)
    with Load(lb.host, lb.host.host, RATE, SITE) as load:
        wait_until(lambda: load.responses, "the first response", WITHIN_S)
        yield load
        wanted = len(load.responses) + len(load.failures) + 2 * RATE
        wait_until(lambda: len(load.responses) + len(load.failures) >= wanted, "further requests", WITHIN_S)


def pages(load):
    return [*dict.fromkeys(page for _, _, page in load.responses)]


def start_web_and_admin(web1, lb, admin_ports="8080"):
    """Start web with the first port that Docker chooses. After a restart, only admin asks for a port."""
    build(web1, "web")
    web1.run("systemctl reset-failed; systemctl restart docker")
    compose_up(
        web1,
        f"""  web:
    image: shop
    ports: ["8080"]{ROUTED}
  admin:
    image: shop
    command: [/bin/busybox, sh, -c, "echo -n admin >/index.html; exec /bin/busybox sh /start"]
    depends_on: [web]
    restart: always
    ports: ["{admin_ports}"]
    labels: {{gossipd.service: admin, gossipd.http: /}}
""",
    )
    return wait_for(lb, web="up", admin="up")


def test_the_guide_loses_no_request_in_a_redeploy_or_a_failed_one(web1, lb):
    build(web1, "0")
    read(web1, lb, "Announce a container")
    read(web1, lb, "Route to it")
    with requests(lb) as load:
        build(web1, "1")
        read(web1, lb, "Redeploy")
        build(web1, "broken", "echo no database; trap 'exit 0' TERM; busybox sleep 999 & wait")
        status, text = web1.finish(f"{ROLLOUT} --timeout 30 --drain 0")
        assert status == 1 and "no database" in text, text
    assert (load.failures, pages(load)) == ([], ["0", "1"])
    read(web1, lb, "Stop it")
    wait_for(lb)


def test_a_rollout_keeps_the_files_of_a_volume_once_it_has_a_name(web1, lb):
    build(web1, "0", options="--change 'VOLUME /data'")
    migrate = "  migrate: {image: shop, command: [/bin/busybox, touch, /root/migrated], volumes: ['/root:/root']}\n"
    needs = "    depends_on: {migrate: {condition: service_completed_successfully}}\n"
    services = f"{migrate}  web:\n    image: shop\n    ports: ['8100-8109:8080']{ROUTED}{needs}"
    compose_up(web1, services)
    web1.run(f"rm /root/migrated; {ROLLOUT} --renew-anon-volumes --drain 0 && test ! -e /root/migrated")
    read(web1, lb, "Migrations and volumes")
    web1.run("test -e /root/migrated && docker exec shop-web-2 /bin/busybox touch /data/order")
    status, text = web1.finish(ROLLOUT)
    assert status == 1 and "--renew-anon-volumes" in text, text
    assert "to a new file compose.override.yaml on" in text, text
    web1.write("/root/compose.override.yaml", text[text.index("\nservices:") :])
    web1.run(f"{ROLLOUT} --drain 0 && rm compose.override.yaml && docker exec shop-web-3 /bin/busybox ls /data/order")


def test_the_advice_about_volumes_names_an_override_file_that_is_in_use(web1, lb):
    build(web1, "0", options="--change 'VOLUME /data'")
    web1.write("/root/docker-compose.override.yml", "services: {web: {environment: {MODE: production}}}")
    try:
        compose_up(web1, f"  web:\n    image: shop\n    ports: ['8080']{ROUTED}")
        status, text = web1.finish(ROLLOUT)
        assert status == 1 and "add this to docker-compose.override.yml on" in text, text
    finally:
        web1.run("rm /root/docker-compose.override.yml")


def wait_for_crashes(web1, *names):
    def crashed():
        listed = json.loads(web1.run("cat /run/gossipd-sources/docker.json"))["services"]
        return {one["name"] for one in listed if one.get("held") == "crashed"}

    wait_until(lambda: crashed() == {*names}, lambda: str(crashed()), WITHIN_S)


def test_of_the_containers_that_remove_themselves_only_those_that_crash_stay(web1, lb, request):
    clean_up = "systemctl stop gossipd-containers@docker; docker ps -aq | xargs -r docker rm -f"
    request.addfinalizer(lambda: web1.output(clean_up))
    build(web1, "0", podman.FRAGILE_SERVER)
    crashes = {
        "crash": "docker exec crash /bin/busybox touch /crash",
        "killed": "kill -KILL $(docker inspect -f '{{.State.Pid}}' killed)",
        "reloaded": "docker kill -s HUP reloaded; docker exec reloaded /bin/busybox touch /crash",
    }
    requests = {
        "stop": "docker stop stop",
        "remove": "docker rm -f remove",
        "kill": "docker kill kill",
        "unit": "systemctl stop unit",
        "web": "cd /root; docker compose up -d --force-recreate; docker compose run --rm web /bin/busybox false;"
        "docker compose down",
    }
    run = "docker run --rm --name {0} -p 8080 -l gossipd.service={0} -l gossipd.timeout=10s {1} shop".format
    web1.run("; ".join(run(name, "-d") for name in [*crashes, "stop", "remove", "kill", "again"]))
    web1.run(f"systemd-run --unit unit {run('unit', '')}")
    compose_up(web1, f"  web:\n    image: shop\n    ports: ['8080']{ROUTED}")
    wait_for(lb, **dict.fromkeys([*crashes, *requests, "again"], "up"))
    for command in [*requests.values(), "docker restart again", *crashes.values()]:
        web1.run(command)
    wait_for_crashes(web1, *crashes)  # A check may fail before Docker has noticed the exit.
    wait_for(lb, **dict.fromkeys(crashes, "down"), again="up")

    web1.run(f"systemctl restart gossipd-containers@docker gossipd; {run('crash', '-d')}")
    wait_for(lb, crash="up", killed="down", reloaded="down", again="up")
    assert web1.run("gossipctl reset-failed; docker stop crash").startswith("reset: killed, reloaded\n")
    wait_for(lb, again="up")

    web1.run("systemctl reset-failed; systemctl restart docker")  # An upgrade of Docker does this too.
    wait_for_crashes(web1, "again", "killed", "reloaded")
    wait_for(lb, again="down")


def test_a_container_in_the_network_of_another_gets_requests_and_its_labels_are_private(web1, lb):
    build(web1, "0")
    balancer = "traefik.http.services.web.loadbalancer"
    compose_up(
        web1,
        f"""  vpn: {{image: shop, command: [/bin/busybox, sleep, "9999"], ports: ["{web1.host.host}::8080"]}}
  web:
    image: shop
    network_mode: service:vpn{ROUTED.replace("http: /", "http: http://localhost:8080/")}
      {balancer}.server.url: http://localhost:8080
      {balancer}.healthcheck.port: "8080"
      {balancer}.healthcheck.path: /
""",
    )
    web1.write("/root/idle.yaml", 'services: {web: {command: [/bin/busybox, sleep, "9999"]}}')
    wait_for(lb, web="up")
    with requests(lb) as load:
        read_list = "cat /run/gossipd-sources/docker.json"
        assert "Permission denied" in web1.output(read_list, user="nobody")
        assert SITE in web1.run(f"runuser -u nobody -g nogroup -G docker -- {read_list}")
        status, text = web1.finish(f"{ROLLOUT} --drain 0 --compose 'docker compose -f compose.yaml -f idle.yaml'")
        assert status == 1 and "have the port of the old ones" in text, text
    assert (load.failures, pages(load)) == ([], ["0"])
    web1.run("docker kill shop-vpn-1")
    lb.wait("gossipctl status | grep 'network of container shop-vpn-1, which is stopped'", WITHIN_S)
    wait_for(lb, web="down")


@pytest.mark.parametrize("command", ["systemctl restart docker", "systemctl kill --kill-whom=main -s KILL docker"])
def test_no_request_reaches_the_container_that_gets_a_port_after_docker_has_ended(web1, lb, command):
    before = start_web_and_admin(web1, lb)
    with requests(lb) as load:
        web1.run(command)
        wait_until(lambda: instances(lb).get("admin") == ("up", before["web"]), lambda: str(instances(lb)), WITHIN_S)
    assert pages(load) == ["web"]
    wait_for(lb, web="down", admin="up")


def test_with_live_restore_a_restart_of_docker_loses_no_request(web1, lb):
    web1.write("/etc/docker/daemon.json", '{"live-restore": true}')
    try:
        before = start_web_and_admin(web1, lb)
        since = web1.run("date +@%s").strip()
        with requests(lb) as load:
            web1.run("systemctl restart docker && docker ps")
        assert (pages(load), wait_for(lb, web="up", admin="up")) == (["web"], before)
        assert "exited" not in web1.run(f"journalctl -u gossipd --since {since}")
    finally:
        web1.run(
            "rm /etc/docker/daemon.json; docker kill $(docker ps -q); systemctl reset-failed; systemctl restart docker"
        )


def test_a_reboot_is_a_departure_and_no_request_reaches_the_container_that_gets_the_port(web1, lb):
    before = start_web_and_admin(web1, lb)
    with requests(lb) as load:
        web1.reboot()
        assert "web1" in lb.run("gossipctl members --status left")
        web1.boot()
        assert wait_for(lb, web="down", admin="up")["admin"] == before["web"]
    assert pages(load) == ["web"]


def test_after_a_power_failure_a_range_of_ports_keeps_requests_from_another_container(web1, lb):
    start_web_and_admin(web1, lb, admin_ports="8100-8109:8080")
    web1.run("sync")
    with requests(lb) as load:
        web1.power_fails()
        wait_for(lb, web="failed", admin="failed")
        web1.boot()
        assert wait_for(lb, web="down", admin="up")["admin"] in range(8100, 8110)
    assert pages(load) == ["web"]
