"""`gossipctl drain` and `undrain`: take this node's services out of use, and put them back.

Both change a tag, and then verify what they can: that this node announces the new state, and that it still reaches
another member. They cannot see whether a balancer has followed, so they never say that traffic has stopped.
"""

from __future__ import annotations

from collections.abc import Callable
from random import sample
from shlex import join
from time import monotonic, sleep

from gossipd.client.blocking import Client, ClientError, ConnectionLost, Member, TimedOut
from gossipd.client.calls import PING_QUERY
from gossipd.client.serf_errors import are_tags_full, is_broadcast_timeout
from gossipd.client.services import ServiceInstance, drains_in, list_instances, services_in
from gossipd.ctl.cli.arguments import Arguments
from gossipd.ctl.connection import connect, reconnect
from gossipd.ctl.text.names import describe_names, list_names
from gossipd.ctl.text.output import CommandFailed, Exit, show_message, warn
from gossipd.ctl.text.progress import Progress
from gossipd.ctl.text.services import instance_json, suggest_service
from gossipd.model.services.tags import DRAIN_ALL, YES, ServiceState, describe_reason
from gossipd.text import printable

DRAIN_WAIT_S = 5.0  # the default of --wait: time for gossip, a handler's interval and a balancer's reload
UNDRAIN_WAIT_S = 60.0
POLL_INTERVAL_S = 0.2  # how often undrain asks whether the services are up
RESTART_WAIT_S = 10.0  # how long to wait for a daemon that restarts during the command
PROGRESS_NAMES_WIDTH = 32  # the progress message must fit on one line
PINGED_MAX = 3  # so many members are pinged to show that this node's packets arrive; their names must fit into a query

_INTERRUPTIONS = (KeyboardInterrupt, ConnectionLost, TimedOut)

Stats = dict[str, dict[str, str]]


def run(arguments: Arguments) -> int:
    """Run `drain` or `undrain`, and return the exit status."""
    names = sorted(set(arguments.words))
    if arguments.name == "drain":
        return _drain(arguments, names, arguments.time_span("wait", DRAIN_WAIT_S))
    return _undrain(arguments, names, arguments.time_span("wait", UNDRAIN_WAIT_S))


def _drain(arguments: Arguments, names: list[str], wait_s: float) -> int:
    """Drain the named services or the whole machine, wait for clients to follow, and return the exit status."""
    undo = join(["gossipctl", "undrain", *names])
    if_interrupted = ""
    try:
        with connect(arguments) as client:
            stats = client.stats()
            _require_services(client, names, list(services_in(stats.get("tags") or {})), arguments)
            if_interrupted = "the drain may be in effect"
            is_sent = _change_tags(lambda: client.drain(*names))
            if_interrupted = "the drain stays in effect"
            _warn_about_consequences(names, stats, client.members())
        with Progress(lambda: f"waiting {wait_s:g} s for clients to follow"):
            sleep(wait_s)
        outcome = _Outcome(arguments, names, is_sent)
    except _INTERRUPTIONS:
        if if_interrupted:
            warn(f"interrupted; {if_interrupted}. To end it, run: {undo}")
        raise
    drained = [instance.name for instance in outcome.instances if instance.state == ServiceState.DRAINED]
    expected = names or [instance.name for instance in outcome.instances]
    if not drained or drained != expected:
        lost = ", ".join(name for name in expected if name not in drained) or "any service"
        cause = "its tags were changed, or were lost in a restart"
        raise CommandFailed(Exit.ERROR, f"this node no longer announces {lost} as drained: {cause}")
    waited = f"; clients have had {wait_s:g} s to follow" if wait_s and not outcome.doubt else ""
    outcome.show(f"drained on {printable(outcome.node)}: {', '.join(drained)}{waited}\n")
    if outcome.doubt:
        warn(f"{outcome.doubt}, so other machines may still send traffic here. The drain stays in effect")
        return Exit.PARTIAL
    if outcome.is_alone:
        warn("this node is the only member, so only clients that ask this node follow the drain")
    return Exit.OK


