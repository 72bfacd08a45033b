"""Measures how long the page of `gossipctl web` takes to draw an update: `python -m tests.bench.web_page`.

The data comes from a real daemon, before and after a rack fails. A measurement includes parsing the JSON, updating the
document, and the browser's next frame with its layout and painting, but not the idle time before that frame. The CPU
time is the mean of the page's main thread, and depends less on the machine's load. The exit status is 1 if a median
misses the target.
"""

from __future__ import annotations

import argparse
import json
import sys
from pathlib import Path
from random import Random
from statistics import median
from tempfile import TemporaryDirectory
from typing import Any

from tests.support.fleet import Fleet
from tests.support.web_page import Page, write_snapshot

TARGET_MS = 100.0
RUNS = 20
# The update runs at the start of a frame, and a message is delivered only after that frame has been painted.
MEASURE = """
const [runs] = arguments, times = [];
for (let run = 0; run <= runs; run++) {
  times.push(await new Promise(resolve => requestAnimationFrame(() => {
    const start = performance.now(), channel = new MessageChannel();
    accept(JSON.parse(texts[run % texts.length]));
    draw();
    channel.port1.onmessage = () => resolve(performance.now() - start);
    channel.port2.postMessage(null);
  })));
  await new Promise(resolve => setTimeout(resolve, 100));
}
return times.slice(1);
"""


def with_round_trips(data: dict[str, Any], seed: int) -> dict[str, Any]:
    """Return `data` with a round-trip time for each member, which a new daemon takes many minutes to measure."""
    rng = Random(seed)
    return data | {"members": [one | {"rtt_ms": round(rng.lognormvariate(0, 0.7), 3)} for one in data["members"]]}


def cpu_ms(page: Page) -> float:
    """Return the CPU time that the page's main thread has used."""
    metrics = page.devtools("Performance.getMetrics")["metrics"]
    return next(1000.0 * metric["value"] for metric in metrics if metric["name"] == "ThreadTime")


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.bench.web_page", description=__doc__.partition(":")[0])
    parser.add_argument("--members", type=int, default=1000)
    options = parser.parse_args()
    medians = []
    with TemporaryDirectory() as directory, Page() as page:
        path = Path(directory) / "page.html"
        with Fleet(options.members) as fleet:
            before = with_round_trips(write_snapshot(fleet, path), 1)
            fleet.fail_rack()
            after = with_round_trips(write_snapshot(fleet, path), 1)
        cases = {
            "nothing changes": [after],
            "a rack fails or returns": [before, after],
            "all round-trip times change": [after, with_round_trips(after, 2)],
        }
        page.resize(1280, 800)
        page.devtools("Performance.enable")
        print("| View | Update | Median | Slowest | CPU time |\n|---|---|---|---|---|")
        for mode in ("table", "map"):
            page.open(f"{path.as_uri()}#mode={mode}")
            page.run("scrollTo(0, 200)")  # below the top, the page also has to keep the scroll position
            for case, versions in cases.items():
                page.run("window.texts = arguments[0]", [json.dumps(data) for data in versions])
                cpu_before_ms = cpu_ms(page)
                times = page.run(MEASURE, RUNS)
                figures = median(times), max(times), (cpu_ms(page) - cpu_before_ms) / (RUNS + 1)
                medians.append(median(times))
                print(f"| {mode} | {case} | {' | '.join(f'{ms:.0f} ms' for ms in figures)} |", flush=True)
    return int(max(medians) >= TARGET_MS)


if __name__ == "__main__":
    sys.exit(main())
