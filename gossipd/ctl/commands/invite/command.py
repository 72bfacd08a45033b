"""`gossipctl invite` and `gossipctl accept`: add a machine to the cluster with a one-line invitation."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from time import time

from gossipd.client.blocking import Accepted, Client, ClientError, NewInvitation, Unreachable
from gossipd.ctl.cli.arguments import Arguments, UsageError, parse_integer
from gossipd.ctl.commands.invite.pasted_text import extract_invitation
from gossipd.ctl.connection import connect, explicit_address
from gossipd.ctl.service_failure import describe_service_failure
from gossipd.ctl.text.output import CommandFailed, Exit, rfc3339, show, show_message, warn
from gossipd.ctl.text.payload import read_payload
from gossipd.ctl.text.progress import Progress
from gossipd.ctl.text.tables import table
from gossipd.text import format_duration, pluralize, printable, to_text

USES_MAX = 1000  # the daemon's limit for --uses
TTL_DEFAULT_S = 600
TTL_MAX_S = 86400  # the daemon's limit for --ttl
ID_MAX = 1 << 32  # the largest invitation number that `invite revoke` accepts
ALL_INVITATIONS = 0  # in a revoke request, the number that means all invitations
STDERR_FD = 2


def run(arguments: Arguments) -> int:
    """Run `accept`, `invite`, `invite list` or `invite revoke`, and return the exit status."""
    words = arguments.words
    if arguments.name == "accept":
        line = _read_invitation(arguments)
        if "/" not in line:
            raise ClientError("expected ADDRESS/SECRET, as printed by gossipctl invite")
        with _connect_or_start_service(arguments) as client, Progress(lambda: "joining"):
            accepted = client.accept(_readable_by(client, line))
        return _show_accepted(arguments, accepted)
    if words == ["list"]:
        return _list_invitations(arguments)
    if words[:1] == ["revoke"] and len(words) == 2:
        if words[1] == "all":
            return _revoke(arguments, ALL_INVITATIONS)
        return _revoke(arguments, parse_integer(words[1], "invite revoke", minimum=1, maximum=ID_MAX))
    if words:
        raise UsageError("invite takes no argument, or list, revoke NUMBER or revoke all")
    uses = arguments.integer("uses", default=1, minimum=1, maximum=USES_MAX)
    ttl_s = arguments.duration("ttl", default_s=TTL_DEFAULT_S, max_s=TTL_MAX_S)
    with _connect_or_start_service(arguments) as client:
        invitation = client.invite(uses=uses, ttl_s=ttl_s, address=arguments.text("address"))
    return _show_invitation(arguments, invitation, ttl_s)


# Starting the service


@contextmanager
def _connect_or_start_service(arguments: Arguments) -> Iterator[Client]:
    """Yield a client, first starting gossipd.service if no daemon runs, no address was given, and the user is root.

    A service that was started here is enabled at boot if the body succeeds, and stopped again if it raises. Left
    running alone and without a key, the daemon would admit any machine.
    """
    started = False
    try:
        client = connect(arguments)
    except Unreachable as error:
        if explicit_address(arguments) is not None or isinstance(error.__context__, PermissionError):
            raise
        if os.geteuid() != 0:
            raise CommandFailed(
                Exit.UNREACHABLE, "gossipd is not running: run this command as root to start it"
            ) from None
        if not _systemctl("start"):
            reason = describe_service_failure()
            if not reason:
                raise
            _systemctl("stop")  # otherwise systemd would restart it later, although it is not enabled
            raise CommandFailed(Exit.UNREACHABLE, reason) from None
        started = True
    try:
        if started:
            client = connect(arguments)
        with client:
            yield client
    except BaseException:
        if started and _systemctl("stop"):
            warn("stopped gossipd again")
        raise
    if started and _systemctl("enable"):
        warn("started gossipd and enabled it at boot")


def _systemctl(verb: str) -> bool:
    """Run `systemctl VERB gossipd` with its output on standard error, and return True if it succeeded."""
    from subprocess import run

    try:
        return run(["systemctl", verb, "--quiet", "gossipd"], stdout=STDERR_FD).returncode == 0
    except OSError:
        return False


# invite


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


# accept


def _read_invitation(arguments: Arguments) -> str:
    """Return ADDRESS/SECRET from the pasted arguments, or from standard input if the last is "-". Raises UsageError."""
    if arguments.words[-1] != "-":
        return extract_invitation(" ".join(arguments.words))
    return extract_invitation(to_text(read_payload(arguments, len(arguments.words) - 1) or b""))


def _readable_by(client: Client, line: str) -> str:
    """Return `line`, with only its last address if the daemon is of an earlier version that reads no list of them."""
    if "," in line and not {"advertise", "waiting_for"} & client.stats().get("gossipd", {}).keys():
        return line.rpartition(",")[2]
    return line


def _show_accepted(arguments: Arguments, accepted: Accepted) -> int:
    """Print the result of `accept`, with warnings about remaining problems, and return the exit status."""
    show_message(
        arguments,
        {
            "cluster": accepted.cluster or None,
            "members": accepted.members,
            "encrypted": accepted.encrypted,
            "already": accepted.already,
            "udp": accepted.udp,
            "kept": accepted.kept,
        },
        _accepted_summary(accepted) + "\n",
    )
    if accepted.unused_key:
        warn(f"{accepted.unused_key} is no longer used: remove it from the settings")
    if not accepted.kept:
        warn("gossipd has no state directory, so it will not rejoin the cluster after a restart")
    if not accepted.udp:
        warn(
            f"no UDP packets arrive from {accepted.peer}: open UDP port {accepted.peer.rpartition(':')[2]} on "
            f"both machines, or this one will be declared failed. Then run: gossipctl status"
        )
        return Exit.PARTIAL
    return Exit.OK


def _accepted_summary(accepted: Accepted) -> str:
    """Return the one-line result of `accept`, such as "joined shop: 3 members, encrypted"."""
    result = "already a member" if accepted.already else "joined"
    if accepted.cluster:
        cluster = printable(accepted.cluster)
        result += f" of {cluster}" if accepted.already else f" {cluster}"
    encryption = "encrypted" if accepted.encrypted else "NOT encrypted"
    return f"{result}: {pluralize(accepted.members, 'member')}, {encryption}"
