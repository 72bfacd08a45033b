"""`gossipctl leave`, `force-leave` and `forget`: the commands that remove a member from the cluster."""

from __future__ import annotations

from gossipd.client.blocking import Client, ClientError
from gossipd.ctl.arguments import Arguments
from gossipd.ctl.connection import connect
from gossipd.ctl.member_names import require_member
from gossipd.ctl.output import Exit, show, warn
from gossipd.ctl.progress import Progress


def run(arguments: Arguments) -> int:
    """Run `leave`, `force-leave` or `forget`, and return the exit status."""
    command = {"leave": _leave, "force-leave": _force_leave, "forget": _forget}[arguments.name]
    with connect(arguments) as client:
        return command(client, arguments)


def _leave(client: Client, arguments: Arguments) -> int:
    """Make the daemon leave the cluster and stop, and return the exit status."""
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


def _missing_members(client: Client) -> list[str]:
    """Return the names of the members that have dropped out of the member list without being forgotten."""
    try:
        troubles = client.health().troubles
    except ClientError as error:
        if type(error) is not ClientError:
            raise
        return []  # an older daemon, which could not forget them anyway
    return [name for trouble in troubles if trouble.cause == "missing" for name in trouble.members]


def _forget(client: Client, arguments: Arguments) -> int:
    """Make all nodes forget the named member, report which of them confirmed it, and return the exit status."""
    name = arguments.words[0]
    known = [member.name for member in client.members(unlisted=True)]
    if name not in known:
        known += _missing_members(client)
    require_member(name, known, arguments)
    with Progress(lambda: "waiting for all members"):
        result = client.forget(name)
    confirmed = sorted(result.confirmed)
    unconfirmed = sorted(result.unconfirmed)
    silent = sorted(result.silent)
    count = len(confirmed + unconfirmed + silent)
    show(
        arguments,
        {"name": name, "confirmed": confirmed, "unconfirmed": unconfirmed, "silent": silent},
        f"{name!r} forgotten, confirmed by {len(confirmed)} of {count} members\n",
    )
    if unconfirmed:
        warn(f"these members run Serf, which sends no confirmation: {', '.join(unconfirmed)}")
    if silent:
        warn(f"these members did not respond, and will forget it when they are back: {', '.join(silent)}")
        return Exit.PARTIAL
    return Exit.OK
