"""The diagnosis of troubles from a node's evidence, with their wording and advice."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Mapping
from time import process_time
from typing import Any

import pytest

from gossipd.core.addresses import pack_ip
from gossipd.core.diagnosis.paths.path import Grade, Result, Symptom, Test
from gossipd.core.diagnosis.rules.blame import MemberFinding
from gossipd.core.diagnosis.rules.troubles import (
    FLAP_QUIET_MIN_S,
    KEY_MISMATCH_AGE_MAX_S,
    Evidence,
    explain,
    find_troubles,
)
from gossipd.core.diagnosis.rules.wording import EXPLANATIONS
from gossipd.core.swim.causes import MISSED_DEPARTURE_REASON, Cause, classify
from gossipd.core.swim.config import VERSIONS
from gossipd.core.swim.probe_history import LONG_STALL_S, STALL_WINDOW_S, ProbeHistory, ProbeResult
from gossipd.core.swim.table import DEAD, Member
from gossipd.core.wire.messages import Dead
from gossipd.model.health.incidents import GAP_MAX_S, LENGTH_MAX_S
from gossipd.model.health.troubles import Reason, Trouble, TroubleCause
from tests.support.swim import Bench

NOW = 1000.0
HOSTS = {name: f"192.0.2.{number}" for number, name in enumerate(("ann", "bea", "cal", "dan", "me"), 1)}
OTHER_HOST = "192.0.2.99"
SILENT = "no response for 4.0 s, suspected by ann"
CRASHED = "port refused, seen by me"


def member(name: str, why: str | None = None, changed: float = 900.0) -> Member:
    """Return a member's record. If `why` is given, the member was declared dead with that text at `changed`."""
    record = Member(name, pack_ip(HOSTS.get(name, "192.0.2.50")), 7946, b"", VERSIONS, changed)
    if why is not None:
        record.set_state(DEAD, changed, f"declared dead by ann: {why}", classify(why))
    return record


def finding(name: str, cause: str, test: str = "ping", has_control: bool = True) -> MemberFinding:
    result = Result(Test(test), Grade.FAILED, Reason("what was seen"), TroubleCause(cause), 950.0)
    return MemberFinding(name, (HOSTS[name], 7980), result, has_control)


def unrouted(name: str, has_control: bool) -> MemberFinding:
    one = finding(name, "unreachable", has_control=has_control)
    return one._replace(result=one.result._replace(symptom=Symptom.NO_ROUTE))


def uncontrolled(cause: str, test: str = "ping", names: Iterable[str] = ("ann", "bea")) -> dict[str, Any]:
    """Return the evidence that these members fail a test, and that no member passes it."""
    return {"up": list(names), "findings": [finding(name, cause, test, has_control=False) for name in names]}


def troubles(
    up: Iterable[str] = ("ann",),
    failed: Iterable[Member] = (),
    probes: Mapping[str, list[ProbeResult]] = {},
    outages: Mapping[str, list[float]] = {},
    stall_s: float = 1.6,
    stalls: Iterable[float] = (),
    key_mismatches: Mapping[str, float] = {},
    dialled: bool = True,
    **evidence: Any,
) -> list[Trouble]:
    """Return the troubles for this evidence. Further keyword arguments are fields of `Evidence`."""
    history = ProbeHistory()
    for name, results in probes.items():
        for result in results:
            history.add(name, result, 900.0)
    for name, times in outages.items():
        for began in times:
            history.note_outage(name, began)
    for moment in stalls:
        history.note_timer_delay(stall_s, moment)
    mismatches = {host: (since, dialled) for host, since in key_mismatches.items()}
    others = [member(name) for name in up]
    known = Evidence(
        local=member("me"), history=history, others=others, failed=list(failed), key_mismatches=mismatches, **evidence
    )
    return find_troubles(known, NOW)


def causes(*arguments: Any, **evidence: Any) -> list[tuple[str, str]]:
    """Return the cause and the space-separated members of each trouble."""
    return [(trouble.cause, " ".join(trouble.members)) for trouble in troubles(*arguments, **evidence)]


