"""Help flags, misplaced flags and fatal errors of the `serf` command."""

from __future__ import annotations

import subprocess
import sys

import pytest

from gossipd.serfcli.client import DEPRECATED_ROLE
from gossipd.serfcli.main import main


@pytest.mark.parametrize(
    "argv, code, begin",
    [
        (["-prune", "members"], 1, "Flags must follow the name of the command."),
        (["-prune", "members", "-h"], 0, "Usage: serf members "),
        (["-h", "members"], 0, "Usage: serf members "),
        (["-prune"], 127, "Usage: serf "),
        (["--help"], 0, "Usage: serf "),
    ],
)
def test_help_is_given_wherever_it_is_asked_for(argv, code, begin, capfd):
    assert main(argv) == code
    assert capfd.readouterr().err.startswith(begin)


@pytest.mark.parametrize(
    "argv, output",
    [
        (["query", "-tag=bad"], ["Error: Invalid tag: 'bad'"]),
        (["members", "-role=x", "-tag=bad"], [DEPRECATED_ROLE, "Error: Invalid tag: 'bad'"]),
    ],
)
def test_the_first_of_several_errors_is_the_same_as_in_serf(argv, output, capfd):
    assert main(argv) == 1
    assert capfd.readouterr().out.splitlines() == output


def test_a_full_disk_is_an_error_in_one_line():
    with open("/dev/full", "w") as full:
        done = subprocess.run(
            [sys.executable, "-m", "gossipd.serfcli", "keygen"],
            stdout=full,
            stderr=subprocess.PIPE,
            text=True,
            timeout=20,
        )
    assert (done.returncode, done.stderr) == (1, "serf: [Errno 28] No space left on device\n")
