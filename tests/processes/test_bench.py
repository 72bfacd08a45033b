"""Runs `make bench` with the shortest possible settings, and tests its network and its tables."""

from __future__ import annotations

import re
import subprocess
import sys

import pytest

from tests.bench import api, large, memory, outages, outputs, scale
from tests.bench.__main__ import FLEET_ROWS, ROWS, table
from tests.bench.page import END, page_of, with_results
from tests.support.processes import ROOT
from tests.support.require import need_iptables, need_program

# A program that prints what a sender observes at a closed port, before, during and after the silence of its host.
OBSERVE_SILENCE = """
import socket
from tests.bench.network import OwnNetwork

def observe(timeout_s):
    for kind in (socket.SOCK_DGRAM, socket.SOCK_STREAM):
        with socket.socket(type=kind) as sock:
            sock.settimeout(timeout_s)
            try:
                sock.connect(("127.0.0.2", 7946))
                sock.send(b"x")
                sock.recv(1)
            except OSError as error:
                print(type(error).__name__)

network = OwnNetwork()
observe(30.0)
with network.silencing("127.0.0.2"):
    observe(0.2)
observe(30.0)
"""

# A program that prints whether each side reaches each side's gossip port, during and after a partition.
OBSERVE_PARTITION = """
import socket
from itertools import product
from tests.bench.network import OwnNetwork

def observe(across_s):
    for kind, side, other in product((socket.SOCK_DGRAM, socket.SOCK_STREAM), network.sides, network.sides):
        with side.place(), socket.socket(type=kind) as sock:
            sock.settimeout(30.0 if side is other else across_s)
            try:
                sock.connect((other.host(0), 7946))
                sock.send(b"x")
                sock.recv(1)
            except OSError as error:
                print(isinstance(error, ConnectionRefusedError))

network = OwnNetwork()
with network.partitioned():
    observe(0.2)
observe(30.0)
"""


def output_of(*arguments: str) -> str:
    done = subprocess.run([sys.executable, *arguments], cwd=ROOT, capture_output=True, text=True, timeout=300.0)
    assert done.returncode == 0, done.stderr
    return done.stdout


def benchmark(*options: str) -> dict[str, tuple[float, float]]:
    """Run one short round, and return the figures of Serf and gossipd by label."""
    need_program("serf", "the benchmark")
    need_iptables("the benchmark")
    output = output_of("-m", "tests.bench", "--rounds", "1", "--sizes", "2", "3", "--seconds", "0.5", *options)
    rows = re.findall(r"^\| ([^|]+) \| ([\d.,]+)[^|]*\| ([\d.,]+)", output, re.M)
    return {label: (float(serf.replace(",", "")), float(ours.replace(",", ""))) for label, serf, ours in rows}


@pytest.mark.soak
def test_the_benchmark_measures_every_row_for_serf_and_gossipd():
    figures = benchmark()
    assert list(figures) == [row.label for row in ROWS.values()]
    assert all(min(figures[row.label]) > 0 for row in ROWS.values() if not row.pooled), figures


@pytest.mark.slow
def test_single_rows_can_be_selected():
    assert list(benchmark("--rows", "join")) == [ROWS["join"].label]


@pytest.mark.soak
def test_the_rows_of_the_fleet_are_measured_on_request():
    figures = benchmark("--fleet", "--fleet-size", "3")
    assert list(figures) == [row.label for row in FLEET_ROWS.values()]
    assert min(figures[FLEET_ROWS["rack"].label]) > 2.0, "a refused port would have been noticed sooner"


@pytest.mark.soak
def test_a_partition_stops_udp_and_tcp_only_between_the_sides():
    need_iptables("the benchmark")
    assert output_of("-c", OBSERVE_PARTITION).split() == ["True", "False", "False", "True"] * 2 + ["True"] * 8


class ChangingList:
    """An agent's RPC client that lists bea with each of `statuses` in turn, and then as alive."""

    def __init__(self, *statuses):
        self.statuses = list(statuses)

    def ask(self, command):
        return {"Members": [{"Name": "bea", "Status": self.statuses.pop(0) if self.statuses else "alive"}]}


