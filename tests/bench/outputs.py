"""Measures long outputs and large queries: `python -m tests.bench.outputs [--members 1000] [--write] [CASE...]`.

Each case starts a new encrypted daemon, joins it to a stand-in cluster (script_stand_in.py), and runs gossipctl once.
The exit status is 1 if a case has missed a target. Its row then says which, in bold.
"""

from __future__ import annotations

import argparse
import base64
import json
import os
import re
import subprocess
import sys
import time
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from statistics import median
from tempfile import mkdtemp
from unittest.mock import patch

from gossipd.client.operations.outputs import HELD_BYTES_MAX
from gossipd.model.ranges import expand
from tests.bench.page import conditions, write_results
from tests.bench.script_stand_in import Behavior, ScriptStandIn
from tests.support.crowd import CROWD_MAX
from tests.support.processes import ROOT, Gossipd, Lab, die_with_parent, wait_until_all_alive

MEMBERS = 1000
OUTPUT_BYTES = 200_000
DAEMON_BYTES_MAX = 100_000_000
CASE_S = 600.0  # gossipctl is killed after so long.
MISSED = "**"
EXEC_DAEMONS = 10
EXEC_RUNS = 9
EXEC_HANDLER = """
[[handler]]
on = ["query:exec"]
run = 'eval "$(cat)"'
signers = "{signers}"
"""
# Runs gossipctl, and writes its status to the file in its first argument. The peak memory that wait4 reports would
# include that of the parent.
MEASURED_GOSSIPCTL = """
import sys, time
from gossipd.ctl.main import main
report = sys.argv.pop(1)
status = main()
with open(report, "w") as file, open("/proc/self/status") as own:
    file.write(f"{time.process_time()}\\n{own.read()}")
sys.exit(status)
"""


@dataclass(frozen=True)
class Case:
    """One run of `gossipctl query`. `view` is a format of `-o`, "dir" for `--output-dir`, or "follow" for `exec`."""

    label: str
    behavior: Behavior
    view: str = "jsonl"
    options: tuple[str, ...] = ()
    names_all: bool = False
    is_signed: bool = False
    payload_bytes: int = 0


DIFFERENT = Behavior(OUTPUT_BYTES)
SHORT = Behavior(100)
CASES = {
    "dir": Case("200 KB of different output, `--output-dir`", DIFFERENT, "dir"),
    "jsonl": Case("the same with `-o jsonl`", DIFFERENT),
    "fold": Case("the same with `-o fold`", DIFFERENT, "fold"),
    "json": Case("the same with `-o json`", DIFFERENT, "json"),
    "equal": Case("200 KB of equal output, `-o fold`", Behavior(OUTPUT_BYTES, same_output=True), "fold"),
    "follow": Case("200 KB of different output in 30 s, `exec --follow`", Behavior(OUTPUT_BYTES, run_s=30), "follow"),
    "names": Case("`--node` with all names", SHORT, names_all=True),
    "batch": Case("`--batch 25%`", SHORT, options=("--batch", "25%")),
    "signed": Case("a signed query", SHORT, is_signed=True),
    "payload": Case("a payload of 200 KB", SHORT, payload_bytes=200_000),
    "nat": Case("the same, fetched from one address", Behavior(100, one_source=True), payload_bytes=200_000),
    "burst": Case("the same, fetched all at once", Behavior(100, at_once=True), payload_bytes=200_000),
    "slow": Case("the same, each reading 100 KB/s", Behavior(100, read_bytes_per_s=100_000), payload_bytes=200_000),
    "largest": Case("a payload of 1,000,000 bytes", SHORT, payload_bytes=1_000_000),
    "largest-burst": Case(
        "the same, all at once from one address", Behavior(100, one_source=True, at_once=True), payload_bytes=1_000_000
    ),
}


