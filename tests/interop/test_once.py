"""Handlers with `once` in real processes, beside a Serf agent whose name sorts first."""

from __future__ import annotations

import signal
from pathlib import Path

import pytest

from tests.support.processes import Agent, Gossipd, Lab, wait_until

pytestmark = pytest.mark.slow

HANDLER = """
[[handler]]
on = ["member-failed", "user"]
once = "alert"
run = 'echo "$SERF_SELF_NAME $SERF_EVENT $SERF_USER_EVENT$(cut -f1)" >>{alerts}'
"""


def with_handler(lab: Lab, name: str, alerts: Path) -> Gossipd:
    agent = lab.gossipd(name)
    agent.config.write_text(HANDLER.format(alerts=alerts))
    return agent


def send(agent: Agent, name: str) -> None:
    with agent.client() as client:
        client.send_event(name, b"", coalesce=False)


def test_the_next_member_runs_the_handler_if_the_first_is_killed_just_before_an_event(lab: Lab) -> None:
    alerts = lab.directory / "alerts"
    alerts.touch()
    serf = lab.serf("ann")
    first, second, third = (with_handler(lab, name, alerts) for name in ("bea", "cid", "dan"))
    lab.start_cluster(first, second, third, serf)
    assert serf.members()["bea"].tags == {"once:alert": "yes"}

    first.kill()
    send(serf, "during")
    wait_until(lambda: "cid member-failed bea" in alerts.read_text(), "the failure is reported")
    wait_until(lambda: third.statuses()["bea"] == "failed", "dan has noticed the failure too")
    send(third, "marker")
    wait_until(lambda: all(name in alerts.read_text() for name in ("during", "marker")), "both events are handled")
    assert sorted(alerts.read_text().splitlines()) == ["cid member-failed bea", "cid user during", "cid user marker"]


def test_an_event_is_not_lost_if_the_first_member_restarts_without_a_snapshot(lab: Lab) -> None:
    alerts = lab.directory / "alerts"
    alerts.touch()
    first, second = (with_handler(lab, name, alerts) for name in ("bea", "cid"))
    lab.start_cluster(first, second)
    with first.quick_restart([second.gossip]):
        first.signal(signal.SIGTERM)
        assert first.wait_for_exit() == 0
        send(second, "during")
    wait_until(lambda: "cid user during" in alerts.read_text(), "the standby handles the event")
