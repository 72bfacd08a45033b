"""Says why `gossipctl members` has not found what was asked for."""

from __future__ import annotations

from gossipd.client.blocking import ClientError, Member
from gossipd.ctl.cli.arguments import Arguments
from gossipd.ctl.connection import connect
from gossipd.ctl.member_names import suggest_members
from gossipd.ctl.text.names import names_in_sentence
from gossipd.ctl.text.output import warn

WORDS_FOR_FAILED = frozenset(("dead", "down"))  # other tools call this status so


def explain_mismatch(
    arguments: Arguments, names: list[str], unmatched: list[str], cluster: list[Member], is_partial: bool
) -> None:
    """Say that no member matches, or if `is_partial`, which of the requested `names` are `unmatched`."""
    known = {member.name for member in cluster}
    unknown = [name for name in unmatched if name not in known]
    arguments.validate_names(unknown)
    if is_partial and (excluded := [name for name in unmatched if name in known]):
        warn(f"the filters exclude {names_in_sentence(excluded)}")
    if is_partial and not unknown:
        return
    text = f"no member is named {names_in_sentence(unknown)}" if is_partial else "no member matches"
    if not is_partial and ("failed" in names or WORDS_FOR_FAILED & {*names, arguments.text("status")}):
        warn(f"{text}; to list failed members, run:", "gossipctl members --failed")
    elif arguments.warnings:  # the warning has already said what is wrong
        warn(text)
    elif missing := _find_missing(unknown, cluster, arguments):
        verb = "is" if len(missing) == 1 else "are"
        warn(f"{text}; {names_in_sentence(missing)} {verb} missing; for advice, run:", "gossipctl status")
    else:
        warn(text + suggest_members(unknown, known))


def _find_missing(unknown: list[str], cluster: list[Member], arguments: Arguments) -> set[str]:
    """Return those `unknown` names that are not typing errors, because `gossipctl status` reports them as missing."""
    if not unknown or all(member.incarnation is None for member in cluster):  # Serf's agent would log an error
        return set()
    try:
        with connect(arguments) as client:
            troubles = client.health().troubles
    except ClientError:
        return set()
    return {name for trouble in troubles if trouble.cause == "missing" for name in trouble.members} & set(unknown)
