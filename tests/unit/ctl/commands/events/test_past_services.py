"""The changes of services on their way from the daemon's member events, through the journal, to `events --since`."""

from __future__ import annotations

import json
import logging

import pytest

from gossipd.core.events import MemberEvent
from gossipd.ctl.event_lines import SERVICE_PHRASES_MAX
from gossipd.daemon.log.member_events import OTHER_LINES_MAX, log_member_event
from gossipd.daemon.log.service_changes import FIELD_BYTES_MAX, services_field
from tests.support.members import build_member
from tests.unit.ctl.commands.events.test_events import LOCAL_MORNING, an_entry

UP = {"service:web": "80"}
DOWN = {"service:web": "80:down:refused"}
DRAINED = UP | {"drain": "yes"}
DB = {"service:db": "5432"}


def member(name, before, after, reason=""):
    return build_member(name, bytes(4), after, previous={"tags": before}, reason=reason)


@pytest.fixture
def shown(ctl, machine, caplog):
    """Return a function that logs an event, with a second between its lines, and returns what gossipctl prints."""

    def show(kind, members, *options):
        caplog.clear()
        with caplog.at_level(logging.INFO, "gossipd"):
            log_member_event(MemberEvent(kind, members))
        entries = []
        for second, record in enumerate(caplog.records):
            names = [value for key, value in record.fields if key == "GOSSIPD_MEMBER"]
            entries.append(dict(record.fields) | an_entry(LOCAL_MORNING + second, kind, names))
        machine.journal(*entries)
        return ctl("events", "--since=2h", *options)[1]

    return show


@pytest.mark.parametrize(
    ("kind", "before", "after", "text"),
    [
        ("member-update", UP | DB, DOWN | DB, "web is down (connection refused)"),
        ("member-update", DOWN, UP, "web is up"),
        ("member-update", UP | DB, DRAINED | DB, "db is drained; web is drained"),
        ("member-update", DRAINED, UP, "web is up"),
        ("member-update", UP, DB, "db is up; web was removed"),
        ("member-update", UP, UP | {"rack": "7"}, "tag rack=7 added"),
        ("member-update", {}, {"drain": "yes"}, "tag drain=yes added"),
        ("member-update", UP, UP, "tags or address changed"),
        ("member-update", UP, {"service:web": '80:down:\x1b{0}"'}, 'web is down (?{0}")'),
        ("member-failed", UP, UP, "why; web is lost"),
        ("member-failed", DRAINED, DRAINED, "why"),
        ("member-failed", UP, DRAINED, "why; web is drained"),
        ("member-leave", UP, UP, "why; web is gone"),
        ("member-join", UP, UP, "web is up"),
        ("member-reap", UP, UP, ""),
        ("isolated", UP, UP, "why"),
    ],
)
def test_the_line_of_an_event_says_what_happened_to_services(shown, kind, before, after, text):
    assert shown(kind, [member("ann", before, after, "why")]).partition("ann")[2].strip() == text


def test_json_only_gains_a_key(shown):
    record = json.loads(shown("member-update", [member("ann", UP, DOWN)], "--json"))
    assert record.pop("services") == [
        {"name": "web", "id": "web", "member": "ann", "state": "down", "reason": "refused"}
    ]
    assert record | {"services": []} == json.loads(shown("member-update", [member("ann", UP, UP)], "--json"))


def test_a_summary_line_says_whose_service_changed(shown):
    members = [member(f"n{number}", {}, {}) for number in range(OTHER_LINES_MAX)]
    text = shown("member-update", [*members, member("a\x1b", DOWN, UP), member("bea", UP, DOWN)])
    assert text.endswith("  web is down on bea (connection refused); web is up on a\\x1b\n")


def test_a_few_changes_keep_their_times_on_a_narrow_terminal(shown, terminal):
    terminal(50, 24)
    assert shown("member-update", [member("ann", UP, DOWN), member("bea", DOWN, UP)]).splitlines() == [
        "Nov 14 09:08:07  member-update  ann",
        "    web is down (connection refused)",
        "Nov 14 09:08:08  member-update  bea  web is up",
    ]


@pytest.mark.parametrize("count", [SERVICE_PHRASES_MAX, SERVICE_PHRASES_MAX + 1])
def test_a_folded_incident_lists_a_limited_number_of_services(shown, terminal, count):
    terminal(80, 24)
    text = shown("member-failed", [member(f"n{n}", {}, {f"service:s{n}": "1"}) for n in range(count)])
    assert "    s1 is lost on n1\n" in text and text.count("is lost") == SERVICE_PHRASES_MAX
    assert ("details are cut" in text) == (count > SERVICE_PHRASES_MAX)


@pytest.mark.parametrize("field", ["[", "7", "[{}]", "[null]", ["[]", "[]"]])
def test_an_unreadable_field_is_ignored(ctl, machine, field):
    machine.journal(an_entry(LOCAL_MORNING, "member-join", "ann", GOSSIPD_SERVICES=field))
    assert ctl("events", "--since=2h") == (0, "Nov 14 09:08:07  member-join    ann\n", "")


def test_changes_that_do_not_fit_the_field_are_left_out():
    def field(length):
        return services_field("member-join", [member("ann", DB, DB), member("x" * length, UP, UP)])

    room = FIELD_BYTES_MAX - len(field(0))
    assert len(field(room)) == FIELD_BYTES_MAX
    assert [entry["name"] for entry in json.loads(field(room + 1))] == ["db"]


@pytest.mark.parametrize(
    ("before", "after", "text"),
    [
        ("80:::80,81", "81:::80/refused,81", "web@80 is down (connection refused)"),
        ("80", "80:::80,81", "web@81 is up"),
    ],
)
def test_a_line_names_only_the_instance_that_has_changed(shown, before, after, text):
    assert shown("member-update", [member("ann", {"service:web": before}, {"service:web": after})]).endswith(
        f"  {text}\n"
    )
