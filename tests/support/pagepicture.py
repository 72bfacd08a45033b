"""Draws docs/web.png, the page of `gossipctl web` for a cluster in which a rack has failed. Run by `make picture`."""

from __future__ import annotations

import sys
import tempfile
import time
from pathlib import Path

from gossipd.ctl.arguments import parse
from gossipd.ctl.commands.web import command, data
from tests.support.browser import Browser
from tests.unit.ctl.daemon import running_fake_daemon
from tests.unit.daemon.rpc.fakes import a_member

RTT_MS = {
    "web1": 0.0,
    "web2": 0.4,
    "web3": 0.6,
    "web4": 0.5,
    "db1": 1.1,
    "db2": 1.3,
    "cache1": 0.9,
    "cache2": 0.8,
    "dr1": 14.0,
    "dr2": 15.0,
    "dr3": 13.0,
    "lb1": 0.5,
    "lb2": 0.7,
}
FAILED = ("web4", "db2", "cache2")
FAILURE_REASON = "declared dead by web2: no response"


def draw(path: Path) -> None:
    """Render the page for an invented cluster in a browser, and save a screenshot at `path`."""
    now = time.time()
    members = [
        a_member(name, number, tags={"rack": "b1"}, state="alive", changed=-3e5, incarnation=1, rtt_s=ms / 1000)
        for number, (name, ms) in enumerate(RTT_MS.items())
        if name not in FAILED
    ]
    members += [
        a_member(
            name,
            number,
            "failed",
            tags={"rack": "b3"},
            state="dead",
            changed=-130.0,
            incarnation=1,
            reason=FAILURE_REASON,
        )
        for number, name in enumerate(FAILED, 20)
    ]
    troubles = [
        {
            "Cause": "split",
            "Members": list(FAILED),
            "Since": now - 130,
            "Reason": "stopped responding at about the same time",
            "Advice": "check what they have in common, such as a switch, a router or a power supply",
        },
        {
            "Cause": "udp there",
            "Members": ["dr2"],
            "Since": now - 1500,
            "Reason": "does not receive this node's UDP packets",
            "Advice": "allow UDP port 7946 in the firewall of dr2",
        },
    ]
    changes = [
        (now - 1500, {"event": "trouble", "member": "dr2", "reason": troubles[1]["Reason"]}),
        *((now - 130, {"event": "member-failed", "member": name, "reason": FAILURE_REASON}) for name in FAILED),
    ]
    data.read_events = lambda *options, silent: reversed(changes)  # type: ignore[assignment]
    with tempfile.TemporaryDirectory() as directory, running_fake_daemon(Path(directory) / "rpc.sock") as daemon:
        daemon.backend.name = "web1"
        daemon.backend.member_list = members
        daemon.backend.troubles = troubles
        daemon.backend.wall = lambda moment: now + moment  # type: ignore[method-assign]
        page = Path(directory) / "page.html"
        command.run(parse(["web", "--rpc-socket", daemon.path, "--write", str(page)]))
        with Browser(1100, 890) as browser:
            browser.open(f"file://{page}")
            browser.run("document.querySelector('#wrong [data-name=db2]').click()")
            browser.picture(path)


if __name__ == "__main__":
    draw(Path(sys.argv[1]))
