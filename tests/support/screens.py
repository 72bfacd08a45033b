"""Compares what a command prints with a file in tests/screens/. `make screens` rewrites those files."""

from __future__ import annotations

import os

from tests.support.paths import ROOT

SCREENS = ROOT / "tests" / "screens"


def assert_screen(name: str, text: str) -> None:
    """Assert that `text` is the content of tests/screens/NAME.txt, where `name` is like "members/rack-80".

    The name of the calling test must contain "screen", because that is how `make screens` selects it.
    """
    assert "screen" in os.environ["PYTEST_CURRENT_TEST"].partition("::")[2], "make screens would not run this test"
    path = SCREENS / f"{name}.txt"
    if os.environ.get("GOSSIPD_TEST_WRITE_SCREENS"):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text, "utf-8")
    assert path.exists(), f"{path} is missing; run: make screens"
    assert text == path.read_text("utf-8"), f"{path} differs; if that is intended, run: make screens"
