"""Loads the test vectors that were recorded from Serf."""

from __future__ import annotations

import json
from typing import Any

from tests.support.paths import ROOT

VECTORS = ROOT / "tests/vectors" / "serf"


def load(name: str) -> Any:
    return json.loads((VECTORS / name).read_text())


def raw(value: dict[str, str] | None) -> bytes | None:
    """Decode a bytes field of a vector."""
    return None if value is None else bytes.fromhex(value["hex"])