def _undrain(arguments: Arguments, names: list[str], wait_s: float) -> int:
    """End the named drains or all, wait until those services are up, and return the exit status."""
    if_interrupted = ""
    try:
        with connect(arguments) as client:
            tags = client.stats().get("tags") or {}
            drains = drains_in(tags)
            if names or tags.get(DRAIN_ALL) != YES:
                _require_services(client, names, [*services_in(tags), *drains], arguments)
            if_interrupted = "the drain may have ended"
            is_sent = _change_tags(lambda: client.undrain(*names))
            if_interrupted = "the drain has ended, and the services get traffic when they are up"
        _wait_until_up(arguments, names, wait_s)
        outcome = _Outcome(arguments, names, is_sent)
    except _INTERRUPTIONS:
        if if_interrupted:
            warn(f"interrupted; {if_interrupted}. To see their state, run: gossipctl services")
        raise
    obsolete = [name for name in drains if name not in services_in(tags) and (name in names or not names)]
    lines = [f"removed the drain of {name}, which is not a service of this node" for name in obsolete]
    lines += [f"{instance.name} is {_describe_state(instance)} on {outcome.node}" for instance in outcome.instances]
    outcome.show("".join(f"{printable(line)}\n" for line in lines) or "undrained; this node has no services\n")
    if late := [instance.name for instance in outcome.instances if instance.state != ServiceState.UP]:
        warn(f"undrained, but not up after {wait_s:g} s: {', '.join(late)}; for advice, run: gossipctl status")
    if outcome.doubt:
        warn(f"{outcome.doubt}, so other machines may not know yet that the drain has ended")
    return Exit.PARTIAL if late or outcome.doubt else Exit.OK


def _require_services(client: Client, names: list[str], known: list[str], arguments: Arguments) -> None:
    """Raise CommandFailed with advice unless all `names`, and at least one name, are `known` on this node."""
    unknown = [name for name in names if name not in known]
    if known and not unknown:
        return
    arguments.check_names(unknown)
    members = client.members()
    if any(member.name in unknown for member in members):
        advice = f"; {arguments.name} takes names of services, and acts on the machine on which it runs"
    elif unknown and list_instances(members, unknown):
        advice = f"; run {arguments.name} on the machine that has the service"
    else:
        advice = suggest_service(unknown, known) or (f"; it has: {', '.join(dict.fromkeys(known))}" if known else "")
    problem = f"no service named {', '.join(map(repr, unknown))}" if unknown else "no services"
    raise CommandFailed(Exit.NO_MATCH, f"nothing was changed: this node has {problem}{advice}")


def _change_tags(change: Callable[[], object]) -> bool:
    """Call `change`, and return False if the tags have changed but their broadcast timed out. Raises ClientError."""
    try:
        with Progress(lambda: "updating the cluster"):
            change()
    except ClientError as error:
        if is_broadcast_timeout(error):
            return False
        if are_tags_full(error):
            raise ClientError(
                f"nothing was drained: a drain is a tag, and this node's tags have no room for it ({error}); "
                "remove or shorten one of those in: gossipctl tags list"
            ) from None
        raise
    return True


def _warn_about_consequences(names: list[str], stats: Stats, members: list[Member]) -> None:
    """Warn about each drained service that is up nowhere else, and if the drain would not survive a restart."""
    drained = names or list(services_in(stats.get("tags") or {}))
    others = [one for one in list_instances(members, drained) if one.member != stats["agent"]["name"]]
    for name in drained:
        instances = [instance for instance in others if instance.name == name]
        if not any(instance.state == ServiceState.UP for instance in instances):
            used = [instance.member for instance in instances if instance.used]
            fallback = describe_names(used, list_names(used))
            result = f"fall back to instances that do not work, on {fallback}" if fallback else "get no address for it"
            warn(f"warning: no other instance of {name} is up, so clients {result}")
    if "gossipd" not in stats:
        warn("warning: the drain ends when Serf's agent restarts, unless it has a tags_file")
    elif "keeps_tags" not in stats["gossipd"]:
        warn("warning: the drain ends when gossipd restarts, because it has no state directory")


