"""`gossipctl join`: makes the daemon join a cluster through the given addresses."""

from __future__ import annotations

from gossipd.client.blocking import JoinFailed
from gossipd.client.serf_errors import JoinFailure, classify_join_failure
from gossipd.ctl.cli.arguments import Arguments
from gossipd.ctl.connection import connect
from gossipd.ctl.text.output import CommandFailed, Exit, show_message, warn
from gossipd.ctl.text.progress import Progress

# For each known reason, the advice and the command that ends it.
ADVICE = {
    JoinFailure.ONLY_REMOTE_ENCRYPTED: (
        "the cluster is encrypted, so this node needs an invitation. On a member, run:",
        "gossipctl invite",
    ),
    JoinFailure.ONLY_LOCAL_ENCRYPTED: (
        "the other node has no encryption key, so the new machine needs an invitation. "
        "If you trust it, run on a member:",
        "gossipctl invite",
    ),
    JoinFailure.KEY_MISMATCH: (
        "the other node has a different encryption key, or none, so the new machine needs an invitation. "
        "If you trust it, run on a member:",
        "gossipctl invite",
    ),
    JoinFailure.CONNECTION_CLOSED: (
        "the other node closed the connection: check the port, and that encryption.label is the same on both nodes",
        "",
    ),
}


def run(arguments: Arguments) -> int:
    """Join, wait until a member lists this node, report how many addresses responded, and return the exit status."""
    addresses = arguments.words
    with connect(arguments) as client:
        try:
            with Progress(lambda: "joining"):
                count = client.join(addresses, replay=arguments.flag("replay"), confirm=True)
        except JoinFailed as error:
            arguments.validate_names(addresses)
            raise _with_advice(error) from None
        text = f"joined through {count} of {len(addresses)} addresses" if len(addresses) > 1 else "joined"
        show_message(arguments, {"addresses": len(addresses), "contacted": count}, text + "\n")
        if count < len(addresses):
            warn(f"{len(addresses) - count} of {len(addresses)} addresses could not be contacted")
            return Exit.PARTIAL
        # The join may have reached only this node. Serf's agent allows that.
        if len(client.members(status="alive")) < 2:
            warn("no other member is alive yet: if you gave this machine's own address, join another machine")
    return Exit.OK


def _with_advice(error: JoinFailed) -> CommandFailed:
    """Return the error to report for a failed join, with advice if the reason is a known one."""
    failure = classify_join_failure(error)
    if failure is None:
        return CommandFailed(Exit.ERROR, f"could not join: {error}")
    text, command = ADVICE[failure]
    return CommandFailed(Exit.ERROR, f"could not join: {error}; {text}", command)
