"""Two gossipd and two Serf agents when something is wrong: with a member, or with the machine that probes it."""

from __future__ import annotations

import signal

import pytest

from tests.support.processes import Serf, wait_until, wait_until_all_alive

pytestmark = pytest.mark.slow

PROBES = 4
FAILED_PROBE = "Suspect s2 has failed"
RARELY_PROBES = {"swim": {"probe_interval": "60s"}}


@pytest.mark.alone
def test_a_serf_agent_that_gossipd_helps_to_probe_a_hanging_member_stays_healthy(lab):
    """Both helpers are gossipd. Each nack that arrives after the end of the probe costs the agent a point.

    A busy machine may delay the nacks of one probe. Only the first failed probe counts each time: an unhealthy agent
    waits longer.
    """
    helpers = [lab.gossipd(name, settings=RARELY_PROBES) for name in ("g1", "g2")]
    prober, hanging = lab.serf("s1"), lab.serf("s2")
    agents = [*helpers, prober, hanging]
    lab.start_cluster(*agents)

    scores = []
    for _ in range(PROBES):
        wait_until_all_alive(*agents)
        wait_until(lambda: health_score(prober) == 0, "s1 is healthy")
        failed = prober.log_text().count(FAILED_PROBE)
        hanging.signal(signal.SIGSTOP)
        wait_until(lambda failed=failed: prober.log_text().count(FAILED_PROBE) > failed, "s1 has probed s2")
        scores.append(health_score(prober))
        # A suspect is listed as alive. Unless s2 has refuted, this suspicion could expire before the next probe.
        wait_until(lambda: any(helper.states()["s2"] != "alive" for helper in helpers), "s2 is suspected")
        hanging.signal(signal.SIGCONT)
        wait_until(lambda: all(helper.states()["s2"] == "alive" for helper in helpers), "s2 has refuted")
    assert scores.count(0) >= PROBES - 1, scores


def test_a_serf_agent_treats_a_stop_notice_as_an_ordinary_alive_message(lab):
    """The agent keeps the notice's incarnation. The restarted node learns that incarnation and refutes it."""
    stopping, agent = lab.gossipd("g1", options=["--log-level", "debug"]), lab.serf("s1")
    lab.start_cluster(stopping, agent)
    with stopping.quick_restart():
        # If s1 probed g1 during the restart, g1 would find a suspicion in place of its notice.
        agent.pause()
        stopping.signal(signal.SIGTERM)
        stopping.wait_for_exit()
    agent.resume()
    stopping.join(agent.gossip)
    stopping.wait_for_log("refuting claim='alive'")
    assert agent.complaints() == []


def health_score(agent: Serf) -> int:
    return int(agent.stats()["serf"]["health_score"])
