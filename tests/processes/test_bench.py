"""Runs `make bench` with the shortest possible settings."""

from __future__ import annotations

import re
import subprocess
import sys

from tests.bench.__main__ import MARK, with_results
from tests.bench.measures import ROWS
from tests.support.processes import ROOT
from tests.support.require import need_program


def test_the_benchmark_measures_every_row_for_serf_and_gossipd():
    need_program("serf", "the benchmark")
    argv = [sys.executable, "-m", "tests.bench", "--rounds", "1", "--sizes", "2", "3", "--seconds", "0.5"]
    done = subprocess.run(argv, cwd=ROOT, capture_output=True, text=True, timeout=300.0)
    assert done.returncode == 0, done.stderr
    for what, _ in ROWS.values():
        ((serf, gossipd, ratio),) = re.findall(
            rf"^\| {re.escape(what)} \| (\S+) .*\| (\S+) .*\| \*\*(\S+)\*\* \|", done.stdout, re.M
        )
        assert float(serf) > 0 and float(gossipd) > 0 and float(ratio) > 0, what


def test_new_results_replace_only_their_own_section_of_the_page():
    page = f"# Performance\n\n{MARK}\nold\n\n## Another\n\ntext\n"
    assert with_results(page, "new\n") == page.replace("old", "new")
