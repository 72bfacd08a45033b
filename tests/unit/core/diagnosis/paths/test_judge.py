"""The judgement of each test from hand-made observations, on both sides of every threshold."""

from __future__ import annotations

from math import inf

import pytest

from gossipd.core.diagnosis.evidence.signs import NO_SIGN, Sign
from gossipd.core.diagnosis.paths.judge import Judge, describe, explain_running
from gossipd.core.diagnosis.paths.messages import PathReport
from gossipd.core.diagnosis.paths.path import Grade, Path, Symptom, Test, Trial
from gossipd.core.failures import ExchangeFailure, FailureKind
from gossipd.core.swim.config import SwimConfig
from gossipd.core.wire.reasons import DECRYPT_FAILED, OTHER_CLUSTER, WRONG_LABEL
from tests.unit.core.diagnosis.rig import OWN, OWN_TEXT, REFUSED, TIMEOUT

HOST = "10.0.0.1"
WHERE = f"{HOST}:7946"
NO_REPLY = ExchangeFailure(FailureKind.READ_TIMEOUT)
LISTS = PathReport(OWN[0], OWN_TEXT)
PASSED, FAILED, OPEN, SKIPPED = Grade


def acked(*times, rtt_s=0.001):
    return [Trial(at, at + rtt_s) for at in times]


def lost(*times, sign=NO_SIGN):
    return [Trial(at, sign=sign) for at in times]


def broken(failure, *times):
    return [Trial(at, at + 0.25, failure) for at in times]


def judged(test, since=10, now=50, acks_needed=3, is_new=False, tcp_pings=True, **observed):
    """Judge a test that began at `since`. The other arguments are attributes of the path."""
    path = Path("ann", (HOST, 7946), now)
    for name, value in observed.items():
        if name == "round_trips":
            path.round_trips.extend(value)
        elif isinstance(value, list):
            for trial in value:
                getattr(path, name).add(trial)
        else:
            setattr(path, name, value)
    config = SwimConfig("me", bytes(4), tcp_pings=tcp_pings)
    result = Judge(path, config, OWN, since, now, acks_needed, is_new, 0.5).result(Test(test))
    assert result.test == test
    return result


def state(test, **observed):
    """Return the cause if the test has failed, and otherwise its outcome."""
    result = judged(test, **observed)
    return result.cause if result.outcome is FAILED else result.outcome


# The ping. Five pings from the time 10 are lost, so only evidence from the second one, at 11, counts.

FIVE = range(10, 15)
SILENT = {"pings": lost(*FIVE), "connections": broken(TIMEOUT, 11), "relayed": lost(11)}
BLOCKED = {"pings": lost(*range(10, 24)), "connections": acked(11)}
HEARD = PathReport(OWN[0], OWN_TEXT, pinged_ago_s=9)
LOSSY = [trial for at in range(4) for trial in (*lost(2 * at), *acked(2 * at + 1))]


def signed(*sign):
    return {"pings": lost(*FIVE, sign=Sign(*sign))}


def rejected(reason):
    return {"connections": broken(ExchangeFailure(FailureKind.BAD_REPLY, reason=reason), 11)}


