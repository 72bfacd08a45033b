"""msgpack without its C module, as on machines for which there is no wheel."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.slow import sized

pytestmark = pytest.mark.slow

TESTED = [Path(__file__).parent / f"test_{name}.py" for name in ("vectors", *sized((), ("codec", "packet", "stream")))]
RUN_S = 300.0


def test_all_messages_are_read_and_written_with_the_pure_python_module_of_msgpack():
    environment = {**os.environ, "MSGPACK_PUREPYTHON": "1"}
    used = "from msgpack import Unpacker; print(Unpacker.__module__)"
    assert subprocess.check_output([sys.executable, "-c", used], env=environment, text=True) == "msgpack.fallback\n"
    run = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", "-p", "no:xdist", *TESTED],
        env=environment,
        capture_output=True,
        text=True,
        timeout=RUN_S,
    )
    assert run.returncode == 0, run.stdout[-4000:] + run.stderr
