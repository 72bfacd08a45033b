"""Shows a query's answers as JSON, as docs/json.md describes it. Keys may be added, but never removed.

As JSON text, an output can take 24 times its size in memory: six characters for a control character, and four bytes for
each character if there is one emoji among them. Outputs are therefore kept as bytes, and encoded piece by piece.
"""

from __future__ import annotations

import json
from binascii import b2a_base64
from codecs import iterdecode
from collections.abc import Iterator

from gossipd.client.operations.arrivals import Arrival
from gossipd.client.operations.query_summary import QuerySummary
from gossipd.ctl.commands.query.views import View, describe_omission, write_pieces
from gossipd.ctl.text.names import names_in_sentence
from gossipd.ctl.text.output import encode_json, is_safe_for_stdout, json_line, json_text, warn
from gossipd.ctl.text.progress import Progress

TYPE_CHECKING = False
if TYPE_CHECKING:
    from gossipd.client.operations.query_progress import Unready

PIECE_BYTES = 3 << 13  # a multiple of 3, so that only the last piece of base64 is padded
INDENT = "  "


class JsonLinesView(View):
    """Prints a line for each acknowledgement, response and result as it arrives, and one for the summary."""

    can_finish_early = False

    def __init__(self, progress: Progress) -> None:
        super().__init__()
        self._progress = progress

    def add(self, arrival: Arrival) -> None:
        self._progress.print(_insert_payload(json_line(_record(arrival)), arrival.answer.payload))

    def finish(self, summary: QuerySummary, duration_ms: float) -> None:
        outcome = {**_summary_record(summary), **self.more_keys, "duration_ms": duration_ms}
        write_pieces([json_line({"type": "done", **outcome})])


class JsonView(View):
    """Prints one document at the end."""

    holds_outputs = True
    can_finish_early = False

    def __init__(self, query_name: str) -> None:
        super().__init__()
        self._query_name = query_name
        self._arrivals: list[Arrival] = []

    def add(self, arrival: Arrival) -> None:
        if not arrival.answer.ack:
            self._arrivals.append(arrival)

    def flush(self, summary: QuerySummary) -> None:
        if names := summary.answered + summary.done:
            warn(
                f"note: the script has succeeded on {names_in_sentence(names)}. The document follows at the end of "
                "the run, whereas -o jsonl prints each result before this machine can shut down"
            )

    def finish(self, summary: QuerySummary, duration_ms: float) -> None:
        write_pieces(self._document({**_summary_record(summary), **self.more_keys, "duration_ms": duration_ms}))

    def _document(self, outcome: dict[str, object]) -> Iterator[str]:
        """Yield the text that `json_text` would return for the whole document."""
        arrivals = sorted(self._arrivals, key=lambda arrival: arrival.after_ms)
        yield f'{{\n{INDENT}"name": {encode_json(self._query_name)},\n{INDENT}"answers": '
        yield from _array([arrival for arrival in arrivals if arrival.is_response])
        yield f',\n{INDENT}"results": '
        yield from _array([arrival for arrival in arrivals if not arrival.is_response])
        yield "," + json_text(outcome).removeprefix("{")


def _summary_record(summary: QuerySummary) -> dict[str, object]:
    return {
        "acked": summary.acked,
        "answered": summary.answered,
        "done": summary.done,
        "failed": summary.failed,
        "no_result": summary.no_result,
        "no_handler": summary.no_handler,
        "unsupported": summary.unsupported,
        "unknown": summary.unknown,
        "not_alive": summary.not_alive,
        "missed": summary.missed,
        "not_asked": summary.not_asked,
        "not_back": [_not_back_record(member) for member in summary.not_back],
        "silent": summary.no_ack,
    }


def _not_back_record(member: Unready) -> dict[str, object]:
    from gossipd.ctl.commands.query.step_messages import describe_unready

    return {
        "node": member.node,
        "services": [name for name, _ in member.not_up],
        "jobs": [job.name for job in member.jobs],
        "why": describe_unready(member),
    }


def _array(arrivals: list[Arrival]) -> Iterator[str]:
    """Yield an array of records, indented as the value of one of the document's keys."""
    new_line = "\n" + 2 * INDENT
    yield "["
    for number, arrival in enumerate(arrivals):
        yield "," + new_line if number else new_line
        text = encode_json(_record(arrival), indent=len(INDENT)).replace("\n", new_line)
        yield from _insert_payload(text, arrival.answer.payload)
    yield f"\n{INDENT}]" if arrivals else "]"


def _record(arrival: Arrival) -> dict[str, object]:
    """Return the record of an acknowledgement, response or result, with null in the place of its payload."""
    answer = arrival.answer
    if answer.ack:
        kind = "ack"
    elif arrival.is_response:
        kind = "answer"
    else:
        kind = "result"  # Scripts look for a long output here, so it stays a result even if it has arrived whole.
    record: dict[str, object] = {
        "type": kind,
        "node": answer.node,
        "payload": None,
        "payload_base64": None,
        "after_ms": arrival.after_ms,
    }
    if not answer.ack:
        record |= {
            "status": answer.status,
            "timed_out": answer.timed_out,
            "left_out": answer.left_out,
            "left_out_why": describe_omission(arrival) or None,
            "script_ms": None if answer.duration_s is None else round(answer.duration_s * 1000, 3),
        }
    return record


def _insert_payload(record_text: str, payload: bytes | None) -> Iterator[str]:
    """Yield the JSON text of a `_record`, with `payload` under the key that `payload_json` would choose."""
    if payload is None:
        yield record_text
        return
    try:
        unsafe_pieces = sum(not is_safe_for_stdout(json.dumps(text, ensure_ascii=False)) for text in _decode(payload))
    except UnicodeDecodeError:
        key = "payload_base64"
        pieces = (b2a_base64(piece, newline=False).decode() for piece in _split(payload))
    else:
        key = "payload"
        pieces = (json.dumps(text, ensure_ascii=unsafe_pieces > 0)[1:-1] for text in _decode(payload))
    # This cannot match inside a string, where every quotation mark is escaped.
    before, _, after = record_text.partition(f'"{key}": null')
    yield f'{before}"{key}": "'
    yield from pieces
    yield f'"{after}'


def _split(payload: bytes) -> Iterator[bytes]:
    return (payload[start : start + PIECE_BYTES] for start in range(0, len(payload), PIECE_BYTES))


def _decode(payload: bytes) -> Iterator[str]:
    """Yield `payload` as pieces of text. The iteration raises UnicodeDecodeError if it is not UTF-8."""
    return iterdecode(_split(payload), "utf-8")
