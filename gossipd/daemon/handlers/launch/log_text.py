"""Formats scripts, runs and output for the log lines of the daemon and the handler service."""

from __future__ import annotations

from gossipd.config.handlers import Handler
from gossipd.core.event_filters import kind_and_name
from gossipd.core.events import HandlerEvent, MemberEvent, TroubleEvent

# A longer script is abbreviated to this many characters. The handler's settings have the full text.
SCRIPT_CHARACTERS_MAX = 80
# An abbreviation keeps this many final characters, because scripts often differ only in a file name at their end.
SCRIPT_TAIL_CHARACTERS = 25
# The daemon logs at most this many bytes from the end of a script's output.
OUTPUT_TAIL_BYTES = 1000
NAMES_LOGGED = 5  # A log line has at most this many members of an event.
LOGGED_NAME_MAX = 200  # It has at most this many characters of each name.
_ELLIPSIS = " ... "


def abbreviate(script: str) -> str:
    """Return the script as one short line. A long script loses its middle, and a short line is returned unchanged."""
    if len(script) <= SCRIPT_CHARACTERS_MAX and "\n" not in script:
        return script
    line = " ".join(script.split())
    if len(line) <= SCRIPT_CHARACTERS_MAX:
        return line
    head_characters = SCRIPT_CHARACTERS_MAX - len(_ELLIPSIS) - SCRIPT_TAIL_CHARACTERS
    return line[:head_characters] + _ELLIPSIS + line[-SCRIPT_TAIL_CHARACTERS:]


def describe_run(handler: Handler, event: HandlerEvent) -> str:
    """Return the fields that identify a run in the daemon's log, such as `script='x.sh' event=user:deploy ltime=7`."""
    kind, name = kind_and_name(event)
    script = abbreviate(handler.script)
    if isinstance(event, MemberEvent):
        return f"script={script!r} event={kind} members={len(event.members)}"
    if isinstance(event, TroubleEvent):
        return f"script={script!r} event={kind} state={event.state}"
    return f"script={script!r} event={kind}:{name} ltime={event.ltime}"


def output_tail(output: bytes) -> str:
    """Return the end of a script's output as text, without trailing whitespace."""
    return output[-OUTPUT_TAIL_BYTES:].decode("utf-8", "backslashreplace").rstrip()
