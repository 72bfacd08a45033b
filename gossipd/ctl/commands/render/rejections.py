"""Leaves out the members that a template or the --check command rejects, so that one cannot block all updates."""

from __future__ import annotations

from collections.abc import Callable, Container
from contextlib import suppress

from gossipd.render.jinja_environment import LimitExceeded, Record, TemplateBug
from gossipd.render.managed_file import CheckFailed
from gossipd.render.template import BadValues

CONFIRMATIONS = 3  # The check must fail with a member and then pass without it so many times in a row.

# A function that returns the file's text for the given members, or raises the reason why there is none.
Renderer = Callable[[list[Record]], str]


def without_bad_values(members: list[Record], render: Renderer) -> tuple[str, dict[str, str]]:
    """Return the text for the `members` whose values suit the template, and the reason for each of the others, by name.

    Raises TemplateBug, also if no member remains.
    """
    left_out: dict[str, str] = {}
    while True:  # Each pass removes at least one member.
        try:
            return render(members), dict(sorted(left_out.items()))
        except BadValues as error:
            left_out |= error.reasons
        members = without(members, left_out)
        if not members:
            raise TemplateBug(next(iter(left_out.values())))


def without(members: list[Record], names: Container[str]) -> list[Record]:
    return [member for member in members if member["name"] not in names]


def render_without_rejected(
    members: list[Record], render: Renderer, render_again: Renderer
) -> tuple[str, dict[str, str]]:
    """Return the text for the `members` that the check accepts, and the reason for each of the others, by name.

    Both functions check their text, but `render` may reuse an earlier result. Raises CheckFailed unless the failure
    can be reproduced and lies with particular members.
    """
    with suppress(CheckFailed):
        return render(members), {}
    try:
        return render_again(members), {}
    except CheckFailed as error:
        left_out = _find_suspects(members, render, error)
    for _ in range(CONFIRMATIONS):
        for name in list(left_out):
            with suppress(CheckFailed):
                render_again(without(members, left_out.keys() - {name}))
                del left_out[name]
        text = render_again(without(members, left_out))
    return text, left_out


def _find_suspects(members: list[Record], render: Renderer, rejection: CheckFailed) -> dict[str, str]:
    """Return the members that seem to cause the `rejection` of all, with their reasons, or else raise it."""
    half = len(members) // 2
    samples = [members[:half], members[half:], members[:1], members[-1:]]
    if all(_rejection_reason(sample, render) for sample in [*filter(None, samples), []]):
        raise rejection  # the members are not at fault
    left_out = _find_rejected(members, render, backwards=False)
    if half < len(left_out) < len(members):  # an early member may conflict with all the others
        left_out = min(left_out, _find_rejected(members, render, backwards=True), key=len)
    remaining = len(members) - len(left_out)
    if not remaining:
        raise rejection
    if remaining <= len(left_out):
        # Members that are accepted alone but not together point to a bug in the template, such as a missing comma.
        conflicting = [
            member for member in members if member["name"] in left_out and not _rejection_reason([member], render)
        ]
        if len(conflicting) >= remaining:
            raise rejection
    return left_out


def _find_rejected(members: list[Record], render: Renderer, backwards: bool) -> dict[str, str]:
    """Return the name of each member that `render` rejects, with the reason.

    Members are added to those accepted so far, from the first or, with `backwards`, from the last. Rejected groups are
    bisected, so finding one bad member in a thousand takes about 20 attempts.
    """
    accepted: list[Record] = []
    rejected: dict[str, str] = {}

    def add(part: list[Record]) -> None:
        together = part + accepted if backwards else accepted + part
        reason = _rejection_reason(together, render)
        if not reason:
            accepted[:] = together
        elif len(part) == 1:
            rejected[part[0]["name"]] = reason
        else:
            halves = [part[: len(part) // 2], part[len(part) // 2 :]]
            for half in reversed(halves) if backwards else halves:
                add(half)

    add(members)
    return rejected


def _rejection_reason(members: list[Record], render: Renderer) -> str:
    """Return the reason why `render` rejects these members, or "" if it accepts them. Raises LimitExceeded."""
    try:
        render(members)
    except LimitExceeded:
        raise
    except (CheckFailed, BadValues, TemplateBug) as error:  # the template may need more members than these
        return str(error)
    return ""
