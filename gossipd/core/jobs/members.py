"""Follows which live members have each job, and for how long this node has seen that there are some, or none."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from math import inf

from gossipd.base.text import to_bytes
from gossipd.core.jobs.table import JobTable
from gossipd.core.serf.tags import decode_tags, has_once_tag, job_list_id
from gossipd.core.swim.table import Member
from gossipd.model.services.tags import ONCE_PREFIX, YES

OBSERVE_S = 10.0  # While there are jobs, `observe` must be called at least this often.
STALL_S = 60.0  # After a longer gap, what this node knows may be out of date.


class JobMembers:
    def __init__(self, table: JobTable, members: Callable[[], Iterable[Member]], version: Callable[[], int]) -> None:
        self._table = table
        self._members = members
        self._version = version
        self._tagged: dict[str, list[str]] = {}  # The live members, by their tags.
        self._with_lists: list[Member] = []
        self._live: dict[str, list[str]] = {}
        self._live_version = -1, -1
        self._steady: dict[str, tuple[bool, float]] = {}  # Whether a job has live members, and since when.
        self._observed_at = -inf

    def has_job(self, member: Member, name: str) -> bool:
        """Return True if a member, whether alive or not, announces a job and has not left for good.

        One whose list has not arrived counts, so that it is asked before a run.
        """
        is_announced = has_once_tag(member.meta, name) or self._table.lists.includes(member, name) is not False
        return is_announced and (member.status != "left" or bool(member.stop))

    def live(self, name: str) -> list[str]:
        """Return the live members with a job, in the order of core/once.py."""
        if self._live_version != (version := (self._version(), self._table.lists.version)):
            self._live_version = version
            self._read_members()
        if name not in self._live:
            listed = [one.name for one in self._with_lists if self.has_job(one, name)]
            self._live[name] = [*dict.fromkeys(self._tagged.get(ONCE_PREFIX + name, []) + listed)]
        return self._live[name]

    def _read_members(self) -> None:
        prefix = ONCE_PREFIX.encode()
        members = [one for one in self._members() if prefix in one.meta and one.status == "alive"]
        members.sort(key=lambda one: to_bytes(one.name))
        self._with_lists = [one for one in members if job_list_id(one.meta)]
        self._live = {}
        self._tagged = {}
        for member in members:
            for key, value in decode_tags(member.meta).items():
                if key.startswith(ONCE_PREFIX) and value == YES:
                    self._tagged.setdefault(key, []).append(member.name)

    def observe(self, now: float) -> None:
        self._steady = {name: self._steady_state(name, now) for name in self._table.names()}
        self._observed_at = now

    def steady_s(self, name: str, now: float) -> float:
        """Return for how long a job has been seen to have live members or, if it has none, to have none."""
        self._steady[name] = _, since = self._steady_state(name, now)
        return now - since

    def _steady_state(self, name: str, now: float) -> tuple[bool, float]:
        has_members = bool(self.live(name))
        had_members, since = self._steady.get(name, (None, now))
        is_steady = had_members == has_members and now <= self._observed_at + STALL_S
        return has_members, since if is_steady else now
