"""Records what a command's progress line would show."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import contextmanager


def record_progress(monkeypatch, module, backend) -> tuple[list[str], Callable[[], None]]:
    """Replace `module.Progress`, and return a list of its messages and a function that appends the current one.

    That function is also called whenever `backend` receives a command.
    """
    messages = []
    shown = []

    @contextmanager
    def progress(describe):
        shown.append(describe)
        try:
            yield
        finally:
            shown.pop()

    def record():
        messages.append(shown[-1]())

    def submit(*arguments, original=backend.submit):
        record()
        original(*arguments)

    monkeypatch.setattr(module, "Progress", progress)
    monkeypatch.setattr(backend, "submit", submit)
    return messages, record
