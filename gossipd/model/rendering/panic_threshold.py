"""Selects the members for generated files: failed members are dropped, unless most members have failed at once.

A file such as a load balancer's server list should contain only members that are up. But if most members fail together,
the fault is probably in the network, and removing them all would turn it into an outage. Load balancers call this
exception a panic threshold. The rules are:

* A member that has left is always dropped. So is a failed member whose address now belongs to a live one.
* A secondhand member, which the daemon has never seen alive, is always dropped and does not count.
* Failures form a group if each follows the previous one within TOGETHER_S. The members of a group stay in the file if
  they outnumber the selected members that are alive. Otherwise they are dropped.
* A dropped member returns while it is failed only if further members depart within TOGETHER_S. A drain or a change of
  tags is no sign of a fault in the network.
* A member that failed while the daemon was down belongs to no group. It stays only if the file already lists it and no
  selected member is alive.
* A member whose machine is lost still counts for its group, but `without_lost` drops it.

These groups are not the incidents of health/incidents.py, which only shape reports. Their gap is shorter, because
separate failures that are taken for one keep dead servers in use. Their length has no limit, because a partition that
is detected slowly would otherwise be divided into groups that are each too small to stay.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Container, Hashable, Iterable, Mapping, Sequence
from math import inf
from typing import NamedTuple, Protocol, TypeVar

TOGETHER_S = 15.0
"""The longest gap between two failures of one group, and how long a dropped member may return while still failed."""
SAME_TIME_S = 1.0
"""Failure times this close are the same failure: the daemon converts them to wall time anew for each request."""
GONE = ("failed", "left")
"""The statuses of members that do not count as alive."""
KEEPS_FAILED_MEMBERS = "gossipctl: failed members stay in the file"
"""`gossipctl render` prints this when the threshold applies, and the daemon looks for it in a handler's output."""


class ListedMember(Protocol):
    """The attributes of a member that decide about its traffic. The daemon's and the client's records have them.

    `since` is the time of the last status change, or None from Serf's agent. `incarnation` is 0 for a member whose
    departure the daemon did not see. Its `since` is then later than the departure. `stop` is a `StopKind`.
    """

    @property
    def name(self) -> str: ...
    @property
    def address(self) -> Hashable: ...
    @property
    def host(self) -> str: ...
    @property
    def status(self) -> str: ...
    @property
    def since(self) -> float | None: ...
    @property
    def incarnation(self) -> int | None: ...
    @property
    def stop(self) -> str | None: ...
    @property
    def is_secondhand(self) -> bool: ...
    @property
    def is_lost(self) -> bool: ...


M = TypeVar("M", bound=ListedMember)


class Failure(NamedTuple):
    """The state of one failed member that is carried from one version of a file to the next."""

    failed_at: float | None  # None if the member failed while the daemon was down
    out_since: float | None  # when the member was dropped from the file; None while it is listed


def without_left_or_displaced(members: Iterable[M], everyone: Iterable[ListedMember]) -> list[M]:
    """Return `members` without those that have left or are secondhand, and failed ones at a live member's address.

    `everyone` is the whole cluster, which is searched for those live members.
    """
    live_addresses = {member.address for member in everyone if member.status not in GONE}
    return [
        member
        for member in members
        if member.status != "left"
        and not member.is_secondhand
        and not (member.status == "failed" and member.address in live_addresses)
    ]


def without_lost(members: Iterable[M]) -> list[M]:
    """Return `members` without those whose machine is lost, because a stranger may have its address by now."""
    return [member for member in members if not member.is_lost]


def serving_members(
    selected: Sequence[M],
    everyone: Iterable[ListedMember],
    before: Mapping[str, Failure],
    now: float,
    in_file: Container[str] = (),
    others_alive: int = 0,
) -> tuple[list[M], dict[str, Failure]]:
    """Return the members that belong in the file, and the state to pass as `before` in the next call.

    `selected` has the members that match the file's filters, and `everyone` the whole cluster. `now` is on the same
    clock as the members' `since`. `in_file` names the members that the file is known to list now. It is consulted only
    for failures that are not recorded in `before`. `others_alive` counts live members that are left out of `selected`.
    """
    selected = [member for member in selected if not member.is_secondhand]
    candidates = without_left_or_displaced(selected, everyone)
    failures = {
        member.name: _current_failure(member, before.get(member.name), now, in_file=member.name in in_file)
        for member in selected
        if member.status == "failed"
    }
    alive_count = others_alive + sum(member.status not in GONE for member in selected)
    departure_times = sorted(member.since for member in selected if member.status in GONE and member.since is not None)
    last_leave = max((one.since for one in selected if one.status == "left" and one.since is not None), default=-inf)
    candidate_failures = {member.name: failures[member.name] for member in candidates if member.name in failures}

    staying: set[str] = set()
    if not alive_count:
        # Members that failed while the daemon was down may not have failed together. They only keep the file from
        # becoming empty.
        listed_with_unknown_time = Failure(failed_at=None, out_since=None)
        staying.update(name for name, failure in candidate_failures.items() if failure == listed_with_unknown_time)
    times = {name: one.failed_at for name, one in candidate_failures.items() if one.failed_at is not None}
    for group in group_by_time(times):
        failure_times = [failed_at for failed_at, _ in group]
        has_grown = any(failures[name] != before.get(name) for _, name in group)
        for failed_at, name in group:
            out_since = failures[name].out_since
            if out_since is None:
                stays = len(group) > alive_count
            elif not has_grown and last_leave < failed_at:
                stays = False
            else:
                # A dropped member returns if its group outnumbered the live members within TOGETHER_S of its failure.
                # That moment is reconstructed, because the file may be new or may have missed some changes.
                cutoff = failed_at + TOGETHER_S
                failed_by_cutoff = bisect_right(failure_times, cutoff)
                alive_at_cutoff = alive_count + len(departure_times) - bisect_right(departure_times, cutoff)
                stays = failed_by_cutoff > alive_at_cutoff and now - out_since <= TOGETHER_S
            if stays:
                staying.add(name)

    after = {}
    for name, failure in failures.items():
        if name in staying:
            after[name] = failure._replace(out_since=None)
        elif failure.out_since is None:
            after[name] = failure._replace(out_since=now)
        else:
            after[name] = failure
    return [member for member in candidates if member.status != "failed" or member.name in staying], after


def _current_failure(member: ListedMember, recorded: Failure | None, now: float, in_file: bool) -> Failure:
    """Return `recorded` if it describes the current failure of `member`, and otherwise a new record."""
    out_since = None if in_file else now
    if member.since is None:  # Serf's agent does not report when a member failed
        return recorded or Failure(now, out_since)
    if not member.incarnation:  # the daemon did not see the failure
        return recorded or Failure(None, out_since)
    if recorded and recorded.failed_at is not None and abs(recorded.failed_at - member.since) <= SAME_TIME_S:
        return recorded
    return Failure(member.since, out_since)


def group_by_time(failure_times: Mapping[str, float]) -> list[list[tuple[float, str]]]:
    """Return the groups of members that failed together, each as (time, name) pairs in chronological order."""
    timeline = sorted((failed_at, name) for name, failed_at in failure_times.items())
    groups: list[list[tuple[float, str]]] = []
    for failed_at, name in timeline:
        if not groups or failed_at - groups[-1][-1][0] > TOGETHER_S:
            groups.append([])
        groups[-1].append((failed_at, name))
    return groups
