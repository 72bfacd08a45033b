"""Confines an unexpected exception to the handling of the one input that caused it."""

from __future__ import annotations

from collections.abc import Callable
from types import TracebackType


def raise_again(error: Exception) -> None:
    """Raise `error`. This is how a `Guard` reports exceptions by default."""
    raise error


class Guard:
    """A context manager that passes an exception from its block to `report`, and then continues after the block.

    The default `report` raises the exception again, so that tests and the simulator stop at every bug. The daemon
    replaces it with a function that counts and logs the exception. Cancellation, KeyboardInterrupt and SystemExit are
    never caught.
    """

    __slots__ = ("report",)

    def __init__(self, report: Callable[[Exception], None] = raise_again) -> None:
        self.report = report

    def __enter__(self) -> None:
        pass

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> bool:
        if not isinstance(error, Exception):
            return False
        self.report(error)
        return True


def raise_location(error: Exception) -> str:
    """Return the module and line that raised `error`, such as `gossipd.core.swim.state:120`.

    For an exception without a traceback, return the name of its type.
    """
    traceback = error.__traceback__
    if traceback is None:
        return type(error).__name__
    while traceback.tb_next is not None:
        traceback = traceback.tb_next
    return f"{traceback.tb_frame.f_globals.get('__name__')}:{traceback.tb_lineno}"
