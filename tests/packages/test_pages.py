"""Runs the commands of the user guides on fresh machines, and compares their output with the pages."""

from __future__ import annotations

import re
import time

import pytest

from tests.packages.guides import WITHIN_S, follow
from tests.support.pages import commands_in, section_of
from tests.support.processes import wait_until
from tests.support.slow import sized

KILL_INTERVAL_S = 40.0
RETURN_S = 75.0  # after a restart, files may keep absent members for a minute


@pytest.mark.parametrize("ipv6", sized([False], [False, True]))
def test_the_first_cluster_page_is_accurate(boot, ipv6):
    follow("first-cluster.md", {machine.name: machine for machine in boot("web1", "web2", "web3", ipv6=ipv6)}, ipv6)


@pytest.mark.parametrize("ipv6", sized([True], [False, True]))
def test_haproxy_set_up_as_on_the_files_page_balances_while_backends_die_one_by_one(boot, installed, ipv6):
    lb, *webs = machines = boot("lb", "web1", "web2", "web3", ipv6=ipv6, layers=installed)
    line = lb.run("systemctl enable --now haproxy; gossipctl invite --uses 3").strip().splitlines()[-1]
    for web in webs:
        web.run(line)
        web.run(
            "mkdir /srv/www; hostname >/srv/www/index.html; systemd-run -p WorkingDirectory=/srv/www "
            "python3 -m http.server --bind :: 8080"
        )
    follow("files.md", {machine.name: machine for machine in machines}, ipv6)
    url = "http://[fd47::1]/" if ipv6 else "http://10.47.0.1/"
    fetch = f"python3 -c 'import urllib.request as u; print(u.urlopen(\"{url}\").read().decode())'"

    def backends() -> list[str]:
        return re.findall(r"^ *server (\S+)", lb.run("cat /etc/haproxy/haproxy.cfg"), re.MULTILINE)

    def wait_for(*names: str) -> None:
        wait_until(lambda: backends() == [*names], lambda: f"the backends are {names}, not {backends()}", WITHIN_S)

    def served_by(*names: str) -> None:
        wait_for(*names)
        wait_until(lambda: {lb.wait(fetch, WITHIN_S).strip() for _ in range(9)} == {*names}, "reloaded", WITHIN_S)

    webs[2].run("gossipctl tags set service:web=8080")
    served_by("web1", "web2", "web3")
    assert "haproxy" in lb.run("ps -o user= -C haproxy").split()
    next_kill = time.monotonic() + KILL_INTERVAL_S
    webs[0].power_fails()
    served_by("web2", "web3")
    time.sleep(max(next_kill - time.monotonic(), 0.0))
    webs[1].power_fails()
    served_by("web3")
    lb.run("systemctl stop haproxy; systemctl restart gossipd")  # the file follows all the same
    webs[2].run("gossipctl tags unset service:web")
    wait_until(lambda: not backends(), lambda: f"no dead server returns: {backends()}", RETURN_S)
    assert lb.output("systemctl is-active haproxy").strip() == "inactive"
    lb.run("systemctl start haproxy")
    webs[2].run("gossipctl tags set service:web=8080")
    served_by("web3")


def test_a_cluster_formed_by_mdns_and_seeds_follows_the_guides_for_handlers_and_consul(boot, installed):
    machines = {machine.name: machine for machine in boot("web1", "web2", "web3", layers=installed)}
    web1, web2, _ = machines.values()
    generate, *install = (command for _, command, _ in commands_in(section_of("joining.md", "Share a key")))
    key = web1.run(f"cd /root; {generate}; cat gossipd.key")
    for machine in machines.values():
        machine.write("/root/gossipd.key", key)
        machine.run(" && ".join(["cd /root", *install]))
    follow("joining.md", {"web1": web1, "web2": web2}, ipv6=False, heading="By mDNS")
    follow("joining.md", machines, ipv6=False, heading="By seeds")
    assert "3/3" in web1.run("gossipctl keys list")
    web1.run("systemd-run python3 -m http.server 8080")
    follow("handlers.md", machines, ipv6=False)
    follow("from-consul.md", machines, ipv6=False)
