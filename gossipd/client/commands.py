"""Runs a signed shell command on members, as `gossipctl exec` does. gossipd-exec(7) has an example."""

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from functools import partial
from math import inf

from gossipd.base.text import to_bytes
from gossipd.client.blocking import Answer, Client, ClientError
from gossipd.client.operations.arrivals import Arrival, Receiver
from gossipd.client.operations.plan import Plan, parse_batch
from gossipd.client.operations.query_progress import Observer
from gossipd.client.operations.query_sender import KEY_VARIABLE, QuerySender, Request
from gossipd.client.operations.query_summary import QuerySummary
from gossipd.client.operations.rolling import run_in_batches
from gossipd.client.operations.signing import run_signed
from gossipd.client.operations.signing_errors import SigningError
from gossipd.client.operations.targets import Targets
from gossipd.model.commands.exec_payload import INPUT_BYTES_MAX, compose_payload, find_script_error
from gossipd.model.commands.handlers import EXEC_QUERY

__all__ = ["CommandResult", "run_command"]


@dataclass(frozen=True)
class CommandResult:
    """What has become of a command on one member.

    Attributes:
        state: "ok", "failed", "no_result", "no_handler", "unsupported", "unknown", "no_ack", "not_alive", "not_back" or
            "not_asked", like the rows in the summary of `gossipctl exec`.
        status: The exit status, or None without a result. A negative value stands for a signal.
        output: Standard output and standard error together, or the reason for a refusal.
        left_out: How many bytes are missing from the start of `output`.
        timed_out: True if the command was killed after its handler's timeout.
        run_id: The ID for `gossipctl cancel`.
        error: If the member has no result because the daemon or the key has failed during the run, the reason.
    """

    state: str
    status: int | None
    output: bytes
    left_out: int
    timed_out: bool
    run_id: str
    error: str

    @property
    def ok(self) -> bool:
        """True if the command has succeeded and, with `wait_s`, the member has come back."""
        return self.state == "ok"


def run_command(
    command: str | bytes,
    *,
    nodes: Iterable[str] | None = None,
    exclude: Iterable[str] = (),
    tags: Mapping[str, str] | None = None,
    input: str | bytes | None = None,
    key: str | os.PathLike[str] | None = None,
    batch: int | str | None = None,
    pause_s: float | None = None,
    wait_s: float | None = None,
    timeout_s: float | None = None,
    address: str | None = None,
    auth_key: str = "",
) -> dict[str, CommandResult]:
    """Run a shell command or script, and return the result of each selected member by its name.

    `address` and `auth_key` are those of `Client`. The other arguments are the options of `gossipctl exec`, except that
    `nodes` and `exclude` are plain names. A member's failure raises nothing, but no further batch starts after it.
    GOSSIPCTL_KEY and GOSSIPCTL_RPC supply the defaults for `key` and `address`.

    Raises ValueError for an invalid argument, and ClientError if no live member matches, or if the command cannot be
    signed or sent.
    """
    for name, seconds in (("pause_s", pause_s), ("wait_s", wait_s), ("timeout_s", timeout_s)):
        if seconds is not None and not (isinstance(seconds, int | float) and 0 <= seconds < inf):
            raise ValueError(f"{name}: {seconds!r} is not a number of seconds")
    address = address or os.environ.get("GOSSIPCTL_RPC") or None
    plan = _plan(batch, pause_s, wait_s)
    key_file = os.fspath(key or "") or os.environ.get(KEY_VARIABLE, "")
    request = Request(
        EXEC_QUERY, _payload(command, input), timeout_s=timeout_s or 0.0, is_signed=True, key_file=key_file
    )
    collector = _Collector()
    observer = Observer()
    with QuerySender(partial(Client, address, auth_key=auth_key), request, collector) as sender:
        targets = _select(sender.client, nodes, set(_names(exclude)), dict(tags or {}))
        try:
            summary = run_in_batches(sender, targets, plan, observer) if plan else run_signed(sender, targets, observer)
        except SigningError as error:
            raise ClientError(f"cannot sign: {error}") from None
    if isinstance(summary.interruption, KeyboardInterrupt):
        summary.interruption.add_note(f"The command may still be running. To end it: gossipctl cancel {request.run_id}")
        raise summary.interruption
    return _results(summary, collector.answers, request.run_id)


class _Collector(Receiver):
    holds_outputs = True
    folds_outputs = True

    def __init__(self) -> None:
        self.answers: dict[str, Answer] = {}

    def receive(self, arrival: Arrival) -> None:
        if not arrival.answer.ack:
            self.answers[arrival.answer.node] = arrival.answer


def _payload(command: str | bytes, input_data: str | bytes | None) -> bytes:
    if not isinstance(command, str | bytes):
        raise ValueError("the command must be one string; shlex.join makes one from a list")
    script = to_bytes(command) if isinstance(command, str) else command
    data = to_bytes(input_data) if isinstance(input_data, str) else input_data
    if error := find_script_error(script):
        raise ValueError(" ".join(error).strip())
    if data and len(data) > INPUT_BYTES_MAX:
        raise ValueError(f"the input has more than {INPUT_BYTES_MAX} bytes, which is the limit")
    return compose_payload(script, data)


def _plan(batch: int | str | None, pause_s: float | None, wait_s: float | None) -> Plan | None:
    if batch is not None:
        return Plan(*parse_batch(str(batch)), pause_s, wait_s, requires_handler=True)
    if pause_s is not None or wait_s is not None:
        raise ValueError("pause_s and wait_s need batch, because all members would otherwise run the command at once")
    return None


def _names(names: Iterable[str]) -> list[str]:
    return [names] if isinstance(names, str) else list(names)


def _select(client: Client, nodes: Iterable[str] | None, excluded: set[str], tags: dict[str, str]) -> Targets:
    """Return the targets. Raises ValueError for a selection that would probably include more than the caller means."""
    names = [] if nodes is None else _names(nodes)
    if nodes is not None and not names:
        raise ValueError("nodes is empty; for all members, pass None")
    targets = Targets(client.members(unlisted=True, missing=True), names, tags, excluded=excluded)
    untagged = targets.selected_by_accident()
    missing_tags = {untagged.get(name) for name in targets.alive}
    for tag, expression in tags.items():
        if not expression or tag in missing_tags:
            raise ValueError(f"tags: {expression!r} also selects the members without {tag!r}; write '.+' or '^$'")
    if unknown := excluded - targets.member_names:
        raise ValueError(f"exclude: no member is named {min(unknown)!r}")
    if targets.filter_error:
        raise ValueError(f"tags: {targets.filter_error}")
    if not targets.alive:
        raise ClientError("no live member matches")
    return targets


def _results(summary: QuerySummary, answers: dict[str, Answer], run_id: str) -> dict[str, CommandResult]:
    # Of several states, the last one counts.
    groups = {
        "ok": summary.answered + summary.done,
        "not_back": [member.node for member in summary.not_back],
        "failed": summary.failed,
        "no_result": summary.no_result,
        "no_handler": summary.no_handler,
        "unsupported": summary.unsupported,
        "unknown": summary.unknown,
        "no_ack": summary.no_ack or [],
        "not_alive": summary.not_alive,
        "not_asked": summary.not_asked,
    }
    results = {}
    for name, state in sorted({name: state for state, names in groups.items() for name in names}.items()):
        answer = answers.get(name, Answer({}))
        error = "" if name in answers else str(summary.interruption or "")
        output = answer.payload or b""
        results[name] = CommandResult(state, answer.status, output, answer.left_out, answer.timed_out, run_id, error)
    return results
