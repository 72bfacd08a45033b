"""The real Traefik and Prometheus discover the services of real daemons, with the settings of docs/traefik.md."""

from __future__ import annotations

import json
import signal
import threading
import tomllib
from base64 import b64encode
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, nullcontext
from hashlib import md5, sha1
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import urlsplit

import pytest
import tomli_w

from gossipd.model.services.password_hashes import without_hashes
from tests.support.api_client import get, read
from tests.support.netns import Network
from tests.support.pages import block_of, commands_in, section_of
from tests.support.processes import GOSSIP_PORT, POLL_S, Gossipd, Lab, wait_until
from tests.support.require import need_catalog_program, need_iptables, need_program

pytestmark = pytest.mark.slow

APP_PORT = 8080
TRAEFIK_PORT = 80
PROMETHEUS_PORT = 9090
GUIDE = "traefik.md"
WWW = "www.example.com"
(WEB,) = tomllib.loads(block_of(GUIDE, "Label the service", "toml"))["service"]
API = tomllib.loads(block_of(GUIDE, "Start the API", "toml"))
TRAEFIK = block_of(GUIDE, "Start Traefik", "yaml")
PROMETHEUS = block_of(GUIDE, "Prometheus", "yaml")
OWN_ADDRESS = """
      - source_labels: [__meta_consul_service_address, __meta_consul_service_port]
        separator: ":"
        target_label: __address__
"""


