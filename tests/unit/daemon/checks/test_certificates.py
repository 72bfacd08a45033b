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
LATE = Validity(0, 90 * DAY_S)
WARNING = "the certificate of web needs renewal: it expires on 1970-04-01 00:00 UTC"


@pytest.mark.parametrize(
    ("lifetime_days", "setting_days", "warning_days"),
    [(0.5, 0, 1 / 12), (6, 0, 1), (45, 0, 7.5), (90, 0, 15), (3650, 0, 30), (90, 2, 2), (365, 60, 60)],
)
def test_the_warning_follows_the_lifetime_unless_it_is_set(lifetime_days, setting_days, warning_days):
    validity = Validity(0, lifetime_days * DAY_S)
    times = [validity.end - warning_days * DAY_S * share + step for share in (1, 1 / 4) for step in (-1, 1)]
    states = [state_of(validity, setting_days * DAY_S, at) for at in times]
    assert states == ["ok", "warning", "warning", "critical"]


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
    certificates.note(second, Validity(60 * DAY_S, 150 * DAY_S), 80 * DAY_S)
    assert reasons(verdicts) == [WARNING]
    certificates.note(WEB, None, 91 * DAY_S)
    assert reasons(verdicts) == ["the certificate of web urgently needs renewal: it expired on 1970-04-01 00:00 UTC"]
    certificates.note(WEB, Validity(90 * DAY_S, 180 * DAY_S), 91 * DAY_S)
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
    certificates.note(WEB, None, 80 * DAY_S)
    assert reasons(verdicts) == expected


@pytest.mark.parametrize("stored", [b"\0", b"[]", b'{"a": 1}', b'{"a": [["k", "fine", "", [], 1]]}'])
@in_virtual_time
async def test_a_damaged_record_is_rejected(stored):
    with pytest.raises(WireError):
        started(stored=stored)
