"""The page of `gossipctl web`, in a browser, beside real daemons."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator

import pytest

from tests.support.browser import Browser
from tests.support.processes import GOSSIPCTL, ROOT, WAIT_S, Gossipd, Lab, die_with_parent, wait_until
from tests.unit.ctl.daemon import running_fake_daemon

HOSTILE = "<img src=x onerror=alert(1)>"
# A visible page polls every 2 s. The deadline is below the 20 s between the polls of a hidden one.
SHOWN_S = 15.0


@pytest.fixture(scope="module")
def members() -> Iterator[list[Gossipd]]:
    with Lab() as lab:
        found = [lab.gossipd(name, tags={"role": f"<b>{name[:1]}</b>"}) for name in ("ana", "bea", "cleo")]
        found.append(lab.gossipd("hostile"))
        found[-1].name = HOSTILE
        lab.start_cluster(*found)
        yield found


@pytest.fixture(scope="module")
def address(members) -> Iterator[str]:
    """Return the URL that `gossipctl web` prints."""
    process = subprocess.Popen(
        [*GOSSIPCTL, f"--rpc-socket={members[0].socket}", "web"],
        cwd=ROOT,
        text=True,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        preexec_fn=die_with_parent,
    )
    assert process.stdout is not None
    yield process.stdout.readline().strip()
    process.terminate()
    process.communicate(timeout=WAIT_S)


def test_a_crash_appears_with_its_reason_and_names_are_text(members, address, tmp_path):
    with Browser() as browser:
        browser.open(address)
        assert "4 members, all is well" in browser.text() and "Nothing." in browser.text()
        assert browser.run("return document.querySelectorAll('img, #map b').length") == 0
        assert browser.run("return document.body.textContent").count("onerror=alert") >= 1
        members[1].kill()
        wait_until(lambda: members[0].statuses()["bea"] == "failed", "the crash is detected")
        wait_until(lambda: "bea gossipd is not running" in " ".join(browser.text().split()), browser.text, SHOWN_S)

        # by keyboard: from the list of what is wrong to the member
        for _ in range(20):
            if browser.run("return document.activeElement.dataset.name ?? ''") == "bea":
                break
            browser.type("\ue004")
        browser.type("\ue007")
        chosen = browser.run("return document.getElementById('chosen').innerText")
        assert chosen.startswith("✕ bea") and "port refused" in chosen

        members[1].start([members[0].gossip])
        wait_until(lambda: "4 members, all is well" in browser.text(), browser.text)
        assert browser.complaints() == []
        assert browser.hosts() == {"127.0.0.1"}


def test_the_page_survives_a_restart_of_the_daemon(members, address):
    with Browser(400, 800) as browser:
        browser.open(address)
        assert browser.run("return document.documentElement.scrollWidth <= innerWidth"), "fits on a phone"
        colors = []
        for dark in (False, True):
            browser.dark(dark)
            colors.append(browser.run("return getComputedStyle(document.body).backgroundColor"))
        assert colors == ["rgb(251, 250, 247)", "rgb(21, 22, 19)"]
        members[0].kill()
        wait_until(lambda: "trying again" in browser.text(), browser.text)
        members[0].start([members[2].gossip])
        wait_until(lambda: "trying again" not in browser.text(), browser.text)


def test_a_saved_page_is_self_contained(members, tmp_path):
    path = tmp_path / "incident.html"
    assert members[0].ctl("web", "--write", str(path)) == (0, "", "")
    text = path.read_text()
    assert "onerror=alert(1)&gt;" in text and HOSTILE not in text, "also for browsers without scripts"
    with Browser() as browser:
        browser.open(f"file://{path}")
        assert "4 members" in browser.text() and browser.complaints() == []


def test_a_trouble_from_a_peer_stays_text_and_short(tmp_path):
    names = [f"web{number}" for number in range(300)]
    page = tmp_path / "page.html"
    with running_fake_daemon(tmp_path / "rpc.sock") as daemon:
        daemon.backend.troubles = [
            {"Cause": "handler", "Members": names, "Since": 1.7e9, "Reason": HOSTILE, "Advice": ""}
        ]
        subprocess.run([*GOSSIPCTL, "web", "--rpc-socket", daemon.path, "--write", page], cwd=ROOT, check=True)
    with Browser() as browser:
        browser.open(page.as_uri())
        assert f"web19 and 280 more: {HOSTILE}" in browser.run("return document.getElementById('wrong').textContent")
        assert browser.run("return document.querySelectorAll('#wrong img, #wrong code').length") == 0


def test_a_drained_member_is_healthy_and_a_service_that_is_down_cuts_no_path(tmp_path):
    page = tmp_path / "page.html"
    with running_fake_daemon(tmp_path / "rpc.sock") as daemon:
        daemon.backend.troubles = [
            {"Cause": cause, "Members": [name], "Since": 1.7e9, "Reason": f"web is {HOSTILE}", "Advice": ""}
            for cause, name in (("drained", "beta"), ("service", "gamma"))
        ]
        subprocess.run([*GOSSIPCTL, "web", "--rpc-socket", daemon.path, "--write", page], cwd=ROOT, check=True)
    with Browser() as browser:
        browser.open(page.as_uri())
        labels = browser.run("return [...document.querySelectorAll('#map [data-name]')].map(one => one.ariaLabel)")
        assert sorted(labels) == ["alpha, alive", "beta, alive", "gamma, trouble"]
        assert browser.run("return document.querySelectorAll('.cut, img').length") == 0
        assert "3 members, 1 trouble" in browser.text() and browser.complaints() == []
