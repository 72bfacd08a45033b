"""Reads the history that `gossipctl events --since` and `gossipctl web` show, with one entry for each fact."""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from gossipd.base.text import rfc3339
from gossipd.ctl import journal
from gossipd.ctl.cli.arguments import Arguments
from gossipd.ctl.since import period_options
from gossipd.model.health.history import COMMAND, COMMAND_OVER, OUTAGE, OUTAGE_OVER, SENTENCE_KINDS

KINDS = (*journal.EVENT_KINDS, *SENTENCE_KINDS)
NO_RESULT = "no result: still running, or cut short"
HANDLER_SERVICE: tuple[str, ...] = ("_UID=0", "SYSLOG_IDENTIFIER=gossipd-handlers")

Entry = tuple[float, dict[str, Any]]
"""The Unix time and the fields, as `journal.read_events` yields them."""
LateResults = Callable[[list[str]], Iterable[Entry]]
"""Returns the ends of the commands with the given IDs that lie after the period of the history."""


def read_journal(
    arguments: Arguments, *options: str, kinds: tuple[str, ...] = KINDS, silent: bool = False
) -> Iterator[Entry]:
    """Yield the entries of the selected daemon for `as_history`. The rest is as for `journal.read_events`.

    In the packages, only root's entries about commands count, because the daemon is not trusted with signatures.
    """
    daemon = (journal.daemon_match(arguments),)
    command_writer = _command_writer(arguments)
    kinds_by_writer: dict[tuple[str, ...], list[str]] = {}
    for kind in kinds:
        writer = command_writer if kind == COMMAND else daemon
        kinds_by_writer.setdefault(writer, []).extend([COMMAND, COMMAND_OVER] if kind == COMMAND else [kind])
    matches = []
    for writer, written in kinds_by_writer.items():
        matches += ["+", *writer, *(f"GOSSIPD_EVENT={kind}" for kind in written)]
    return journal.read_events(*options, *matches[1:], kinds=(), silent=silent)


def read_period(
    arguments: Arguments, start: float | None, end: float | None, kinds: tuple[str, ...]
) -> Iterator[Entry]:
    """Yield the history from the Unix time `start` until just before `end`. None leaves that side open.

    A command that started in the period has its result even if it ended later.
    """

    def late_results(ids: list[str]) -> Iterator[Entry]:
        matches = [*_command_writer(arguments), *(f"GOSSIPD_ID={id}" for id in ids)]
        return journal.read_events(*period_options(end, None), *matches, kinds=(COMMAND_OVER,))

    entries = read_journal(arguments, *period_options(start, end), kinds=kinds)
    return as_history(entries, late_results=None if end is None else late_results)


def _command_writer(arguments: Arguments) -> tuple[str, ...]:
    """Return the matches for the program whose entries about commands count."""
    return HANDLER_SERVICE if journal.is_packaged_daemon(arguments) else (journal.daemon_match(arguments),)


def as_history(
    entries: Iterable[Entry], hides_arguments: bool = False, late_results: LateResults | None = None
) -> Iterator[Entry]:
    """Yield the entries, which are sorted by time, with the result of each command moved into the one of its start."""
    outages = set()
    for moment, fields in _with_results(entries, late_results):
        service = str(fields.get("service"))
        if fields["event"] == COMMAND:
            fields["reason"] = _describe_command(fields, hides_arguments)
        elif fields["event"] == OUTAGE:
            if fields.get("continued") and service in outages:
                continue  # A restarted daemon has logged it once more.
            outages.add(service)
        elif fields["event"] == OUTAGE_OVER:
            outages.discard(service)
        yield moment, fields


def _with_results(entries: Iterable[Entry], late_results: LateResults | None) -> Iterator[Entry]:
    waiting: deque[Entry] = deque()
    running: dict[str, list[dict[str, Any]]] = {}  # Several handlers may run one command.
    for moment, fields in entries:
        run = _run_of(fields)
        if fields["event"] != COMMAND_OVER:
            waiting.append((moment, fields))
            if fields["event"] == COMMAND:
                running.setdefault(run, []).append(fields)
        elif running.get(run):
            running[run].pop()["result"] = fields.get("result")
        elif run not in running:  # Otherwise it has its result, and this is a further piece of a copy that has failed.
            waiting.append((moment, fields | {"event": COMMAND, "is_end": True}))
        while waiting and (waiting[0][1]["event"] != COMMAND or "result" in waiting[0][1]):
            yield waiting.popleft()
    if late_results and (ids := sorted({str(start.get("id")) for starts in running.values() for start in starts})):
        for _, fields in late_results(ids):
            if starts := running.get(_run_of(fields)):
                starts.pop()["result"] = fields.get("result")
    yield from waiting


def _run_of(fields: dict[str, Any]) -> str:
    """Return what the entries for the start and the end of a command have in common."""
    return f"{fields.get('id')} {fields.get('user')}"


def _describe_command(fields: dict[str, Any], hides_arguments: bool) -> str:
    command = str(fields.get("command", ""))
    if hides_arguments:
        program, _, rest = command.partition(" ")
        command = program + (" ..." if rest else "") if re.fullmatch(r"[\w./-]+", program) else "..."
    result = ("started earlier, " if "is_end" in fields else "") + str(fields.get("result") or NO_RESULT)
    # The command comes last, so that its text cannot pass for a result.
    return f"on {fields.get('member')}, signed by {fields.get('signer')} ({result}): {command}"


def entry_json(moment: float, fields: dict[str, Any]) -> dict[str, object]:
    """Return the CHANGE of docs/json.md."""
    record = journal.change_json(moment, fields)
    if ids := journal.values_of(fields, "trouble_id"):
        record["ids"] = ids
    if "age" in fields:
        record["since"] = rfc3339(journal.start_of(moment, fields))
    if fields["event"] == COMMAND:
        record |= {key: fields.get(key) for key in ("id", "signer", "command", "result")}
    elif "service" in fields:
        record["service"] = fields["service"]
    return record
