"""Words what a signed or rolling query reports: progress messages for its steps, warnings, and why it waits."""

from __future__ import annotations

from gossipd.base.text import format_duration, printable
from gossipd.client.operations.query_progress import (
    AskingAgent,
    AwaitingFirstChecks,
    BatchStarted,
    DownFirst,
    LastInstances,
    MembersLeftOut,
    Notice,
    Obstacle,
    OtherRuns,
    OwnNodeEarly,
    OwnNodeLast,
    Pausing,
    Polled,
    QueryEvent,
    Reconnecting,
    Rejoining,
    ServicesIgnored,
    SignatureAged,
    Signing,
    Step,
    StepEnded,
    TouchNeeded,
    Unready,
    Waiting,
)
from gossipd.client.operations.readiness import SETTLE_S
from gossipd.ctl.commands.query.views import clause
from gossipd.ctl.text.names import names_in_sentence
from gossipd.ctl.text.output import warn
from gossipd.ctl.text.progress import Progress
from gossipd.ctl.text.short_names import shorten_names
from gossipd.model.ranges import fold
from gossipd.model.services.tags import Announcement, describe_reason

NAME_WIDTH = 20  # a longer name would push the reason for a wait off the progress line

_STATUS_PHRASES = {"failed": "it has failed", "left": "it has left the cluster"}


class StepMessages:
    """Shows the events of one query, whose members are `names`. `batch_label` is like "batch 2 of 4", or ""."""

    def __init__(self, names: list[str]) -> None:
        self._short_names = shorten_names(map(printable, names), NAME_WIDTH)
        self._open_steps: list[Progress] = []
        self._poll: Polled | None = None  # the latest one of the current wait
        self.batch_label = ""

    def show(self, event: QueryEvent) -> None:
        if isinstance(event, BatchStarted):
            self.batch_label = f"batch {event.number} of {event.total}"
        elif isinstance(event, Polled):
            self._poll = event
        elif isinstance(event, StepEnded):
            self._open_steps.pop().__exit__()
        elif isinstance(event, Step):
            self._begin(event)
        else:
            with Progress(None):
                warn(describe_notice(event))

    def _begin(self, step: Step) -> None:
        if isinstance(step, Waiting):
            self._poll = None
        # An agent prompts elsewhere, if at all. For a key file, ssh-keygen needs the line for its own prompts.
        may_prompt = isinstance(step, Signing) and not step.is_in_agent
        self._open_steps.append(Progress(None if may_prompt else lambda: self.describe(step)).__enter__())

    def describe(self, step: Step) -> str:
        """Return the progress message for a step that is under way."""
        match step:
            case Waiting():
                return self._describe_wait(step)
            case Pausing():
                return f"pausing for {format_duration(step.pause_s)} after {self.batch_label}"
            case AskingAgent():
                return "waiting for the ssh-agent"
            case Signing():
                return "waiting for the ssh-agent to sign; it may need a touch or a confirmation"
            case AwaitingFirstChecks():
                return "waiting for the first checks of services"
            case Reconnecting():
                return "waiting for the daemon to restart"
            case Rejoining():
                return "waiting for the restarted daemon to find the members"

    def _describe_wait(self, step: Waiting) -> str:
        poll = self._poll
        if poll is not None and poll.unready:
            first = poll.unready[0]
            name = self._short_names[printable(first.node)]
            others = f" and {len(poll.unready) - 1} more" if len(poll.unready) > 1 else ""
            return printable(f"{name}{others}: {describe_unready(first)}; waiting up to {format_duration(step.wait_s)}")
        members = "all members" if step.batch is None else printable(fold(step.batch))
        return f"polling {members}" if poll is None else f"up, and settling for {SETTLE_S:g} s: {members}"


def describe_notice(notice: Notice) -> str:
    """Return the warning for something that does not stop the query."""
    match notice:
        case OwnNodeLast():
            return (
                f"note: {notice.name} comes last, because this command runs through it. If the script shuts it down, "
                "this command cannot verify that it comes back"
            )
        case OwnNodeEarly():
            return (
                f"note: this command runs through {notice.name}, which does not come last. If the script shuts it "
                "down, the run ends there"
            )
        case DownFirst():
            return (
                f"note: members with a service down go first: {_list_instances(notice.members)}. The run goes on only "
                "if that service comes up, unless you add --force"
            )
        case LastInstances():
            needed = ", ".join(sorted({service for member in notice.members for service in member.needed}))
            return (
                f"warning: only {clause([member.node for member in notice.members], 'has', 'have')} {needed} up, "
                "so the run waits for another instance before it starts, unless you add --force"
            )
        case MembersLeftOut():
            return f"warning: {clause(notice.names, 'is', 'are')} not alive, and will be left out"
        case ServicesIgnored():
            return f"warning: --wait ignores services that are not up now: {_list_instances(notice.members)}"
        case OtherRuns():
            first, *later = notice.runs
            more = f", and {len(later)} more since then" if later else ""
            return (
                f"warning: another rolling run of {notice.name} is under way: "
                f"{first.label or 'someone'} started it on {first.node} {format_duration(first.age_s)} ago{more}. "
                "Together, the runs may take out more members than one batch"
            )
        case TouchNeeded():
            return notice.prompt
        case SignatureAged():
            return "the signature has expired, or nearly so, while it was being made"


def _list_instances(members: dict[str, list[str]]) -> str:
    return "; ".join(f"{service} on {names_in_sentence(names)}" for service, names in sorted(members.items()))


def describe_unready(member: Unready) -> str:
    """Return why a member is not ready, such as "its service web is drained"."""
    match member.obstacle:
        case Obstacle.SERVICES_NOT_UP:
            return " and ".join(f"its service {name} is {_describe_state(state)}" for name, state in member.not_up)
        case Obstacle.LAST_INSTANCE:
            return f"no member outside its batch has {' or '.join(member.needed)} up, which only --force allows"
        case Obstacle.NOT_ALIVE:
            return _STATUS_PHRASES.get(member.status, f"it is {member.status}")
        case Obstacle.NOT_LISTED:
            return "it is not in the member list"
        case Obstacle.NO_ACK if member.pinged:
            return f"it does not confirm that it runs with {', '.join(member.pinged)} up"
        case Obstacle.NO_ACK:
            return "it does not respond"
        case Obstacle.NO_DAEMON:
            return f"its state is unknown ({member.error})"
        case Obstacle.UNVERIFIED:
            return "the run ended before it had settled"


def _describe_state(service: Announcement | None) -> str:
    if service is None:
        return "no longer announced"
    return f"{service.state} ({describe_reason(service.reason)})" if service.reason else service.state
