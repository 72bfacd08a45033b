from __future__ import annotations

import json

import pytest

from gossipd.serfcli.output import columns, say_json


def test_columns_leave_blanks_behind_the_last_cell_but_not_at_the_very_end():
    assert columns(["a|1.2.3.4:5|alive|", "bcd|1.2.3.4:55|alive|x=y", "c|1|failed|"]) == (
        "a    1.2.3.4:5   alive   \nbcd  1.2.3.4:55  alive   x=y\nc    1           failed"
    )


def test_a_bar_in_a_name_makes_a_column_and_widths_count_characters():
    assert columns(["é|b", "a|b|c"]) == "é  b\na  b  c"
    assert columns([" x | y ", "long|y"]) == "x     y\nlong  y"


def test_json_is_utf_8_whatever_a_tag_holds(capfdbinary: pytest.CaptureFixture[bytes]):
    say_json({"tag": b"\xffx\xc3\xa9".decode("utf-8", "surrogateescape")})
    assert json.loads(capfdbinary.readouterr().out) == {"tag": "\ufffdxé"}
