"""The text in which a member reports a shutdown."""

from __future__ import annotations

import pytest

from gossipd.model.members.shutdowns import Shutdown, ShutdownState


@pytest.mark.parametrize("state", list(ShutdownState))
@pytest.mark.parametrize("later_fields", [b"", b",reboot"])
def test_a_report_is_read_back(state, later_fields):
    report = Shutdown(state, 1799145660, 1799145600123456789)
    assert Shutdown.decode(report.encode() + later_fields) == report


@pytest.mark.parametrize("text", [None, b"", b"none", b"asleep,0,0", b"queued,-1,0", b"scheduled,999999999999,0"])
def test_anything_else_is_no_report(text):
    assert Shutdown.decode(text) is None