@pytest.mark.parametrize(
    ("observed", "expected"),
    [
        ({}, OPEN),
        ({"pings": acked(10)}, PASSED),
        ({"pings": acked(9)}, OPEN),
        (SILENT | {"pings": acked(10) + lost(11, 12, 13, 14)}, PASSED),
        (SILENT | {"pings": acked(10) + lost(10, 11, 12, 13, 14)}, "down"),
        (SILENT, "down"),
        (SILENT | {"pings": lost(10, 11, 12, 13)}, OPEN),
        # The last ping has had its time, which grows with the latest three round trips.
        (SILENT | {"now": 14.5}, "down"),
        (SILENT | {"now": 14.4}, OPEN),
        (SILENT | {"now": 16, "round_trips": acked(1, rtt_s=1) + acked(2, 3)}, "down"),
        (SILENT | {"now": 15.9, "round_trips": acked(1, rtt_s=1) + acked(2, 3)}, OPEN),
        (SILENT | {"now": 15.9, "round_trips": acked(1, rtt_s=1) + acked(2, 3, 4)}, "down"),
        # Old failures count only together with a fresh one.
        (SILENT | {"since": 14, "connections": broken(TIMEOUT, 14), "relayed": lost(14)}, "down"),
        (SILENT | {"since": 14, "connections": broken(TIMEOUT, 13), "relayed": lost(14)}, OPEN),
        (SILENT | {"since": 15, "connections": broken(TIMEOUT, 15), "relayed": lost(15)}, OPEN),
        # The other routes must have been tried.
        (SILENT | {"connections": broken(TIMEOUT, 10.9)}, OPEN),
        (SILENT | {"connections": lost(11)}, OPEN),
        (SILENT | {"connections": broken(TIMEOUT, 49.75)}, "down"),
        (SILENT | {"connections": [], "tcp_pings": False}, "down"),
        (SILENT | {"relayed": lost(10.9)}, OPEN),
        (SILENT | {"relayed": lost(49.5)}, "down"),
        (SILENT | {"relayed": lost(49.6)}, OPEN),
        (SILENT | {"relayed": lost(10.9, 11, 49.6)}, "down"),
        # Errors of this machine need no other route.
        ({"pings": lost(*FIVE), "send_error": "EPERM", "send_error_at": 11}, "own firewall"),
        ({"pings": lost(*FIVE), "send_error": "ENETUNREACH", "send_error_at": 11}, "unreachable"),
        (SILENT | {"send_error": "EPERM", "send_error_at": 10.9}, "down"),
        (SILENT | {"send_error": "ENETUNREACH", "send_error_at": 10.9}, "down"),
        (SILENT | {"send_error": "ENOBUFS", "send_error_at": 11}, "down"),
        # The way in which the last connection failed.
        (SILENT | {"connections": broken(TIMEOUT, 11) + broken(REFUSED, 12)}, "crash"),
        (SILENT | {"refused_at": 11}, "crash"),
        (SILENT | {"refused_at": 10.9}, "down"),
        (SILENT | {"connections": broken(NO_REPLY, 11)}, "overload"),
        (SILENT | rejected("garbage"), "unreachable"),
        (SILENT | {"connections": broken(ExchangeFailure.remote_error("no"), 11)}, "unreachable"),
        (SILENT | rejected(DECRYPT_FAILED), "key"),
        (SILENT | rejected(OTHER_CLUSTER), "rejected"),
        (SILENT | rejected(DECRYPT_FAILED) | signed(1, HOST, WRONG_LABEL), "rejected"),
        (SILENT | rejected(DECRYPT_FAILED) | signed(1, HOST, WRONG_LABEL) | {"now": 61}, "key"),
        (SILENT | rejected(DECRYPT_FAILED) | signed(1, HOST), "key"),
        # A sign of life counts only between two lost pings, and for a minute.
        (SILENT | signed(12, HOST), "unreachable"),
        (SILENT | signed(11, HOST), "down"),
        (SILENT | signed(12, HOST) | {"now": 71.9}, "unreachable"),
        (SILENT | signed(12, HOST) | {"now": 72}, "down"),
        (SILENT | signed(12, "10.7.7.7"), "advertise"),
        (SILENT | signed(12, HOST, DECRYPT_FAILED) | {"relayed": []}, "key"),
        (SILENT | signed(11, HOST, DECRYPT_FAILED), "down"),
        (SILENT | signed(12, HOST, WRONG_LABEL), "rejected"),
        (SILENT | signed(11.5, HOST), "unreachable"),
        (SILENT | {"pings": lost(10, 11, 12, 13) + lost(14, sign=Sign(13.5, HOST))}, "unreachable"),
        # A member that responds by another route must lose more pings, and twice as many on a lossy path.
        (BLOCKED, "udp here"),
        (BLOCKED | {"pings": lost(*range(10, 23))}, OPEN),
        (BLOCKED | {"pings": LOSSY + lost(*range(10, 37))}, OPEN),
        (BLOCKED | {"pings": LOSSY + lost(*range(10, 38))}, "udp here"),
        (BLOCKED | {"connections": acked(11) + broken(TIMEOUT, 12)}, "udp here"),
        (BLOCKED | {"connections": acked(22, rtt_s=1)}, "udp here"),
        (BLOCKED | {"connections": acked(23)}, OPEN),
        (BLOCKED | {"connections": broken(TIMEOUT, 11), "relayed": acked(11)}, "unreachable"),
        (BLOCKED | {"connections": [], "tcp_pings": False, "relayed": acked(11)}, "unreachable"),
        (SILENT | {"relayed": acked(11)}, OPEN),
        # The direction in which UDP is lost.
        (BLOCKED | {"refused_at": 11}, "udp there"),
        (BLOCKED | {"refused_at": 10.9}, "udp here"),
        (BLOCKED | {"incoming_udp": acked(11)}, "udp there"),
        (BLOCKED | {"report": HEARD, "report_at": 19.9}, "udp there"),
        (BLOCKED | {"report": HEARD, "report_at": 20}, "udp here"),
        (BLOCKED | {"report": PathReport(pinged_ago_s=9), "report_at": 20}, "unreachable"),
        (BLOCKED | {"report": HEARD, "report_at": 20, "incoming_tcp": acked(10)}, "udp here"),
        (BLOCKED | {"report": HEARD, "report_at": 20, "incoming_tcp": lost(10)}, OPEN),
        (BLOCKED | {"report": HEARD, "report_at": 20, "incoming_tcp": lost(10, 49.1)}, OPEN),
        (BLOCKED | {"report": HEARD, "report_at": 20, "incoming_tcp": lost(10, 49)}, "unreachable"),
    ],
)
def test_the_ping(observed, expected):
    assert state("ping", **observed) == expected