def _wait_until_up(arguments: Arguments, names: list[str], wait_s: float) -> None:
    """Return when none of the named services of this node, or else of all, is down, or after `wait_s` seconds."""
    deadline = monotonic() + wait_s
    down: list[str] = []
    with Progress(lambda: f"waiting for {list_names(down, PROGRESS_NAMES_WIDTH) or 'the services'} to be up"):
        while (time_left_s := deadline - monotonic()) > 0:
            client, stats = _connect_again(arguments)
            client.close()
            own = services_in(stats.get("tags") or {})
            down = [name for name in names or own if name in own and own[name].state is ServiceState.DOWN]
            if not down:
                return
            sleep(min(POLL_INTERVAL_S, time_left_s))


def _connect_again(arguments: Arguments) -> tuple[Client, Stats]:
    """Return a new client and the statistics of the daemon, which may be restarting. Raises CommandFailed."""
    connection = reconnect(arguments, RESTART_WAIT_S, Client.stats)
    if connection is None:
        raise CommandFailed(Exit.UNREACHABLE, f"the daemon has stopped, so the {arguments.name} cannot be verified")
    return connection


def _describe_state(instance: ServiceInstance) -> str:
    return f"{instance.state} ({describe_reason(instance.reason)})" if instance.reason else instance.state


class _Outcome:
    """The state of this node's services at the end of the command, fetched by the constructor.

    `instances` has those of the named services, or else of all. `doubt` says why other members may not know their
    state, and is "" if there is no such reason.
    """

    def __init__(self, arguments: Arguments, names: list[str], is_sent: bool) -> None:
        self._arguments = arguments
        with Progress(lambda: "checking that other members respond"):
            client, stats = _connect_again(arguments)
            with client:
                self.node = stats["agent"]["name"]
                members = client.members()
                others = [member for member in members if member.name != self.node and member.status != "left"]
                self.doubt = _doubt_about_delivery(client, stats, others, is_sent)
        self.is_alone = not others
        self.instances = [instance for instance in list_instances(members, names) if instance.member == self.node]

    def show(self, text: str) -> None:
        """Write `text`, or the DRAIN object of docs/json.md."""
        record = {"services": [instance_json(instance) for instance in self.instances], "doubt": self.doubt or None}
        show_message(self._arguments, record, text)


def _doubt_about_delivery(client: Client, stats: Stats, others: list[Member], is_sent: bool) -> str:
    """Return why the `others`, which have not left, may not have received this node's tags, or "" if nothing shows it.

    A broadcast counts as sent even if all its packets are lost, and isolation is noticed only after a while. Therefore
    a member has to respond now.
    """
    own = stats.get("gossipd", {})
    alive = [member for member in others if member.status == "alive"]
    if "isolated_s" in own:
        return "this node is isolated"
    if not alive and "files_wait_until" in own:
        return "this node has not found its cluster"
    if not alive:
        return "no other member is alive" if others else ""
    if not is_sent:
        return "the broadcast of the change timed out"
    candidates = [member.name for member in alive if member.state != "suspect"] or [member.name for member in alive]
    pinged = sample(candidates, min(len(candidates), PINGED_MAX))
    try:
        if any(answer.node in pinged for answer in client.query(PING_QUERY, nodes=pinged)):
            return ""
    except ConnectionLost:
        return "the daemon has stopped"
    except ClientError as error:
        return f"no other member could be pinged ({error})"
    return f"there was no response to a ping from {', '.join(sorted(pinged))}"