@pytest.mark.parametrize(
    ("why", "cause"),
    [
        ("port refused, seen by ann, bea", "crash"),
        ("gossipd there responds late or not at all, but its machine does; no response for 4.0 s", "overload"),
        ("has another encryption key, or none; no response for 4.0 s", "key"),
        ("gossipd there was stopped; no response for 6.0 s", "crash"),
        (SILENT, "down"),
        ("", "down"),  # Serf's agents give no reason.
        ("its dog ate it", "unknown"),  # Another version may send other reasons.
    ],
)
def test_the_first_words_of_a_dead_messages_reason_decide_the_cause(why, cause):
    bench = Bench()
    (cal,) = bench.add("cal")
    bench.states.on_dead(Dead(1, "cal", "ann", why), None, 900.0, bench.out)
    assert causes(failed=[cal]) == [(cause, "cal")]


def test_an_unknown_cause_is_shown_in_the_words_of_the_node_that_reported_it():
    (trouble,) = troubles(failed=[member("cal", "its dog ate it")])
    assert (trouble.reason, trouble.advice) == ("declared dead by ann: its dog ate it", "")


def test_a_record_from_the_snapshot_is_reported_as_missing():
    record = member("cal")
    record.reason = MISSED_DEPARTURE_REASON
    record.cause = Cause.MISSED_DEPARTURE
    (trouble,) = troubles(failed=[record])
    assert (trouble.cause, trouble.reason) == ("missing", "not seen since this node started")


def test_every_known_cause_has_an_explanation():
    assert set(EXPLANATIONS) == set(Cause) - {Cause.UNKNOWN}


