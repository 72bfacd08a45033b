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
        (["members", "--name", "--tag=a=b"], "option --name needs a value: --name REGEX"),
        (["members", "--name", "-h"], "option --name needs a value: --name REGEX"),
        (["members", "--watch="], "option --watch takes no value"),
        (["members", "-hx"], "option -h takes no value"),
        (["members", "-ojso"], "option -o: 'jso' is not one of table, wide, name, json, jsonl"),
        (["members", "--rpc-addr", " "], "option --rpc-addr has an empty value: --rpc-addr HOST:PORT"),
        (
            ["members", "--tag=a=1", "--tag=b=2", "--tag=a=3"],
            "option --tag: a is given twice; for either value: --tag 'a=1|3'",
        ),
        (["rtt", "a", "b", "c", "d"], "rtt: unexpected argument 'c'"),
        (["render", "a"], "render needs TEMPLATE FILE"),
        (["kick", "a"], "unknown command 'kick'; run: gossipctl forget a"),
        (["render", "a", "b", "--tag=a=b'"], """option --tag: "a=b'" begins or ends with a stray "'\""""),
        (["exec", "-", "--tag=a= b"], "option --tag: 'a= b' begins or ends with a stray ' '"),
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
        (["members", "status", "members"], ["status", "members"]),
        (["members", "a", "--", "b", "--", "c"], ["a", "b", "--", "c"]),
        (["accept", "\u2013help"], ["\u2013help"]),
        (["respond", "1", "\u2013help"], ["1", "\u2013help"]),
        (["exec", "--help", "uptime"], ["uptime"]),
        (["event", "a", "--", "--json"], ["a", "--json"]),
        (["event", "a", "gr\u00fc\u00dfe"], ["a", "gr\u00fc\u00dfe"]),
        (["members", "\u00e9 --node x"], ["\u00e9 --node x"]),
    ],
)
def test_words_that_are_not_mistakes_become_arguments(argv, words):
    assert parse(argv).words == words


@pytest.mark.parametrize(
    ("line", "values"),
    [
        ("members --name a --name=b=c", {"name": "b=c"}),
        ("members --name -x --status --other", {"name": "-x", "status": "--other"}),
        ("members -o=wide", {"output": "wide"}),
        ("status -w 1 -c=2=3", {"warn_failed": "1", "crit_failed": "2=3"}),
        ("query x --node c --node a --node c", {"node": ["c", "a", "c"]}),
        ("members -o wide --json", {"output": "json", "json": True}),
        ("events --json", {"output": "jsonl", "json": True}),
    ],
)
def test_an_option_keeps_its_last_value_or_all_of_them_if_it_is_repeatable(line, values):
    assert parse(line.split()).values == values


def test_a_tag_filter_ends_its_key_at_the_first_equals_sign_and_may_be_repeated():
    arguments = parse(["members", "--tag=a=b=c", "--tag=d=e"])
    assert arguments.tag_filters("d=e", "f=g") == {"a": "b=c", "d": "e", "f": "g"}


@pytest.mark.parametrize("option", ["--node", "--tag"])
def test_a_mangled_option_is_found_in_any_value_of_a_repeated_one(option):
    with pytest.raises(UsageError, match="looks like the option --batch,"):
        parse(["query", "x", option, "a=1", option, "b=2 --Batch 1", option, "c=3"])


def test_each_name_that_looks_like_a_list_gets_a_warning_in_the_order_of_the_names():
    arguments = parse(["members"])
    arguments.validate_names(["e,f g", "plain", "c[1,3]", "a,b"], "--node")
    corrections = [warning.rpartition(": ")[2] for warning in arguments.warnings]
    assert corrections == ["--node a --node b", "--node e --node 'f g'"]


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
        ("--tag", "a=1,b=2,a=3", "--tag 'a=1|3' --tag b=2"),
        ("--tag", "a=1,ab=2,c=3,4", "--tag a=1 --tag ab=2 --tag 'c=3|4'"),
        ("--name", "a\u3001b,c", "--name 'a|b|c'"),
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
    for command in ("a b", "c", "a b", "c"):
        arguments.warn("write:", command)
    assert reported == [("warning: write:", "a b"), ("warning: write:", "c")]
    assert arguments.warnings == ["write: a b", "write: c"]


@pytest.mark.parametrize(
    "line",
    [
        *(f"query deploy --batch 1 --pause {value}" for value in ("2 min", "1.5 Hours", "1m 30s", "1h30 m", "2 min.")),
        *("query --timeout=500 milliseconds deploy", "query deploy --batch 25 %", "drain --wait 2 m"),
        *("--timeout 5 s members", "exec --timeout 2 min -- true", "forget --failed-for 1d 12h"),
        *("query a --timeout 23 hours", "query a --pause 3 days", "drain --wait 1 day", "forget --failed-for 5 weeks"),
    ],
)
def test_a_value_that_a_space_has_split_is_refused(line):
    with pytest.raises(UsageError, match="without a space"):
        parse(line.split())


@pytest.mark.parametrize(
    "line",
    [
        "--timeout 2 w",
        "a --timeout 2 -- min",
        "a --timeout 2s min",
        "a --timeout 5s 10s",
        "a --timeout 1m 42",
        "a --timeout 2 m1",
        "a --timeout 2 us",
        *("a --timeout 5 day", "a --timeout 1 d", "a --timeout 24 hour", "a --wait 30 Month"),
        *("a --pause 0 day", "a --timeout 5 y"),
    ],
)
def test_any_other_word_after_a_duration_is_an_argument(line):
    assert parse(["query", *line.split()]).words[-1] == line.split()[-1]


@pytest.mark.parametrize(("command", "key"), [("query a", "timeout"), ("status", "wait"), ("invite", "ttl")])
def test_a_time_limit_that_lacks_its_last_unit_gets_a_warning(command, key):
    arguments = parse([*command.split(), f"--{key}=1h30"])
    assert (arguments.seconds(key, 0), len(arguments.warnings)) == (3630, 1)


@pytest.mark.parametrize(("command", "key"), [("query a", "pause"), ("drain", "wait")])
def test_a_delay_that_lacks_its_last_unit_is_refused(command, key):
    with pytest.raises(UsageError):
        parse([*command.split(), f"--{key}=1h30"]).seconds(key, 0)


@pytest.mark.parametrize(
    ("line", "suggestion"),
    [
        ("silence --tag", ""),
        ("silence --al", ""),
        ("copy --validate", ""),
        ("copy --include", ""),
        ("exec --forks", ""),
        ("exec --no-service", ""),
        ("render --empty", ""),
        ("exec --tga", "--tag"),
        ("exec --dry", "--dry-run"),
        ("exec --NODES", "--node"),
        ("members --fail", "--failed"),
    ],
)
def test_an_option_is_suggested_only_for_a_misspelling_and_never_to_do_more(line, suggestion):
    with pytest.raises(UsageError) as raised:
        parse(line.split())
    assert str(raised.value).partition("did you mean ")[2].rstrip("?") == suggestion
