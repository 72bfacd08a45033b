"""How often `gossipctl web` asks the daemon and the journal, and what it does if they hang."""

from __future__ import annotations

from threading import Event

import pytest

from gossipd.client.blocking import ClientError
from gossipd.ctl.cli.arguments import parse
from gossipd.ctl.commands.web import feed
from gossipd.ctl.commands.web.data import fetch_data
from tests.support.processes import WAIT_S, wait_until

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
    source = feed.Feed(ARGUMENTS, [])
    assert (len(source.current().data["members"]), now) == (3, [100.0])
    daemon.backend.member_list.pop()
    assert (len(source.current().data["members"]), now) == (2, [100.0 + feed.FETCH_INTERVAL_S])
    now[0] = 200.0
    assert source.current() and now == [200.0]


def test_requests_share_one_fetch_and_give_up_while_the_daemon_hangs(now, monkeypatch):
    resumed = Event()
    monkeypatch.setattr(feed, "fetch_data", lambda arguments: resumed.wait(WAIT_S) and fetch_data(arguments))
    monkeypatch.setattr(feed, "sleep", lambda seconds: None)
    monkeypatch.setattr(feed, "FETCH_WAIT_S", 0.0)
    source = feed.Feed(ARGUMENTS, [])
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
        data = fetch_data(ARGUMENTS)
        for _ in range(seconds // 2):
            journal.changes(data)
            now[0] += 2
        return reads

    assert stay_open(60) == [100.0, 106.0]  # the second read finds lines that arrived late
    daemon.backend.member_list.pop()
    assert stay_open(10) == [160.0, 166.0]
    assert len(stay_open(300)) <= 5


def test_a_slow_journal_does_not_delay_the_state(now, monkeypatch):
    resumed = Event()
    monkeypatch.setattr(feed, "read_changes", lambda arguments, silent: resumed.wait(WAIT_S) and ["old", "new"])
    monkeypatch.setattr(feed, "JOURNAL_WAIT_S", 0.0)
    source = feed.Feed(ARGUMENTS, ["old"])
    assert source.current().data["changes"] == ["old"]
    resumed.set()
    wait_until(lambda: source.current().data["changes"] == ["old", "new"], "the new events are served")


def test_a_journal_that_cannot_be_read_does_not_flood_the_terminal(daemon, machine, monkeypatch, capfd):
    monkeypatch.setenv("GOSSIPCTL_RPC", daemon.path)
    machine.journal(then="echo insufficient permissions >&2; exit 1")
    assert feed.JournalCache(ARGUMENTS, []).changes(fetch_data(ARGUMENTS)) == []
    assert capfd.readouterr().err == ""
