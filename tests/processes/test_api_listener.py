"""The API of a real daemon: where it listens, when it cannot, and that it is not loaded while it is off."""

from __future__ import annotations

import re
import signal
from contextlib import closing

import pytest

from gossipd.config.daemon_settings import API_PORT
from tests.support.api_client import connect, get, read
from tests.support.browser import Browser
from tests.support.netns import Network
from tests.support.processes import free_host

pytestmark = pytest.mark.slow


def test_only_a_daemon_with_the_api_loads_its_modules(lab, monkeypatch):
    monkeypatch.setenv("PYTHONPROFILEIMPORTTIME", "1")
    options = ["--log-level", "debug"]
    on = lab.gossipd("on", settings={"api": {"bind": free_host()}}, options=options)
    off = lab.gossipd("off", options=options)
    off.config.write_text('[[service]]\nname = "web"\nport = 8080\nlabels = ["traefik.enable=true"]\n')
    lab.start(on, off)
    off.wait_for_log("modules loaded")
    imported = re.compile(r"\| +(h11|gossipd\.\w+\.api)\b")
    assert set(imported.findall(on.log_text())) == {"h11", "gossipd.core.api", "gossipd.daemon.api"}
    assert imported.findall(off.log_text()) == []


def test_a_web_page_is_refused_even_with_the_token_and_the_origin_of_the_api(lab):
    """The page of a refusal stands for one whose name has been rebound to the API's address."""
    script = """
    const hidden = {referrerPolicy: "no-referrer", headers: {"Accept-Language": "", "User-Agent": "curl"}};
    const texts = [{}, hidden].map(options => fetch(arguments[0], options).then(response => response.text()));
    const frame = Object.assign(document.createElement("iframe"), {src: arguments[0], referrerPolicy: "no-referrer"});
    texts.push(new Promise(resolve => frame.onload = () => resolve(frame.contentDocument.body.textContent)));
    document.body.append(frame);
    return Promise.all(texts);
    """
    machine = lab.keep(Network(["lb"]))["lb"]
    lab.gossipd("lb", machine.host, machine.inside, settings={"api": {"token": "secret"}}).start()
    with machine.inside(), Browser(800, 600, "--no-proxy-server", "--host-resolver-rules=MAP * 127.0.0.1") as browser:
        for host in ("lb.test", "localhost"):
            browser.open(f"http://{host}:{API_PORT}/")
            for path in ("/v1/catalog/nodes?token=secret", "/v1/status/leader"):
                assert [text.split(";")[0] for text in browser.run(script, path)] == [
                    "web pages may not use this API"
                ] * 3
                assert get(API_PORT, path, Host=host)[0] == 200


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_a_client_that_works_like_fabio_keeps_its_routes_when_the_daemon_stops(lab, number):
    """Fabio keeps its routes if its watch fails. After an answer, it rebuilds them from further requests."""
    machine = lab.keep(Network(["lb"]))["lb"]
    daemon = lab.gossipd("lb", machine.host, machine.inside, settings={"api": {"datacenter": "dc1"}})
    daemon.start()
    with machine.inside(), closing(connect()) as watch:
        watch.request("GET", f"/v1/health/state/any?consistent=&index={read('health/state/any').index}")
        read("agent/self")  # The daemon accepts connections in order, so it now has the watch.
        daemon.signal(number)
        with pytest.raises(ConnectionError):
            watch.getresponse()
    assert daemon.wait_for_exit() == 0


def test_the_api_listens_on_the_ipv6_loopback_address_without_a_token(lab):
    machine = lab.keep(Network(["lb"]))["lb"]
    lab.gossipd("lb", machine.host, machine.inside, settings={"api": {"bind": "::1"}}).start()
    with machine.inside():
        assert [node["Address"] for node in read("catalog/nodes", "::1").body] == [machine.host]
        with pytest.raises(ConnectionRefusedError):
            read("catalog/nodes", "127.0.0.1")
