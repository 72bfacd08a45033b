"""Protocol versions that a member's record may have.

memberlist refuses a whole push/pull if one record in it speaks a version that another does not understand. So we keep
only records that speak a version within a fixed range and understand all of that range.
"""

from __future__ import annotations

from gossipd.core.swim.config import VERSIONS

VERSION_BYTES = 6
NAME_SHOWN_MAX = 200  # characters of a name in an error
MEMBERLIST = VERSIONS[2], VERSIONS[2]
"""The version of memberlist's protocol that every Serf speaks."""
SERF = VERSIONS[3], VERSIONS[4]
"""The versions of Serf's protocol that an agent can be set to speak."""


def usable_versions(vsn: bytes) -> bool:
    """Whether a record with these versions may be kept and forwarded."""
    return len(vsn) >= VERSION_BYTES and _fits(vsn[:3], MEMBERLIST) and _fits(vsn[3:VERSION_BYTES], SERF)


def incompatibility(name: str, vsn: bytes) -> str:
    """Why the record of `name`, which is not usable, keeps us from joining its cluster; in Serf's words.

    Other programs that are made with memberlist have no delegate versions: they are 0.
    """
    vsn = vsn.ljust(VERSION_BYTES, b"\0")
    at, layer = (3, "delegate protocol") if _fits(vsn[:3], MEMBERLIST) else (0, "protocol")
    low, high, current = vsn[at : at + 3]
    understood = f"[{max(low, VERSIONS[at])}, {min(high, VERSIONS[at + 1])}]"
    return f"Node '{name[:NAME_SHOWN_MAX]}' {layer} version ({current}) is incompatible: {understood}"


def _fits(versions: bytes, spoken: tuple[int, int]) -> bool:
    low, high, current = versions
    return 0 < low <= spoken[0] <= current <= spoken[1] <= high
