"""Guards: an unexpected exception ends only the handling of the input that caused it."""

from __future__ import annotations

from collections.abc import Callable
from types import TracebackType


def raise_again(error: Exception) -> None:
    raise error


class Guard:
    """`with guard:` ends the work inside if it raises, reports the exception, and goes on after the block.

    By default the report raises it again: tests and the simulator stop at every defect. The daemon sets `report` to
    count and log it. Cancellation, KeyboardInterrupt and SystemExit always pass.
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


def place_of(error: Exception) -> str:
    """Where it was raised: `gossipd.core.swim.state:120`."""
    traceback = error.__traceback__
    if traceback is None:
        return type(error).__name__
    while traceback.tb_next is not None:
        traceback = traceback.tb_next
    return f"{traceback.tb_frame.f_globals.get('__name__')}:{traceback.tb_lineno}"
