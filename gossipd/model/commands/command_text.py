"""Says what a signed command does, for the log and for `gossipctl running`. The text never has its input."""

from __future__ import annotations

from shlex import quote

from gossipd.base.text import to_bytes, to_text
from gossipd.model.commands.command_list import LIST_PAYLOAD, LISTED_CHARACTERS_MAX
from gossipd.model.commands.copy_script import CopyStep, recognize_copy
from gossipd.model.commands.exec_payload import LOGGED_COMMAND_BYTES_MAX, run_to_cancel, unwrap
from gossipd.model.commands.handlers import EXEC_QUERY

BRIEF_CHARACTERS_MAX = 200  # The history has this much of a command.


class CommandText:
    """The payload of a query exec, taken apart. `copy_step` is None unless `gossipctl copy` has composed it."""

    def __init__(self, payload: bytes) -> None:
        self.is_list_request = payload == LIST_PAYLOAD
        self._cancelled_id = run_to_cancel(EXEC_QUERY, payload)
        self._script, self._encoded_input = unwrap(to_text(payload))
        self.copy_step, self._copy_values = recognize_copy(self._script)

    def listed(self) -> str:
        """Return the beginning of the script."""
        script = self._script.strip()[:LISTED_CHARACTERS_MAX]
        return script.partition("\nset -e\n")[0] if script.startswith("# gossipctl copy") else script

    def brief(self) -> str:
        """Return one line for the history."""
        if self._cancelled_id:
            return f"cancel {self._cancelled_id}"
        lines = [self._describe_copy()] if self.copy_step else self._script.split("\n")
        text = " \\n ".join(filter(None, map(str.strip, lines)))
        return text if len(text) <= BRIEF_CHARACTERS_MAX else f"{text[:BRIEF_CHARACTERS_MAX]} ..."

    def _describe_copy(self) -> str:
        values = self._copy_values
        if self.copy_step is CopyStep.PIECE:
            return "copy"
        verb = "copy --dry-run --diff" if self.copy_step is CopyStep.DIFF else "copy"
        checks = "".join(f" --check {quote(value)}" for key, value in values.items() if key.startswith("check"))
        return f"{verb} {quote(values['name'])} {quote(values['dest'])}{checks} ({values['size']} bytes)"

    def logged(self) -> str:
        """Return the log fields: the size of the input, and the script with a mark if that is cut."""
        if self._cancelled_id:
            return f"cancels={self._cancelled_id}"
        if self.is_list_request:
            return "lists=running"
        script = self._script.rpartition("\nset -e\n")[0] if self.copy_step else self._script
        command = to_bytes(script).removesuffix(b"\n")
        shown = command[:LOGGED_COMMAND_BYTES_MAX]
        while (excess := len(to_bytes(repr(to_text(shown)))) - LOGGED_COMMAND_BYTES_MAX) > 0:
            shown = shown[: -max(1, excess // 6)]  # Quoting turns one byte into at most six.
        fields = f"command={to_text(shown)!r}"
        if shown != command:
            fields += f" (cut: {len(command) - len(shown)} more bytes)"
        if (encoded := self._encoded_input) is None:
            return fields
        input_bytes = (len(encoded) - encoded.count("\n") - encoded.count("=")) * 3 // 4
        return f"input_bytes={input_bytes} {fields}"


def is_copy_piece(query_name: str, payload: bytes) -> bool:
    """Return True for a piece of a large copy. The log has only the first and the last step of that, and failures."""
    return query_name == EXEC_QUERY and CommandText(payload).copy_step is CopyStep.PIECE
