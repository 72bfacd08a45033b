"""The rows of the table, and the measurement that fills each group of them."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from math import inf
from statistics import median

from tests.bench.consul import changes, commands, footprint, outages, throughput
from tests.bench.consul.consul_cluster import ConsulCluster
from tests.bench.consul.contest import Contest
from tests.bench.consul.footprint import CHECKS
from tests.bench.consul.gossipd_cluster import GossipdCluster
from tests.bench.consul.lookups import LIMIT_S
from tests.bench.consul.throughput import FEW, MANY
from tests.bench.page import figure, markdown_table

RATE = "/s"  # The only unit of which more is better.
TIE = 1.05  # Neither product is ahead if the figures differ by less than this factor.
BUSY_PERCENT = 90.0  # If gossipd uses less of a core under load, something else has limited its rate.

Samples = Mapping[tuple[str, str], Sequence[float]]


@dataclass(frozen=True, slots=True)
class Row:
    label: str
    unit: str
    ours: str  # The name of gossipd's figure.
    theirs: str = ""  # That of Consul's, if it has another name.


@dataclass(frozen=True, slots=True)
class Group:
    measure: Callable[[Contest], None]
    rows: Sequence[Row]


def _rate_rows(label: str, prefix: str) -> list[Row]:
    return [
        Row(f"{label}, {size} instances, Consul {how} its cache", RATE, f"{prefix}-{size}", f"{prefix}-{size}{suffix}")
        for size in (FEW, MANY)
        for how, suffix in (("with", "-cached"), ("without", ""))
    ]


# The groups are measured in this order. Memory comes first, because agents keep what they have needed under load.
GROUPS = {
    "idle": Group(
        footprint.idle_costs,
        [
            Row(f"memory of an agent with {CHECKS} checks and `exec`", " MB", "memory-handlers", "memory"),
            Row("the same, with `gossipd-containers` too", " MB", "memory-containers", "memory"),
            Row("the daemon alone, as without handlers", " MB", "memory"),
            Row("the daemon alone, beside a server", " MB", "memory-server"),
            Row("idle CPU, without checks", " %", "cpu-idle"),
            Row(f"idle CPU, with {CHECKS} checks", " %", "cpu-checks"),
        ],
    ),
    "members": Group(commands.command_line, [Row("`gossipctl members`, `consul members`", " ms", "members")]),
    "event": Group(
        commands.event,
        [
            Row("an event after a pause, until a script has run on all five", " s", "event"),
            Row("a second one", " s", "event-again"),
        ],
    ),
    "exec": Group(
        commands.remote_command,
        [
            Row("`exec` on five after a pause, until the last result", " s", "exec"),
            Row("a second one", " s", "exec-again"),
        ],
    ),
    "new": Group(changes.new_instance, [Row("a new instance, until it is in DNS", " s", "new")]),
    "drain": Group(changes.drain, [Row("a drain, until the instance is out of DNS", " s", "drain")]),
    "dies": Group(changes.dead_process, [Row("a service's process dies", " s", "dies")]),
    "hangs": Group(
        changes.hung_process,
        [Row("a service hangs", " s", "hangs"), Row("the same, with `fall = 1`", " s", "hangs-fall", "hangs")],
    ),
    "silent": Group(outages.silent_machine, [Row("a machine goes silent", " s", "silent")]),
    "servers": Group(outages.lost_servers, [Row("two of the three servers go silent", " s", "servers")]),
    "cold": Group(outages.cold_start, [Row("a cold start of all five, until DNS has all instances", " s", "cold")]),
    "dns": Group(throughput.dns_rates, _rate_rows("DNS", "dns")),
    "api": Group(throughput.api_rates, _rate_rows("API", "api")),
}


def table(samples: Samples, names: Iterable[str]) -> str:
    """Format the medians of these groups in Markdown."""
    rows = [cells(samples, row) for name in names for row in GROUPS[name].rows]
    return markdown_table(["", "Consul", "gossipd", "gossipd / Consul", "ahead"], rows)


def load_note(samples: Samples) -> str:
    """Return a sentence on whether gossipd was the limit of its rates, or "" if none has been measured."""
    shares = {name: median(values) for (_, name), values in samples.items() if name.endswith("-busy")}
    if not shares:
        return ""
    if (least := min(shares.values())) >= BUSY_PERCENT:
        return f"Under load, gossipd used at least {least:.0f} % of a core, so the generators were not the limit."
    limited = [(*name.split("-")[:2], share) for name, share in shares.items() if share < BUSY_PERCENT]
    rates = "; ".join(f"{kind.upper()}, {size} instances ({share:.0f} %)" for kind, size, share in limited)
    return f"These rates of gossipd are lower bounds, because it used only part of a core: {rates}."


def cells(samples: Samples, row: Row) -> list[str]:
    """Return the cells of a row. A trial that has not ended is infinite, and there is no ratio with such a median."""
    ours = median(samples[GossipdCluster.kind, row.ours])
    theirs = median(samples[ConsulCluster.kind, row.theirs or row.ours])
    ratio = f"**{_ratio(ours / theirs)}**" if ours < inf and 0 < theirs < inf else "–"
    return [row.label, _text(theirs, row.unit), _text(ours, row.unit), ratio, _leader(ours, theirs, row.unit)]


def _text(value: float, unit: str) -> str:
    return f"over {LIMIT_S:g} s" if value == inf else figure(value) + unit


def _ratio(value: float) -> str:
    return f"{value:.2g}" if value < 10 else f"{value:.0f}"


def _leader(ours: float, theirs: float, unit: str) -> str:
    if ours <= TIE * theirs and theirs <= TIE * ours:
        return "neither"
    is_better = ours > theirs if unit == RATE else ours < theirs
    return GossipdCluster.kind if is_better else ConsulCluster.kind
