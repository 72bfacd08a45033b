"""The commands, flags and usage texts of `serf`. The flags of `serf agent` are in agent/flags.py."""

from __future__ import annotations

from gossipd.serfcli.flags import BOOLEAN, DURATION, INTEGER, LIST, TEXT

COMMAND_HELP: dict[str, tuple[str, str]] = {
    "agent": ("[options]", "Run an agent: a member of the cluster"),
    "event": ("[options] name payload", "Send an event to all members"),
    "force-leave": ("[options] name", "Mark a failed member as left"),
    "info": ("[options]", "Show statistics of the agent"),
    "join": ("[options] address ...", "Join the cluster of the given members"),
    "keygen": ("", "Generate an encryption key"),
    "keys": ("[options]...", "Install, use, remove and list encryption keys"),
    "leave": ("", "Leave the cluster and stop the agent"),
    "members": ("[options]", "List the members of the cluster"),
    "monitor": ("[options]", "Print the agent's log and events as they happen"),
    "query": ("[options] name payload", "Send a query to all members and print the responses"),
    "reachability": ("[options]", "Test which members respond"),
    "rtt": ("[options] node1 [node2]", "Estimate the round-trip time between two members"),
    "tags": ("[options] ...", "Change the agent's tags"),
    "version": ("", "Show the version"),
}
"""The synopsis of the arguments and the summary of each command."""

Flag = tuple[str, str, str]
"""A flag's kind, its example in the usage text, and its help. A NamedTuple would need the slow import of `typing`."""

CONNECTION_FLAGS: dict[str, Flag] = {
    "rpc-addr": (TEXT, "-rpc-addr=127.0.0.1:7373", "Address of the agent; default: $SERF_RPC_ADDR."),
    "rpc-auth": (TEXT, '-rpc-auth=""', "Key of the agent; default: $SERF_RPC_AUTH."),
}
"""The flags that every client command has."""
_FORMAT: Flag = (TEXT, "-format=text", "Output format: text or json.")

FLAGS: dict[str, dict[str, Flag]] = {
    "event": {"coalesce": (BOOLEAN, "-coalesce=true", "Listeners may skip all but the latest event of this name.")},
    "force-leave": {"prune": (BOOLEAN, "-prune", "Also remove it from the member list.")},
    "info": {"format": _FORMAT},
    "join": {"replay": (BOOLEAN, "-replay", "Deliver user events from before the join.")},
    "keys": {
        "install": (TEXT, "-install=KEY", "Install this key on all members."),
        "use": (TEXT, "-use=KEY", "Encrypt with this installed key on all members."),
        "remove": (TEXT, "-remove=KEY", "Remove this key, which must not be in use, from all members."),
        "list": (BOOLEAN, "-list", "List the keys and the number of members that have each."),
    },
    "leave": {},
    "members": {
        "detailed": (BOOLEAN, "-detailed", "Also show protocol versions."),
        "format": _FORMAT,
        "name": (TEXT, "-name=REGEX", "Only members whose whole name matches."),
        "role": (TEXT, "-role=REGEX", "Deprecated: -tag role=REGEX."),
        "status": (TEXT, "-status=REGEX", "Only members whose status matches: alive, leaving, left, failed."),
        "tag": (LIST, "-tag KEY=REGEX", "Only members whose tag matches; repeatable."),
    },
    "monitor": {"log-level": (TEXT, "-log-level=info", "Least severe level: trace, debug, info, warn or err.")},
    "query": {
        "format": _FORMAT,
        "node": (LIST, "-node=NAME", "Query only this member; repeatable."),
        "tag": (LIST, "-tag KEY=REGEX", "Query only members whose tag matches; repeatable."),
        "timeout": (DURATION, "-timeout=15s", "Time to wait for responses; 0: the agent's default."),
        "no-ack": (BOOLEAN, "-no-ack", "Do not request acks."),
        "relay-factor": (INTEGER, "-relay-factor=0", "Number of members that relay a copy of each response."),
    },
    "reachability": {"verbose": (BOOLEAN, "-verbose", "Print each ack, and the time it took.")},
    "rtt": {},
    "tags": {
        "set": (LIST, "-set KEY=VALUE", "Set a tag; repeatable."),
        "delete": (LIST, "-delete KEY", "Remove a tag; repeatable."),
    },
}
"""The flags of each client command, apart from those in `CONNECTION_FLAGS`."""


def flags_of(command: str) -> dict[str, Flag]:
    """Return all flags of a client command by name, including the connection flags."""
    return {**FLAGS[command], **CONNECTION_FLAGS}


def flag_kinds(command: str) -> dict[str, str]:
    """Return the kind of each flag of a client command, in the form that `parse_flags` takes."""
    return {name: kind for name, (kind, _, _) in flags_of(command).items()}


def command_usage(command: str) -> str:
    """Return the usage text of one command."""
    synopsis, summary = COMMAND_HELP[command]
    lines = [f"Usage: serf {command} {synopsis}".rstrip(), "", f"  {summary}."]
    options = _flag_help(command)
    if options:
        width = max(len(example) for example, _ in options)
        lines += ["", "Options:", ""]
        lines += [f"  {example:{width}}  {help_text}" for example, help_text in options]
    return "\n".join(lines)


def _flag_help(command: str) -> list[tuple[str, str]]:
    """Return the example and the help text of each flag of `command`."""
    if command == "agent":
        from gossipd.serfcli.agent.flags import FLAGS as AGENT_FLAGS  # The client commands start faster without this.

        return [(flag.example, flag.help) for flag in AGENT_FLAGS.values()]
    if command in FLAGS:
        return [(example, help_text) for _, example, help_text in flags_of(command).values()]
    return []


def program_usage() -> str:
    """Return the usage text of the program, which lists its commands."""
    commands = [f"    {command:15} {summary}" for command, (_, summary) in COMMAND_HELP.items()]
    heading = "Usage: serf [--version] [--help] <command> [<args>]"
    return "\n".join([heading, "", "Available commands are:", *commands])
