"""The texts of gossipd's own exceptions."""

from __future__ import annotations

from gossipd.errors import CommandError, WireError, how_to_get_access


def test_a_detail_follows_the_text_only_if_there_is_one():
    assert [str(WireError("bad", detail)) for detail in ("", "why")] == ["bad", "bad: why"]
    assert [CommandError("no", detail).full for detail in ("", "why")] == ["no", "no: why"]
    assert str(CommandError("no", "why")) == "no"


def test_the_advice_on_access_names_the_group_or_else_the_setting():
    assert "usermod -aG staff USER" in how_to_get_access("read", "staff")
    assert '"read" under [rpc]' in how_to_get_access("read", "")
