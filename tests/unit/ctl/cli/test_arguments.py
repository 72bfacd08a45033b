"""The values that `Arguments` makes of options."""

from __future__ import annotations

import pytest

from gossipd.ctl.cli.arguments import UsageError, parse


def seconds(text, **limits):
    return parse(["members", f"--timeout={text}"]).seconds("timeout", 7.0, **limits)


@pytest.mark.parametrize(
    ("text", "limits", "value_s"),
    [("", {}, 7), ("2m", {}, 120), ("1ms", {}, 0.001), ("1e9", {}, 1e9), ("0", {"minimum": 0}, 0)],
)
def test_a_duration_is_read_up_to_its_limits(text, limits, value_s):
    assert seconds(text, **limits) == value_s


@pytest.mark.parametrize(
    ("text", "limits", "error"),
    [
        ("nan", {}, "is not a duration such as 90s, 5m, 1h30m or 2d"),
        ("24", {"require_unit": True}, "is not a duration with a unit, such as 90s, 5m, 1h30m or 2d"),
        ("999us", {}, "is too short; the minimum is 0.001s"),
        ("1000000001", {}, "is too long; the maximum is 11574d1h"),
        ("61m", {"maximum": 3600}, "is too long; the maximum is 1h"),
    ],
)
def test_an_invalid_duration_is_a_usage_error(text, limits, error):
    with pytest.raises(UsageError) as raised:
        seconds(text, **limits)
    assert str(raised.value) == f"option --timeout: {text!r} {error}"


def test_an_error_spells_the_option_with_hyphens():
    with pytest.raises(UsageError, match="^option --failed-for: "):
        parse(["forget", "--failed-for=x"]).seconds("failed_for", 0)


def test_a_warning_is_reported_once_with_its_command_apart():
    reported = []
    arguments = parse(["members"], lambda *warning: reported.append(warning))
    for _ in range(2):
        arguments.warn("write:", "a b")
    assert (reported, arguments.warnings) == ([("warning: write:", "a b")], ["write: a b"])