@pytest.mark.parametrize(
    ("evidence", "expected"),
    [
        ({}, []),
        # blame needs a control
        ({"findings": [finding("ann", "loss", "loss")]}, [("loss", "ann")]),
        ({"findings": [finding("ann", "tcp", "tcp"), finding("bea", "tcp", "tcp")]}, [("tcp", "ann"), ("tcp", "bea")]),
        (uncontrolled("loss", "loss"), [("loss", "")]),
        (uncontrolled("loss", "loss", ["ann"]), [("loss", "ann")]),
        (uncontrolled("udp there"), [("udp here", "")]),
        (uncontrolled("key"), [("own key", "")]),
        (uncontrolled("down"), [("isolated", "")]),
        (uncontrolled("own firewall", names=["ann"]), [("own firewall", "")]),
        (uncontrolled("advertise", "listed", ["ann"]), [("advertise", "")]),
        (uncontrolled("crash"), [("crash", "ann"), ("crash", "bea")]),
        (uncontrolled("advertise"), [("advertise", "ann"), ("advertise", "bea")]),
        # An older trouble of one member does not make it a control for the others.
        (
            {"findings": [finding("cal", "tcp", "tcp"), *uncontrolled("tcp", "tcp")["findings"]]},
            [("tcp", ""), ("tcp", "cal")],
        ),
        ({"findings": [unrouted("cal", True)], "failed": [member("cal", SILENT)]}, [("unreachable", "")]),
        ({"findings": [unrouted("cal", False)], "failed": [member("dan", SILENT)]}, [("isolated", "")]),
        # A node that gets no acks cannot know who has failed.
        ({**uncontrolled("udp here"), "failed": [member("cal", SILENT)]}, [("udp here", "")]),
        ({**uncontrolled("tcp", "tcp"), "failed": [member("cal", SILENT)]}, [("tcp", ""), ("down", "cal")]),
        # A sign of life replaces the cause of death.
        ({"findings": [finding("cal", "unreachable")], "failed": [member("cal", SILENT)]}, [("unreachable", "cal")]),
        # "All is well" needs proof.
        ({"is_confirmed": False}, [("starting", "")]),
        ({"is_confirmed": False, "up": []}, []),
        ({"is_confirmed": False, **uncontrolled("unlisted", "listed")}, [("unlisted", "")]),
        # outages
        ({"outages": {"ann": [980.0, 990.0]}}, []),
        ({"outages": {"ann": [970.0, 980.0, 990.0]}}, [("flapping", "ann")]),
        ({"outages": {"ann": [NOW - FLAP_QUIET_MIN_S - back for back in (10, 5, 0)]}}, []),
        ({"outages": {"ann": [800.0, 860.0, 920.0]}}, [("flapping", "ann")]),
        ({"outages": {"me": [970.0, 980.0, 990.0]}}, [("flapping", "")]),
        # keys
        ({"key_mismatches": {HOSTS["cal"]: 990.0}, "failed": [member("cal", SILENT)]}, [("key", "cal")]),
        # that of another node at the same address, as the member was up meanwhile
        (
            {"key_mismatches": {HOSTS["cal"]: 900.0 - KEY_MISMATCH_AGE_MAX_S}, "failed": [member("cal", SILENT)]},
            [("down", "cal")],
        ),
        (
            {
                "key_mismatches": {HOSTS["cal"]: 900.0 - KEY_MISMATCH_AGE_MAX_S},
                "failed": [member("cal", SILENT)],
                "up": [],
            },
            [("down", "cal")],
        ),
        ({"key_mismatches": {OTHER_HOST: 990.0}}, [("stranger", OTHER_HOST)]),
        ({"key_mismatches": {HOSTS["ann"]: 990.0}}, []),  # it is up, so it has our key by now
        ({"key_mismatches": {HOSTS["cal"]: 990.0}, "failed": [member("cal", SILENT)], "up": []}, [("own key", "")]),
        (
            {"key_mismatches": {OTHER_HOST: 990.0}, "up": [], "dialled": False},
            [("stranger", OTHER_HOST)],
        ),  # it came to us
        # names
        ({"name_conflicts": {OTHER_HOST: ("ann", 990.0)}}, [("name", "ann")]),
        ({"name_conflicts": {HOSTS["bea"]: ("ann", 990.0)}, "up": ["ann", "bea"]}, []),  # it has another name by now
        (
            {"name_conflicts": {OTHER_HOST: ("ann", 990.0)}, "probes": {"ann": [ProbeResult.NO_EVIDENCE]}},
            [],
        ),  # it is moving there
        ({"up": ["eve"], "failed": [member("dora", SILENT)]}, [("renamed", "dora")]),  # both at one address
        (
            {"name_conflicts": {OTHER_HOST: ("cal", 990.0)}, "failed": [member("cal", SILENT)]},
            [("name", "cal"), ("down", "cal")],
        ),
        # members that are gone
        ({"missing": {"cal": 1.0, "dan": 1.0}}, [("missing", "cal dan")]),
        ({"missing": {"cal": 1.0}, "up": []}, [("isolated", "")]),
        ({"isolated_since": 990.0, "failed": [member("cal", SILENT)]}, [("isolated", "")]),
        # this process
        ({"stalls": [NOW - STALL_WINDOW_S + 1, NOW]}, [("own overload", "")]),
        ({"stalls": [NOW - STALL_WINDOW_S, NOW]}, []),
        ({"stalls": [NOW], "stall_s": LONG_STALL_S}, [("own overload", "")]),
    ],
)
def test_evidence_leads_to_a_cause(evidence, expected):
    assert causes(**evidence) == expected


def test_members_that_fall_silent_within_half_a_minute_have_one_trouble():
    """A member that has been down for much longer does not prevent the grouping."""
    times = {"bea": 100.0, "cal": 900.0, "dan": 900.0 + GAP_MAX_S}
    assert causes(failed=[member(name, SILENT, changed) for name, changed in times.items()]) == [
        ("down", "bea"),
        ("split", "cal dan"),
    ]
    times["dan"] += 0.1
    assert causes(failed=[member(name, SILENT, changed) for name, changed in times.items()]) == [
        ("down", "bea"),
        ("down", "cal"),
        ("down", "dan"),
    ]


