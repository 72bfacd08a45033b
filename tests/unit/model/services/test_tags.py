"""The tags of services: what is read from them, and what is published."""

from __future__ import annotations

import pytest

from gossipd.model.services.tags import (
    NAME_LENGTH_MAX,
    Announcement,
    announcements,
    describe_reason,
    published_tags,
    with_states_from,
)


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        ("8080", (8080, "up", "")),
        ("65535:down:http-503", (65535, "down", "http-503")),
        ("1:down", (1, "down", "")),
        ("80::later", (80, "up", "")),
        ("80:drained:why", (80, "drained", "")),
        ("80:drained", (80, "drained", "")),
        ("80:warning:disk:later:fields", (80, "down", "disk")),
        ("80:down:far too long", (80, "down", "far too ")),
        ("80:down:\x1b[2J\n\udcff\u202e", (80, "down", "?[2J???")),
    ],
)
def test_a_value_gives_a_port_a_state_and_a_short_printable_reason(value, expected):
    assert list(announcements({"service:web": value, "role": "80"})) == [Announcement("web", *expected)]


@pytest.mark.parametrize("value", ["", "0", "65536", "-1", "+80", " 80", "80 ", "8_0", "٨٠", "²", "http", "9" * 500])
def test_a_tag_with_an_invalid_port_is_no_service(value):
    assert list(announcements({"service:web": value})) == []


@pytest.mark.parametrize("name", ["", "Web", "-a", "a-", "a.b", "a_b", "ä", "a\n", "a" * (NAME_LENGTH_MAX + 1)])
def test_a_tag_with_an_invalid_name_is_no_service(name):
    assert [one.service for one in announcements({f"service:{name}": "80", "service:" + "a" * 32: "80"})] == ["a" * 32]


@pytest.mark.parametrize(
    ("drain", "drained"),
    [({"drain": "yes"}, ["db", "web"]), ({"drain:web": "yes"}, ["web"]), ({"drain": "no", "drain:x": "yes"}, [])],
)
def test_drain_tags_apply_for_readers_and_in_the_published_values(drain, drained):
    tags = {"service:db": "5432:down", **drain}
    managed = {"service:web": "80"}
    assert [one.service for one in announcements(tags | managed) if one.state == "drained"] == drained
    published = published_tags(tags, managed)
    assert [key.removeprefix("service:") for key, value in published.items() if value.endswith(":drained")] == drained


def test_reasons_have_a_description_and_unknown_ones_stand_for_themselves():
    assert [describe_reason(reason) for reason in ("http-503", "exit-2", "refused", "http-x", "")] == [
        "HTTP status 503",
        "the check exited with status 2",
        "connection refused",
        "http-x",
        "",
    ]


def test_a_state_carries_over_only_to_the_same_name_and_port_and_a_drain_does_not():
    managed = {f"service:{name}": "80:down:starting" for name in "abcde"} | {"once:alert": "yes"}
    source = {"service:a": "80", "service:b": "81", "service:c": "80:drained", "service:d": "80:down:refused"}
    changed = {"service:a": "80", "service:d": "80:down:refused"}
    assert with_states_from(managed, source | {"service:gone": "80"}) == managed | changed


def test_an_invalid_tag_does_not_hide_the_services_after_it():
    assert [one.service for one in announcements({"service:db": "none", "service:web": "80"})] == ["web"]


@pytest.mark.parametrize("reason", ["exit-x", "http-x", "code-7"])
def test_a_reason_that_only_resembles_a_status_stands_for_itself(reason):
    assert describe_reason(reason) == reason


def test_a_name_may_have_any_letter_digit_or_inner_hyphen():
    names = ["abcdefghijklm-nopqrstuvwxyz", "0123456789", "a"]
    assert [one.service for one in announcements({f"service:{name}": "80" for name in names})] == names


def test_managed_tags_win():
    tags, managed = {"service:db": "5432", "service:web": "1"}, {"service:web": "80"}
    assert published_tags(tags, managed) == {"service:db": "5432", "service:web": "80"}


@pytest.mark.parametrize("reason", ["starting", "stopped", "refused", "timeout", "network", "not-http", "flapping"])
def test_each_reason_that_members_announce_has_a_description(reason):
    assert describe_reason(reason) != reason
