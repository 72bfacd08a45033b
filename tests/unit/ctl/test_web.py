"""How often `gossipctl web` reads the journal, and how it encodes data. tests/processes/test_web.py has the rest."""

from __future__ import annotations

from json import loads

from gossipd.ctl.arguments import parse
from gossipd.ctl.commands import web
from gossipd.ctl.output import encode_json, json_line


def test_the_journal_is_read_after_a_change_and_then_rarely(ctl, daemon, monkeypatch):
    """A page that stays open overnight must cause almost no load."""
    now, reads = [100.0], []
    monkeypatch.setattr(web, "monotonic", lambda: now[0])
    monkeypatch.setattr(web, "read_events", lambda *options, silent: reads.append(now[0]) or [])
    arguments = parse(["web"])
    with web.Server(arguments) as server:

        def stay_open(seconds: int) -> list[float]:
            reads.clear()
            for _ in range(seconds // 2):
                for _tab in range(3):
                    server.changes(web._fetch_data(arguments))
                now[0] += 2
            return reads

        assert stay_open(60) == [100.0, 106.0]  # the second read finds lines that arrived late
        daemon.backend.member_list.pop()
        assert stay_open(10) == [160.0, 166.0]
        assert len(stay_open(300)) <= 5


def test_the_page_gets_bytes_that_are_not_utf_8_as_gossipctl_prints_them():
    for text in ("é<b>", "x\udcff"):
        assert loads(encode_json({"note": text}, for_terminal=False)) == loads(json_line({"note": text}))