def test_steady_turnover_is_not_one_endless_incident():
    times = [500.0 + GAP_MAX_S * step for step in range(int(LENGTH_MAX_S / GAP_MAX_S) + 3)]
    found = troubles(failed=[member(f"web{at:.0f}", SILENT, at) for at in reversed(times)])
    assert [(trouble.cause, len(trouble.members), trouble.since) for trouble in found] == [
        ("split", len(times) - 2, times[0]),
        ("split", 2, times[-2]),
    ]


def test_a_member_with_a_specific_cause_neither_joins_nor_divides_a_group_of_silent_ones():
    failed = [member("bea", SILENT, 900.0), member("cal", "port refused", 901.0), member("dan", SILENT, 902.0)]
    assert causes(failed=failed) == [("crash", "cal"), ("split", "bea dan")]


@pytest.mark.parametrize(("stopped", "expected"), [(2, [("crash", "bea"), ("crash", "cal")]), (1, [("isolated", "")])])
def test_this_node_is_not_reported_isolated_if_all_other_members_announced_a_stop(stopped, expected):
    failed = [member(name, "gossipd there was stopped") for name in ("bea", "cal")]
    for record in failed[:stopped]:
        record.back_by = 900.0
    assert causes(up=[], failed=failed, isolated_since=890.0) == expected


def test_the_invitation_is_made_on_the_machine_that_has_the_clusters_key():
    (own_key,) = troubles(up=[], key_mismatches={OTHER_HOST: 990.0})
    assert own_key.reason == f"encryption key does not match that of {OTHER_HOST}"
    assert own_key.advice == (
        f"if you trust {OTHER_HOST}, run there: gossipctl invite  # then run its output on this machine; "
        "for an unencrypted cluster, you can instead set encryption.verify_incoming and verify_outgoing to false"
    )
    (other_key,) = troubles(key_mismatches={HOSTS["cal"]: 990.0}, failed=[member("cal", SILENT)])
    assert other_key.advice == (
        "if you trust it, run on this machine: gossipctl invite  # then run its output on cal; "
        "if cal is down or set up correctly, another machine may have taken its address"
    )


def test_settled_claims_to_a_name_do_not_hide_another():
    claims = {HOSTS["bea"]: ("ann", 990.0), "192.0.2.98": ("bea", 990.0), OTHER_HOST: ("cal", 990.0)}
    moving = {"bea": [ProbeResult.NO_EVIDENCE]}
    assert causes(name_conflicts=claims, up=["ann", "bea", "cal"], probes=moving) == [("name", "cal")]


def test_a_machine_that_replaces_a_failed_one_is_not_asked_to_change_its_name():
    first, _ = troubles(name_conflicts={OTHER_HOST: ("cal", 990.0)}, failed=[member("cal", SILENT)])
    assert first.advice == f"if {OTHER_HOST} replaces it, run: gossipctl status --wait 2m"


def test_the_failure_of_half_a_large_cluster_does_not_stop_this_node():
    """The daemon looks for troubles once a second, so the search must be quick."""
    failed = [member(f"web{number}", SILENT) for number in range(5000)]
    began = process_time()
    causes(failed=failed)
    assert process_time() - began < 0.5


@pytest.mark.parametrize("name", ["web 2", "$(reboot)", "{0}", "a;b", "it's", "--rpc-addr=x"])
@pytest.mark.parametrize(
    "trouble_for",
    [lambda name: explain(member(name), Cause.NO_RESPONSE, 1.0), lambda name: troubles(missing={name: 1.0})[0]],
)
def test_a_name_is_quoted_in_commands(name, trouble_for):
    trouble = trouble_for(name)
    assert trouble.members == (name,)
    command = shlex.split(trouble.advice_parts[-1].text)
    separator = ["--"] if name.startswith("-") else []
    assert command == ["gossipctl", "forget", *separator, name]


@pytest.mark.parametrize("cause", EXPLANATIONS)
def test_a_name_is_also_quoted_where_it_only_identifies_the_machine(cause):
    assert "'$(reboot) {0}'" in explain(member("$(reboot) {0}"), cause, 1.0).advice


def test_advice_names_the_members_port():
    (trouble,) = troubles(findings=[finding("ann", "tcp", "tcp")])
    assert trouble.advice.startswith("allow TCP from this machine to port 7980 of ann")


