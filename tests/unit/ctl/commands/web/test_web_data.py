"""The data of the page of `gossipctl web`. tests/processes/test_web.py shows it in a browser."""

from __future__ import annotations

import os
from datetime import datetime
from json import loads

import pytest

from gossipd.ctl.cli.arguments import parse
from gossipd.ctl.commands.web.data import fetch_data, period_start
from gossipd.ctl.journal import NO_ACCESS
from gossipd.ctl.text.output import encode_json, json_line, rfc3339


def test_the_page_gets_bytes_that_are_not_utf_8_as_gossipctl_prints_them():
    for text in ("é<b>", "x\udcff"):
        assert loads(encode_json({"note": text}, for_terminal=False)) == loads(json_line({"note": text}))


def test_a_failure_of_journalctl_is_an_error_only_if_a_time_was_given(ctl, machine, tmp_path):
    machine.journal(then="exit 1")
    error = "gossipctl: option --since: journalctl does not accept 'never'\n"
    assert ctl("web", f"--write={tmp_path}/page", "--since=never") == (1, "", error)
    assert not (tmp_path / "page").exists()
    assert ctl("web", f"--write={tmp_path}/page") == (0, "", "")
    assert "--since=-1h" in machine.calls("journalctl")[-1]


def test_a_user_without_access_to_the_journal_gets_the_page_and_a_warning(ctl, machine, monkeypatch, tmp_path):
    machine.journal()
    monkeypatch.setattr("os.getuid", lambda: os.geteuid() + 1)
    warning = f"gossipctl: the page shows no past events, because {NO_ACCESS}\n"
    assert ctl("web", f"--write={tmp_path}/page") == (0, "", warning)


@pytest.mark.parametrize(
    ("since", "start"),
    [
        ("1h 30m", "2026-06-10 10:30"),
        ("2 days ago", "2026-06-08 12:00"),
        ("yesterday", "2026-06-09 00:00"),
        ("9:15", "2026-06-10 09:15"),
        ("2026-06-01 10:30", "2026-06-01 10:30"),
        ("2026-06-01t10:30:00z", "2026-06-01 10:30+00:00"),
        ("9" * 30 + "y", "1970-01-01 00:00+00:00"),
        ("3 fortnights", None),
        ("25:00", None),
    ],
)
def test_the_start_of_the_period_is_known_without_journalctl(since, start):
    expected = start and datetime.fromisoformat(start).timestamp()
    assert period_start(since, datetime(2026, 6, 10, 12).timestamp()) == expected


@pytest.mark.parametrize(
    ("cause", "members", "is_unknown"),
    [("isolated", [], True), ("starting", [], True), ("disk", [], False), ("unreachable", ["beta"], False)],
)
def test_the_state_is_unknown_only_if_this_node_cannot_see_the_cluster(ctl, daemon, cause, members, is_unknown):
    daemon.backend.troubles = [{"Cause": cause, "Members": members, "Since": 1.7e9, "Reason": "why", "Advice": ""}]
    data = fetch_data(parse(["web"]))
    assert data["doubt"] == ({"reason": "why", "since": "2023-11-14T22:13:20.000Z"} if is_unknown else None)
    assert data["headline"] == ("State unknown: why" if is_unknown else "3 members, 1 trouble")


@pytest.mark.parametrize(
    ("members", "advice", "shown"),
    [
        (["a b", "beta"], "on 'a b', run: gossipctl status", "on this member, run:"),
        (["-a", "beta"], "on -- -a, run: gossipctl status", "on this member, run:"),
        (["beta"], "on beta, run: gossipctl status", "on beta, run:"),
        (["alpha", "beta"], "on alpha, run: gossipctl reachability beta", "on alpha, run:"),
        (["alpha", "beta"], "on beta, run: gossipctl reachability alpha", "on beta, run:"),
    ],
)
def test_the_advice_in_the_details_of_a_member_names_no_other_as_an_example(ctl, daemon, members, advice, shown):
    daemon.backend.troubles = [{"Cause": "disk", "Members": members, "Since": 1.7e9, "Reason": "", "Advice": advice}]
    prose, command = fetch_data(parse(["web"]))["status"]["troubles"][0]["advice_parts"]
    assert prose["text"].strip() == shown and advice.endswith(f"run: {command['text']}")


@pytest.mark.parametrize(
    ("since", "start"), [("22:00", "2026-06-10 22:00"), ("today", "2026-06-10"), ("yesterday", "2026-06-09")]
)
def test_the_period_does_not_move_at_midnight(ctl, machine, monkeypatch, tmp_path, since, start):
    machine.journal()
    started = datetime(2026, 6, 10, 23, 59).timestamp()
    monkeypatch.setattr("gossipd.ctl.commands.web.command.time", lambda: started)
    monkeypatch.setattr("gossipd.ctl.commands.web.data.time", lambda: started + 120)
    assert ctl("web", f"--write={tmp_path}/page", f"--since={since}") == (0, "", "")
    data = loads((tmp_path / "page").read_text("utf-8").partition('id="data">')[2].partition("</script>")[0])
    moment = datetime.fromisoformat(start).timestamp()
    assert (data["since"], data["period_start"]) == (start, rfc3339(moment))
    assert f"--since=@{moment:.6f}" in machine.calls("journalctl")[-1]


@pytest.mark.parametrize(("command", "module", "status"), [("web", "web.command", 0), ("events", "events.command", 3)])
def test_a_time_in_the_future_is_pointed_out(ctl, machine, monkeypatch, tmp_path, command, module, status):
    machine.journal()
    now = datetime(2026, 6, 11, 0, 5).timestamp()
    monkeypatch.setattr(f"gossipd.ctl.commands.{module}.time", lambda: now)
    options = [f"--write={tmp_path}/page"] if command == "web" else []
    found, _, err = ctl(command, "--since=23:50", *options)
    assert found == status and "2026-06-11 23:50 is in the future" in err
    assert "future" not in ctl(command, "--since=0:01", *options)[2]
