"""The commands of Serf's command line with their flags; those of `serf agent` are in agent/flags.py."""

from __future__ import annotations

from gossipd.serfcli.flags import DURATION, LIST, SWITCH, TEXT, WHOLE

PROGRAM = "serf"
ABOUT: dict[str, tuple[str, str]] = {
    # name: arguments, summary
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

Flag = tuple[str, str, str]
"""Kind, how it is written, help."""

CONNECTION: dict[str, Flag] = {
    "rpc-addr": (TEXT, "-rpc-addr=127.0.0.1:7373", "Address of the agent; default: $SERF_RPC_ADDR."),
    "rpc-auth": (TEXT, '-rpc-auth=""', "Key of the agent; default: $SERF_RPC_AUTH."),
}
_FORMAT: Flag = (TEXT, "-format=text", "Output format: text or json.")

FLAGS: dict[str, dict[str, Flag]] = {
    "event": {"coalesce": (SWITCH, "-coalesce=true", "Listeners may skip all but the latest event of this name.")},
    "force-leave": {"prune": (SWITCH, "-prune", "Also remove it from the member list.")},
    "info": {"format": _FORMAT},
    "join": {"replay": (SWITCH, "-replay", "Deliver user events from before the join.")},
    "keys": {
        "install": (TEXT, "-install=KEY", "Install this key on all members."),
        "use": (TEXT, "-use=KEY", "Encrypt with this installed key on all members."),
        "remove": (TEXT, "-remove=KEY", "Remove this key, which must not be in use, from all members."),
        "list": (SWITCH, "-list", "List the keys and the number of members that have each."),
    },
    "leave": {},
    "members": {
        "detailed": (SWITCH, "-detailed", "Also show protocol versions."),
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
        "no-ack": (SWITCH, "-no-ack", "Do not request acks."),
        "relay-factor": (WHOLE, "-relay-factor=0", "Number of members that relay a copy of each response."),
    },
    "reachability": {"verbose": (SWITCH, "-verbose", "Print each ack, and the time it took.")},
    "rtt": {},
    "tags": {
        "set": (LIST, "-set KEY=VALUE", "Set a tag; repeatable."),
        "delete": (LIST, "-delete KEY", "Remove a tag; repeatable."),
    },
}


def flags_of(command: str) -> dict[str, Flag]:
    return {**FLAGS[command], **CONNECTION}


def kinds_of(command: str) -> dict[str, str]:
    return {name: flag[0] for name, flag in flags_of(command).items()}


def usage(command: str) -> str:
    """The usage text of one command."""
    if command == "agent":
        from gossipd.serfcli.agent.flags import FLAGS as agent_flags

        flags = [(flag[1], flag[-1]) for flag in agent_flags.values()]
    else:
        flags = [(shown, text) for _, shown, text in flags_of(command).values()] if command in FLAGS else []
    words, what = ABOUT[command]
    first = f"Usage: {PROGRAM} {command} {words}".rstrip()
    width = max((len(shown) for shown, _ in flags), default=0)
    options = [f"  {shown:{width}}  {text}" for shown, text in flags]
    return "\n".join([first, "", f"  {what}.", *(["", "Options:", "", *options] if options else [])])


def overview() -> str:
    """The usage text of the program."""
    lines = [f"    {command:15} {what}" for command, (_, what) in ABOUT.items()]
    first = f"Usage: {PROGRAM} [--version] [--help] <command> [<args>]"
    return "\n".join([first, "", "Available commands are:", *lines])