def test_without_a_control_the_advice_admits_that_either_end_may_be_at_fault():
    (trouble,) = troubles(**uncontrolled("tcp", "tcp", ["ann"]))
    assert "the fault may also be on this machine" in trouble.advice


def test_a_long_missing_member_that_shows_life_is_not_to_be_forgotten():
    silent, running = troubles(missing={"cal": 1.0, "dan": 1.0}, missing_with_life={"dan"})
    assert (silent.members, running.members) == (("cal",), ("dan",))
    assert "forget cal" in silent.advice and "forget" not in running.advice


def test_missing_members_have_been_gone_since_the_last_of_them_failed():
    silent, running = troubles(missing={"cal": 3.0, "dan": 7.0, "eve": 5.0}, missing_with_life={"dan"})
    assert (silent.since, running.since) == (5.0, 7.0)


def test_equal_troubles_of_several_members_are_combined_and_get_local_advice():
    reported = [Trouble(TroubleCause.HANDLER, (name,), at, "it fails") for name, at in (("bea", 5.0), ("ann", 7.0))]
    (trouble,) = troubles(reported=reported)
    assert (trouble.members, trouble.since) == (("ann", "bea"), 5.0) and trouble.advice.startswith("on ann, run: ")


def starts(**evidence: Any) -> list[tuple[str, float]]:
    return [(trouble.cause, trouble.since) for trouble in troubles(**evidence)]


@pytest.mark.parametrize(
    ("evidence", "expected"),
    [
        ({"stalls": [NOW - 30, NOW - 10]}, [("own overload", NOW - 30)]),
        ({"stalls": [NOW - 30, NOW - 10], "stall_s": 5.0}, [("own overload", NOW - 10)]),
        ({"stalls": [NOW - 10], "stall_s": 4.9}, []),
        ({"stalls": [NOW - STALL_WINDOW_S], "stall_s": 5.0}, []),
        ({"outages": {"ann": [970.0, 980.0, 990.0]}}, [("flapping", 970.0)]),
        ({"outages": {"me": [970.0, 980.0, 990.0]}}, [("flapping", 970.0)]),
        ({"outages": {"ann": [700.0, 980.0, 990.0]}}, []),
        ({"outages": {"ann": [700.1, 980.0, 990.0]}}, [("flapping", 700.1)]),
        ({"outages": {"ann": [960.0, 965.0, 970.1]}}, [("flapping", 960.0)]),
        ({"outages": {"ann": [870.0, 880.0, 920.0]}}, []),
        ({"outages": {"ann": [870.0, 880.0, 920.1]}}, [("flapping", 870.0)]),
        ({"outages": {"ann": [870.0, 910.0, 915.0, 920.1]}}, [("flapping", 870.0)]),
        ({"failed": [member("bea", SILENT, 902.0), member("cal", SILENT, 901.0)]}, [("split", 901.0)]),
        ({"outages": {"me": [970.0, 980.0, 990.0]}, **uncontrolled("tcp", "tcp")}, [("tcp", 950.0)]),
        ({"isolated_since": 990.0}, [("isolated", 990.0)]),
        ({"isolated_since": 903.0, **uncontrolled("down")}, [("isolated", 903.0)]),
        ({"isolated_since": 903.0, **uncontrolled("own firewall")}, [("own firewall", 903.0)]),
        ({"isolated_since": 990.0, **uncontrolled("own firewall")}, [("own firewall", 950.0)]),
        ({"isolated_since": 903.0, "findings": [unrouted("ann", False)]}, [("isolated", 903.0)]),
        ({"missing": {"cal": 1.0}, "up": []}, [("isolated", NOW)]),
        ({"key_mismatches": {HOSTS["cal"]: 840.1}, "failed": [member("cal", SILENT)]}, [("key", 840.1)]),
        ({"key_mismatches": {OTHER_HOST: 990.0}, "up": []}, [("own key", 990.0)]),
        ({"up": ["eve"], "failed": [member("dora", SILENT)]}, [("renamed", 900.0)]),
    ],
)
def test_a_trouble_dates_from_its_first_evidence_and_ends_when_that_is_old(evidence, expected):
    assert starts(**evidence) == expected


