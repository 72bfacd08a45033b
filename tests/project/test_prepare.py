"""Two make targets can run tests/support/prepare in the same checkout at the same time."""

from __future__ import annotations

import shutil
import subprocess

from tests.support.paths import ROOT

# A fake interpreter whose `-m venv` fails if another call is creating the environment at the same time.
PYTHON = """#!/bin/sh
[ "$2" = venv ] || { echo 3.11 True; exit 0; }
mkdir busy || exit 1
sleep 0.3
mkdir -p .venv/bin
printf '#!/bin/sh\\n' | tee .venv/bin/python >.venv/bin/pip
chmod +x .venv/bin/*
rmdir busy
"""


def test_a_concurrent_prepare_waits_for_the_first(tmp_path):
    (tmp_path / "tests/support").mkdir(parents=True)
    prepare = shutil.copy(ROOT / "tests/support/prepare", tmp_path / "tests/support")
    (tmp_path / "pyproject.toml").touch()
    (tmp_path / "python").write_text(PYTHON)
    (tmp_path / "python").chmod(0o755)
    processes = [
        subprocess.Popen(
            [prepare, "runtime"], env={"PATH": "/usr/bin:/bin", "PYTHON": "./python"}, stderr=subprocess.PIPE, text=True
        )
        for _ in range(2)
    ]
    outputs = [process.communicate(timeout=30)[1] for process in processes]
    assert [process.returncode for process in processes] == [0, 0], outputs
    assert sum("creating .venv" in text for text in outputs) == 1
    assert sum("waiting" in text for text in outputs) == 1