@pytest.mark.parametrize(
    ("observed", "reason", "symptom"),
    [
        (SILENT, f"does not respond at {WHERE} (UDP: no response; TCP: timeout)", None),
        (
            SILENT | {"connections": [], "tcp_pings": False, "send_error": "ENOBUFS", "send_error_at": 11},
            f"does not respond at {WHERE} (UDP: cannot be sent, ENOBUFS)",
            None,
        ),
        (
            SILENT | {"send_error": "ENETUNREACH", "send_error_at": 11},
            "this machine has no route to it",
            Symptom.NO_ROUTE,
        ),
        (
            SILENT | signed(12, "10.7.7.7"),
            f"runs and sends from 10.7.7.7, but does not respond at its address {WHERE} "
            "(UDP: no response; TCP: timeout)",
            None,
        ),
        (SILENT | rejected(OTHER_CLUSTER), f"sends messages that this node rejects ({OTHER_CLUSTER})", None),
        (
            SILENT | {"connections": broken(ExchangeFailure.remote_error("no"), 11)},
            f"something listens at {WHERE}, but does not respond as this member "
            "(UDP: no response; TCP: remote error: no)",
            Symptom.OTHER_LISTENER,
        ),
        (
            BLOCKED | {"connections": broken(TIMEOUT, 11), "relayed": acked(11)},
            f"responds to other members, but not to this node at {WHERE} (UDP: no response; TCP: timeout)",
            Symptom.ONLY_THIS_PATH,
        ),
        (BLOCKED, "responds by TCP, but not by UDP (UDP: no response; TCP: works)", None),
        (
            BLOCKED | {"report": HEARD, "report_at": 20},
            "receives this node's pings, but its UDP packets do not arrive (UDP: no response; TCP: works)",
            None,
        ),
        (BLOCKED | {"refused_at": 11}, "does not receive this node's UDP packets (UDP: refused; TCP: works)", None),
        (
            BLOCKED | {"report": PathReport(pinged_ago_s=9), "report_at": 20},
            f"receives this node's pings, but cannot reach it at {OWN_TEXT} (UDP: no response; TCP: works)",
            Symptom.NO_WAY_BACK,
        ),
        (
            BLOCKED | {"report": HEARD, "report_at": 20, "incoming_tcp": lost(10, 11)},
            f"receives this node's pings, but cannot reach it at {OWN_TEXT} by UDP or TCP",
            Symptom.NO_WAY_BACK,
        ),
    ],
)
def test_a_failed_ping_dates_from_the_first_lost_one_and_says_what_was_seen(observed, reason, symptom):
    result = judged("ping", **observed)
    assert (result.since, result.observed.singular, result.symptom) == (10, reason, symptom)


def pattern(marks, start=10):
    """Return ten pings a second: acknowledged for each ".", and lost for each "x"."""
    return [(acked if mark == "." else lost)(start + number / 10)[0] for number, mark in enumerate(marks)]


