"""Five real daemons with the mail recipe, and the mails that each kind of incident should cause.

g1 is the member that should send them, so most incidents happen to it. g1 and g2 have the service web, and g1 has the
only database. `python -m tests.troubles.alerts` runs all incidents with the recipe's own `after`, and prints the mails.
"""

from __future__ import annotations

import signal
import socket
import time
import tomllib
from concurrent.futures import ThreadPoolExecutor
from email import message_from_string

import tomli_w

from tests.support.disks import small_disk
from tests.support.netns import Network
from tests.support.processes import ROOT, Lab, wait_until, wait_until_all_alive
from tests.troubles.cluster import Daemon
from tests.troubles.runner import starting

NAMES = ("g1", "g2", "g3", "g4", "g5")
SERVICES = {"g1": {"web": 8080, "db": 5432}, "g2": {"web": 8080}}
AFTER_S = 30  # The recipe's `after`.
MAIL_S = 150.0
ALL_TURNS_S = 30.0  # Every member has had its turn this long after the first.


class Site(Network):
    def __init__(self, lab: Lab) -> None:
        super().__init__(NAMES)
        lab.keep(self)
        self.lab, self.agents, self.listeners = lab, lab.agents, {}
        sendmail = lab.directory / "sendmail"
        sendmail.write_text(f"#!/bin/sh\ncd {lab.directory} && cat >new$$ && mv new$$ $(date +%s%N).mail\n")
        sendmail.chmod(0o755)
        (handler,) = tomllib.loads((ROOT / "packaging/examples/alert-mail.toml").read_text())["handler"]
        handler |= {"run": f"PATH={lab.directory}:$PATH\n{handler['run']}"}
        self.disk = lab.keep(small_disk(lab.directory / "g1/state"))
        for name in NAMES:
            (lab.directory / name / "state").mkdir(parents=True, exist_ok=True)
            agent = self.agents[name] = Daemon(name, self[name], lab.directory / name, ROOT)
            services = [{"name": service, "port": port} for service, port in SERVICES.get(name, {}).items()]
            settings = {
                "node": {"name": name},
                "network": {"bind": agent.gossip},
                "join": {"seeds": [self[seed].host for seed in ("g1", "g5")]},
                "rpc": {"socket": str(agent.socket)},
                "snapshot": {"path": str(agent.directory / "state/snapshot")},
                "handler": [handler],
            }
            agent.config.write_text(tomli_w.dumps(settings | ({"service": services} if services else {})))
            for service in services:
                self.listen(name, service["port"])

    def listen(self, name: str, port: int) -> None:
        with self[name].inside():
            self.listeners[name, port] = self.lab.keep(socket.create_server(("", port), backlog=4096))

    def mails(self) -> list[str]:
        return [path.read_text() for path in sorted(self.lab.directory.glob("*.mail"))]

    def wait_for_mail(self, count: int) -> None:
        """Wait for the mail with this number, and for the time in which another member would repeat it."""
        wait_until(lambda: len(self.mails()) >= count, lambda: f"mail {count} after {self.mails()}", MAIL_S)
        time.sleep(ALL_TURNS_S)

    def stop(self, name: str, number: int) -> None:
        self.agents[name].signal(number)
        self.agents[name].wait_for_exit()

    def restart(self, *names: str) -> None:
        for name in names:
            self.stop(name, signal.SIGTERM)
            self.agents[name].start()


def deploy_and_rolling_restart(site: Site) -> None:
    for name in SERVICES:
        site.listeners[name, 8080].close()
        time.sleep(3)
        site.listen(name, 8080)
    site.restart(*NAMES)
    time.sleep(AFTER_S)


def power_cut(site: Site, names=("g1",)) -> None:
    site.unplug(*names)
    for name in names:
        site.agents[name].kill()
    site.wait_for_mail(1)
    site.plug(*names)
    for name in names:
        site.agents[name].start()


def cut_cable(site: Site) -> None:
    site.unplug("g1")
    site.wait_for_mail(1)
    site.plug("g1")


def full_disk(site: Site) -> None:
    site.disk.fill()
    site.wait_for_mail(1)
    site.disk.free()


def crash_loop(site: Site) -> None:
    for _ in range((AFTER_S + 60) // 7):
        site.agents["g1"].kill()
        time.sleep(2)
        site.agents["g1"].start()
        time.sleep(4)


def service_crash_loop(site: Site) -> None:
    for _ in range((AFTER_S + 60) // 7):
        site.listeners["g2", 8080].close()
        time.sleep(2)
        site.listen("g2", 8080)
        time.sleep(5)


def shutdown(site: Site) -> None:
    site.stop("g1", signal.SIGINT)
    wait_until(site.mails, "the mail", MAIL_S)
    site.restart(*NAMES[1:])
    time.sleep(AFTER_S + ALL_TURNS_S)
    assert len(site.mails()) == 1
    site.agents["g1"].start()


INCIDENTS = {
    # name: what happens, and the members in the subject of both mails
    "deploy and rolling restart": (deploy_and_rolling_restart, ""),
    "power cut": (power_cut, "g1"),
    "rack": (lambda site: power_cut(site, NAMES[:3]), "g1, g2, g3"),
    "cut cable": (cut_cable, "g1"),
    "full disk": (full_disk, "g1"),
    "crash loop": (crash_loop, "g1"),
    "service crash loop": (service_crash_loop, "g2"),
    "shutdown": (shutdown, "g1"),
}


def run_incident(name: str) -> list[str]:
    """Cause and repair an incident in a new cluster, verify the subjects of its mails, and return the mails."""
    happen, members = INCIDENTS[name]
    with Lab() as lab:
        with starting:
            site = Site(lab)
            for agent in site.agents.values():
                agent.start()
        wait_until_all_alive(*site.agents.values())
        assert site.agents["g1"].ctl("status", "--wait", "20s")[0] == 0
        happen(site)
        expected = [["Trouble", members], ["All clear", members]] if members else []
        site.wait_for_mail(len(expected))
        mails = site.mails()
        assert [message_from_string(mail)["Subject"].split(": ")[:2] for mail in mails] == expected, "\n".join(mails)
        assert not any("internal error" in agent.log_text() for agent in site.agents.values()), lab.logs()
        return mails


if __name__ == "__main__":
    with ThreadPoolExecutor(len(INCIDENTS)) as pool:
        runs = {name: pool.submit(run_incident, name) for name in INCIDENTS}
    for name, run in runs.items():
        print(f"=== {name}", *([f"FAILED: {run.exception()}"] if run.exception() else run.result()), sep="\n")
    raise SystemExit(any(run.exception() for run in runs.values()))