class Responder(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.end_headers()
        self.wfile.write(self.server.name.encode())

    def log_message(self, *arguments: object) -> None:
        pass


class App(ThreadingHTTPServer):
    """A web server that responds with the name of its machine."""

    def __init__(self, daemon: Gossipd) -> None:
        with daemon.place():
            super().__init__(("", APP_PORT), Responder)
        self.name = daemon.name
        threading.Thread(target=self.serve_forever, args=(POLL_S,), daemon=True).start()

    def server_bind(self) -> None:
        self.socket.bind(self.server_address)  # The base class would also look up the host's name.

    def server_close(self) -> None:
        self.shutdown()
        super().server_close()


class Site:
    """The machine lb with the API, and web1 and web2 with the service WEB. They reach only each other."""

    def __init__(self, lab: Lab) -> None:
        self._lab = lab
        self.net = lab.keep(Network(["lb", "web1", "web2"]))
        self.lb, self.web1, self.web2 = (
            lab.gossipd(name, self.net[name].host, self.net[name].inside) for name in ("lb", "web1", "web2")
        )
        self.apps = {daemon: lab.keep(App(daemon)) for daemon in (self.lb, self.web1, self.web2)}
        self.configure(self.lb)
        self.configure(self.web1, WEB)
        self.configure(self.web2, WEB)
        lab.start_cluster(self.lb, self.web1, self.web2)

    def configure(self, daemon: Gossipd, *services: dict[str, Any]) -> None:
        """Give a daemon these services, and reload it if it is running."""
        settings = {
            "snapshot": {"path": str(daemon.config.with_suffix(".snapshot"))},
            "node": {"tags_file": str(daemon.config.with_suffix(".tags"))},
            "service": services,
        }
        if daemon is self.lb:
            settings |= API
        daemon.config.write_text(tomli_w.dumps(settings))
        if daemon.running:
            assert daemon.ctl("reload")[0] == 0

    def start_traefik(self, settings: str = TRAEFIK, prefix: Sequence[str] = ()) -> None:
        """Start Traefik behind the command `prefix`, and wait until it uses both instances."""
        assert "checkNewVersion: false" in settings and "sendAnonymousUsage: false" in settings
        self._start("traefik", "--configFile", settings, prefix=prefix)
        self.wait_for_route(WWW, {"web1", "web2"})

    def start_prometheus(self, settings: str) -> None:
        self._start("prometheus", "--config.file", settings, f"--storage.tsdb.path={self._lab.directory}/series")

    def _start(self, name: str, flag: str, settings: str, *options: str, prefix: Sequence[str] = ()) -> None:
        program = need_catalog_program(name, "clients of the API")
        path = self._lab.directory / f"{name}.yml"
        path.write_text(settings)
        with self.lb.place():
            self._lab.spawn(name, [*prefix, "env", "-i", program, f"{flag}={path}", *options])

    def log_of(self, name: str) -> str:
        return (self._lab.directory / f"{name}.log").read_text()

    def visit(self, host: str, **headers: str) -> str | int:
        """Send a request to Traefik. Return the machine that has responded, or the status of an error."""
        with self.lb.place():
            status, body = get(TRAEFIK_PORT, Host=host, **headers)
        return body if status == 200 else status

    def wait_for_route(self, host: str, expected: set[str | int]) -> None:
        """Wait until a series of requests has exactly these results. Traefik takes the instances in turn."""

        def results() -> set[str | int]:
            return {self.visit(host) for _ in range(20)}

        wait_until(
            lambda: results() == expected, lambda: f"{host} gives {expected}, not {results()}\n{self.log_of('traefik')}"
        )

    def catch_up(self, marker: str) -> None:
        """Wait until Traefik has what lb knows now, by giving lb a new service with the name `marker`."""
        self.configure(self.lb, {"name": marker, "port": APP_PORT, "labels": ["traefik.enable=true"]})
        self.wait_for_route(marker, {"lb"})

    @contextmanager
    def losing_no_request(self) -> Iterator[None]:
        """Send requests to WWW throughout the block, and check that all of them succeed."""
        done = threading.Event()

        def send() -> Counter[str | int]:
            results: Counter[str | int] = Counter()
            while not done.wait(0.002):
                results[self.visit(WWW)] += 1
            return results

        with ThreadPoolExecutor() as pool:
            sending = pool.submit(send)
            try:
                yield
            finally:
                done.set()
        results = sending.result()
        print("requests:", dict(results))
        assert results and set(results) <= {"web1", "web2"}, self.log_of("traefik")

    def targets(self) -> list[dict[str, str]]:
        """Return the labels of each target of Prometheus, with the address that it scrapes."""
        with self.lb.place():
            status, body = get(PROMETHEUS_PORT, "/api/v1/targets")
        targets = json.loads(body)["data"]["activeTargets"] if status == 200 else []
        return [
            one["discoveredLabels"] | one["labels"] | {"__address__": urlsplit(one["scrapeUrl"]).netloc}
            for one in targets
        ]


@pytest.fixture
def site(lab: Lab) -> Site:
    return Site(lab)


def replaced(text: str, old: str, new: str) -> str:
    assert text.count(old) == 1, text
    return text.replace(old, new)


def admin_service(password: str) -> dict[str, Any]:
    """Return a service that only its labels protect. Traefik's default rule gives it the host name admin."""
    digest = b64encode(sha1(password.encode()).digest()).decode()
    labels = [
        "traefik.enable=true",
        "traefik.http.routers.admin.middlewares=login",
        f"traefik.http.middlewares.login.basicauth.users=ann:{{SHA}}{digest}",
    ]
    return {"name": "admin", "port": APP_PORT, "labels": labels}


def log_in(site: Site, password: str) -> str | int:
    return site.visit("admin", Authorization="Basic " + b64encode(f"ann:{password}".encode()).decode())


def test_traefik_applies_labels_and_follows_a_reload(site):
    need_program("curl", "the commands of the Traefik guide")
    site.start_traefik()
    for heading in ("Start the API", "Start Traefik"):
        after_settings = section_of(GUIDE, heading).partition("\n```\n")[2]
        ((machine, command, output),) = commands_in(after_settings)
        assert site.net[machine].run("env", "no_proxy=*", "sh", "-c", command).strip() == output.strip()

    with site.losing_no_request():
        site.configure(site.web1, WEB, admin_service("old"))
        site.wait_for_route("admin", {401})
        assert (log_in(site, "old"), log_in(site, "new")) == ("web1", 401)

        site.configure(site.web1, WEB, admin_service("new"))
        wait_until(lambda: log_in(site, "new") == "web1", "the new password applies")
        assert log_in(site, "old") == 401


def test_traefik_refuses_every_login_until_its_user_may_read_the_hashes(site):
    admin = admin_service("secret")
    admin["labels"] += [  # Without the router that has the login, this one would get its requests.
        "traefik.http.routers.open.rule=Host(`admin`)",
        "traefik.http.routers.open.priority=1",
        "traefik.http.routers.digest.rule=Host(`digest`)",
        "traefik.http.routers.digest.middlewares=digest",
        "traefik.http.middlewares.digest.digestauth.users=ann:traefik:" + md5(b"ann:traefik:secret").hexdigest(),
    ]
    site.configure(site.web1, WEB, admin)
    capabilities = "+net_bind_service,+dac_read_search"
    user = ["--reuid=nobody", "--regid=65534", "--clear-groups", "--pdeathsig=KILL"]
    site.start_traefik(prefix=["setpriv", *user, f"--inh-caps={capabilities}", f"--ambient-caps={capabilities}"])
    site.wait_for_route("admin", {401})
    site.wait_for_route("digest", {401})
    stand_in = without_hashes(admin["labels"][2]).partition("=")[2]
    assert log_in(site, "secret") == 401
    assert site.visit("admin", Authorization="Basic " + b64encode(stand_in.encode()).decode()) == 401
    assert site.lb.log_text().count("labels from user nobody; if that is Traefik") == 1

    with site.losing_no_request():
        site.lb.config.write_text(
            site.lb.config.read_text() + block_of(GUIDE, "Require a login", "toml").replace('"traefik"', '"nobody"')
        )
        assert site.lb.ctl("reload")[0] == 0
        wait_until(lambda: log_in(site, "secret") == "web1", "Traefik has the hashes")
    assert log_in(site, "wrong") == 401


def test_traefik_loses_no_request_during_a_drain_and_restarts_of_gossipd(site):
    site.start_traefik()
    with site.losing_no_request():
        assert site.web2.ctl("drain", "--wait", "0")[0] == 0
        site.wait_for_route(WWW, {"web1"})
        site.apps[site.web2].server_close()
        site.catch_up("after-drain")

    # Now any request fails if Traefik drops web1, or takes web2 back.
    for daemon in (site.web1, site.web2, site.lb):
        with site.losing_no_request():
            with daemon.quick_restart():
                daemon.signal(signal.SIGTERM)
                assert daemon.wait_for_exit() == 0
            site.catch_up(f"after-{daemon.name}")


@pytest.mark.parametrize("is_known", [True, False], ids=["a peer has noticed", "the peer restarts too"])
def test_traefik_gets_no_error_and_follows_a_drain_if_a_daemon_dies_during_a_restart(site, is_known):
    site.configure(site.web2, WEB, admin_service("secret"))
    site.start_traefik()
    site.wait_for_route("admin", {401})
    with site.lb.quick_restart(), nullcontext() if is_known else site.web1.quick_restart():
        for daemon in [site.lb] if is_known else [site.lb, site.web1]:
            daemon.signal(signal.SIGTERM)
            assert daemon.wait_for_exit() == 0
        site.web2.kill()
        wait_until(lambda: not is_known or site.web1.states()["web2"] != "alive", "web1 has lost web2")
    with site.lb.place():
        assert [*read("catalog/services?index=1").body] == ["admin", "web"]
    assert "web2" not in site.lb.members(), "the list has waited until lb gave up on web2"
    site.wait_for_route(WWW, {"web1"})
    assert log_in(site, "secret") == "web2"
    assert site.web1.ctl("drain", "--wait", "0")[0] == 0
    wait_until(lambda: site.visit(WWW) != "web1", "Traefik follows the drain")
    assert "api status 503" not in site.lb.ctl("info", "-o", "json")[1]


def test_traefik_sends_no_request_to_an_instance_whose_labels_cannot_be_fetched(site):
    """With its default of exposing all services, Traefik would route to this instance without a password."""
    need_iptables("labels that cannot be fetched")
    site.start_traefik(replaced(TRAEFIK, "exposedByDefault: false", "exposedByDefault: true"))
    rule = ("INPUT", "-p", "tcp", "--dport", str(GOSSIP_PORT), "-j", "REJECT")
    site.net["web1"].run("iptables", "-A", *rule)
    site.configure(site.web1, WEB, admin_service("secret"))
    with site.lb.place():
        (instance,) = wait_until(lambda: read("health/service/admin").body, "lb has the instance")
    site.catch_up("marker")
    assert site.visit("admin") == 404
    assert [check["CheckID"] for check in instance["Checks"] if check["Status"] == "critical"] == ["labels"]
    site.wait_for_route(WWW, {"web1", "web2"})

    site.net["web1"].run("iptables", "-D", *rule)
    site.wait_for_route("admin", {401})
    assert log_in(site, "secret") == "web1"


def test_prometheus_discovers_tags_and_metadata_and_follows_a_change(site):
    def found() -> dict[str, tuple[str, str, bool]]:
        return {
            labels["__address__"]: (
                labels["node"],
                labels.get("version", ""),
                ",canary," in labels["__meta_consul_tags"],
            )
            for labels in site.targets()
        }

    def wait_for(expected: dict[str, tuple[str, str, bool]]) -> None:
        wait_until(lambda: found() == expected, lambda: f"{expected}, not {found()}\n{site.log_of('prometheus')}")

    first, second = (f"{daemon.host}:{APP_PORT}" for daemon in (site.web1, site.web2))
    # By default, Prometheus sends a blocking query at most every 30 s.
    site.start_prometheus(replaced(PROMETHEUS + OWN_ADDRESS, "- server:", "- refresh_interval: 100ms\n        server:"))
    wait_for({first: ("web1", "2.1", False), second: ("web2", "2.1", False)})

    site.configure(site.web1, WEB | {"tags": ["canary"], "meta": {"version": "2.2"}})
    site.configure(site.web2)
    wait_for({first: ("web1", "2.2", True)})


@pytest.mark.parametrize("is_exposed", [False, True], ids=["by label", "by default"])
def test_traefik_keeps_its_route_to_the_other_machines_if_one_disables_it(site, is_exposed):
    rule = [label for label in WEB["labels"] if label != "traefik.enable=true"]
    site.configure(site.web2, WEB | {"labels": rule} if is_exposed else WEB)
    site.start_traefik(replaced(TRAEFIK, "exposedByDefault: false", f"exposedByDefault: {json.dumps(is_exposed)}"))
    with site.losing_no_request():
        site.configure(site.web1, WEB | {"labels": ["traefik.enable=false", *rule]})
        site.wait_for_route(WWW, {"web2"})
        site.configure(site.web2, WEB | {"labels": ["traefik.enable=true", *rule]})
        site.configure(site.web1, WEB)
        site.wait_for_route(WWW, {"web1", "web2"})
        site.configure(site.web2, WEB | {"labels": ["traefik.enable=0", *rule]})
        site.wait_for_route(WWW, {"web1"})
