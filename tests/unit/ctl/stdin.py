"""Gives gossipctl a standard input."""

from __future__ import annotations

import io
import sys
from types import SimpleNamespace

import pytest


def stdin(monkeypatch: pytest.MonkeyPatch, data: bytes) -> None:
    monkeypatch.setattr(sys, "stdin", SimpleNamespace(buffer=io.BytesIO(data)))