@pytest.mark.parametrize(
    ("pings", "outcome", "cause", "is_control"),
    [
        (pattern(".."), OPEN, "unknown", True),
        (pattern("..."), PASSED, "unknown", False),
        (pattern("." * 63), PASSED, "unknown", False),
        (pattern("." * 64), PASSED, "unknown", True),
        (pattern("x." * 3), OPEN, "unknown", True),
        (pattern("x." * 4), OPEN, "loss", True),
        (pattern("x." * 9), OPEN, "loss", True),
        (pattern("x." * 10), FAILED, "loss", True),
        # An earlier failure stays open until a fresh loss confirms it, or enough acks repair it.
        (pattern("x." * 10, start=0) + pattern("..."), OPEN, "loss", True),
        (pattern("x." * 10, start=0) + pattern("x"), OPEN, "loss", True),
        (pattern("x." * 10, start=0) + pattern("x."), FAILED, "loss", True),
    ],
)
def test_loss(pings, outcome, cause, is_control):
    result = judged("loss", pings=pings)
    assert (result.outcome, result.cause, result.is_control) == (outcome, cause, is_control)


def test_loss_is_counted_from_the_start_of_the_lossy_stretch():
    result = judged("loss", pings=pattern("." * 10 + "x.." * 12))
    assert (result.since, result.observed.singular) == (11, "33% loss: 12 of 36 pings got no ack")
    assert judged("loss", pings=pattern("x..")).observed.singular == "1 of 3 pings lost"


STALLING = PathReport(is_stalling=True)


@pytest.mark.parametrize(
    ("observed", "expected"),
    [
        ({}, OPEN),
        ({"round_trips": acked(9, rtt_s=0.5)}, OPEN),
        ({"round_trips": acked(9.5, rtt_s=0.5)}, PASSED),
        ({"round_trips": acked(8, 10)}, PASSED),
        ({"round_trips": acked(10, 11, 12, rtt_s=0.5)}, PASSED),
        ({"round_trips": acked(10, 11, 12, rtt_s=0.6)}, "slow"),
        ({"round_trips": acked(10, 11, rtt_s=0.6)}, OPEN),
        ({"round_trips": acked(10, 11, 12, rtt_s=0.6) + acked(13)}, PASSED),
        ({"round_trips": acked(10), "report": STALLING, "report_at": 10}, "overload"),
        ({"round_trips": acked(10), "report": STALLING, "report_at": 9}, PASSED),
        ({"round_trips": acked(10), "report": LISTS, "report_at": 10}, PASSED),
        # One stall delays pings that were sent together, and ends with their acks arriving together.
        ({"round_trips": acked(10, 10.1, 10.24, rtt_s=1)}, OPEN),
        ({"round_trips": acked(10, 10.1, 10.25, rtt_s=1)}, "slow"),
        ({"round_trips": [Trial(10, 13), Trial(11, 13), Trial(12, 13.9)]}, OPEN),
        ({"round_trips": [Trial(10, 13), Trial(11, 13), Trial(12, 14)]}, "slow"),
        ({"round_trips": [Trial(10, 12), Trial(11, 12), Trial(12, 12.6)]}, "slow"),
    ],
)
def test_delay(observed, expected):
    assert state("delay", **observed) == expected


def test_the_delay_is_the_median_of_the_late_acks_or_else_of_all():
    trips = [Trial(10 + 2 * n, 10 + 2 * n + rtt_s) for n, rtt_s in enumerate((0.008, 0.002, 0.9, 0.6, 0.7))]
    assert judged("delay", round_trips=trips[:2]).observed.singular == "round trip 5.0 ms"
    assert judged("delay", round_trips=acked(10, rtt_s=0.012)).observed.singular == "round trip 12 ms"
    slow = judged("delay", round_trips=trips)
    assert (slow.since, slow.observed.singular) == (14, "round trip 700 ms, more than the probe timeout of 500 ms")


SIX = range(10, 16)
RUNNING = acked(10, 14)


