"""Decides which protocol versions a member's record may have.

memberlist rejects an entire push/pull if one record in it speaks a version that another record does not understand.
gossipd therefore keeps only records that speak a version within a fixed range and understand that whole range.
"""

from __future__ import annotations

from gossipd.core.swim.config import VERSIONS

VERSION_BYTES = 6
"""The length of a record's versions: memberlist's minimum, maximum and current, then the same for Serf."""
NAME_SHOWN_MAX = 200
"""A name in an error message is cut to this many characters."""
MEMBERLIST_RANGE = VERSIONS[2], VERSIONS[2]
"""The lowest and highest version of memberlist's protocol that Serf's agents speak. They all speak the same one."""
SERF_RANGE = VERSIONS[3], VERSIONS[4]
"""The lowest and highest version of Serf's protocol that an agent can be set to speak."""


def usable_versions(vsn: bytes) -> bool:
    """Return True if a record with the versions `vsn` may be kept and forwarded."""
    return (
        len(vsn) >= VERSION_BYTES
        and _is_compatible(vsn[:3], MEMBERLIST_RANGE)
        and _is_compatible(vsn[3:VERSION_BYTES], SERF_RANGE)
    )


def incompatibility(name: str, vsn: bytes) -> str:
    """Return Serf's error message for a join that fails because the node `name` has the unusable versions `vsn`.

    Programs other than Serf that are built on memberlist have no delegate versions, and report them as 0.
    """
    vsn = vsn.ljust(VERSION_BYTES, b"\0")
    if _is_compatible(vsn[:3], MEMBERLIST_RANGE):
        layer = "delegate protocol"
        offset = 3
    else:
        layer = "protocol"
        offset = 0
    low, high, current = vsn[offset : offset + 3]
    understood = f"[{max(low, VERSIONS[offset])}, {min(high, VERSIONS[offset + 1])}]"
    return f"Node '{name[:NAME_SHOWN_MAX]}' {layer} version ({current}) is incompatible: {understood}"


def _is_compatible(versions: bytes, spoken: tuple[int, int]) -> bool:
    """Return True if `versions` (minimum, maximum, current) speaks within the range `spoken` and covers all of it."""
    low, high, current = versions
    return 0 < low <= spoken[0] <= current <= spoken[1] <= high
