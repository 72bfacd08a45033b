from __future__ import annotations

import json

import pytest

from gossipd.serfcli.output import format_columns, print_json


def test_rows_keep_trailing_spaces_except_for_the_last():
    assert format_columns(["a|1.2.3.4:5|alive|", "bcd|1.2.3.4:55|alive|x=y", "c|1|failed|"]) == (
        "a    1.2.3.4:5   alive   \nbcd  1.2.3.4:55  alive   x=y\nc    1           failed"
    )


def test_a_bar_in_a_name_makes_a_column_and_widths_count_characters():
    assert format_columns(["é|b", "a|b|c"]) == "é  b\na  b  c"
    assert format_columns([" x | y ", "long|y"]) == "x     y\nlong  y"


def test_json_is_utf_8_whatever_a_tag_holds(capfdbinary: pytest.CaptureFixture[bytes]):
    print_json({"tag": b"\xffx\xc3\xa9".decode("utf-8", "surrogateescape")})
    assert json.loads(capfdbinary.readouterr().out) == {"tag": "\ufffdxé"}
