"""Draws docs/demo.svg, which shows three steps of the demo as in a light or dark terminal. Run by `make picture`."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from html import escape
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PICTURE = ROOT / "docs/demo.svg"
SHOWN = ("check their service", "A command runs", "cal crashes")  # The headlines of the sections to draw.
WIDTH, LINE_HEIGHT, MARGIN = 800, 19, 18  # pixels
CLASSES = {"1": "bold", "2": "dim", "31": "red", "32": "green", "33": "yellow"}
SVG = """\
<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" viewBox="0 0 {width} {height}">
<title>The output of make demo</title>
<style>
  rect {{ fill: #f6f8fa }}  text {{ fill: #1f2328; font: 13.5px monospace; white-space: pre }}
  .bold {{ font-weight: bold }}  .dim {{ fill: #636c76 }}
  .red {{ fill: #cf222e }}  .green {{ fill: #116329 }}  .yellow {{ fill: #7d4e00 }}
  @media (prefers-color-scheme: dark) {{
    rect {{ fill: #151b23 }}  text {{ fill: #e6edf3 }}  .dim {{ fill: #8d96a0 }}
    .red {{ fill: #ff7b72 }}  .green {{ fill: #56d364 }}  .yellow {{ fill: #e3b341 }}
  }}
</style>
<rect width="100%" height="100%" rx="8"/>
{lines}
</svg>
"""


def draw(output: str) -> str:
    """Return the SVG image of the demo's colored output."""
    sections = output.strip().split("\n\n")
    lines = "\n\n".join(part for part in sections if any(headline in part for headline in SHOWN)).splitlines()
    texts = [
        f'<text x="{MARGIN}" y="{MARGIN + LINE_HEIGHT * number}" xml:space="preserve">{_ansi_to_svg(line)}</text>'
        for number, line in enumerate(lines, 1)
        if line
    ]
    return SVG.format(width=WIDTH, height=2 * MARGIN + LINE_HEIGHT * (len(lines) + 1) - 5, lines="\n".join(texts))


def _ansi_to_svg(line: str) -> str:
    """Escape a line for SVG, and convert its ANSI color sequences to `tspan` elements."""
    return re.sub(
        "\x1b\\[(\\d+)m(.*?)\x1b\\[0m",
        lambda part: f'<tspan class="{CLASSES[part[1]]}">{part[2]}</tspan>',
        escape(line, quote=False),
    )


if __name__ == "__main__":
    done = subprocess.run(
        [sys.executable, "-m", "tests.demo"],
        env={**os.environ, "FORCE_COLOR": "1"},
        cwd=ROOT,
        stdout=subprocess.PIPE,
        text=True,
        check=True,
    )
    PICTURE.write_text(draw(done.stdout))
