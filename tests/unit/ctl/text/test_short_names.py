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
        ("a. b.c .hidden", "a. b… .hidden"),
    ],
)
def test_a_name_keeps_the_labels_that_tell_it_apart(names, short):
    assert list(shorten_names(names.split(), 0, "…").values()) == short.split()


def test_a_name_that_fits_stays_whole():
    assert shorten_names(["a.corp", "bb.corp"], 6, "~") == {"a.corp": "a.corp", "bb.corp": "bb~"}


def test_a_name_that_is_given_twice_is_not_ambiguous():
    assert shorten_names(["a.corp", "a.corp"], 0) == {"a.corp": "a…"}
