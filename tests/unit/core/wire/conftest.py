"""Hypothesis settings for the wire tests. There is no deadline, because the machine may be busy."""

from __future__ import annotations

from hypothesis import settings

settings.register_profile("wire", deadline=None, max_examples=60)
settings.load_profile("wire")