@pytest.mark.parametrize(
    ("observed", "expected"),
    [
        ({"padded": acked(10)}, PASSED),
        ({"padded": acked(9)}, OPEN),
        ({}, "packet size"),
        ({"padded": lost(11, 12, 13, 14, 15), "pings": acked(11, 14)}, OPEN),
        ({"now": 15.4}, OPEN),
        ({"since": 15, "pings": acked(10, 15)}, "packet size"),
        ({"since": 15}, OPEN),
        ({"since": 16, "pings": acked(10, 16)}, OPEN),
        # The member must have run throughout, and in time.
        ({"pings": acked(9.9, 14)}, OPEN),
        ({"pings": acked(10, 13.9)}, OPEN),
        ({"pings": acked(13.9, 14)}, "packet size"),
        ({"pings": lost(10) + acked(14)}, OPEN),
        ({"refused_at": 10}, OPEN),
        ({"refused_at": 9.9}, "packet size"),
        # Of a longer run of failures, only the last six count.
        ({"padded": lost(8, 9, *SIX), "refused_at": 9.9}, "packet size"),
        ({"padded": lost(8, 9, *SIX), "pings": acked(9, 14)}, OPEN),
        ({"round_trips": acked(10) + acked(14, rtt_s=0.6)}, OPEN),
        ({"round_trips": acked(10, rtt_s=0.6) + acked(14, rtt_s=0.5)}, "packet size"),
    ],
)
def test_size(observed, expected):
    assert state("size", **{"padded": lost(*SIX), "pings": RUNNING} | observed) == expected


def test_only_a_member_that_pads_its_acks_is_a_control_for_size():
    assert judged("size", padded=acked(10), report=LISTS).is_control
    assert not judged("size", padded=acked(10)).is_control
    assert judged("size", padded=acked(10)).observed.singular == "packets of 1350 bytes arrive"


@pytest.mark.parametrize(
    ("observed", "expected", "text", "symptom"),
    [
        ({"tcp_pings": False}, SKIPPED, "TCP pings are turned off", None),
        ({"connections": acked(10)}, PASSED, "acknowledged", None),
        ({"connections": acked(9) + lost(10, 11, 12)}, OPEN, "no reply yet", None),
        ({"connections": broken(TIMEOUT, 10) + broken(REFUSED, 11)}, OPEN, "refused", None),
        ({"connections": broken(REFUSED, 10, 11, 12)}, FAILED, "UDP works, but TCP does not (refused)", None),
        ({"connections": broken(TIMEOUT, 10, 11, 12)}, FAILED, "UDP works, but TCP does not (timeout)", None),
        (
            {"connections": broken(REFUSED, 10, 11) + broken(NO_REPLY, 12)},
            FAILED,
            "UDP works and TCP connects, but the request fails (connected, but no reply)",
            Symptom.UNSERVED,
        ),
    ],
)
def test_tcp(observed, expected, text, symptom):
    result = judged("tcp", pings=RUNNING, **observed)
    assert (result.outcome, result.symptom) == (expected, symptom) and result.observed.singular.startswith(text)
    assert (result.cause, result.since) == (("tcp", 10) if expected is FAILED else ("unknown", inf))


def test_a_connection_is_described_by_the_systems_error():
    assert describe(ExchangeFailure(FailureKind.CONNECT_ERROR, "no route to host")) == "no route to host"
    assert describe(None) == "acknowledged"


OMITS = {"report": PathReport(OWN[0]), "listings": lost(8, 9, 10)}
MOVED = PathReport(OWN[0], "10.7.7.7:7946")


