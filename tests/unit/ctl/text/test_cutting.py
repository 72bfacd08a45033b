"""Cutting a text to a width."""

from __future__ import annotations

import io

import pytest

from gossipd.ctl.text.cutting import cut_end, cut_middle, cut_start, ellipsis


@pytest.mark.parametrize(
    ("cut", "text", "width", "short"),
    [
        (cut_end, "lost from here", 14, "lost from here"),
        (cut_end, "lost from here", 13, "lost from…"),
        (cut_end, "lost from here", 10, "lost from…"),
        (cut_end, "lost from here", 9, "lost…"),
        (cut_end, "lost from here", 4, "los…"),
        (cut_end, "lost  from", 7, "lost…"),
        (cut_end, "lost", 0, "…"),
        (cut_end, "role=web,rack=r7,a=b", 18, "role=web,rack=r7,…"),
        (cut_end, "role=web,rack=r7,a=b", 17, "role=web,…"),
        (cut_end, "to [2001:db8::123]:7946", 16, "to…"),
        (cut_end, "東京東京", 5, "東京…"),
        (cut_end, "東京東京", 4, "東…"),
        (cut_end, "a b,c d,e f", 9, "a b,c d,…"),
        (cut_end, "a b,c d,e f", 7, "a b,c…"),
        (cut_start, "東京東京", 6, "…東京"),
        (cut_start, "abc東\u0301\u0302x", 3, "…x"),
        (cut_middle, "東京大阪", 7, "東…阪"),
        (cut_start, "/etc/gossipd/a.toml", 19, "/etc/gossipd/a.toml"),
        (cut_start, "/etc/gossipd/a.toml", 18, "…/gossipd/a.toml"),
        (cut_start, "/etc/gossipd/a.toml", 5, "…toml"),
        (cut_start, "abc東\u0301x", 3, "…x"),
        (cut_start, "abc", 1, "…"),
        (cut_start, "/a/b/c/d", 5, "…/c/d"),
        (cut_middle, "abcdefgh", 8, "abcdefgh"),
        (cut_middle, "abcdefgh", 7, "abc…fgh"),
        (cut_middle, "abcdefgh", 6, "ab…fgh"),
    ],
)
def test_a_text_is_cut_only_as_far_as_needed(cut, text, width, short):
    assert cut(text, width, "…") == short


def test_a_longer_mark_takes_more_room():
    assert [cut("abcdefgh", 7, "...") for cut in (cut_end, cut_start, cut_middle)] == ["abcd...", "...efgh", "ab...gh"]


@pytest.mark.parametrize(("encoding", "mark"), [("utf-8", "…"), ("ascii", "...")])
def test_the_mark_depends_on_the_encoding(monkeypatch, encoding, mark):
    monkeypatch.setattr("sys.stdout", io.TextIOWrapper(io.BytesIO(), encoding=encoding))
    assert ellipsis() == mark
