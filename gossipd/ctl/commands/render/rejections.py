"""Leaves out the members that a template or the --check command rejects, so that one cannot block all updates."""

from __future__ import annotations

from collections.abc import Callable

from gossipd.render.managed_file import Rejected
from gossipd.render.template import Record

# A function that returns the file's text for the given members, or raises Rejected.
Renderer = Callable[[list[Record]], str]


def render_without_rejected(members: list[Record], render: Renderer) -> tuple[str, dict[str, str]]:
    """Return the text for the `members` that `render` accepts, and the reason for each of the others, by name.

    Raises Rejected if the fault appears to lie with the template or the check rather than with particular members.
    """
    try:
        return render(members), {}
    except Rejected as error:
        rejection = error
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
    return render([member for member in members if member["name"] not in left_out]), left_out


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
    """Return the reason why `render` rejects these members, or "" if it accepts them."""
    try:
        render(members)
    except Rejected as error:
        return str(error)
    return ""
