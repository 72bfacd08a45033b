"""The output of a [[check]], from real processes."""

from __future__ import annotations

import os
from dataclasses import replace

import pytest

from gossipd.config.checks import Check
from gossipd.daemon.handlers.launch.local_launcher import LocalLauncher
from gossipd.daemon.handlers.launch.plug_in import (
    ERRORS_BYTES_MAX,
    ERRORS_MARK,
    NAME_VARIABLE,
    STDOUT_BYTES_MAX,
)
from tests.support.virtual import in_real_time


async def run(command, timeout_s=60.0):
    """Return the exit status or None for a timeout, the standard output and the standard error."""
    descriptors = os.listdir("/proc/self/fd")
    finish = await LocalLauncher().start(Check("a", command).script, {NAME_VARIABLE: b"a"}, b"")
    result = await finish(timeout_s, lambda: None)
    assert len(os.listdir("/proc/self/fd")) <= len(descriptors) + command.count(" & ")  # The reaper of a job stays.
    output, _, errors = result.output.rpartition(ERRORS_MARK)
    return None if result.timed_out else result.status, output, errors


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("echo $SERF_CHECK_NAME; printf 'CRITICAL\\0 pw' >&2; printf b; exit 2", (2, b"a\nb", b"CRITICAL pw")),
        ("sleep 3 >/dev/null & echo OK", (0, b"OK\n", b"")),
        ("printf %300000s end >&2; echo a", (0, b"a\n", b"end".rjust(ERRORS_BYTES_MAX))),
        (f"echo a; printf %{STDOUT_BYTES_MAX - 2}s", (0, b"a\n".ljust(STDOUT_BYTES_MAX), b"")),
        (f"echo a; printf %{STDOUT_BYTES_MAX - 1}s", (0, b"a", b"")),
        ("printf %-900000s a", (0, b"a".ljust(STDOUT_BYTES_MAX), b"")),
    ],
    ids=range(6),
)
@in_real_time
async def test_the_start_of_the_output_and_the_end_of_the_errors_are_kept_apart(command, expected):
    assert await run(command, timeout_s=2.0 if "sleep" in command else 60.0) == expected


@pytest.mark.slow
@in_real_time
async def test_the_errors_of_a_command_that_hangs_are_kept():
    assert await run("echo locked >&2; exec sleep 60", timeout_s=2.0) == (None, b"", b"locked\n")


@pytest.mark.parametrize("kind", ["check", "service", "job"])
@in_real_time
async def test_no_process_has_the_script_in_its_arguments(kind):
    name = f"absent-{os.getpid()}"
    script = Check("a", f"cat /proc/[0-9]*/cmdline 2>/dev/null | grep -ac '{name}[.]'  # {name}.").script
    handler = replace(script, once="a", unique=True) if kind == "job" else script
    finish = await LocalLauncher().start(handler, {NAME_VARIABLE: b"a"} if kind == "check" else {}, b"")
    assert (await finish(60.0, lambda: None)).output.splitlines()[0] == b"0"
