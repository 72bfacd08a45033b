"""docs/examples/minimal_agent.py, as its page says, in a cluster of gossipd and Serf."""

from __future__ import annotations

import signal
import sys

import pytest

from tests.support.processes import ROOT, WAIT_S, alive, free_host, wait_until, wait_until_all_see

pytestmark = pytest.mark.slow

PROGRAM = ROOT / "docs/examples/minimal_agent.py"


def test_the_example_joins_prints_events_and_leaves(lab, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    agents = [lab.gossipd("ana"), lab.serf("bea")]
    lab.start_cluster(*agents)
    example = lab.spawn("mini", [sys.executable, str(PROGRAM), "mini", free_host(), agents[1].host])
    output = lab.directory / "mini.log"

    wait_until_all_see(agents, {**alive(agents), "mini": "alive"})
    wait_until(lambda: "'ana'" in output.read_text(), output.read_text)
    with agents[1].client() as client:
        client.send_event("deploy", b"v1.2", coalesce=False)
    wait_until(lambda: "payload=b'v1.2'" in output.read_text(), output.read_text)

    example.send_signal(signal.SIGINT)
    assert example.wait(WAIT_S) == 0, output.read_text()
    wait_until_all_see(agents, {**alive(agents), "mini": "left"})
