"""Causes faults in real clusters, and scores what `gossipctl status` says about them on every machine.

Each daemon is asked 15 s and 60 s after the fault began, and again after the repair. rows.py has the faults, and
scoring.py the rules. The exit status is 1 if an answer is wrong, fewer than 90 % are right, or a row could not be run.
This needs root, iptables and Serf.
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import sys
import time
import traceback
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, dataclass, field
from fnmatch import fnmatchcase
from pathlib import Path

import pytest

from tests.support.processes import ROOT
from tests.support.require import need_iptables, need_program
from tests.troubles.rows import ROWS, Row
from tests.troubles.runner import EARLY, LATE, REPAIRED, Answer, healthy_cluster, measure, not_right
from tests.troubles.scoring import Score

RIGHT_PERCENT_MIN = 90
PARALLEL = 18  # Clusters mostly wait, so two cores can run this many.
NAME_WIDTH = max(map(len, ROWS)) + 2
CELL_WIDTH = 36


@dataclass
class Result:
    row: str
    answers: list[Answer] = field(default_factory=list)
    error: str = ""  # why the row could not be completed


def run_row(row: Row, checkout: Path, logs: Path | None) -> Result:
    """Run a row, and print its line of the table."""
    result = Result(row.name)
    try:
        with healthy_cluster(row, checkout) as trial:
            try:
                for answer in measure(trial):
                    result.answers.append(answer)
            finally:
                if logs is not None:
                    _save_logs(trial.cluster.lab.directory, logs / row.name)
    except (Exception, pytest.skip.Exception):
        result.error = traceback.format_exc()
    print(f"{_table_line(result)}\n", end="", flush=True)  # One write keeps the lines of two threads apart.
    return result


def _save_logs(lab_directory: Path, target: Path) -> None:
    target.mkdir(parents=True, exist_ok=True)
    for log in lab_directory.glob("*/*.log"):
        shutil.copy(log, target / f"{log.parent.name}-{log.name}")


def _table_line(result: Result) -> str:
    cells = [
        ", ".join(f"{answer.observer} {answer.score}" for answer in result.answers if answer.moment == moment) or "-"
        for moment in (EARLY, LATE, REPAIRED)
    ]
    return _columns(result.row, *cells, "ERROR" if result.error else "")


def _columns(name: str, *cells: str) -> str:
    return (name.ljust(NAME_WIDTH) + "".join(f"{cell} ".ljust(CELL_WIDTH) for cell in cells)).rstrip()


def _totals(answers: list[Answer]) -> str:
    counts = Counter(answer.score for answer in answers)
    percent = 100 * counts[Score.RIGHT] / max(1, len(answers))
    return f"{len(answers)} answers: {', '.join(f'{counts[one]} {one}' for one in Score)} ({percent:.1f} % right)"


def report(results: list[Result]) -> bool:
    """Print what is not right and the totals. Return True if the table passes."""
    for result in results:
        if text := not_right(result.answers):
            print(f"\n{text}")
        if result.error:
            print(f"\n{result.row} could not be completed:\n{result.error}")
    answers = [answer for result in results for answer in result.answers]
    of_faults = [answer for answer in answers if ROWS[answer.row].expected]
    print(f"\nduring a fault    {_totals([answer for answer in of_faults if answer.moment != REPAIRED])}")
    print(f"after the repair  {_totals([answer for answer in of_faults if answer.moment == REPAIRED])}")
    print(f"harmless rows     {_totals([answer for answer in answers if not ROWS[answer.row].expected])}")
    print(f"in all            {_totals(answers)}")
    counts = Counter(answer.score for answer in answers)
    is_enough = 100 * counts[Score.RIGHT] >= RIGHT_PERCENT_MIN * len(answers)
    return is_enough and not counts[Score.WRONG] and not any(result.error for result in results)


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.troubles", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("rows", nargs="*", metavar="ROW", help="a row's name or a pattern such as 'reject-*' (all)")
    parser.add_argument("--list", action="store_true", help="print the names of the rows and exit")
    parser.add_argument("--checkout", type=Path, default=ROOT, metavar="DIR", help="test the gossipd of this checkout")
    parser.add_argument("--json", type=Path, metavar="FILE", help="write every answer in full to this file")
    parser.add_argument("--logs", type=Path, metavar="DIR", help="keep the agents' logs in this directory")
    parser.add_argument("--parallel", type=int, default=PARALLEL, metavar="N", help=f"clusters at once ({PARALLEL})")
    options = parser.parse_args()
    patterns = options.rows or ["*"]
    for pattern in patterns:
        if not any(fnmatchcase(name, pattern) for name in ROWS):
            parser.error(f"no row matches {pattern}; --list prints their names")
    if not (options.checkout / "gossipd" / "__main__.py").exists():
        parser.error(f"{options.checkout} is not a checkout of gossipd")
    if options.parallel < 1:
        parser.error("--parallel must be at least 1")
    rows = [row for row in ROWS.values() if any(fnmatchcase(row.name, pattern) for pattern in patterns)]
    if options.list:
        print("\n".join(row.name for row in rows))
        return 0
    try:
        need_iptables("the causes of troubles")
        need_program("serf", "the causes of troubles")
    except pytest.skip.Exception as error:
        print(error, file=sys.stderr)
        return 1
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # Otherwise every daemon would compile its modules.

    begun = time.monotonic()
    print(
        f"{len(rows)} rows, each of which takes over a minute\n\n{_columns('ROW', EARLY, LATE, REPAIRED)}", flush=True
    )
    with ThreadPoolExecutor(options.parallel) as pool:
        results = list(pool.map(lambda row: run_row(row, options.checkout.resolve(), options.logs), rows))
    if options.json is not None:
        options.json.write_text(json.dumps([asdict(result) for result in results], indent=1) + "\n")
    passed = report(results)
    print(f"{'passed' if passed else 'FAILED'} in {time.monotonic() - begun:.0f} s, load {os.getloadavg()[1]:.1f}")
    return 0 if passed else 1


if __name__ == "__main__":
    sys.exit(main())
