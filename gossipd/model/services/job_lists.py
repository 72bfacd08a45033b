"""The text and the ID of a member's list of jobs. See core/jobs/lists.py."""

from __future__ import annotations

from binascii import b2a_base64, crc32
from collections.abc import Mapping

from gossipd.base.text import to_bytes
from gossipd.model.services.tags import JOB_MARK, ONCE_PREFIX


def fingerprint(name: str) -> str:
    """Return five characters, so that the list of 100 jobs fits into a query."""
    return b2a_base64(crc32(name.encode()).to_bytes(4, "big"))[:5].decode()


def list_text(managed: Mapping[str, str]) -> str:
    """Return the list of the jobs among a node's managed tags."""
    return " ".join(sorted(fingerprint(key.removeprefix(ONCE_PREFIX)) for key in managed if managed[key] == JOB_MARK))


def list_id(text: str) -> str:
    return f"{crc32(to_bytes(text)):08x}"
