"""Runs and their output as they appear in the log."""

from __future__ import annotations

from gossipd.core.events import MemberEvent
from gossipd.daemon.handlers.launch.log_text import describe_run, output_tail
from tests.support.members import build_member
from tests.unit.daemon.handlers.support import table


def test_a_run_for_a_member_event_is_described_by_the_number_of_its_members():
    event = MemberEvent("member-join", [build_member(name, bytes(4)) for name in "ab"])
    assert describe_run(table("x.sh"), event) == "script='x.sh' event=member-join members=2"


def test_the_last_thousand_bytes_of_output_are_logged_with_their_indent_and_with_escapes_for_invalid_text():
    assert output_tail(b"dropped \xff" + b"x" * 996 + b" \n") == " \\xff" + "x" * 996