FLAPS = {"outages": {"ann": [970.0, 980.0, 990.0]}}
CLONE = {"name_conflicts": {OTHER_HOST: ("ann", 990.0)}}
NEWCOMER = {"newcomers": [finding("dan", "unreachable")]}


ALONE = {"isolated_since": 990.0, "up": []}


@pytest.mark.parametrize(
    ("evidence", "expected"),
    [
        # Silence is isolation unless a member has shown a reason of its own.
        ({"isolated_since": 990.0, "findings": [finding("ann", "down")]}, [("isolated", "")]),
        ({"isolated_since": 990.0, "findings": [finding("ann", "unknown")]}, [("isolated", "")]),
        ({"isolated_since": 990.0, "findings": [finding("ann", "crash")]}, [("crash", "ann")]),
        (
            {"isolated_since": 990.0, "findings": [finding("ann", "down"), finding("bea", "crash")]},
            [("down", "ann"), ("crash", "bea")],
        ),
        (ALONE | {"failed": [member("ann", CRASHED)]}, [("crash", "ann")]),
        (ALONE | {"failed": [member("ann", SILENT)]}, [("isolated", "")]),
        (ALONE | {"failed": [member("ann", CRASHED)], "findings": [finding("ann", "down")]}, [("isolated", "")]),
        (ALONE | {"failed": [member("ann", CRASHED)], "up": ["bea"]}, [("isolated", "")]),
        # A firewall that rejects everything looks like a crash of all members.
        (ALONE | {"failed": [member("ann", CRASHED), member("bea", CRASHED)]}, [("isolated", "")]),
        (
            {"missing": {"cal": 1.0}, "up": [], "findings": [finding("ann", "crash")]},
            [("missing", "cal"), ("crash", "ann")],
        ),
        # Each member has one trouble about its path.
        (CLONE | {"findings": [finding("ann", "tcp", "tcp")]}, [("name", "ann")]),
        (CLONE | {"findings": [finding("ann", "down")]}, [("name", "ann"), ("down", "ann")]),
        (FLAPS | {"findings": [finding("ann", "tcp", "tcp")]}, [("tcp", "ann")]),
        (FLAPS | {"findings": [finding("ann", "down")]}, [("flapping", "ann")]),
        (FLAPS | {"up": ["bea"], "failed": [member("ann", SILENT)]}, [("flapping", "ann")]),
        # A newcomer is neither a stranger nor merely missing.
        (NEWCOMER | {"key_mismatches": {HOSTS["dan"]: 990.0}}, [("unreachable", "dan")]),
        (NEWCOMER | {"missing": {"dan": 1.0}, "missing_with_life": {"dan"}}, [("unreachable", "dan")]),
        # Only a trouble of this machine makes it unnecessary to say that it is starting.
        ({"is_confirmed": False, "failed": [member("cal", SILENT)]}, [("down", "cal"), ("starting", "")]),
        (
            {"is_confirmed": False, "failed": [member("cal", SILENT)], "stalls": [NOW, NOW]},
            [("own overload", ""), ("down", "cal")],
        ),
        ({"stalls": [NOW, NOW], "isolated_since": 990.0}, [("own overload", ""), ("isolated", "")]),
        # A member's own report adds nothing to what this node has seen.
        (FLAPS | {"reported": [Trouble(TroubleCause.FLAPPING, ("ann",), 1.0, "restarts")]}, [("flapping", "ann")]),
        (
            FLAPS | {"reported": [Trouble(TroubleCause.FLAPPING, ("bea",), 1.0, "restarts")]},
            [("flapping", "ann"), ("flapping", "bea")],
        ),
        (
            FLAPS | {"reported": [Trouble(TroubleCause.DISK, ("ann",), 1.0, "full")]},
            [("flapping", "ann"), ("disk", "ann")],
        ),
    ],
)
def test_the_most_telling_evidence_takes_precedence(evidence, expected):
    assert causes(**evidence) == expected


