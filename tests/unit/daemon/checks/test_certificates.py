"""When a certificate is a trouble."""

from __future__ import annotations

from dataclasses import replace

import pytest

from gossipd.config.services import Service
from gossipd.daemon.checks.certificates import Certificates, Validity, state_of
from gossipd.daemon.own_verdicts import OwnVerdicts
from gossipd.errors import WireError
from tests.support.virtual import in_virtual_time
from tests.unit.daemon.services.test_checker import Machine

DAY_S = 86400
WEB = Service("web", 443, http="https://shop.test/")
LATE = [Validity(0, 90 * DAY_S)]
FRESH = [Validity(60 * DAY_S, 150 * DAY_S)]
REJECTED = [Validity(0, 0, rejection="certificate has expired")]
WARNING = "the certificate of web needs renewal: it expires on 1970-04-01 00:00 UTC"
REJECTION = "the certificate of web urgently needs renewal: its chain was rejected: certificate has expired"


@pytest.mark.parametrize(
    ("lifetime_days", "setting_days", "warning_days"),
    [(0.5, 0, 1 / 12), (6, 0, 1), (45, 0, 7.5), (90, 0, 15), (3650, 0, 30), (90, 2, 2), (365, 60, 60)],
)
def test_the_warning_follows_the_lifetime_unless_it_is_set(lifetime_days, setting_days, warning_days):
    validity = Validity(0, lifetime_days * DAY_S)
    times = [validity.end - warning_days * DAY_S * share + step for share in (1, 1 / 4) for step in (-1, 1)]
    states = [state_of(validity, setting_days * DAY_S, at) for at in times]
    assert states == ["ok", "warning", "warning", "critical"]


@pytest.mark.parametrize(
    ("lifetime_days", "setting_days", "warning_days"), [(6, 0, 0.5), (3650, 0, 30), (3650, 2, 30), (3650, 60, 60)]
)
def test_an_authority_has_a_smaller_share_which_the_setting_cannot_shorten(lifetime_days, setting_days, warning_days):
    validity = Validity(0, lifetime_days * DAY_S, "CA")
    times = [validity.end - warning_days * DAY_S + step for step in (-1, 1)]
    assert [state_of(validity, setting_days * DAY_S, at) for at in times] == ["ok", "warning"]


def test_caddys_intermediate_rotates_without_a_warning():
    # It is replaced with a fifth left, but served until the leaf is renewed 8 h later. Both steps may be 10 min late.
    last_served_at = 0.8 * 7 * DAY_S + 8 * 3600 + 2 * 600
    assert state_of(Validity(0, 7 * DAY_S, "Caddy"), 0, last_served_at) == "ok"


def started(*services, stored=b"{}"):
    verdicts = Machine(()).engine.verdicts
    verdicts.merge(stored)
    certificates = Certificates(verdicts)
    certificates.replace(services)
    return certificates, verdicts


def reasons(verdicts: OwnVerdicts):
    return [trouble.reason for trouble in verdicts.troubles()]


@in_virtual_time
async def test_a_trouble_lasts_until_a_check_sees_a_better_certificate_on_all_instances():
    second = replace(WEB, port=8443)
    certificates, verdicts = started(WEB, second)
    certificates.note(WEB, LATE, 80 * DAY_S)
    certificates.note(second, FRESH, 80 * DAY_S)
    assert reasons(verdicts) == [WARNING]
    certificates.note(WEB, (), 91 * DAY_S)
    assert reasons(verdicts) == ["the certificate of web urgently needs renewal: it expired on 1970-04-01 00:00 UTC"]
    certificates.note(WEB, [Validity(90 * DAY_S, 180 * DAY_S)], 91 * DAY_S)
    assert reasons(verdicts) == []
    assert [(one.name, one.state, one.expires) for one in certificates.reports()] == [
        ("certificate:web", "ok", 150 * DAY_S)
    ]


