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


@pytest.mark.parametrize("number", [1, 99])
def test_an_integer_is_read_up_to_its_limits(number):
    assert parse(["events", f"--count={number}"]).integer("count", default=0, minimum=1, maximum=99) == number


@pytest.mark.parametrize(
    ("argv", "error"),
    [
        (["--tag=a=b", "members"], "option --tag must follow the command"),
        (["--zzzzzz", "members"], "unknown option '--zzzzzz'"),
        (["zzzzzz", "members"], "unknown command 'zzzzzz'"),
        (["members", "--watch=1"], "option --watch takes no value"),
        (["members", "--name", "--watch"], "option --name needs a value: --name REGEX"),
        (
            ["query", "x", "--tag", "\u00a0role=web"],
            "option --tag: '\\xa0role=web' begins or ends with a stray '\\xa0'",
        ),
    ],
)
def test_a_usage_error_says_what_is_wrong(argv, error):
    with pytest.raises(UsageError) as raised:
        parse(argv).tag_filters()
    assert str(raised.value) == error


@pytest.mark.parametrize(
    ("argv", "words"),
    [
        (["exec", "-"], ["-"]),
        (["exec", "--help", "uptime"], ["uptime"]),
        (["event", "a", "--", "--json"], ["a", "--json"]),
        (["event", "a", "gr\u00fc\u00dfe"], ["a", "gr\u00fc\u00dfe"]),
        (["members", "\u00e9 --node x"], ["\u00e9 --node x"]),
    ],
)
def test_words_that_are_not_mistakes_become_arguments(argv, words):
    assert parse(argv).words == words


def test_a_command_that_only_reads_accepts_empty_values_and_stray_spaces_without_a_warning():
    arguments = parse(["members", "--tag=a=", "--tag=b=x "])
    arguments.validate_names(["web1 "])
    assert (arguments.tag_filters(), arguments.warnings) == ({"a": "", "b": "x "}, [])


@pytest.mark.parametrize(
    ("option", "given", "corrected"),
    [
        ("--name", "a,b=c, ,", "--name 'a|b=c'"),
        ("--name", ",", "--name ''"),
        ("--tag", "a=,", "--tag a="),
    ],
)
def test_the_warning_about_a_list_quotes_it_and_ends_with_the_correction(option, given, corrected):
    arguments = parse(["members", option, given])
    arguments.tag_filters()
    (warning,) = arguments.warnings
    assert warning.startswith(f"{option} {given!r} is ") and warning.endswith(f": {corrected}")


def test_an_error_spells_the_option_with_hyphens():
    with pytest.raises(UsageError, match="^option --failed-for: "):
        parse(["forget", "--failed-for=x"]).seconds("failed_for", 0)


def test_a_warning_is_reported_once_with_its_command_apart():
    reported = []
    arguments = parse(["members"], lambda *warning: reported.append(warning))
    for _ in range(2):
        arguments.warn("write:", "a b")
    assert (reported, arguments.warnings) == ([("warning: write:", "a b")], ["write: a b"])
