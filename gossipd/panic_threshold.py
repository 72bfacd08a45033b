"""Which members belong in a file that follows the cluster.

Members that left or failed do not. But if most of them fail together, probably the network has failed and not they, and
removing them would turn that into an outage. So failed members stay if each failed within TOGETHER_S of the one before,
and they outnumber those that are alive. One that has been out for longer than TOGETHER_S stays out until it is alive.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Container, Hashable, Iterable, Mapping, Sequence
from typing import NamedTuple, Protocol, TypeVar

TOGETHER_S = 15.0
SAME_TIME_S = 1.0  # the daemon converts its times to the wall clock anew for each request
GONE = ("failed", "left")


class ListedMember(Protocol):
    """A member, as the daemon or a client has it."""

    @property
    def name(self) -> str: ...
    @property
    def address(self) -> Hashable: ...
    @property
    def status(self) -> str: ...
    @property
    def since(self) -> float | None: ...
    @property
    def incarnation(self) -> int | None: ...


M = TypeVar("M", bound=ListedMember)


class Failure(NamedTuple):
    """What has to be remembered of a failed member from one version of a file to the next."""

    failed_at: float | None  # None: before the daemon started
    out_since: float | None  # None: it is in the file


def without_displaced(members: Iterable[M], everyone: Iterable[ListedMember]) -> list[M]:
    """The members without those that left, and without failed ones whose address now belongs to a live one."""
    taken = {member.address for member in everyone if member.status not in GONE}
    return [
        member
        for member in members
        if member.status != "left" and not (member.status == "failed" and member.address in taken)
    ]


def serving_members(
    selected: Sequence[M],
    everyone: Iterable[ListedMember],
    before: Mapping[str, Failure],
    now: float,
    in_file: Container[str] = (),
) -> tuple[list[M], dict[str, Failure]]:
    """The `selected` members that belong in the file, and what to pass as `before` the next time.

    `in_file`: members that the file is known to hold now. It matters for those that are not in `before`.
    """
    candidates = without_displaced(selected, everyone)
    failures = {
        member.name: _failure(member, before.get(member.name), now, member.name in in_file)
        for member in selected
        if member.status == "failed"
    }
    alive = sum(member.status not in GONE for member in selected)
    ends = sorted(
        member.since for member in selected if member.status in GONE and member.since is not None and member.incarnation
    )
    # whether these failed together is unknown, so they only keep the file from becoming empty
    staying = {member.name for member in candidates if not alive and failures.get(member.name) == Failure(None, None)}
    for group in _groups({member.name: failures[member.name] for member in candidates if member.name in failures}):
        times = [time for time, _ in group]
        for time, name in group:
            out_since = failures[name].out_since
            if out_since is None:
                stays = len(group) > alive
            else:
                # Had the group outnumbered the living before this member's time was over? The file may be new.
                limit = time + TOGETHER_S
                alive_then = alive + len(ends) - bisect_right(ends, limit)
                stays = bisect_right(times, limit) > alive_then and now - out_since <= TOGETHER_S
            if stays:
                staying.add(name)
    after = {
        name: Failure(failed_at, None if name in staying else now if out_since is None else out_since)
        for name, (failed_at, out_since) in failures.items()
    }
    return [member for member in candidates if member.status != "failed" or member.name in staying], after


def _failure(member: ListedMember, recorded: Failure | None, now: float, in_file: bool) -> Failure:
    """The recorded failure if it is still the same one, or else a new one."""
    out_since = None if in_file else now
    if member.since is None:  # Serf's agent does not say when
        return recorded or Failure(now, out_since)
    if not member.incarnation:  # it is known only from the snapshot
        return recorded or Failure(None, out_since)
    if recorded and recorded.failed_at is not None and abs(recorded.failed_at - member.since) <= SAME_TIME_S:
        return recorded
    return Failure(member.since, out_since)


def _groups(failures: Mapping[str, Failure]) -> list[list[tuple[float, str]]]:
    """Time and name of the members that failed together, in the order of time."""
    groups: list[list[tuple[float, str]]] = []
    for time, name in sorted((one.failed_at, name) for name, one in failures.items() if one.failed_at is not None):
        if not groups or time - groups[-1][-1][0] > TOGETHER_S:
            groups.append([])
        groups[-1].append((time, name))
    return groups