@pytest.mark.parametrize(
    ("test", "observed", "expected"),
    [
        ("listed", {}, OPEN),
        ("listed", {"padded": acked(10)}, SKIPPED),
        ("listed", {"connections": acked(10)}, SKIPPED),
        ("listed", {"report": LISTS, "listings": acked(10)}, PASSED),
        ("listed", {"report": LISTS, "listings": acked(9)}, OPEN),
        ("listed", OMITS, "unlisted"),
        ("listed", OMITS | {"listings": lost(10, 11)}, OPEN),
        ("listed", OMITS | {"since": 11}, OPEN),
        ("listed", OMITS | {"is_new": True}, OPEN),
        ("listed", OMITS | {"report": PathReport("10.7.7.7")}, "advertise"),
        ("listed", OMITS | {"report": PathReport("")}, "unlisted"),
        ("incoming udp", {}, OPEN),
        ("incoming udp", {"incoming_udp": acked(10), "report": LISTS}, PASSED),
        ("incoming udp", {"incoming_udp": acked(10), "report": PathReport()}, PASSED),
        ("incoming udp", {"incoming_udp": acked(10), "report": MOVED}, SKIPPED),
        ("incoming udp", {"incoming_udp": acked(10), "report": PathReport(OWN[0], f"{OWN[0]}:7000")}, SKIPPED),
        ("incoming udp", {"incoming_udp": lost(*SIX)}, "unreachable"),
        ("incoming udp", {"incoming_udp": lost(*SIX), "is_new": True}, OPEN),
        ("incoming udp", {"incoming_udp": lost(*SIX), "report": PathReport("10.7.7.7")}, "advertise"),
        ("incoming tcp", {}, OPEN),
        ("incoming tcp", {"incoming_tcp": acked(10)}, PASSED),
        ("incoming tcp", {"incoming_tcp": acked(10), "report": MOVED}, SKIPPED),
        ("incoming tcp", {"tcp_pings": False}, SKIPPED),
        ("incoming tcp", {"connections": acked(10)}, SKIPPED),
        ("incoming tcp", {"connections": acked(9)}, OPEN),
        ("incoming tcp", {"connections": acked(10), "incoming_tcp": lost(10)}, OPEN),
        ("incoming tcp", {"incoming_tcp": lost(10, 11, 49)}, "tcp"),
        ("incoming tcp", {"incoming_tcp": lost(10, 11, 49.1)}, OPEN),
    ],
)
def test_whether_the_member_lists_and_reaches_this_node(test, observed, expected):
    assert state(test, pings=RUNNING, **observed) == expected


@pytest.mark.parametrize(
    ("test", "observed", "since", "plural"),
    [
        ("size", {"padded": lost(9, *SIX)}, 9, "small packets arrive, but large ones (1350 bytes) do not"),
        ("listed", OMITS, 8, f"do not list this node ({OWN_TEXT})"),
        (
            "listed",
            OMITS | {"report": PathReport("10.8.8.8", "10.7.7.7:1")},
            8,
            f"list this node at 10.7.7.7:1, not at {OWN_TEXT}, and receive this node's packets from 10.8.8.8",
        ),
        (
            "incoming udp",
            {"incoming_udp": lost(*SIX)},
            10,
            f"respond, but their own pings do not reach this node at {OWN_TEXT}",
        ),
        ("incoming tcp", {"incoming_tcp": lost(9, 10, 11, 12)}, 9, f"cannot connect to this node at {OWN_TEXT} by TCP"),
        ("incoming tcp", {"connections": acked(10), "report": LISTS}, inf, "it is busy, or does not list this node"),
        ("incoming tcp", {"tcp_pings": False}, inf, "TCP pings are turned off"),
    ],
)
def test_a_result_dates_from_the_first_failed_trial_and_can_follow_several_names(test, observed, since, plural):
    result = judged(test, pings=RUNNING, **observed)
    assert (result.since, result.observed.for_several) == (since, plural)


def test_a_running_member_whose_messages_are_rejected_is_blamed_for_that():
    assert explain_running((HOST, 7946), Sign(1.0, "10.7.7.7", DECRYPT_FAILED)).cause == "key"


@pytest.mark.parametrize(
    ("test", "observed", "text"),
    [
        ("listed", {}, "no report yet"),
        ("listed", {"report": LISTS, "listings": acked(10)}, f"lists this node at {OWN_TEXT}"),
        ("listed", {"padded": acked(10)}, "Serf does not support this test"),
        ("incoming udp", {}, "no ping from it yet"),
        ("incoming udp", {"incoming_udp": acked(10)}, f"its pings arrive at {OWN_TEXT}"),
        ("incoming udp", {"report": MOVED}, "it lists this node at another address"),
        ("incoming tcp", {}, "no connection from it yet"),
        ("incoming tcp", {"incoming_tcp": acked(10)}, f"its connections arrive at {OWN_TEXT}"),
        ("incoming tcp", {"connections": acked(10)}, "Serf does not support this test"),
    ],
)
def test_a_test_that_has_not_failed_says_what_it_has_observed(test, observed, text):
    assert judged(test, **observed).observed.singular == text


def test_a_connection_that_fails_with_an_error_of_the_system_is_blocked_and_not_unserved():
    failure = ExchangeFailure(FailureKind.CONNECT_ERROR, "no route to host")
    result = judged("tcp", pings=RUNNING, connections=broken(failure, 10, 11, 12))
    assert (result.outcome, result.symptom) == (FAILED, None)
