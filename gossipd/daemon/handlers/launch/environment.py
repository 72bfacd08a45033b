"""Builds the environment variables and the standard input of a script, as gossipd-handlers(7) documents them."""

from __future__ import annotations

import re
from collections.abc import Mapping

from gossipd.base.text import to_bytes
from gossipd.config.handlers import Handler
from gossipd.core.event_filters import kind_and_name
from gossipd.core.events import MEMBER_JOIN, HandlerEvent, MemberEvent, QueryEvent, TroubleEvent, UserEvent
from gossipd.core.serf.tags import decode_tags
from gossipd.core.swim.table import Member
from gossipd.model.commands.handlers import script_input

RPC_VARIABLE = b"GOSSIPCTL_RPC"
"""This variable tells `gossipctl` in a script the address of the daemon that runs the script."""
REASON_VARIABLE = b"GOSSIPD_REASON"
"""This variable says why the members of an event failed or left, or sums up an alert."""
STATE_VARIABLE = b"GOSSIPD_TROUBLE"
TEXT_VARIABLE = b"GOSSIPD_TEXT"
"""These variables say whether an alert has begun or is over, and have its text."""
JOB_VARIABLE = b"GOSSIPD_JOB"
"""This variable names the `unique` job whose script it is."""
SIGNER_VARIABLE = b"GOSSIPD_SIGNER"
"""This variable names the key that has signed a query. Only the verifier sets it, so it is never inherited."""
ROLE_TAG = "role"
REASONS_MAX = 4096
"""The reasons are cut to this many characters, because the kernel rejects a variable of more than 128 KiB."""
SAFE_NAME = re.compile(r"(?!-)[^\x00-\x1f\x7f;&|<>()$`\\/]+")
"""This matches names that a careless script cannot execute, or mistake for an option or the path of another file."""
_NOT_INHERITED = re.compile(
    rb"INVOCATION_ID|NOTIFY_SOCKET|JOURNAL_STREAM|LOG_NAMESPACE|CREDENTIALS_DIRECTORY|MAINPID|MANAGERPID.*"
    rb"|SYSTEMD_EXEC_PID|(LISTEN|WATCHDOG|MEMORY_PRESSURE)_.*|GOSSIPD_(GENERATE_KEY|HANDLERS|JOBS?|SIGNER)"
)
"""This matches the variables that systemd addresses to one process (systemd.exec(5)), and gossipd's own."""
_VARIABLE_CHARACTERS = frozenset("ABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_")


def inheritable_variables(environment: Mapping[bytes, bytes]) -> dict[bytes, bytes]:
    """Return the variables that scripts may inherit: `environment` without those meant only for this process."""
    return {key: value for key, value in environment.items() if not _NOT_INHERITED.fullmatch(key)}


def scripts_by_filter(handlers: tuple[Handler, ...]) -> dict[str, str]:
    """Map each filter (`KIND:NAME`) to its script, as Serf's stats do. The last handler for a filter wins."""
    return {f"{kind}:{name}": handler.script for handler in handlers for kind, name in handler.filters}


def event_variables(event: HandlerEvent, node_name: str, tags: Mapping[str, str]) -> dict[bytes, bytes]:
    """Return the environment variables that describe `event` and this node, which has the name `node_name` and `tags`.

    NUL bytes are dropped, because an environment cannot hold them. If several tags map to one variable, the tag whose
    name sorts last wins; Serf picks any of them.
    """
    values = {
        "SERF_EVENT": kind_and_name(event)[0],
        "SERF_SELF_NAME": node_name,
        "SERF_SELF_ROLE": tags.get(ROLE_TAG, ""),
    }
    if isinstance(event, UserEvent):
        values |= {"SERF_USER_EVENT": event.name, "SERF_USER_LTIME": str(event.ltime)}
    elif isinstance(event, MemberEvent) and event.kind != MEMBER_JOIN:
        reasons = [f"{member.name}: {member.reason}" for member in event.members if member.reason]
        if reasons:
            values[REASON_VARIABLE.decode()] = "; ".join(reasons)[:REASONS_MAX]
    elif isinstance(event, QueryEvent):
        values |= {"SERF_QUERY_NAME": event.name, "SERF_QUERY_LTIME": str(event.ltime)}
    elif isinstance(event, TroubleEvent):
        values[STATE_VARIABLE.decode()] = event.state
        values[REASON_VARIABLE.decode()] = event.summary
        values[TEXT_VARIABLE.decode()] = event.text
    for name in sorted(tags):
        values["SERF_TAG_" + variable_name(name)] = tags[name]
    return {to_bytes(key): to_bytes(value).replace(b"\0", b"") for key, value in values.items()}


def variable_name(tag: str) -> str:
    """Return the tag's name in upper case, with an underscore for each character that is not an ASCII letter or digit.

    Serf converts one character at a time, so a sharp s, whose upper case is SS, becomes a single underscore.
    """
    return "".join(upper if upper in _VARIABLE_CHARACTERS else "_" for upper in map(str.upper, tag))


def has_safe_name(member: Member) -> bool:
    """Return True if the member's name has no shell operators or other characters that SAFE_NAME excludes."""
    return SAFE_NAME.fullmatch(member.name) is not None


def standard_input(event: HandlerEvent) -> bytes:
    """Return a script's input: a line for each member, or the payload, which ends in a newline unless it is empty."""
    if isinstance(event, MemberEvent):
        return b"".join(map(member_line, event.members))
    return script_input(event.payload or b"")


def member_line(member: Member) -> bytes:
    """Return a line with the member's name, IP address, role and tags, separated by tabs."""
    tags = decode_tags(member.meta)
    fields = (member.name, member.address[0], tags.get(ROLE_TAG, ""), ",".join(f"{key}={tags[key]}" for key in tags))
    return to_bytes("\t".join(map(_escaped, fields)) + "\n")


def _escaped(text: str) -> str:
    """Replace tabs and newlines, which separate fields and members, with backslash escapes."""
    return text.replace("\t", "\\t").replace("\n", "\\n")
