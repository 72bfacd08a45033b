"""Changes of keys and tags, which take effect only after they were written to a file."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Generic, TypeVar

from gossipd.core.effects import Effect
from gossipd.errors import CommandError

T = TypeVar("T")
CHANGES_MAX = 64
"""Changes in one queue."""

OnSaved = Callable[[str, float, list[Effect]], None]
"""("" or why writing failed, now, out)"""
Save = Callable[[T, OnSaved, float, list[Effect]], None]
"""(content, done, now, out): write it, then call `done`, now or later. There is no further call before that."""


def stays_in_memory(what: object, kept: OnSaved, now: float, out: list[Effect]) -> None:
    """For a node without a file."""
    kept("", now, out)


class ChangeQueue(Generic[T]):
    """Makes changes in order, one at a time: each starts from the result of the one before."""

    def __init__(self, what: str, save: Save[T]) -> None:
        self._what, self._save = what, save
        self._waiting: deque[tuple[Callable[[], T | None], OnSaved]] = deque()  # the first one is being kept

    def change(self, after: Callable[[], T | None], over: OnSaved, now: float, out: list[Effect]) -> None:
        """When it is this change's turn, `after` returns the new content, or None if nothing changes; it may raise
        CommandError. Once that is written, `over` makes the change, or gets the error. Raises CommandError if the
        change fails at once."""
        if len(self._waiting) >= CHANGES_MAX:
            raise CommandError(f"too many changes of {self._what} are waiting to be written")
        if self._waiting:
            self._waiting.append((after, over))
            return
        what = after()
        self._waiting.append((after, over))
        self._keep(what, now, out)

    def _keep(self, what: T | None, now: float, out: list[Effect]) -> None:
        if what is None:
            self._over("", now, out)
        else:
            self._save(what, self._over, now, out)

    def _over(self, failure: str, now: float, out: list[Effect]) -> None:
        over = self._waiting[0][1]
        try:
            over(failure, now, out)
        except Exception:
            over("internal error", now, out)  # this command gets a reply, and the next change starts
            raise
        finally:
            self._waiting.popleft()
            if self._waiting:
                self._next(now, out)

    def _next(self, now: float, out: list[Effect]) -> None:
        try:
            what = self._waiting[0][0]()
        except CommandError as error:
            self._over(str(error), now, out)
        else:
            self._keep(what, now, out)
