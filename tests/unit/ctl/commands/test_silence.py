"""The command line of `gossipctl silence`, and silences in `status`. tests/processes/test_silences.py has daemons."""

from __future__ import annotations

from datetime import datetime

import pytest

from gossipd.client.records import Silence
from gossipd.ctl.cli.arguments import UsageError, parse
from gossipd.ctl.commands.silence import run, seconds_until
from gossipd.ctl.commands.status.screen import SILENCES_MAX, Room, _silences_paragraph


@pytest.mark.parametrize(
    "line",
    [
        "add --for 1h --reason x",
        "add --all --node a --for 1h --reason x",
        "add --node a --node b --for 1h --reason x",
        "add web1 --all --for 1h --reason x",
        "add --all --for 1h",
        "add --all --reason x",
        "add --all --for 2 --reason x",
        "add --all --for 31d --reason x",
        "add --all --for 1h --until 9:00 --reason x",
        "add --all --until 25:00 --reason x",
        "add --all --until 2020-01-01 --reason x",
        "add --all --until 2999-01-01 --reason x",
        "--all --for 1h --reason x",
        "end",
        "end 3fa85f64 --node a",
    ],
)
def test_a_mistake_is_found_before_connecting(line, tmp_path):
    with pytest.raises(UsageError):
        run(parse(["silence", *line.split(), "--rpc-socket", str(tmp_path / "none")]))


@pytest.mark.parametrize(("text", "hours"), [("18:00", 6), ("9:30", 21.5), ("2026-12-24 12:00", 48)])
def test_an_end_is_in_local_time_and_a_past_time_of_day_means_tomorrow(text, hours):
    assert seconds_until(text, datetime(2026, 12, 22, 12).timestamp()) == hours * 3600


def test_the_members_that_lack_a_change_are_named(ctl, daemon):
    code, _, errors = ctl("silence", "end", "3f")
    assert code == 4 and "beta" in errors and "gamma" in errors


def test_a_terminal_shows_only_the_broadest_silences():
    record = {"Id": "a", "Service": "", "Reason": "x", "Author": "", "Since": 0, "Until": 60}
    silences = [Silence(record | {"Member": name}) for name in [*["db1"] * SILENCES_MAX, ""]]
    cut = _silences_paragraph(silences, 0, Room(80, 24))
    assert cut.is_cut and "everything" in cut.body[0]
    assert not _silences_paragraph(silences[1:], 0, Room(80, 24)).is_cut
    assert not _silences_paragraph(silences, 0, Room()).is_cut
