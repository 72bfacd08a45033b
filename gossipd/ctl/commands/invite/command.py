"""`gossipctl invite`: creates, lists and revokes the one-line invitations with which a machine joins the cluster."""

from __future__ import annotations

import sys
from time import time

from gossipd.base.text import format_duration, pluralize, printable, rfc3339
from gossipd.client.blocking import NewInvitation
from gossipd.ctl.cli.arguments import Arguments, UsageError, parse_integer
from gossipd.ctl.commands.invite.autostart import Service
from gossipd.ctl.connection import connect
from gossipd.ctl.text.output import CommandFailed, Exit, show, warn
from gossipd.ctl.text.secrets import require_private_output
from gossipd.ctl.text.tables import table

USES_MAX = 1000  # the daemon's limit for --uses
TTL_DEFAULT_S = 600
TTL_MAX_S = 86400  # the daemon's limit for --ttl
ID_MAX = 1 << 32  # the largest invitation number that `invite revoke` accepts
ALL_INVITATIONS = 0  # in a revoke request, the number that means all invitations


def run(arguments: Arguments) -> int:
    """Run `invite`, `invite list` or `invite revoke`, and return the exit status."""
    words = arguments.words
    if words == ["list"]:
        return _list_invitations(arguments)
    if words[:1] == ["revoke"] and len(words) == 2:
        if words[1] == "all":
            return _revoke(arguments, ALL_INVITATIONS)
        return _revoke(arguments, parse_integer(words[1], "invite revoke", minimum=1, maximum=ID_MAX))
    if words:
        raise UsageError("invite takes no argument, or list, revoke NUMBER or revoke all")
    uses = arguments.integer("uses", default=1, minimum=1, maximum=USES_MAX)
    ttl_s = int(arguments.seconds("ttl", TTL_DEFAULT_S, minimum=1, maximum=TTL_MAX_S))
    require_private_output()
    service = Service(arguments)
    with service.connect() as client:
        invitation = client.invite(uses=uses, ttl_s=ttl_s, address=arguments.text("address"))
    service.enable()  # The invitation works even if this fails.
    return _show_invitation(arguments, invitation, ttl_s)


def _show_invitation(arguments: Arguments, invitation: NewInvitation, ttl_s: int) -> int:
    """Print the `accept` command for a new invitation, with any warnings about using it, and return the exit status."""
    # A shell would treat the brackets of an IPv6 address as a glob pattern.
    quoted = f"'{invitation.line}'" if "[" in invitation.line else invitation.line
    command = f"gossipctl accept {quoted}"
    if invitation.new_key:
        warn("generated an encryption key for this cluster")
    if not invitation.encrypted:
        warn("this cluster is not encrypted")
    if invitation.loopback:
        host = invitation.line.rpartition("/")[0]
        warn(f"{host} is reachable only from this machine: set network.bind or network.advertise, or use --address")
    if invitation.label:
        warn("first set encryption.label on the new machine to the same value as here")
    if sys.stderr.isatty():
        machine = "the new machine" if invitation.uses == 1 else "each new machine"
        times = "once" if invitation.uses == 1 else f"{invitation.uses} times"
        warn(f"run this on {machine}, as root; it works {times}, for {_duration_in_words(ttl_s)}")
    show(
        arguments,
        {
            "command": command,
            "line": invitation.line,
            "number": invitation.id,
            "uses": invitation.uses,
            "expires": rfc3339(invitation.expires),
            "encrypted": invitation.encrypted,
            "new_key": invitation.new_key,
        },
        command + "\n",
    )
    return Exit.OK


def _duration_in_words(seconds: int) -> str:
    """Spell out a duration in the largest unit that divides it evenly: "1 hour", "90 seconds"."""
    if seconds % 3600 == 0:
        return pluralize(seconds // 3600, "hour")
    if seconds % 60 == 0:
        return pluralize(seconds // 60, "minute")
    return pluralize(seconds, "second")


def _list_invitations(arguments: Arguments) -> int:
    """Print the open invitations, and return the exit status."""
    with connect(arguments) as client:
        invitations = client.invitations()
    records = [
        {
            "number": invitation.id,
            "uses": invitation.uses,
            "used": invitation.used,
            "expires": rfc3339(invitation.expires),
            "last_used_by": invitation.last_used_by or None,
            "last_used_from": invitation.last_used_from or None,
        }
        for invitation in invitations
    ]
    now = time()
    rows = [
        [
            str(invitation.id),
            f"{invitation.used}/{invitation.uses}",
            format_duration(invitation.expires - now),
            f"{printable(invitation.last_used_by)} ({invitation.last_used_from})" if invitation.used else "",
        ]
        for invitation in invitations
    ]
    text = table(["NUMBER", "USED", "ENDS IN", "LAST USED BY"], rows) if rows else ""
    show(arguments, {"invitations": records}, text)
    if not invitations:
        warn("there is no open invitation")
    return Exit.OK if invitations else Exit.NO_MATCH


def _revoke(arguments: Arguments, id: int) -> int:
    """Revoke the invitation with the number `id`, or ALL_INVITATIONS, and return the exit status."""
    with connect(arguments) as client:
        count = client.revoke(id)
    if not count:
        raise CommandFailed(
            Exit.NO_MATCH, f"no open invitation has the number {id}" if id else "there is no open invitation"
        )
    show(arguments, {"revoked": count}, "revoked\n" if id else f"revoked {count}\n")
    return Exit.OK
