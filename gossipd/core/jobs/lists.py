"""The lists of jobs of those members whose tags have no room for `once:NAME=yes`.

Such a member has only the tag JOBS_TAG, with the ID of its list. A list has a short fingerprint of each name, and its
ID is its checksum. Equal members therefore share one, and it never changes. It spreads like a row of the job table.
"""

from __future__ import annotations

from collections.abc import Iterable

from gossipd.base.text import to_bytes, to_text
from gossipd.core.serf.tags import job_list_id
from gossipd.core.swim.table import Member
from gossipd.model.services.job_lists import fingerprint, list_id

LISTS_MAX = 200  # A further one displaces the one that has not been received for the longest time.
LIST_BYTES_MAX = 4000
_ROW_PREFIX = b"list "


class JobLists:
    def __init__(self) -> None:
        self._lists: dict[str, str] = {}
        self.version = 0  # Each new list raises this.

    def includes(self, member: Member, name: str) -> bool | None:
        """Return whether a member has a list with this job, or None if its list has not arrived."""
        if not (id := job_list_id(member.meta)):
            return False
        return fingerprint(name) in self._lists[id] if id in self._lists else None

    def add(self, text: str) -> None:
        if self._lists.pop(list_id(text), None) is None:
            self.version += 1
        self._lists[list_id(text)] = text
        if len(self._lists) > LISTS_MAX:
            del self._lists[next(iter(self._lists))]

    def rows(self, members: Iterable[Member]) -> list[bytes]:
        """Return the known lists of these members."""
        ids = dict.fromkeys(job_list_id(one.meta) for one in members) if self._lists else {}
        return [_ROW_PREFIX + to_bytes(self._lists[id]) for id in ids if id in self._lists]

    def merge_rows(self, rows: Iterable[bytes]) -> None:
        """Add the lists among these rows."""
        for row in rows:
            if row.startswith(_ROW_PREFIX):
                self.add(to_text(row[len(_ROW_PREFIX) : LIST_BYTES_MAX]))
