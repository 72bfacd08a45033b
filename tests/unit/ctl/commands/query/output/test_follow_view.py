"""How `exec --follow` joins the pieces of an output and the member's result."""

from __future__ import annotations

import sys
from itertools import combinations_with_replacement

import pytest

from gossipd.client.blocking import Answer
from gossipd.client.operations.arrivals import Arrival, Omission
from gossipd.client.operations.query_summary import QuerySummary
from gossipd.ctl.commands.query.output import follow_view
from gossipd.ctl.commands.query.output.follow_view import HELD_CHARACTERS_MAX, HELD_S, FollowView
from gossipd.ctl.text.progress import Progress
from gossipd.model.commands.live_output import Piece


def follow(*pieces, result=None, left_out=0, status=0):
    view = FollowView(Progress(None))
    for piece in pieces:
        view.add_piece("a", Piece(*piece))
    if result is not None:
        arrival = Arrival(Answer({"From": "a", "Payload": result, "LeftOut": left_out, "Status": status}), 0)
        arrival.omission = Omission.TOO_LONG if left_out else ""
        view.receive(arrival)
        view.add_piece("a", Piece(0, b"a late poll\n"))
        view.explain_incomplete_outputs()
    return view


def test_each_line_is_printed_once_wherever_the_pieces_end(capsys):
    output = "100 kB\r\x1b[K1%\r2\r\r\n\n語\x1b\n".encode() + b"end\xe8"
    for one, two in combinations_with_replacement(range(len(output) + 1), 2):
        follow((0, output[:one]), (one, output[one:two]), result=output)
        assert capsys.readouterr() == ("a: 2%\na: \na: 語\\x1b\na: end\\xe8\n", "")


def test_only_what_neither_a_piece_nor_the_result_has_is_missing(capsys):
    follow((0, b"1\n2\n"), result=b"2\n3\n", left_out=2)
    assert capsys.readouterr() == ("a: 1\na: 2\na: 3\n", "")
    follow((0, b"1"), (4, b"3\n"), result=b"5\n", left_out=8)
    out, err = capsys.readouterr()
    assert out == "a: 1\na: [3 bytes left out]\na: 3\na: [2 bytes left out]\na: 5\n" and "a is incomplete" in err


@pytest.mark.parametrize("line", ["x", "longer than the error"])
def test_an_error_in_place_of_the_output_is_printed_whole(capsys, line):
    follow((0, line.encode()), result=b"stopped", status=127)
    assert capsys.readouterr().out == f"a: {line}\na: stopped\na: [failed, status 127]\n"


def test_an_unfinished_line_waits_until_it_is_too_long_or_gossipctl_ends(capsys):
    view = follow((0, b"x" * HELD_CHARACTERS_MAX))
    assert capsys.readouterr().out == ""
    view.add_piece("a", Piece(HELD_CHARACTERS_MAX, b"y"))
    view.add_piece("a", Piece(HELD_CHARACTERS_MAX + 1, b"z"))
    view.finish(QuerySummary(), 0)
    assert capsys.readouterr().out.endswith("xy\na: z\n\n")


@pytest.mark.parametrize("is_terminal", [False, True])
def test_only_a_terminal_gets_an_unfinished_line_after_a_while(capsys, monkeypatch, is_terminal):
    monkeypatch.setattr(sys.stdout, "isatty", lambda: is_terminal)
    view = follow()
    for offset, now in enumerate((100, 100 + HELD_S, 101 + HELD_S)):
        monkeypatch.setattr(follow_view, "monotonic", lambda now=now: now)
        view.add_piece("a", Piece(offset, b"."))
    assert capsys.readouterr().out == ("a: ...\n" if is_terminal else "")


def test_an_endless_progress_line_takes_bounded_room_and_is_printed_once():
    lines = follow_view._Lines()
    output = b"       of a file" + b"".join(b"\r\x1b[1m%6d" % number for number in range(HELD_CHARACTERS_MAX))
    for offset in range(0, len(output), 1000):
        assert lines.add(Piece(offset, output[offset : offset + 1000])) == ""
        assert len(lines._held) <= HELD_CHARACTERS_MAX
    assert lines.end() == f"{HELD_CHARACTERS_MAX - 1:6} of a file\n"


@pytest.mark.parametrize(
    ("pieces", "shown"),
    [
        ([b"\r1% done", b"", b"\r2", b"\r", b"\n", b"2% done\n"], ["1% done", "2% done", "2% done"]),
        ([b"Building", b"\r", b"\n", b"\n"], ["Building", ""]),
        ([b"10%\r\x1b", b"[", b"K", b"ok\n"], ["10%", "ok"]),
        ([b".", b"."], [".", "."]),
    ],
)
def test_a_terminal_gets_each_lasting_state_of_a_line_once(capsys, monkeypatch, pieces, shown):
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    monkeypatch.setattr(follow_view, "HELD_S", -1)
    follow(*((len(b"".join(pieces[:index])), data) for index, data in enumerate(pieces)), result=b"".join(pieces))
    assert capsys.readouterr().out == "".join(f"a: {line}\n" for line in shown)
