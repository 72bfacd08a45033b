"""The rules by which an answer of `gossipctl status -o json` is right, vague, silent or wrong.

Each trouble in an answer blames some machines: those that it lists by name or address, or the observer's own if it
lists none. The answer gets the first score that applies:

wrong   A trouble blames a healthy machine, or has a cause that the expectation lists neither as right nor as vague.
        Or its advice is `gossipctl forget` for a machine that runs, or names a gossip port that is not in use. Or the
        answer has no trouble but a wrong number of members, where nothing is at fault. Or it has the right cause, but
        lacks the words without which its advice cannot work.
right   A trouble has one of the right causes. An answer without a trouble is right if nothing is at fault, or if the
        fault does not concern this observer, as for the third member when two cannot reach each other.
vague   The troubles blame the right machine and say nothing false, but do not lead to the fault. `unknown` is always
        vague, and so are `starting` and `unlisted` when a faulty machine says them: both describe its own position.
silent  There is no trouble although the observer should report one, or the command failed.

An `own overload` of the observer is left out unless it is expected, because a busy test machine does stall daemons.

A machine counts as running unless its daemon was killed or its cable was pulled, which no member can tell from a
machine that was switched off.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from enum import StrEnum
from typing import Any

from gossipd.model.health.troubles import TroubleCause
from tests.support.processes import GOSSIP_PORT

ABOUT_THE_OBSERVER = (TroubleCause.STARTING, TroubleCause.UNLISTED)


class Score(StrEnum):
    RIGHT = "right"
    VAGUE = "vague"
    SILENT = "silent"
    WRONG = "wrong"


@dataclass(frozen=True)
class Expectation:
    """What one observer should say. The default is that all is well."""

    machines: Collection[str] = ()  # the machines that may be blamed
    right: Collection[TroubleCause] = ()
    vague: Collection[TroubleCause] = ()  # causes that are true, but only a part or a symptom of the fault
    optional: bool = False  # True if "all is well" is right too
    words: str = ""  # what the reason or the advice of a trouble with a right cause must contain


@dataclass(frozen=True)
class Facts:
    """What is true of the cluster, whoever is asked."""

    machine_at: Mapping[str, str]  # the machine that each member name and address stands for
    members: int  # the number of members when nothing is at fault
    gone: Collection[str] = ()  # the machines that do not count as running
    port: int = GOSSIP_PORT


def score(status: Mapping[str, Any] | None, observer: str, expected: Expectation, facts: Facts) -> tuple[Score, str]:
    """Return the score of a STATUS object, and the reason unless it is right. None stands for a failed command."""
    if status is None:
        return Score.SILENT, "the command failed"
    troubles = [trouble for trouble in status["troubles"] if not _is_stall_of_test_machine(trouble, expected)]
    for trouble in troubles:
        if mistake := _mistake(trouble, observer, expected, facts):
            return Score.WRONG, mistake
    if texts := [f"{one['reason']} {one['advice']}" for one in troubles if one["cause"] in expected.right]:
        if not any(expected.words in text for text in texts):
            return Score.WRONG, f"does not say {expected.words!r}"
        return Score.RIGHT, ""
    wanted = " or ".join(expected.right) or "no trouble"
    if troubles:
        return Score.VAGUE, f"expected {wanted}"
    if expected.right:
        return (Score.RIGHT, "") if expected.optional else (Score.SILENT, f"expected {wanted}")
    if status["members"] != facts.members:
        return Score.WRONG, f"all is well with {status['members']} members instead of {facts.members}"
    return Score.RIGHT, ""


def _is_stall_of_test_machine(trouble: Mapping[str, Any], expected: Expectation) -> bool:
    is_own_stall = trouble["cause"] == TroubleCause.OWN_OVERLOAD and not trouble["members"]
    return is_own_stall and TroubleCause.OWN_OVERLOAD not in expected.right


def _mistake(trouble: Mapping[str, Any], observer: str, expected: Expectation, facts: Facts) -> str:
    """Return what is false or harmful in one trouble, or "" if nothing is."""
    cause = trouble["cause"]
    blamed = [facts.machine_at.get(name, name) for name in trouble["members"]] or [observer]
    is_own_position = cause in ABOUT_THE_OBSERVER and observer in expected.machines and bool(expected.right)
    healthy = [machine for machine in blamed if machine not in expected.machines]
    if healthy and not is_own_position:
        return f"blames {', '.join(healthy)}"
    if cause not in (*expected.right, *expected.vague, TroubleCause.UNKNOWN) and not is_own_position:
        return f"the cause is not {cause}"
    if "gossipctl forget" in trouble["advice"] and any(machine not in facts.gone for machine in blamed):
        return "advises forget for a machine that runs"
    if facts.port != GOSSIP_PORT and str(GOSSIP_PORT) in trouble["advice"]:
        return f"the advice names port {GOSSIP_PORT} instead of {facts.port}"
    return ""