def measure(case: Case, members: int) -> list[str]:
    """Run a case, and return the cells of its row."""
    key = os.urandom(32)
    cluster = ScriptStandIn(members, key, case.behavior)
    with cluster.running(), Lab() as lab:
        daemon = lab.gossipd("sender", key=base64.b64encode(key).decode())
        daemon.start()
        daemon.join(cluster.seed)
        assert len(daemon.members()) == members + 1
        words = _command(case, cluster.names, lab.directory)
        cpu_before_s = daemon.cpu_s()
        started = time.monotonic()
        status, ctl_cpu_s, ctl_bytes = _run_gossipctl(daemon, words, b"x" * case.payload_bytes)
        duration_s = time.monotonic() - started
        cpu_s = daemon.cpu_s() - cpu_before_s
        peak_bytes = _peak_bytes(Path(f"/proc/{daemon.pid}/status").read_text())
        results = _describe(case, cluster, _count_whole(case, lab.directory))
        if status:
            results.append(_target(f"exit status {status}", False))
            print((lab.directory / "stderr").read_text()[-2000:], daemon.log_tail(), file=sys.stderr)
        if cluster.counts.suspicions or set(daemon.states().values()) != {"alive"}:
            results.append(_target("members were suspected", False))
    return [
        case.label,
        "; ".join(results),
        f"{duration_s:.1f} s",
        f"{_target(f'{peak_bytes / 1e6:.0f} MB', peak_bytes < DAEMON_BYTES_MAX)}, {cpu_s:.1f} s",
        f"{ctl_bytes / 1e6:.0f} MB, {ctl_cpu_s:.1f} s",
        f"{cluster.counts.slowest_ack_s * 1000:.0f} ms",
    ]


def _command(case: Case, names: list[str], directory: Path) -> list[str]:
    """Return the arguments of gossipctl. For a signed query, this makes a key in `directory`."""
    if case.view == "follow":
        return ["exec", "--follow", "--exclude=sender", "--key", make_key(directory), "--", "bench"]
    words = ["query", *case.options]
    words += ["--output-dir", str(directory / "outputs")] if case.view == "dir" else ["-o", case.view]
    if case.names_all:
        words += [word for name in names for word in ("--node", name)]
    if case.is_signed:
        words += ["--key", make_key(directory)]
    return [*words, "bench", *(["-"] if case.payload_bytes else [])]


def make_key(directory: Path) -> str:
    """Make an SSH key, and return the path of its private half."""
    path = str(directory / "key")
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", path], check=True)
    return path


def _run_gossipctl(daemon: Gossipd, words: list[str], payload: bytes) -> tuple[int, float, int]:
    """Run gossipctl with its output in the files stdout and stderr. Return its status, CPU time and peak memory."""
    directory = daemon.directory
    report = directory / "usage"
    with (directory / "stdout").open("wb") as stdout, (directory / "stderr").open("wb") as stderr:
        done = subprocess.run(
            [sys.executable, "-c", MEASURED_GOSSIPCTL, str(report), *words],
            env={"PATH": os.environ["PATH"], "HOME": str(directory), "GOSSIPCTL_RPC": daemon.client_address},
            cwd=ROOT,
            input=payload,
            stdout=stdout,
            stderr=stderr,
            timeout=CASE_S,
            preexec_fn=die_with_parent,
        )
    cpu_s, _, status = report.read_text().partition("\n")
    return done.returncode, float(cpu_s), _peak_bytes(status)


def _peak_bytes(status: str) -> int:
    """Return the peak resident memory in the text of /proc/PID/status."""
    return int(re.findall(r"VmHWM:\s*(\d+) kB", status)[0]) * 1024


def _count_whole(case: Case, directory: Path) -> int:
    """Return the number of members whose output gossipctl has delivered byte for byte."""
    return len({name for name, output in _outputs(case.view, directory) if output == case.behavior.output(name)})


def _outputs(view: str, directory: Path) -> Iterable[tuple[str, bytes]]:
    """Yield the name and the output of each member, as gossipctl has written them."""
    with (directory / "stdout").open() as stdout:
        if view == "dir":
            yield from ((path.stem, path.read_bytes()) for path in (directory / "outputs").iterdir())
        elif view == "follow":
            outputs: dict[str, bytearray] = {}
            for name, _, text in (line.partition(": ") for line in stdout):
                outputs.setdefault(name, bytearray()).extend(text.encode())
            yield from ((name, bytes(output)) for name, output in outputs.items())
        elif view == "fold":
            for names, lines in re.findall(r"^(\S+) \(\d+\)\n((?:  .*\n)+)", stdout.read(), re.MULTILINE):
                output = lines[2:].replace("\n  ", "\n").encode()
                yield from ((name, output) for name in expand(names))
        else:
            document = json.load(stdout) if view == "json" else None
            records = document["answers"] + document["results"] if document else map(json.loads, stdout)
            yield from ((record["node"], record["payload"].encode()) for record in records if record.get("payload"))