def test_the_wait_for_agreement_continues_if_a_right_list_becomes_wrong_again(monkeypatch):
    monkeypatch.setattr(outages, "POLL_S", 0.0)
    relapsing = ChangingList("alive", "failed", "failed")
    outages.agreed_at([relapsing, ChangingList("failed")], {"bea": "alive"})
    assert relapsing.statuses == []


def test_lists_that_are_right_at_once_are_also_read_again(monkeypatch):
    monkeypatch.setattr(outages, "POLL_S", 0.0)
    relapsing = ChangingList("alive", "failed")
    outages.agreed_at([relapsing], {"bea": "alive"})
    assert relapsing.statuses == []


@pytest.mark.soak
def test_a_sender_learns_nothing_about_a_silent_machine():
    need_iptables("the benchmark")
    refused = ["ConnectionRefusedError"] * 2
    assert output_of("-c", OBSERVE_SILENCE).split() == [*refused, "TimeoutError", "TimeoutError", *refused]


@pytest.mark.parametrize(
    ("serf", "gossipd", "cells"),
    [
        ([0, 0, 0], [0, 0, 0], "| 0 | 0 | – |"),
        ([0, 0, 0], [0, 1, 0], "| 0 | 1 | – |"),
        ([0, 3, 0], [0, 0, 0], "| 3 | 0 | **0** |"),
    ],
)
def test_the_table_shows_a_loss_in_any_round_and_copes_with_zeros(serf, gossipd, cells):
    rounds = {"serf": [{"lost": lost} for lost in serf], "gossipd": [{"lost": lost} for lost in gossipd]}
    assert cells in table(rounds, ["lost"])


def test_new_results_replace_only_their_own_part_of_the_page():
    page = "".join(f"## {name}\n\ntext\n\n<!-- results: {name} -->\n\nold {name}\n\n{END}\n" for name in "abc")
    assert with_results(page, "b", "new\n") == page.replace("old b", "new")
    with pytest.raises(ValueError, match="no place"):
        with_results(page, "d", "new\n")


@pytest.mark.parametrize("name", ["bench", "fleet", "simulated", "outputs", "lifeguard", "large", "scale"])
def test_the_page_has_a_place_for_each_table(name):
    assert "\nnew results\n" in with_results(page_of(name).read_text(), name, "new results")


@pytest.mark.soak
def test_the_benchmark_of_a_large_cluster_sees_only_whole_lists(monkeypatch):
    monkeypatch.setattr(large, "SETTLE_S", 0.0)
    table = large.large_cluster_table(600)
    assert re.findall(r"tags changed in \S+ s; the `members` handler saw ([^|]*) \|", table) == ["601"] * 3, table
    assert "| 300 of 601 members |" in table


@pytest.mark.slow
@pytest.mark.parametrize("name", ["fold", "names", "burst"])
def test_the_benchmark_of_long_outputs_meets_its_targets_in_a_small_cluster(name):
    row = outputs.measure(outputs.CASES[name], 40)
    assert outputs.MISSED not in "".join(row), row


@pytest.mark.soak
def test_the_benchmark_of_changes_sees_them_in_dns_and_goes_through_all_phases():
    assert scale.change_cpu_s(300, changes=4) > 0
    assert len(scale.longest_pauses(300, phase_s=0.5)) == 6


@pytest.mark.soak
def test_the_benchmark_of_the_api_sees_each_change_and_fills_its_column():
    assert len(api.measure(("web", "db"), members=20, idle_s=0.1, flood=2)) == 6


@pytest.mark.soak
def test_the_benchmark_of_memory_sees_workers_come_and_go():
    (first,), (last,) = memory.measure([60.0], hours=(0, 0.7))  # These are 101 workers, most of which are reaped.
    assert first.rss_bytes < last.rss_bytes and 3 < last.members < 101
