"""How often `gossipctl web` asks the daemon and the journal, and what it does if they hang."""

from __future__ import annotations

from threading import Event

import pytest

from gossipd.client.blocking import ClientError
from gossipd.ctl.cli.arguments import parse
from gossipd.ctl.commands.web import feed
from gossipd.ctl.commands.web.sources import read_daemon
from tests.support.processes import WAIT_S, wait_until
from tests.support.web_readings import change, history_of, member, reading, trouble

ARGUMENTS = parse(["web"])


@pytest.fixture
def now(ctl, machine, monkeypatch):
    """Replace the clock, which then advances only by sleeping. Return a list with the time."""
    now = [100.0]
    monkeypatch.setattr(feed, "monotonic", lambda: now[0])
    monkeypatch.setattr(feed, "sleep", lambda seconds: now.__setitem__(0, now[0] + seconds))
    monkeypatch.setattr(feed, "FETCH_WAIT_S", WAIT_S)
    monkeypatch.setattr(feed, "JOURNAL_WAIT_S", WAIT_S)
    return now


def test_a_request_waits_for_the_next_fetch_instead_of_getting_the_last_one(now, daemon):
    source = feed.Feed(ARGUMENTS, history_of(reading()))
    assert (len(source.current().data["members"]), now) == (3, [100.0])
    daemon.backend.member_list.pop()
    assert (len(source.current().data["members"]), now) == (2, [100.0 + feed.FETCH_INTERVAL_S])
    now[0] = 200.0
    assert source.current() and now == [200.0]


def test_requests_share_one_fetch_and_give_up_while_the_daemon_hangs(now, monkeypatch):
    resumed = Event()
    monkeypatch.setattr(feed, "read_daemon", lambda arguments: resumed.wait(WAIT_S) and read_daemon(arguments))
    monkeypatch.setattr(feed, "sleep", lambda seconds: None)
    monkeypatch.setattr(feed, "FETCH_WAIT_S", 0.0)
    source = feed.Feed(ARGUMENTS, history_of(reading()))
    fetch = source.next_fetch()
    now[0] += 7
    with pytest.raises(ClientError, match="^gossipd has not responded for 7 s$"):
        source.current()
    assert source.next_fetch() is fetch
    resumed.set()
    assert len(fetch.result(WAIT_S).data["members"]) == 3


def test_the_journal_is_read_after_a_change_and_then_rarely(now, daemon, monkeypatch):
    """A page that stays open overnight must cause almost no load."""
    reads = []
    monkeypatch.setattr(feed, "read_changes", lambda arguments, silent: reads.append(now[0]) or [])
    journal = feed.JournalCache(ARGUMENTS, [])

    def stay_open(seconds: int) -> list[float]:
        reads.clear()
        data = read_daemon(ARGUMENTS)
        for _ in range(seconds // 2):
            journal.changes(data)
            now[0] += 2
        return reads

    assert stay_open(60) == [100.0, 106.0]  # the second read finds lines that arrived late
    daemon.backend.member_list.pop()
    assert stay_open(10) == [160.0, 166.0]
    daemon.backend.troubles = [trouble("disk")]
    assert stay_open(10) == [170.0, 176.0]
    assert stay_open(130) == [236.0, 296.0]


def test_the_journal_is_also_read_after_a_change_that_keeps_the_numbers_of_members_and_troubles(now, monkeypatch):
    latest = []
    monkeypatch.setattr(feed, "read_changes", lambda arguments, silent: list(latest))
    journal = feed.JournalCache(ARGUMENTS, [])
    steps = [
        (member("a"), trouble("loss", "a")),
        (member("a"), trouble("tcp", "a")),
        (member("a"), trouble("tcp", "b")),
        (member("b"), trouble("tcp", "b")),
        (member("b", "suspect"), trouble("tcp", "b")),
        (member("b", "suspect", Incarnation=6), trouble("tcp", "b")),
    ]
    for time, (one, its_trouble) in enumerate(steps):
        latest.append(change(time, "member-update", one.name))
        assert journal.changes(reading([one], [its_trouble])) == latest


def test_a_slow_journal_does_not_delay_the_state(now, monkeypatch):
    resumed = Event()
    changes = [change(0, "member-join", "a"), change(1, "member-join", "b")]
    monkeypatch.setattr(feed, "read_changes", lambda arguments, silent: resumed.wait(WAIT_S) and changes)
    monkeypatch.setattr(feed, "JOURNAL_WAIT_S", 0.0)
    source = feed.Feed(ARGUMENTS, history_of(reading(), changes=changes[:1]))
    assert source.current().data["timeline"]["journal_events"] == 1
    resumed.set()
    wait_until(lambda: source.current().data["timeline"]["journal_events"] == 2, "the new events are served")


def test_each_fetch_continues_the_history_and_the_groups_of_the_one_before(now, monkeypatch):
    troubles = [[trouble("loss", "a")], [trouble("loss", "a", since=-9)], []]
    readings = (reading([member("a")], present) for present in troubles)
    monkeypatch.setattr(feed, "read_daemon", lambda arguments: next(readings))
    source = feed.Feed(parse(["web", "--since=2h"]), history_of(reading([member("a")])))
    first, second, third = (source.current().data for _ in troubles)
    assert first["groups"][0]["id"] == second["groups"][0]["id"] and third["timeline"]["since"] == "2h"
    assert [episode["state"] for episode in third["members"][0]["earlier"]] == ["trouble"]


def test_a_journal_that_cannot_be_read_does_not_flood_the_terminal(daemon, machine, monkeypatch, capfd):
    monkeypatch.setenv("GOSSIPCTL_RPC", daemon.path)
    machine.journal(then="echo insufficient permissions >&2; exit 1")
    assert feed.JournalCache(ARGUMENTS, []).changes(read_daemon(ARGUMENTS)) == []
    assert capfd.readouterr().err == ""
