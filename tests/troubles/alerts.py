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
from fnmatch import fnmatch

import tomli_w

from gossipd.core.alerting.member_index import FIRST_CHECK_S
from gossipd.daemon.handlers.alerts.path import HEAD_START_S, RETEST_MIN_S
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
SENDMAIL = """#!/bin/sh
cd "$(dirname "$0")" || exit
if [ -e broken ] || [ -e "broken-$SERF_SELF_NAME" ]; then echo 'the relay is down' >&2; exit 75; fi
cat >new$$ && mv new$$ $(date +%s%N).mail
"""


class Site(Network):
    def __init__(self, lab: Lab) -> None:
        super().__init__(NAMES)
        lab.keep(self)
        self.lab, self.agents, self.listeners = lab, lab.agents, {}
        sendmail = lab.directory / "sendmail"
        sendmail.write_text(SENDMAIL)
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
    broken = site.lab.directory / "broken-g1"
    broken.touch()
    site.unplug("g1")
    site.wait_for_mail(1)
    site.plug("g1")
    broken.unlink()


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


def growing_outage(site: Site) -> None:
    for count, name in enumerate(SERVICES, 1):
        site.listeners[name, 8080].close()
        site.wait_for_mail(count)
    site.listen("g2", 8080)
    site.wait_for_mail(3)
    site.listen("g1", 8080)


def broken_mail(site: Site) -> None:
    broken = site.lab.directory / "broken"
    broken.touch()
    site.listeners["g1", 5432].close()
    time.sleep(AFTER_S + ALL_TURNS_S)
    site.listen("g1", 5432)
    site.restart(*NAMES)
    time.sleep(ALL_TURNS_S)
    code, output, *_ = site.agents["g1"].ctl("status")
    assert code != 0 and "relay is down" in " ".join(output.split()), output
    broken.unlink()
    wait_until(
        lambda: "Subject: All clear" in "".join(site.mails()), "the all-clear", RETEST_MIN_S + HEAD_START_S + MAIL_S
    )
    # One member has delivered the alert. Each of the others has tested its own path once, with one mail.
    tests = [path for path in site.lab.directory.glob("*.mail") if "Subject: Test: " in path.read_text()]
    assert len(tests) == len(NAMES) - 1, site.mails()
    for path in tests:
        path.unlink()


def silence(site: Site) -> None:
    assert site.agents["g4"].ctl("silence", "add", "--node", "g1", "--for", "100s", "--reason", "new disk")[0] == 0
    site.agents["g1"].kill()
    site.restart("g2", "g3")
    time.sleep(AFTER_S + ALL_TURNS_S)
    assert not site.mails()
    site.wait_for_mail(1)
    site.agents["g1"].start()


def planned_work(site: Site) -> None:
    for start_s in (5, 5, 5, 5, 5, 2 * AFTER_S):
        site.listeners["g2", 8080].close()
        time.sleep(2)
        site.stop("g2", signal.SIGINT)
        time.sleep(3)
        site.agents["g2"].start()
        time.sleep(start_s)
        site.listen("g2", 8080)
        time.sleep(8)
    assert site.agents["g2"].ctl("drain")[0] == 0
    site.agents["g2"].kill()
    time.sleep(AFTER_S)


DB_LOST = ["Trouble: db is unavailable; g1: *", "All clear: db is available; *g1*"]
INCIDENTS = {
    # name: what happens, and patterns for the subjects of its mails
    "deploy and rolling restart": (deploy_and_rolling_restart, []),
    "planned work": (planned_work, []),
    "power cut": (power_cut, DB_LOST),
    "rack": (
        lambda site: power_cut(site, NAMES[:3]),
        ["Trouble: db, web are unavailable; g1, g2, g3: *", "All clear: db, web are available; g1, g2, g3 are back; *"],
    ),
    "all but one": (
        lambda site: power_cut(site, NAMES[:4]),
        ["Trouble: db, web may be unavailable; g5 has lost contact with g1, *", "All clear: db, web are available; *"],
    ),
    "cut cable": (cut_cable, DB_LOST),
    "full disk": (full_disk, ["Trouble: g1: *", "All clear: g1 has recovered *"]),
    "crash loop": (crash_loop, ["Trouble: *g1: *", "All clear: *g1 *"]),
    "service crash loop": (service_crash_loop, ["Trouble: g2: web is down: *", "All clear: web is up on g2; *"]),
    "shutdown": (shutdown, DB_LOST),
    "growing outage": (
        growing_outage,
        [
            "Trouble: g1: *",
            "Trouble: web is unavailable; *",
            "Update: * g2; still open: g1: *",
            "All clear: * g1; *",
        ],
    ),
    "broken mail": (
        broken_mail,
        ["Trouble (late): * has failed to send an alert *; db is available", "All clear: alerts can be sent again *"],
    ),
    "silence": (silence, DB_LOST),
}
# A crash loop outlasts its outage by about 30 s, so an update about the outage is due shortly before the all-clear, or
# becomes part of it.
POSSIBLE_UPDATES = {"crash loop": "Trouble: g1: gossipd keeps ending unexpectedly and being restarted; db is available"}


def message_subjects(mails: list[str]) -> list[str]:
    return [message_from_string(mail)["Subject"] for mail in mails]


def run_incident(name: str) -> list[str]:
    """Cause and repair an incident in a new cluster, verify the subjects of its mails, and return the mails."""
    happen, expected = INCIDENTS[name]
    with Lab() as lab:
        with starting:
            site = Site(lab)
            for agent in site.agents.values():
                agent.start()
        wait_until_all_alive(*site.agents.values())
        assert site.agents["g1"].ctl("status", "--wait", "20s")[0] == 0
        time.sleep(2 * FIRST_CHECK_S)
        happen(site)
        site.wait_for_mail(len(expected))
        if message_subjects(site.mails())[1:2] == [POSSIBLE_UPDATES.get(name)]:
            expected = [expected[0], POSSIBLE_UPDATES[name], *expected[1:]]
            site.wait_for_mail(len(expected))
        mails = site.mails()
        subjects = message_subjects(mails)
        assert len(subjects) == len(expected) and all(map(fnmatch, subjects, expected)), "\n".join(mails)
        assert not any("internal error" in agent.log_text() for agent in site.agents.values()), lab.logs()
        return mails


if __name__ == "__main__":
    with ThreadPoolExecutor(len(INCIDENTS)) as pool:
        runs = {name: pool.submit(run_incident, name) for name in INCIDENTS}
    for name, run in runs.items():
        print(f"=== {name}", *([f"FAILED: {run.exception()}"] if run.exception() else run.result()), sep="\n")
    raise SystemExit(any(run.exception() for run in runs.values()))
