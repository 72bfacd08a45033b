"""`gossipctl leave` and `force-leave`: the commands that mark a member as left."""

from __future__ import annotations

from gossipd.client.blocking import Client
from gossipd.ctl.cli.arguments import Arguments
from gossipd.ctl.connection import connect
from gossipd.ctl.member_names import require_member
from gossipd.ctl.text.output import Exit, show, warn
from gossipd.ctl.text.progress import Progress


def run(arguments: Arguments) -> int:
    """Run `leave` or `force-leave`, and return the exit status."""
    with connect(arguments) as client:
        if arguments.name == "force-leave":
            return _force_leave(client, arguments)
        with Progress(lambda: "leaving the cluster"):
            client.leave()
    show(arguments, {"left": True}, "left the cluster permanently\n")
    return Exit.OK


def _force_leave(client: Client, arguments: Arguments) -> int:
    """Mark the named member as left, or with --prune remove it from the list, and return the exit status."""
    name = arguments.words[0]
    statuses = {member.name: member.status for member in client.members()}
    require_member(name, list(statuses), arguments)
    if statuses[name] == "alive":
        warn(f"{name!r} is listed as alive; if it is still running, it will rejoin")
    prune = arguments.flag("prune")
    with Progress(lambda: "updating the cluster"):
        client.force_leave(name, prune=prune)
    show(arguments, {"name": name, "pruned": prune}, f"{name!r} {'pruned' if prune else 'marked as left'}\n")
    return Exit.OK