def _describe(case: Case, cluster: ScriptStandIn, whole: int) -> list[str]:
    """Return the phrases for the column of results."""
    members = len(cluster.names)
    counts = cluster.counts
    expected = members
    if case.view in ("json", "fold") and not case.behavior.same_output:
        expected = min(members, HELD_BYTES_MAX // case.behavior.output_bytes)
    results = []
    if case.behavior.output_bytes == OUTPUT_BYTES or whole != expected:
        results.append(_target(f"{whole:,} whole, {counts.outputs_served:,} fetched", whole == expected))
    if case.behavior.run_s:
        interval_s = case.behavior.run_s * members / max(counts.pieces_served, 1)
        results.append(_target(f"each polled every {interval_s:.1f} s", counts.pieces_served > members))
    if case.is_signed or case.payload_bytes:
        results.append(f"spread {counts.spread_s:.1f} s, last fetch at {counts.last_body_s:.1f} s")
        results.append(_target(f"{counts.retries:,} retries", not counts.retries and counts.bodies == members))
    if not counts.runs == counts.members_run == members:
        results.append(_target(f"{counts.runs:,} runs on {counts.members_run:,} members", False))
    return results or ["each ran it once"]


def _target(text: str, is_met: bool) -> str:
    return text if is_met else f"{MISSED}{text}{MISSED}"


def measure_exec() -> str:
    """Time `gossipctl exec` in a small cluster of real daemons, and return the result as a sentence."""
    with Lab() as lab:
        signing_key = make_key(lab.directory)
        key = base64.b64encode(os.urandom(32)).decode()
        daemons = [lab.gossipd(f"web{number}", key=key) for number in range(EXEC_DAEMONS)]
        for daemon in daemons:
            daemon.config.write_text(EXEC_HANDLER.format(signers=f"{signing_key}.pub"))
        with patch.dict(os.environ):
            for daemon in daemons:  # Each records the signatures that it has accepted.
                os.environ["STATE_DIRECTORY"] = mkdtemp(dir=lab.directory)
                daemon.start([daemons[0].gossip] if daemon is not daemons[0] else [])
        wait_until_all_alive(*daemons)
        times_s = []
        for _ in range(EXEC_RUNS):
            started = time.monotonic()
            status, _, _ = _run_gossipctl(daemons[0], ["exec", "--key", signing_key, "--", "uptime"], b"")
            times_s.append(time.monotonic() - started)
            assert status == 0, (lab.directory / "stdout").read_text() + (lab.directory / "stderr").read_text()
    return (
        f"On {EXEC_DAEMONS} real daemons that verify the signature, `gossipctl exec -- uptime` takes "
        f"{median(times_s):.2f} s (median of {EXEC_RUNS})."
    )


def heading(members: int) -> str:
    """Return the first two lines of the table."""
    return (
        f"| {members:,} members | result | time | daemon: peak, CPU | gossipctl: peak, CPU | slowest ack |\n"
        "|---|---|--:|--:|--:|--:|"
    )


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.bench.outputs", description="long outputs and large queries")
    parser.add_argument("--members", type=int, default=MEMBERS, help="the number of other members")
    parser.add_argument("--write", action="store_true", help="update tests/bench/README.md")
    parser.add_argument("cases", nargs="*", metavar="CASE", help=f"one of: {' '.join(CASES)}")
    arguments = parser.parse_args()
    if not 1 <= arguments.members <= CROWD_MAX:
        parser.error(f"--members must be from 1 to {CROWD_MAX}")
    if unknown := [name for name in arguments.cases if name not in CASES]:
        parser.error(f"unknown case: {unknown[0]}")
    if arguments.write and arguments.cases:
        parser.error("--write needs all cases")
    lines = [conditions(), "", heading(arguments.members)]
    print("\n".join(lines), flush=True)
    for name in arguments.cases or CASES:
        lines.append(f"| {' | '.join(measure(CASES[name], arguments.members))} |")
        print(lines[-1], flush=True)
    if not arguments.cases:
        lines += ["", measure_exec()]
        print("\n" + lines[-1])
    if arguments.write:
        write_results("outputs", "\n".join(lines))
    return any(MISSED in line for line in lines)


if __name__ == "__main__":
    sys.exit(main())
