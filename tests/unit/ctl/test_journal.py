"""Reading the systemd journal, with a script in place of journalctl."""

from __future__ import annotations

import pytest

from gossipd.ctl.journal import may_read_system_journal, read_events


def test_an_event_has_its_time_in_seconds_and_only_the_fields_of_gossipd(machine):
    entry = {
        "__REALTIME_TIMESTAMP": "1700000000250000",
        "MESSAGE": "text",
        "GOSSIPD_EVENT": "member-join",
        "GOSSIPD_MEMBER": ["ann", list(b"bea")],
    }
    machine.journal(entry)
    assert list(read_events()) == [(1700000000.25, {"event": "member-join", "member": ["ann", "bea"]})]


@pytest.mark.parametrize(("script", "may_read"), [("echo '{}'", True), ("exit 0", False), ("exit 1", False)])
def test_the_system_journal_is_readable_only_if_it_shows_an_entry(machine, script, may_read):
    machine.journal(then=script)
    assert may_read_system_journal() is may_read


def test_a_machine_without_journalctl_has_no_permission_problem(machine):
    assert may_read_system_journal()
