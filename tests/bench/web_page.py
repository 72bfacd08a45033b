"""Measures how long the page of `gossipctl web` takes to draw an update: `python -m tests.bench.web_page`.

The data comes from a real daemon, before and after a rack and then half the fleet fail. A measurement includes parsing
the JSON, updating the document, and the browser's next frame with its layout and painting, but not the idle time before
that frame. The CPU time is the mean of the page's main thread, and depends less on the machine's load. The exit status
is 1 if a median misses the target.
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

from tests.support.fleet import Condition, Fleet
from tests.support.web_page import Page, write_snapshot

TARGET_MS = 100.0
RUNS = 20
POLL = "window.update = run => { accept(JSON.parse(arguments[run % arguments.length])); draw(); }"
REVERSE = "window.update = () => document.querySelector('th[aria-sort] button').click()"
# The update runs at the start of a frame, and a message is delivered only after that frame has been painted.
MEASURE = """
const [runs] = arguments, times = [];
for (let run = 0; run <= runs; run++) {
  times.push(await new Promise(resolve => requestAnimationFrame(() => {
    const start = performance.now(), channel = new MessageChannel();
    update(run);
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


def with_problems(data: dict[str, Any], count: int) -> dict[str, Any]:
    """Return `data` with further problems, which cannot be grouped because each has a reason of its own."""
    groups = data["status"]["groups"]
    added = [
        groups[0] | {"cause": "handler", "members": [one["name"]], "reason": f"handler {n} fails", "shared_tags": []}
        for n, one in enumerate(data["members"][:count])
    ]
    return data | {"status": data["status"] | {"groups": groups + added}}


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
            fleet.fail([name for name, machine in fleet.machines.items() if machine.condition is Condition.UP][::2])
            half = with_round_trips(write_snapshot(fleet, Path(directory) / "half.html"), 1)
        polls = {
            "nothing changes": (POLL, [after]),
            "a rack fails or returns": (POLL, [before, after]),
            "half the fleet fails or returns": (POLL, [after, half]),
            "nothing changes, with 500 problems": (POLL, [with_problems(after, 500)]),
            "all round-trip times change": (POLL, [after, with_round_trips(after, 2)]),
        }
        views = {"table": polls | {"the order is reversed": (REVERSE, [])}, "map": polls}
        page.resize(1280, 800)
        page.devtools("Performance.enable")
        print("| View | Update | Median | Slowest | CPU time |\n|---|---|---|---|---|")
        for mode, cases in views.items():
            page.open(f"{path.as_uri()}#mode={mode}")
            for case, (script, versions) in cases.items():
                page.run("scrollTo(0, 200)")  # below the top, the page also has to keep the scroll position
                page.run(script, *map(json.dumps, versions))
                cpu_before_ms = cpu_ms(page)
                times = page.run(MEASURE, RUNS)
                figures = median(times), max(times), (cpu_ms(page) - cpu_before_ms) / (RUNS + 1)
                medians.append(median(times))
                print(f"| {mode} | {case} | {' | '.join(f'{ms:.0f} ms' for ms in figures)} |", flush=True)
    return int(max(medians) >= TARGET_MS)


if __name__ == "__main__":
    sys.exit(main())
