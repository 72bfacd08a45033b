"""`gossipctl status` names the cause of real faults on every machine, and clears it after the repair.

These are some rows of the table in tests/troubles, which `make troubles` runs in full. Here the observers are asked
until they are right, instead of at fixed times. The rows mostly wait, so they run in parallel.
"""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import replace

import pytest

from tests.support.processes import wait_until_all_alive
from tests.support.require import need_iptables, need_program
from tests.support.slow import sized
from tests.troubles.rows import ROWS, Row
from tests.troubles.runner import LATE, REPAIRED, REPAIRED_S, Trial, healthy_cluster, not_right

pytestmark = pytest.mark.slow

WHAT = "the causes of troubles"
KNOWN_S = 90.0  # A cause is usually known within 20 s.
SAMPLE = (
    "nat",
    "own-firewall",
    "ipv6-mtu-black-hole",
    "serf-crash",
    "cloned-machine",
    "service-shut-down",
    "signers-removed",
    *sized((), ("reject-port-both-all", "loss-30", "paused", "wrong-key", "handler-fails")),
    *sized((), ("docker0", "tcp-in", "round-trip-600ms", "cut-cable", "serf-paused", "no-key", "udp-pair", "crash")),
)
# The machine whose name is cloned does not report that yet, which the table counts as silent.
NOT_ASKED = {"cloned-machine": ("g3",)}


def expect_right_answers(trial: Trial, moment: str, within_s: float) -> None:
    """Wait until all observers are right. The failure includes the logs, which are deleted with the cluster."""
    if mistakes := not_right(trial.ask_until_right(moment, within_s)):
        logs = [f"--- {title}\n{text}" for title, text in trial.cluster.lab.logs()]
        raise AssertionError("\n".join([mistakes, *logs]))


def cause_and_repair(row: Row) -> None:
    with healthy_cluster(replace(row, not_asked=row.not_asked + NOT_ASKED.get(row.name, ()))) as trial:
        trial.cause_fault()
        expect_right_answers(trial, LATE, KNOWN_S)
        trial.repair()
        expect_right_answers(trial, REPAIRED, REPAIRED_S)


@pytest.fixture(scope="module")
def trials(request: pytest.FixtureRequest) -> Iterator[dict[str, Future[None]]]:
    """Start the rows of all selected tests at once."""
    need_iptables(WHAT)
    need_program("serf", WHAT)
    tests = [item for item in request.session.items if item.module is request.module and hasattr(item, "callspec")]
    names = [test.callspec.params["name"] for test in tests]
    with ThreadPoolExecutor(len(names)) as pool:
        yield {name: pool.submit(cause_and_repair, ROWS[name]) for name in names}


@pytest.mark.alone
@pytest.mark.parametrize("name", SAMPLE)
def test_status_names_the_cause_and_clears_it_after_the_repair(trials, name):
    trials[name].result()


def test_a_restart_is_no_trouble():
    need_iptables(WHAT)
    with healthy_cluster(ROWS["healthy"]) as trial:
        cluster = trial.cluster
        before = {name: len(cluster.agents[name].log_text()) for name in ("g1", "g2")}
        # The others wait only 6 s for a member that has announced its stop.
        with cluster.agents["g3"].quick_restart():
            cluster.stop("g3")
        wait_until_all_alive(*cluster.agents.values())
        expect_right_answers(trial, LATE, within_s=0.0)
        for name, length in before.items():
            news = cluster.agents[name].log_text()[length:]
            assert "member-failed" not in news and "trouble name=g3" not in news
