"""Formats results as Markdown, and writes them into their page: `python -m tests.bench.page NAME < RESULTS`.

A page holds the results of each command between the lines `<!-- results: NAME -->` and `<!-- end of results -->`.
"""

from __future__ import annotations

import os
import platform
import subprocess
import sys
import time
from collections.abc import Iterable, Sequence
from pathlib import Path

from tests.support.processes import ROOT

PAGE = ROOT / "docs/performance.md"
SUBSYSTEMS_PAGE = ROOT / "tests/bench/README.md"
END = "<!-- end of results -->\n"


def markdown_table(header: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Format a table whose first column holds labels, and whose other columns hold figures."""
    lines = ["| " + " | ".join(cells) + " |" for cells in (header, *rows)]
    lines.insert(1, "|---|" + "--:|" * (len(header) - 1))
    return "\n".join(lines) + "\n"


def figure(number: float) -> str:
    """Format a number with three significant digits, or with all digits before the point if it has more."""
    return f"{number:,.0f}" if number >= 999.5 else f"{number:.3g}"


def machine() -> str:
    """Describe this machine's processors and kernel."""
    with open("/proc/cpuinfo") as lines:
        model = next((line.split(":")[1].strip() for line in lines if line.startswith("model name")), "")
    return f"{os.cpu_count()} × {model or platform.machine()}, Linux {platform.release().split('-')[0]}"


def conditions() -> str:
    """Return a sentence with today's date, the versions and the machine."""
    version = subprocess.check_output([sys.executable, ROOT / "packaging/version"], text=True).strip()
    return f"{time.strftime('%Y-%m-%d')}, gossipd {version}, Python {platform.python_version()}, {machine()}."


def with_results(page: str, name: str, results: str) -> str:
    """Return `page` with `results` in the place called `name`. Raises ValueError if it has no such place."""
    before, start, rest = page.partition(f"<!-- results: {name} -->\n")
    _, end, after = rest.partition(END)
    if not end:
        raise ValueError(f"there is no place for the results called {name!r}")
    return f"{before}{start}\n{results.strip()}\n\n{end}{after}"


def page_of(name: str) -> Path:
    """Return the page for the results called `name`."""
    return PAGE if f"<!-- results: {name} -->" in PAGE.read_text() else SUBSYSTEMS_PAGE


def write_results(name: str, results: str) -> None:
    """Replace the results called `name` on their page."""
    page = page_of(name)
    page.write_text(with_results(page.read_text(), name, results))


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit("usage: python -m tests.bench.page NAME < RESULTS")
    write_results(sys.argv[1], sys.stdin.read())