@pytest.mark.parametrize(
    ("services", "expected"),
    [
        ([WEB], [WARNING]),
        ([Service("web", 443, held="stopped", is_missing=True)], [WARNING]),
        ([replace(WEB, tls_verify=False)], []),
        ([replace(WEB, http="/")], []),
        ([], []),
    ],
)
@in_virtual_time
async def test_after_a_restart_a_trouble_lasts_without_a_result_unless_nothing_would_give_one(services, expected):
    certificates, verdicts = started(WEB)
    certificates.note(WEB, LATE, 80 * DAY_S)
    certificates, verdicts = started(*services, stored=verdicts.encode())
    certificates.note(WEB, (), 80 * DAY_S)
    assert reasons(verdicts) == expected


@pytest.mark.parametrize(
    ("own_end", "authority_end", "state", "text"),
    [
        (400, 200, "ok", "its chain expires on 1970-07-20 00:00 UTC, with the authority CA"),
        (400, 105, "critical", "its chain expires on 1970-04-16 00:00 UTC, with the authority CA"),
        (105, 120, "warning", "its chain expires on 1970-05-01 00:00 UTC, with the authority CA"),
        (100.25, 120, "warning", "it expires on 1970-04-11 06:00 UTC"),
    ],
)
@in_virtual_time
async def test_the_text_is_about_the_worst_state_and_the_end_is_the_earliest(own_end, authority_end, state, text):
    certificates, verdicts = started(WEB)
    chain = [Validity(97 * DAY_S, own_end * DAY_S), Validity(-999 * DAY_S, authority_end * DAY_S, "CA")]
    certificates.note(WEB, chain, 100 * DAY_S)
    [report] = certificates.reports()
    assert (report.state, report.text, report.expires) == (state, text, min(own_end, authority_end) * DAY_S)
    assert [one.text for one in verdicts.of(report.name)] == ([] if state == "ok" else [text])


@in_virtual_time
async def test_the_name_of_an_authority_is_made_printable_and_cut():
    certificates, verdicts = started(WEB)
    certificates.note(WEB, [Validity(0, 90 * DAY_S, "\n" + "é" * 200)], 89 * DAY_S)
    [failure] = verdicts.of("certificate:web")
    assert (
        failure.text
        == "its chain expires on 1970-04-01 00:00 UTC, with the authority \\x0a" + "é" * 115 + "..." + "é" * 50
    )


@pytest.mark.parametrize("restarts", [False, True])
@in_virtual_time
async def test_a_rejection_replaces_the_old_date_and_is_no_renewal(restarts):
    second = replace(WEB, port=8443)
    certificates, verdicts = started(WEB, second)
    certificates.note(WEB, LATE, 80 * DAY_S)
    if restarts:
        certificates, verdicts = started(WEB, second, stored=verdicts.encode())
    certificates.note(second, FRESH, 80 * DAY_S)
    certificates.note(WEB, (), 80 * DAY_S)
    assert reasons(verdicts) == [WARNING]
    for chain in (REJECTED, ()):
        certificates.note(WEB, chain, 80 * DAY_S)
        assert (reasons(verdicts), certificates.reports()[0].expires) == ([REJECTION], 0)
    certificates.note(WEB, FRESH, 80 * DAY_S)
    assert reasons(verdicts) == []


@in_virtual_time
async def test_a_rejection_starts_no_trouble_and_hides_none():
    second = replace(WEB, port=8443)
    certificates, verdicts = started(WEB, second)
    certificates.note(WEB, FRESH, 80 * DAY_S)
    certificates.note(WEB, REJECTED, 80 * DAY_S)
    assert (reasons(verdicts), [(one.state, one.expires) for one in certificates.reports()]) == ([], [("critical", 0)])
    certificates.note(second, LATE, 80 * DAY_S)
    assert reasons(verdicts) == [REJECTION]


@pytest.mark.parametrize("stored", [b"\0", b"[]", b'{"a": 1}', b'{"a": [["k", "fine", "", [], 1]]}'])
@in_virtual_time
async def test_a_damaged_record_is_rejected(stored):
    with pytest.raises(WireError):
        started(stored=stored)
