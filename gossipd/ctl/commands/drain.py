"""`gossipctl drain` and `undrain`: take this node's services out of use, and put them back.

They cannot see whether a balancer has followed, so they never say that traffic has stopped.
"""

from __future__ import annotations

from functools import partial
from shlex import join

from gossipd.base.text import printable
from gossipd.client.blocking import ConnectionLost, TimedOut
from gossipd.client.daemon_state import DaemonState
from gossipd.client.drains import NotDrained, StillDrained, UnknownServices
from gossipd.client.operations.drain import (
    DaemonStopped,
    Doubt,
    DoubtCause,
    DrainObserver,
    DrainResult,
    TagsFull,
    drain,
    undrain,
)
from gossipd.client.services import list_instances
from gossipd.ctl.cli.arguments import Arguments
from gossipd.ctl.commands.services import instance_json
from gossipd.ctl.connection import connect
from gossipd.ctl.service_names import suggest_service
from gossipd.ctl.text.names import names_in_sentence
from gossipd.ctl.text.output import CommandFailed, Exit, show_message, warn
from gossipd.ctl.text.progress import Progress
from gossipd.model.services.tags import describe_state

DRAIN_WAIT_S = 5.0  # the default of --wait: time for gossip, a handler's interval and a balancer's reload
UNDRAIN_WAIT_S = 60.0
PROGRESS_NAMES_WIDTH = 32  # the progress message must fit on one line

_DOUBTS = {
    DoubtCause.ISOLATED: "this node is isolated",
    DoubtCause.CLUSTER_NOT_FOUND: "this node has not found its cluster",
    DoubtCause.NONE_ALIVE: "no other member is alive",
    DoubtCause.BROADCAST_TIMED_OUT: "the broadcast of the change timed out",
    DoubtCause.DAEMON_STOPPED: "the daemon has stopped",
    DoubtCause.PING_REJECTED: "no other member could be pinged ({error})",
    DoubtCause.PING_UNANSWERED: "there was no response to a ping from {pinged}",
}


def run(arguments: Arguments) -> int:
    """Run `drain` or `undrain`, and return the exit status."""
    names = sorted(set(arguments.words))
    try:
        return _drain(arguments, names) if arguments.name == "drain" else _undrain(arguments, names)
    except UnknownServices as error:
        raise CommandFailed(Exit.NO_MATCH, f"nothing was changed: {error}{_advise_on(error, arguments)}") from None
    except TagsFull as error:
        raise CommandFailed(
            Exit.ERROR,
            f"nothing was drained: a drain is a tag, and this node's tags have no room for it ({error}); "
            "remove or shorten one of those in:",
            "gossipctl tags list",
        ) from None
    except NotDrained as error:
        lost = ", ".join(error.names) or "any service"
        cause = "its tags were changed, or were lost in a restart"
        raise CommandFailed(Exit.ERROR, f"this node no longer announces {lost} as drained: {cause}") from None
    except StillDrained as error:
        raise CommandFailed(Exit.ERROR, error.explanation, error.command) from None
    except DaemonStopped:
        text = f"the daemon has stopped, so the {arguments.name} cannot be verified"
        raise CommandFailed(Exit.UNREACHABLE, text) from None


def _drain(arguments: Arguments, names: list[str]) -> int:
    """Drain the named services or the whole machine, wait for clients to follow, and return the exit status."""
    wait_s = arguments.seconds("wait", DRAIN_WAIT_S, minimum=0.0)
    result = _run_operation(arguments, names, wait_s)
    drained = ", ".join(dict.fromkeys(instance.name for instance in result.instances)) or "its jobs"
    waited = f"; clients have had {wait_s:g} s to follow" if wait_s and result.instances and not result.doubt else ""
    _show(result, [f"drained on {result.node}: {drained}{waited}"], arguments)
    for one in result.shared:
        warn(f"warning: {one.name} at {one.address} still gets traffic, because {one.member} announces it too")
    if result.doubt:
        warn(
            f"{_describe_doubt(result.doubt)}, so other machines may still send traffic here. The drain stays in effect"
        )
        return Exit.PARTIAL
    if result.is_alone:
        warn("this node is the only member, so only clients that ask this node follow the drain")
    return Exit.OK


