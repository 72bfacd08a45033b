"""Real daemons say "at least" before an age whose start they have not seen."""

from __future__ import annotations

import json
import signal

import pytest

from tests.processes.test_services import a_backend, wait_for_tag
from tests.support.processes import wait_until

pytestmark = pytest.mark.slow

SERVICES = '[[service]]\nname = "pg"\nport = 5432\nrun = "true"\n[[service]]\nname = "web"\nport = 80\nrun = "false"\n'


def titles(agent, count):
    """Return the lines of `status` that have an age, once there are so many."""

    def with_age():
        return [line for line in agent.ctl("status")[1].splitlines() if "(for " in line]

    return wait_until(lambda: len(lines := with_age()) == count and lines, lambda: f"{count} ages: {with_age()}")


def test_a_drain_and_an_outage_that_precede_a_start_last_at_least_since_then(lab):
    db1, lb, new = a_backend(lab, "db1", SERVICES), a_backend(lab, "lb", ""), lab.gossipd("new")
    lab.start_cluster(db1, lb)
    db1.set_tags({"drain:pg": "yes"})
    wait_for_tag(lb, "db1", "5432:drained", "service:pg")
    with db1.quick_restart():
        db1.signal(signal.SIGTERM)
        db1.wait_for_exit()
    lb.kill()
    lb.start()
    new.start()
    assert new.ctl("join", db1.gossip)[0] == 0
    for agent in db1, lb, new:
        assert [line for line in titles(agent, 2) if "(for at least " not in line] == []
        status = json.loads(agent.ctl("status", "-o", "json")[1])
        assert {one["may_be_older"] for one in status["troubles"] + status["groups"]} == {True}
        assert "\nalive for at least " in agent.ctl("members", "db1")[1]


def test_a_failure_keeps_its_exact_age_if_a_member_has_seen_it(lab):
    a, b, c, new = (a_backend(lab, name, "") for name in ("a", "b", "c", "new"))
    lab.start_cluster(a, b, c)
    b.kill()
    wait_until(lambda: "# since: b " in (lab.directory / "a.snapshot").read_text(), "a has stored the failure of b")
    a.kill()
    c.kill()
    a.start()
    new.start()
    assert new.ctl("join", a.gossip)[0] == 0
    for agent in a, new:
        wait_until(lambda agent=agent: {"b", "c"} <= agent.members().keys(), "both failures are listed")
        assert [agent.members()[name].may_be_older for name in "bc"] == [False, True]
        troubles = json.loads(agent.ctl("status", "-o", "json")[1])["troubles"]
        assert {name for one in troubles if one["may_be_older"] for name in one["members"]} & {"b", "c"} == {"c"}
