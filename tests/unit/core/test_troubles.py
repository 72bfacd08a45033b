"""From what a node knows to what is wrong, in whose words, and what to type."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Mapping
from time import process_time
from typing import Any

import pytest

from gossipd.core.addresses import pack_ip
from gossipd.core.swim.config import VERSIONS
from gossipd.core.swim.probe_history import BLOCKED, LOST_MIN, ProbeHistory, ProbeResult
from gossipd.core.swim.table import Member
from gossipd.core.troubles import CAUSES, GONE, KEY_S, STALLS_S, TOGETHER_S, Trouble, explain, find_troubles

NOW = 1000.0
HOSTS = {name: f"192.0.2.{number}" for number, name in enumerate(("ann", "bea", "cal", "dan"), 1)}
STRANGER = "192.0.2.99"
SILENT = "declared dead by ann: no response for 4.0 s, suspected by ann"
LOST = [ProbeResult.TCP] * LOST_MIN


def member(name: str, reason: str = "", changed: float = 900.0) -> Member:
    one = Member(name, pack_ip(HOSTS.get(name, "192.0.2.50")), 7946, b"", VERSIONS, changed)
    one.reason = reason
    return one


def troubles(
    up: Iterable[str] = ("ann",),
    failed: Iterable[Member] = (),
    probes: Mapping[str, list[ProbeResult]] = {},
    pings_us: Iterable[str] = (),
    stalls: Iterable[float] = (),
    dialled: bool = True,
    **evidence: Any,
) -> list[Trouble]:
    outcomes = ProbeHistory()
    for name, ended in probes.items():
        for outcome in ended:
            outcomes.add(name, outcome, 900.0)
    for name in pings_us:
        outcomes.pinged(name)
    for moment in stalls:
        outcomes.woke(1.6, moment)
    known = {"rivals": {}, "missing": [], "isolated_since": None, "now": NOW, **evidence}
    known["known_keys"] = {host: (since, dialled) for host, since in known.pop("foreign", {}).items()}
    return find_troubles([member(name) for name in up], list(failed), outcomes, **known)


def found(*arguments: Any, **evidence: Any) -> list[tuple[str, str]]:
    return [(one.cause, " ".join(one.members)) for one in troubles(*arguments, **evidence)]


@pytest.mark.parametrize(
    ("reason", "cause"),
    [
        ("declared dead by ann: port refused, seen by ann, bea", "crash"),
        (
            "declared dead by ann: gossipd there responds late or not at all, but its machine does; no response for 4.0 s",
            "overload",
        ),
        ("declared dead by ann: has another encryption key, or none; no response for 4.0 s", "key"),
        ("declared dead by ann: gossipd there was stopped; no response for 6.0 s", "crash"),
        (SILENT, "down"),
        ("declared dead by serf", "down"),  # Serf's agents do not say why
        (GONE, "missing"),
        ("declared dead by ann: its dog ate it", "unknown"),  # by another version
    ],
)
def test_the_first_words_of_why_a_member_is_dead_are_its_cause(reason, cause):
    assert found(failed=[member("cal", reason)]) == [(cause, "cal")]


@pytest.mark.parametrize(
    ("evidence", "expected"),
    [
        ({}, []),
        # members that are up
        ({"probes": {"ann": LOST}, "pings_us": ["ann"], "up": ["ann", "bea"]}, [("udp there", "ann")]),
        ({"probes": {"ann": LOST}, "up": ["ann", "bea"]}, [("udp here", "ann")]),
        ({"probes": {"ann": [ProbeResult.STUCK, ProbeResult.LATE]}}, [("overload", "ann")]),
        ({"probes": {"ann": [ProbeResult.KEY]}}, [("key", "ann")]),
        ({"probes": {"ann": [ProbeResult.REFUSED]}}, [("crash", "ann")]),
        ({"probes": {"ann": [ProbeResult.BLOCKED]}, "up": ["ann", "bea", "cal"]}, [("own firewall", "ann")]),
        # the same of at least half of them, and of two: this machine
        ({"probes": {"ann": LOST, "bea": LOST}, "up": ["ann", "bea", "cal", "dan"]}, [("udp here", "")]),
        (
            {"probes": {"ann": LOST, "bea": LOST}, "up": ["ann", "bea", "cal", "dan", "eve"]},
            [("udp here", "ann"), ("udp here", "bea")],
        ),
        (
            {"probes": {"ann": [ProbeResult.BLOCKED], "bea": [ProbeResult.BLOCKED]}, "up": ["ann", "bea"]},
            [("own firewall", "")],
        ),
        # keys
        ({"foreign": {HOSTS["cal"]: 990.0}, "failed": [member("cal", SILENT)]}, [("key", "cal")]),
        # that of another node at the same address, as the member was up meanwhile
        ({"foreign": {HOSTS["cal"]: 900.0 - KEY_S}, "failed": [member("cal", SILENT)]}, [("down", "cal")]),
        ({"foreign": {HOSTS["cal"]: 900.0 - KEY_S}, "failed": [member("cal", SILENT)], "up": []}, [("down", "cal")]),
        ({"foreign": {STRANGER: 990.0}}, [("stranger", STRANGER)]),
        ({"foreign": {HOSTS["ann"]: 990.0}}, []),  # it is up, so it has our key by now
        ({"foreign": {HOSTS["cal"]: 990.0}, "failed": [member("cal", SILENT)], "up": []}, [("own key", "")]),
        ({"foreign": {STRANGER: 990.0}, "up": [], "dialled": False}, [("stranger", STRANGER)]),  # it came to us
        # names
        ({"rivals": {STRANGER: ("ann", 990.0)}}, [("name", "ann")]),
        ({"rivals": {HOSTS["bea"]: ("ann", 990.0)}, "up": ["ann", "bea"]}, []),  # it has another name by now
        ({"rivals": {STRANGER: ("ann", 990.0)}, "probes": {"ann": [ProbeResult.NONE]}}, []),  # it is moving there
        ({"up": ["eve"], "failed": [member("dora", SILENT)]}, [("renamed", "dora")]),  # both at one address
        ({"rivals": {STRANGER: ("cal", 990.0)}, "failed": [member("cal", SILENT)]}, [("name", "cal"), ("down", "cal")]),
        # members that are gone
        ({"missing": ["cal", "dan"]}, [("missing", "cal dan")]),
        ({"missing": ["cal"], "up": []}, [("isolated", "")]),
        ({"isolated_since": 990.0, "failed": [member("cal", SILENT)], "probes": {"ann": LOST}}, [("isolated", "")]),
        # this process
        ({"stalls": [NOW - STALLS_S + 1, NOW]}, [("own overload", "")]),
        ({"stalls": [NOW - STALLS_S, NOW]}, []),
    ],
)
def test_evidence_leads_to_a_cause(evidence, expected):
    assert found(**evidence) == expected


def test_members_that_fall_silent_within_half_a_minute_have_one_trouble():
    """One that has been down since yesterday does not hide this."""
    times = {"bea": 100.0, "cal": 900.0, "dan": 900.0 + TOGETHER_S - 0.1}
    assert found(failed=[member(name, SILENT, changed) for name, changed in times.items()]) == [
        ("down", "bea"),
        ("split", "cal dan"),
    ]
    times["dan"] += 0.1
    assert found(failed=[member(name, SILENT, changed) for name, changed in times.items()]) == [
        ("down", "bea"),
        ("down", "cal"),
        ("down", "dan"),
    ]


def test_a_machine_that_replaces_a_failed_one_is_not_asked_to_change_its_name():
    first, _ = troubles(rivals={STRANGER: ("cal", 990.0)}, failed=[member("cal", SILENT)])
    assert first.advice == f"if {STRANGER} replaces it: gossipctl forget cal"


def test_the_failure_of_half_a_large_cluster_does_not_stop_this_node():
    """It looks for troubles each second."""
    failed = [member(f"web{number}", SILENT) for number in range(5000)]
    began = process_time()
    found(failed=failed)
    assert process_time() - began < 0.5


@pytest.mark.parametrize("name", ["web 2", "$(reboot)", "{0}", "a;b", "it's", "--rpc-addr=x"])
@pytest.mark.parametrize("of", [lambda name: explain(name, SILENT, 1.0), lambda name: troubles(missing=[name])[0]])
def test_a_name_is_quoted_in_what_people_should_type(name, of):
    trouble = of(name)
    assert trouble.members == (name,)
    command = shlex.split(trouble.advice.partition(": ")[2])
    assert command == ["gossipctl", "forget", *["--"] * name.startswith("-"), name]


@pytest.mark.parametrize("reason", sorted(CAUSES.keys() - {BLOCKED}))
def test_a_name_is_quoted_also_where_people_should_only_know_the_machine(reason):
    assert "'$(reboot) {0}'" in explain("$(reboot) {0}", reason, 1.0).advice
