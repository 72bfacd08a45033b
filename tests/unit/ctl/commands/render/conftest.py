"""A fixture that runs `gossipctl render` on a template."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

import pytest


@pytest.fixture
def render(ctl: Any, tmp_path: Path) -> Any:
    """Return a function that renders a template to etc/file, and returns the exit status, stderr and that text."""
    os.mkdir(tmp_path / "etc")

    def run(template: str, *options: str) -> tuple[int, str, str]:
        (tmp_path / "t.j2").write_text(template)
        file = tmp_path / "etc/file"
        code, _, err = ctl("render", *options, str(tmp_path / "t.j2"), str(file))
        return code, err, file.read_text() if file.exists() else ""

    return run
