"""Runs `make bench-consul` with one trial for each row, and tests its table."""

from __future__ import annotations

import subprocess
import sys
from math import inf

import pytest

from tests.bench.consul.table import GROUPS, RATE, Row, cells, load_note
from tests.bench.page import PAGE, with_results
from tests.support.processes import ROOT
from tests.support.require import need_catalog_program, need_netns, need_program

RUN_S = 900.0


@pytest.mark.soak
@pytest.mark.timeout(RUN_S + 60)
def test_the_benchmark_measures_every_row_for_consul_and_gossipd():
    what = "the benchmark beside Consul"
    need_netns(what)
    need_catalog_program("consul", what)
    for program in ("dnsperf", "wrk", "ssh-keygen"):
        need_program(program, what)
    argv = [sys.executable, "-m", "tests.bench.consul", "--trials", "1"]
    done = subprocess.run(argv, cwd=ROOT, capture_output=True, text=True, timeout=RUN_S)
    assert done.returncode == 0, done.stderr
    _, *rows = (line[2:-2].split(" | ") for line in done.stdout.splitlines() if line.startswith("| "))
    assert [row[0] for row in rows] == [row.label for group in GROUPS.values() for row in group.rows]
    assert [row[0] for row in rows if row[3] == "–"] == [GROUPS["servers"].rows[0].label], done.stdout
    assert "\nConsul 1." in done.stdout


@pytest.mark.parametrize(
    ("unit", "consul", "gossipd", "expected"),
    [
        (" s", [2.0], [1.0, 0.5, 9.0], ["2 s", "1 s", "**0.5**", "gossipd"]),
        (" s", [2.0], [2.16], ["2 s", "2.16 s", "**1.1**", "Consul"]),
        (" s", [2.0], [2.08], ["2 s", "2.08 s", "**1**", "neither"]),
        (RATE, [2000.0], [1000.0], ["2,000/s", "1,000/s", "**0.5**", "Consul"]),
        (RATE, [100.0], [14000.0], ["100/s", "14,000/s", "**140**", "gossipd"]),
        (" s", [inf], [4.0], ["over 30 s", "4 s", "–", "gossipd"]),
        (" s", [4.0], [inf, inf, 1.0], ["4 s", "over 30 s", "–", "Consul"]),
    ],
)
def test_a_row_has_the_medians_and_says_who_is_ahead(unit, consul, gossipd, expected):
    samples = {("Consul", "theirs"): consul, ("Consul", "ours"): [7.0], ("gossipd", "ours"): gossipd}
    assert cells(samples, Row("label", unit, "ours", "theirs")) == ["label", *expected]


def test_the_results_say_if_gossipd_was_not_the_limit_of_one_of_its_rates():
    samples = {("gossipd", "dns-3"): [5.0], ("gossipd", "dns-3-busy"): [98.0]}
    assert "at least 98 %" in load_note(samples)
    assert load_note(samples | {("gossipd", "dns-50-busy"): [70.0]}).endswith(": DNS, 50 instances (70 %).")
    assert load_note({("gossipd", "new"): [5.0]}) == ""


def test_the_page_has_a_place_for_the_table():
    assert "\nnew results\n" in with_results(PAGE.read_text(), "consul", "new results")
