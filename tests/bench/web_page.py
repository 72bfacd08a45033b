"""Measures how long the page of `gossipctl web` takes to draw an update: `python -m tests.bench.web_page`.

The data is that of a fleet before and after a rack and then half of all members fail. A measurement includes parsing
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

from gossipd.ctl.commands.web.page import render_page
from tests.support.web_page import Page
from tests.support.web_readings import trouble
from tests.support.web_scene import Scene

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


def fleet(count: int, seed: int = 1, rack_fails: bool = True) -> Scene:
    """Return `count` members with round-trip times that depend on `seed`."""
    scene = Scene(count)
    rng = Random(seed)
    for member in scene.members.values():
        member.rtt_s = rng.lognormvariate(0, 0.7) / 1000
    if rack_fails:
        scene.fail(scene.rack())
    return scene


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
        before = fleet(options.members, rack_fails=False).data()
        after = fleet(options.members).data()
        path.write_text(render_page(after), "utf-8")
        half = fleet(options.members)
        half.fail([name for name, member in half.members.items() if member.status == "alive"][1::2])
        troubled = fleet(options.members)
        # Each of these has a reason of its own, so they cannot be grouped.
        troubled.troubles += [trouble("handler", name, reason=f"{name} fails") for name in list(troubled.members)[:500]]
        polls = {
            "nothing changes": (POLL, [after]),
            "a rack fails or returns": (POLL, [before, after]),
            "half the fleet fails or returns": (POLL, [after, half.data()]),
            "nothing changes, with 500 troubles": (POLL, [troubled.data()]),
            "all round-trip times change": (POLL, [after, fleet(options.members, seed=2).data()]),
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
