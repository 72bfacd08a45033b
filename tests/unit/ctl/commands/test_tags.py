"""gossipctl tags."""

from __future__ import annotations

import json

import pytest

from gossipd.core.commands import SetTags
from gossipd.core.serf.tags import encode_tags
from gossipd.ctl.commands.tags import encoded_size
from tests.support.screens import assert_screen
from tests.unit.ctl.daemon import keep_tags


@pytest.fixture
def tags(daemon):
    """Return the node's tags, which the daemon keeps up to date."""
    return keep_tags(daemon.backend, {"role": "web"})


@pytest.mark.parametrize(
    ("line", "commands", "after", "size"),
    [
        ("list", [], {"role": "web"}, 11),
        ("set n=1=2 dc=", [SetTags({"dc": "", "n": "1=2"})], {"dc": "", "n": "1=2", "role": "web"}, 21),
        ("unset role dc", [SetTags({}, ["role", "dc"])], {}, 2),
    ],
)
def test_each_action_reports_the_resulting_tags(ctl, daemon, tags, line, commands, after, size):
    code, out, _ = ctl("tags", *line.split(), "--json")
    assert (code, json.loads(out)) == (0, {"tags": after, "bytes": size, "bytes_max": 512})
    assert daemon.backend.commands == commands


@pytest.mark.parametrize("line", ["list x", "set", "unset", "drop x", "set novalue", "set =x"])
def test_invalid_arguments_change_nothing(ctl, daemon, line):
    assert (ctl("tags", *line.split())[0], daemon.backend.commands) == (2, [])


@pytest.mark.parametrize(
    ("line", "warnings"),
    [
        ("set a=1,b=2", 1),
        ("set a=1,b=2 c=3 drain=true", 2),
        ("set roles=web,db", 0),
        ("set service:web=80", 0),
        ("set service:web=80:down:why", 0),
        ("set service:web=80:drained", 0),
        ("set service:web=80:up", 1),
        ("set service:Web=80", 1),
        ("set services=http", 0),
        ("set drain=yes", 0),
        ("set drain=true", 1),
        ("set drained=true", 0),
        ("set drain:=yes", 0),
        ("set drain:web=yes", 1),
        ("set drain:web=yes service:web=80", 0),
        ("set drain:web=true service:web=80", 1),
        ("unset c,d", 1),
    ],
)
def test_a_probable_mistake_is_carried_out_with_a_warning(ctl, daemon, tags, line, warnings):
    code, _, err = ctl("tags", *line.split())
    assert (code, len(daemon.backend.commands), len(err.splitlines())) == (0, 1, warnings)


def test_only_new_drains_of_services_that_the_node_lacks_get_a_warning(ctl, daemon):
    keep_tags(daemon.backend, {"service:web": "80", "drain:old": "yes"})
    err = ctl("tags", "set", "drain:db=yes", "drain:web=yes", "drain:api=yes")[2]
    assert [line.split()[2] for line in err.splitlines()] == ["drain:db", "drain:api"]


def test_an_existing_key_with_a_comma_is_removed_without_a_warning(ctl, daemon):
    stored = keep_tags(daemon.backend, {"a,b": "1"})
    assert (ctl("tags", "unset", "a,b")[::2], stored) == ((0, ""), {})


def test_screen_of_changes(transcript, daemon, tags):
    text = transcript("tags set n=1 dc=", "tags list", "tags unset dc n role")
    daemon.backend.numbers["keeps_tags"] = "true"
    text += transcript("tags set role=db")
    daemon.backend.refuse = "Encoded length of tags exceeds limit of 512 bytes"
    assert_screen("tags/changes", text + transcript("tags set n=1"))


def test_screen_of_warnings(transcript, tags):
    assignments = ["a=1,b=2", "service:Web=80", "service:x=80:up", "drain=true", "drain:wbe=yes"]
    assert_screen("tags/warnings-80", transcript(f"tags set {' '.join(assignments)}", columns=80))


def test_screen_of_many_tags_on_a_narrow_terminal(transcript, tags):
    line = "tags set datacenter=eu-central-1 rack=r07 team=payments note='is replaced in the first week of March'"
    assert_screen("tags/many-40", transcript(line, "tags list", columns=40))


@pytest.mark.parametrize(
    "tags",
    [
        {},
        {"role": "web"},
        {"a" * 31: "b" * 32, "é": "\udcff"},
        {"x": "y" * 300},
        *({f"key{n}": "" for n in range(count)} for count in (15, 16, 17)),
    ],
)
def test_the_size_of_tags_matches_the_wire_encoding(tags):
    assert encoded_size(tags) == len(encode_tags(tags, 5))
