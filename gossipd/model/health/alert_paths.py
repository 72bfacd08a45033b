"""What is known about the ways by which a member's trouble handlers deliver alerts."""

from __future__ import annotations

from typing import NamedTuple


class AlertPath(NamedTuple):
    """The live members that can run one trouble handler."""

    once: str  # The handler's `once` name, or "".
    working: list[str]  # No failure is known on these, which does not prove that they deliver.
    broken: list[str]