def test_with_a_single_member_either_end_may_be_down():
    assert troubles(isolated_since=990.0)[0].reason == "no member responds: either ann or the network is down"
    assert troubles(up=["ann", "bea"], isolated_since=990.0)[0].reason == "no member responds"


def test_the_reason_agrees_with_the_number_of_members():
    (one,), (two,) = troubles(missing={"cal": 1.0}), troubles(missing={"cal": 1.0, "dan": 1.0})
    assert (one.reason, two.reason) == ("failed long ago and has not returned", "failed long ago and have not returned")
    assert one.plural_reason == two.reason and two.advice_member == "cal"


@pytest.mark.parametrize(
    ("evidence", "reason", "line"),
    [
        (
            {"stalls": [NOW], "stall_s": 5.25},
            "gossipd was stalled for 5.2 s",
            "uptime; systemctl show -p CPUQuotaPerSecUSec gossipd; top",
        ),
        ({"isolated_since": 990.0, "up": ["ann", "bea"]}, "no member responds", "ip addr; ip route; nft list ruleset"),
        (uncontrolled("down"), "no member responds", "ip addr; ip route; nft list ruleset"),
        (
            {"is_confirmed": False},
            "starting: no member has confirmed yet that it lists and reaches this node",
            "gossipctl status --wait 30s",
        ),
        (
            {"outages": {"ann": [600.0, 960.0, 970.0, 980.0, 990.0]}},
            "has stopped responding 4 times in the last few minutes",
            "gossipctl status; journalctl -eu gossipd; ip -s link",
        ),
        (
            {"outages": {"me": [960.0, 970.0, 980.0, 990.0]}},
            "has lost contact with all members 4 times",
            "ip -s link; journalctl -ek",
        ),
        (
            CLONE,
            f"another machine uses this name: {OTHER_HOST}",
            "hostnamectl set-hostname NAME; systemctl restart gossipd",
        ),
        (
            {"up": ["eve"], "failed": [member("dora", SILENT)]},
            "its address now belongs to eve",
            "gossipctl forget dora",
        ),
        (
            {"key_mismatches": {OTHER_HOST: 990.0}},
            "encryption key is missing or does not match this node's",
            "gossipctl invite",
        ),
        (
            {"failed": [member("cal", "gossipd there was stopped")]},
            "gossipd has stopped, and has not started again",
            "journalctl -eu gossipd; gossipd --check && systemctl start gossipd",
        ),
        (
            {"failed": [member("cal", "port refused")]},
            "gossipd is not running",
            "journalctl -eu gossipd; systemctl start gossipd",
        ),
        (
            {"failed": [member("cal", "gossipd there responds late or not at all, but its machine does")]},
            "gossipd responds late or not at all, although its machine is reachable",
            "uptime; systemctl show -p CPUQuotaPerSecUSec gossipd; top",
        ),
    ],
)
def test_each_trouble_has_its_reason_and_the_command_that_helps(evidence, reason, line):
    (trouble,) = troubles(**evidence)
    assert (trouble.reason, [part.text for part in trouble.advice_parts if part.is_command]) == (reason, [line])


def test_a_failed_member_whose_address_this_node_has_taken_over_was_renamed():
    former = member("dora", SILENT)
    former.move(pack_ip(HOSTS["me"]), 7946)
    assert [trouble.reason for trouble in troubles(failed=[former])] == ["its address now belongs to me"]
    former.move(former.addr, 7000)
    assert causes(failed=[former]) == [("down", "dora")]


def test_reported_troubles_with_different_reasons_stay_apart():
    reported = [Trouble(TroubleCause.DISK, (name,), 5.0, why) for name, why in (("ann", "full"), ("bea", "slow"))]
    assert causes(reported=reported) == [("disk", "ann"), ("disk", "bea")]


def test_members_with_specific_causes_are_listed_in_the_order_of_their_failures():
    failed = [member("bea", "port refused", 902.0), member("cal", "port refused", 901.0)]
    assert causes(failed=failed) == [("crash", "cal"), ("crash", "bea")]
