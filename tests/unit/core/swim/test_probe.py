"""What the evidence of one probe amounts to."""

from __future__ import annotations

import pytest

from gossipd.core.failures import ExchangeFailure, FailureKind
from gossipd.core.swim.config import VERSIONS
from gossipd.core.swim.probe import Probe
from gossipd.core.swim.probe_history import ProbeResult
from gossipd.core.swim.table import Member
from tests.support.swim import NON_MEMBER, addr_for

BEA, CAL, DAN = (Member(name, addr_for(name), 7946, b"", VERSIONS, 0.0) for name in ("bea", "cal", "dan"))


def probe(**evidence: object) -> Probe:
    return Probe(7, BEA, 1, BEA.address, 0.0, 1.0, scheduled=True, **evidence)


@pytest.mark.parametrize(
    ("tcp_result", "if_refused"),
    [
        (ProbeResult.NO_EVIDENCE, ProbeResult.REFUSED),
        (ProbeResult.TCP_ONLY, ProbeResult.UDP_REFUSED),
        (ProbeResult.STUCK, ProbeResult.STUCK),
        (ProbeResult.KEY_MISMATCH, ProbeResult.KEY_MISMATCH),
    ],
)
def test_a_refused_udp_port_does_not_hide_what_the_tcp_ping_found(tcp_result, if_refused) -> None:
    assert probe(tcp_result=tcp_result).result_without_ack() is tcp_result
    assert probe(tcp_result=tcp_result, refused_here=True).result_without_ack() is if_refused


@pytest.mark.parametrize(("kind", "possible"), [(FailureKind.REFUSED, False), (FailureKind.READ_TIMEOUT, True)])
def test_only_a_refused_connection_rules_out_a_process(kind: FailureKind, possible: bool) -> None:
    assert probe(dialled=True, tcp_failure=ExchangeFailure(kind)).may_find_process is possible


@pytest.mark.parametrize(
    ("nacked_by", "report"),
    [
        ([], "cal and dan did not respond"),
        ([DAN.address], "1 of 2 other members got no ack either, cal did not respond"),
        ([CAL.address, DAN.address], "2 of 2 other members got no ack either"),
        ([NON_MEMBER, CAL.address, DAN.address], "2 of 2 other members got no ack either"),
    ],
)
def test_the_report_about_the_helpers_has_only_the_parts_that_apply(nacked_by, report: str) -> None:
    helpers = {CAL.address: CAL, DAN.address: DAN}
    assert probe(helpers=helpers, nacked_by=dict.fromkeys(nacked_by)).helper_report() == report


def test_nacks_are_expected_only_from_the_helpers_whose_protocol_has_them() -> None:
    old = Member("old", addr_for("old"), 7946, b"", bytes([1, 3, 2, 2, 5, 5]), 0.0)
    assert probe(helpers={helper.address: helper for helper in (CAL, old, DAN)}).nacks_expected == 2
