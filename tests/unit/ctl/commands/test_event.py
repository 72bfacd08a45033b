"""gossipctl event."""

from __future__ import annotations

import json

import pytest

from gossipd.core.commands import SendEvent
from tests.support.screens import assert_screen
from tests.unit.ctl.stdin import stdin


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        (("deploy",), SendEvent("deploy", None, False)),
        (("deploy", "v1 é\udcff"), SendEvent("deploy", b"v1 \xc3\xa9\xff", False)),
        (("deploy", "", "--no-coalesce"), SendEvent("deploy", b"", False)),
        (("--coalesce", "deploy", "--", "-x"), SendEvent("deploy", b"-x", True)),
        (("deploy", "-"), SendEvent("deploy", b"\x00\xff\n", False)),
    ],
)
def test_an_event_is_sent_as_given(ctl, daemon, monkeypatch, words, expected):
    stdin(monkeypatch, b"\x00\xff\n")
    assert ctl("event", *words)[0] == 0
    assert daemon.backend.commands == [expected]


def test_only_a_limited_amount_of_standard_input_is_read(ctl, monkeypatch):
    stdin(monkeypatch, bytes(2_000_000))
    assert ctl("event", "big", "-")[0] == 2


def test_json_names_the_event(ctl):
    assert json.loads(ctl("event", "deploy\x9b", "--json")[1]) == {"name": "deploy\x9b"}


def test_screen_of_sent_and_rejected_events(transcript, daemon):
    text = transcript("event deploy v1", "event deploy --coalesce --no-coalesce")
    daemon.backend.refuse = "no\n\tway \x1b[2J\n"
    assert_screen("event/send", text + transcript("event deploy"))


def test_the_confirmation_escapes_the_name(ctl):
    assert "deploy\\x9b" in ctl("event", "deploy\x9b")[1]


def report_skipped(daemon, event: str, job: str) -> None:
    stats = daemon.backend.stats() | {"jobs": {"skipped_event": event, "skipped_by": job}}
    daemon.backend.stats = lambda with_secrets: stats


def test_screen_of_an_event_that_a_job_skips(transcript, daemon):
    report_skipped(daemon, "nightly", "backup")
    assert_screen("event/skipped", transcript("event nightly 2027-01-05", "event night 2027-01-05", columns=80))


@pytest.mark.parametrize(("event", "job"), [("", ""), ("nightly", "backup")])
def test_the_skipped_event_disturbs_neither_other_events_nor_info(ctl, daemon, terminal, event, job):
    report_skipped(daemon, event, job)
    assert ctl("event", "deploy", "v1")[::2] == (0, "")
    assert f"jobs\n  {f'skipped_by     {job}'.rstrip()}\n" in ctl("info")[1]
    assert json.loads(ctl("info", "--json")[1])["jobs"] == {"skipped_event": event, "skipped_by": job}
    terminal(80, 24)
    assert ctl("info")[::2] == (0, "")