def _undrain(arguments: Arguments, names: list[str]) -> int:
    """End drains, wait until those services are up, and return the exit status."""
    wait_s = arguments.seconds("wait", UNDRAIN_WAIT_S, minimum=0.0)
    result = _run_operation(arguments, names, wait_s)
    lines = [f"removed the drain of {name}, which is not a service of this node" for name in result.obsolete]
    lines += [f"{one.id} is {describe_state(one.state, one.reason)} on {result.node}" for one in result.instances]
    _show(result, lines or ["undrained; this node has no services"], arguments)
    if remaining := result.remaining:
        text = f"still drained by name: {', '.join(remaining)}. To end that, run:"
        warn(text, join(["gossipctl", "undrain", *remaining]))
    if late := result.not_up:
        warn(f"undrained, but not up after {wait_s:g} s: {', '.join(late)}; for advice, run:", "gossipctl status")
    if result.doubt:
        warn(f"{_describe_doubt(result.doubt)}, so other machines may not know yet that the drain has ended")
    return Exit.PARTIAL if late or result.doubt else Exit.OK


def _run_operation(arguments: Arguments, names: list[str], wait_s: float) -> DrainResult:
    """Run `drain` or `undrain` and show its progress. After an interruption, say whether the change is in effect."""
    operation = drain if arguments.name == "drain" else undrain
    stages = _Stages(wait_s)
    try:
        with Progress(lambda: stages.after_change or "updating the cluster"):
            return operation(partial(connect, arguments), names, wait_s, stages)
    except (KeyboardInterrupt, ConnectionLost, TimedOut):
        is_changed = bool(stages.after_change)
        if stages.is_sent and operation is drain:
            state = "stays" if is_changed else "may be"
            warn(f"interrupted; the drain {state} in effect. To end it, run:", join(["gossipctl", "undrain", *names]))
        elif stages.is_sent:
            state = "has ended, and the services get traffic when they are up" if is_changed else "may have ended"
            warn(f"interrupted; the drain {state}. To see their state, run:", "gossipctl services")
        raise


class _Stages(DrainObserver):
    def __init__(self, wait_s: float) -> None:
        self._wait_s = wait_s
        self.is_sent = False
        self.after_change = ""  # the progress message, once the change is certain

    def on_changing_tags(self) -> None:
        self.is_sent = True

    def on_drained(self, fallbacks: dict[str, list[str]], daemon: DaemonState) -> None:
        """Warn about each drained service that is up nowhere else, and if the drain would not survive a restart."""
        self.after_change = f"waiting {self._wait_s:g} s for clients to follow"
        with Progress(None):
            for service, members in fallbacks.items():
                fallback = f"fall back to instances that do not work, on {names_in_sentence(members)}"
                result = fallback if members else "get no address for it"
                warn(f"warning: no other instance of {service} is up, so clients {result}")
            if not daemon.is_gossipd:
                warn("warning: the drain ends when Serf's agent restarts, unless it has a tags_file")
            elif not daemon.keeps_tags:
                warn("warning: the drain ends when gossipd restarts, because it has no state directory")

    def on_services_down(self, down: list[str]) -> None:
        self.after_change = f"waiting for {names_in_sentence(down, PROGRESS_NAMES_WIDTH)} to be up"

    def on_verifying(self) -> None:
        self.after_change = "verifying that other members respond"


def _advise_on(error: UnknownServices, arguments: Arguments) -> str:
    """Return the end of the message about unknown services, which says what the user may have meant."""
    arguments.validate_names(error.names)
    with connect(arguments) as client:
        members = client.members()
    if any(member.name in error.names for member in members):
        return f"; {arguments.name} takes names of services, and acts on the machine on which it runs"
    if error.names and list_instances(members, error.names):
        return f"; run {arguments.name} on the machine that has the service"
    return suggest_service(error.names, error.known) or (f"; it has: {', '.join(error.known)}" if error.known else "")


def _show(result: DrainResult, lines: list[str], arguments: Arguments) -> None:
    """Write `lines`, or the DRAIN object of docs/json.md, and warn if the change is not on the disk."""
    record = {
        "services": [instance_json(instance) for instance in result.instances],
        "remaining": result.remaining,
        "doubt": _describe_doubt(result.doubt) if result.doubt else None,
    }
    show_message(arguments, record, "".join(f"{printable(line)}\n" for line in lines))
    if result.unsaved:
        warn(f"warning: the {arguments.name} will not survive a restart until gossipd has saved it: {result.unsaved}")


def _describe_doubt(doubt: Doubt) -> str:
    return _DOUBTS[doubt.cause].format(error=doubt.error, pinged=", ".join(doubt.pinged))
