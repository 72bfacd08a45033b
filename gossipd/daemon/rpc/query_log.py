"""Log lines for the queries of gossipctl: after a lost terminal, they show where a deploy stopped."""

from __future__ import annotations

import logging
from collections.abc import Collection

from gossipd.core.commands import QueryAnswer, QueryOutcome, StartQuery

NAMES_MAX = 50  # of each list in a line
LABEL_MAX = 200  # characters

log = logging.getLogger("gossipd.query")


class QueryLog:
    """One line when a query is sent and one when it has ended, whether its client is still there or not. Neither has
    the payload or the responses, which may be secret."""

    def __init__(self, query: StartQuery, peer: str, label: str) -> None:
        """`peer` is the client as the kernel names it, `label` what the client says about itself."""
        self._query = query
        self._about = f"name={query.name!r} client={peer!r} label={label[:LABEL_MAX]!r}"
        self._results: dict[str, str] = {}  # by member

    def sent(self) -> None:
        query = self._query
        targets = [f"nodes={_names(query.nodes)}"] if query.nodes else []
        targets += [f"tags={query.tags!r}"] if query.tags else []
        log.info("%s %s %s", "resumed" if query.resumes else "sent", self._about, " ".join(targets) or "nodes=all")

    def take(self, answer: QueryAnswer) -> None:
        results, name = self._results, answer.source
        if answer.result is not None:
            results[name] = "failed" if answer.result.status or answer.result.timed_out else "succeeded"
        elif answer.running:
            results[name] = "no_result"
        elif answer.ack:
            results.setdefault(name, "no_handler" if answer.declined else "unknown")
        elif results.get(name, "unknown") == "unknown":
            results[name] = "succeeded"

    def ended(self, outcome: QueryOutcome) -> None:
        rows: dict[str, list[str]] = {
            row: [] for row in ("failed", "no_result", "no_ack", "no_handler", "unknown", "succeeded")
        }
        for name, row in self._results.items():
            rows[row].append(name)
        named = () if self._query.tags else self._query.nodes
        rows["no_ack"] = [name for name in {*(outcome.silent or ()), *named} if name not in self._results]
        level = logging.WARNING if rows["failed"] or rows["no_result"] or rows["no_ack"] else logging.INFO
        text = " ".join(f"{row}={_names(names)}" for row, names in rows.items() if names)
        log.log(level, "ended %s %s", self._about, text or "without any response")


def _names(names: Collection[str]) -> str:
    more = len(names) - NAMES_MAX
    return repr(",".join(sorted(names)[:NAMES_MAX]) + (f" and {more} more" if more > 0 else ""))
