"""Shows the progress of a query on standard error."""

from __future__ import annotations

from gossipd.base.cpython import signal
from gossipd.base.text import pluralize, printable
from gossipd.client.operations.query_sender import QuerySender
from gossipd.client.operations.targets import Targets
from gossipd.ctl.text.progress import Progress
from gossipd.model.ranges import fold

RUNNING_NAMES_MAX = 1000  # beyond this, the progress message only counts the busy members, as folding takes time


class Reporter:
    """Counts the answers in the message of `progress`."""

    def __init__(self) -> None:
        self.progress = Progress(self._describe)
        self._activity = ""
        self._sender: QuerySender | None = None
        self.names: list[str] = []  # the members of all batches
        self.batch_label = ""  # such as "batch 2 of 4"

    def watch(self, sender: QuerySender, targets: Targets) -> None:
        """From now on, describe the queries of `sender`."""
        self._sender = sender
        self.names = targets.alive

    def show_activity(self, text: str) -> None:
        """Begin the message with `text`, such as "sending piece 3 of 24", and redraw it now."""
        self._activity = text
        _, interval_s = signal.getitimer(signal.ITIMER_REAL)
        if interval_s:  # Each step restarts the timer of `progress`, so it never fires between quick steps.
            signal.raise_signal(signal.SIGALRM)

    def _describe(self) -> str:
        """Return the progress message, such as "12 of 50 ended, 1 failed, at work: web[13-50]"."""
        sender = self._sender
        if sender is None or sender.query is None:
            return "sending query"
        ended = len(sender.ended)
        # More members than expected may respond, if some have joined in the meantime.
        parts = [f"{ended} of {max(len(self.names), ended)} ended" if self.names else f"{ended} ended"]
        if self._activity:
            parts.insert(0, self._activity)
        if self.batch_label:
            parts.append(self.batch_label)
        if sender.failed:
            parts.append(f"{len(sender.failed)} failed")
        if sender.fetching:
            parts.append(f"fetching {pluralize(len(sender.fetching), 'output')}")
        running = sender.query.running
        if len(running) > RUNNING_NAMES_MAX:
            parts.append(f"at work: {len(running)} members")
        elif running:
            parts.append(f"at work: {printable(fold(running))}")
        return ", ".join(parts)
