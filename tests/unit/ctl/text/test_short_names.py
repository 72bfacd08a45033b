"""Names without their domains."""

from __future__ import annotations

import pytest

from gossipd.ctl.text.short_names import shorten_names


@pytest.mark.parametrize(
    ("names", "short"),
    [
        ("web1.example.com web10.example.com lb", "web1… web10… lb"),
        ("db.fra.example.com db.ams.example.com web.fra.example.com", "db.fra… db.ams… web…"),
        ("db db.example.com", "db db.example…"),
        ("db.example.com db.example.org", "db.example.com db.example.org"),
        ("10.1.2.3 11.1.2.3", "10.1.2.3 11.1.2.3"),
        ("10.example.com web.1.com db.lon.1", "10… web… db.lon.1"),
        ("db.a.corp db.b.corp db.c.corp", "db.a… db.b… db.c…"),
        ("a. b.c .hidden", "a. b… .hidden"),
    ],
)
def test_a_name_keeps_the_labels_that_tell_it_apart(names, short):
    assert list(shorten_names(names.split(), 0, "…").values()) == short.split()


def test_a_name_that_fits_stays_whole():
    assert shorten_names(["a.corp", "bb.corp"], 6, "~") == {"a.corp": "a.corp", "bb.corp": "bb~"}
    assert shorten_names(["東.corp", "b.cd"], 6, "~") == {"東.corp": "東~", "b.cd": "b.cd"}


def test_a_name_stays_whole_unless_the_mark_is_shorter_than_its_domain():
    assert shorten_names(["a.de", "b.com"], 0, "...") == {"a.de": "a.de", "b.com": "b..."}


def test_a_name_that_is_given_twice_is_not_ambiguous():
    assert shorten_names(["a.corp", "a.corp"], 0) == {"a.corp": "a…"}
