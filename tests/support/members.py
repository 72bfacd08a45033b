"""Builds `Member` records for tests that have no node."""

from __future__ import annotations

from collections.abc import Mapping
from random import Random
from typing import Any

from gossipd.base.text import to_bytes
from gossipd.core.swim.config import VERSIONS
from gossipd.core.swim.table import Member, MemberState, MemberTable, Status
from gossipd.core.wire.codec import pack


def build_member(
    name: str,
    addr: bytes,
    tags: Mapping[str, str] | None = None,
    status: str = "alive",
    versions: bytes = VERSIONS,
    *,
    port: int = 7946,
    state: str = "",
    changed: float = 0.0,
    previous: dict[str, Any] | None = None,
    **attributes: object,
) -> Member:
    """Return a member record. Further keyword arguments set the attributes with those names.

    `previous` describes what the last event showed: any of "status", "address" and "tags" that differed from the
    current values.
    """
    member = Member(name, addr, port, _meta(tags or {}), versions, changed)
    member.status = Status(status)
    if state:
        member.state = MemberState[state.upper()]
        member.table = MemberTable(Random(1))
    if previous is not None:
        meta = _meta(previous["tags"]) if "tags" in previous else member.meta
        member.shown = Status(previous.get("status", status)), previous.get("address", member.address), meta
    for field, value in attributes.items():
        setattr(member, field, value)
    return member


def _meta(tags: Mapping[str, str]) -> bytes:
    """Encode tags as metadata without sorting them, because peers may send them in any order."""
    return b"\xff" + pack({to_bytes(key): to_bytes(value) for key, value in tags.items()})
