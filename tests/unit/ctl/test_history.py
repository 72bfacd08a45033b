"""The history of `events --since` and of the web page."""

from __future__ import annotations

import json
import os

import pytest

from gossipd.ctl import journal
from gossipd.ctl.commands.web.data import HISTORY_LINES_MAX, page_data
from gossipd.ctl.commands.web.sources import Change
from gossipd.ctl.connection import remote_host
from gossipd.ctl.history import NO_RESULT, as_history
from gossipd.model.health.history import MARKED_AS_LEFT
from tests.support.web_readings import NOW, change, history_of, member, reading


def command(id, text, result=None):
    fields = {"event": "command", "id": id, "signer": "ann", "member": "a", "command": text}
    return fields | ({"event": "command-over", "result": result} if result else {})


def test_a_command_is_one_line_at_its_start_with_its_own_result():
    entries = [command("0", "old", "ok"), command("1", "a"), command("2", "b"), {"event": "job", "reason": "x"}]
    entries += [command("3", "c"), command("1", "a", "failed"), command("3", "c", "ok")]
    assert [(moment, fields["reason"]) for moment, fields in as_history(enumerate(entries))] == [
        (0, "on a, signed by ann (started earlier, ok): old"),
        (1, "on a, signed by ann (failed): a"),
        (2, f"on a, signed by ann ({NO_RESULT}): b"),
        (3, "x"),
        (4, "on a, signed by ann (ok): c"),
    ]


def test_a_copy_is_one_line_although_several_of_its_pieces_have_failed():
    entries = [command("1", "copy x /x"), command("1", "copy", "failed"), command("1", "copy", "cancelled")]
    assert [fields["reason"] for _, fields in as_history(enumerate(entries))] == [
        "on a, signed by ann (failed): copy x /x"
    ]


@pytest.mark.parametrize(("text", "shown"), [("uptime", "uptime"), ("/bin/x -p s", "/bin/x ..."), ("KEY=s x", "...")])
def test_a_page_to_pass_on_has_no_arguments(text, shown):
    ((_, fields),) = as_history([(0, command("1", text, "ok"))], hides_arguments=True)
    assert fields["reason"] == f"on a, signed by ann (started earlier, ok): {shown}"


def test_an_outage_that_outlasts_a_restart_has_one_start():
    begun = {"event": "outage", "service": "db"}
    again = begun | {"continued": "yes"}
    entries = [again, again, begun, begun | {"event": "outage-over"}, again]
    assert [moment for moment, _ in as_history(enumerate(entries))] == [0, 2, 3, 4]


def test_in_the_packages_only_root_is_believed_about_commands(ctl, machine, monkeypatch):
    monkeypatch.setattr(journal, "is_packaged_daemon", lambda arguments: True)
    fields = {f"GOSSIPD_{key.upper()}": value for key, value in command("1", "\x1b[2J", "ok").items()}
    machine.journal(fields | {"__REALTIME_TIMESTAMP": "0"})
    assert ctl("events", "--since=1h", "--type=job,command")[1].endswith(
        "command        on a, signed by ann (started earlier, ok): \\x1b[2J\n"
    )
    assert " ".join(machine.calls("journalctl")[0][4:]) == (
        f"_UID={os.geteuid()} GOSSIPD_EVENT=job + "
        "_UID=0 SYSLOG_IDENTIFIER=gossipd-handlers GOSSIPD_EVENT=command GOSSIPD_EVENT=command-over"
    )
    record = json.loads(ctl("events", "--since=1h", "--type=all", "--json")[1])
    assert (record["names"], record["signer"], record["result"]) == (["a"], "ann", "ok")


def test_the_first_range_of_the_page_has_all_outages_beside_a_larger_failure():
    times = {-900: "outage", -800: "outage-over", -500: "outage", -400: "outage-over"}
    changes = [Change(NOW + at, {"event": kind, "service": "db", "member": "a"}) for at, kind in times.items()]
    changes += [change(-60, "member-failed", f"web{number}", reason="why") for number in range(1, 31)]
    data = page_data(history_of(reading([member("a")]), changes=changes))
    row = data["timeline"]["ranges"]["incident"]["rows"][0]
    assert (row["state"], row["members"]) == ("outage", ["db"])
    assert [end - start for start, end in row["bars"]] == [100_000, 100_000]
    assert [line["text"] for line in data["history"]["lines"][4:]] == ["30 members: why; web[1-30]"]


def test_the_page_has_the_newest_lines():
    changes = [change(number - 999, "job", reason=str(number)) for number in range(HISTORY_LINES_MAX + 2)]
    history = page_data(history_of(reading(), changes=changes))["history"]
    assert (history["omitted"], history["lines"][0]["text"]) == (2, "2")


def test_only_another_machine_is_remote():
    addresses = ("web1:7373", "[fd47::1]:1", "[::1]:1", "127.0.0.2:1", "localhost:1", "./a:b")
    assert [*map(remote_host, addresses)] == ["web1", "fd47::1", "", "", "", ""]


@pytest.mark.parametrize("logged", [[], [MARKED_AS_LEFT]])
def test_a_leave_on_the_page_has_the_reason_of_the_journal_and_not_that_of_the_failure(logged):
    members = [member("a"), member("b", "left", since=-60, State="dead", Reason="port refused")]
    changes = [change(-59.9, "member-leave", "b", reason=reason) for reason in logged]
    episodes = history_of(reading(members), changes=changes).episodes
    assert [(one.state, one.reason) for one in episodes] == [("left", logged[0] if logged else None)]
