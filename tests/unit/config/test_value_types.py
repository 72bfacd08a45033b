from __future__ import annotations

import math
import tomllib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossipd.config.daemon_settings import HANDLER_SETTINGS, SERVICE_SETTINGS
from gossipd.config.schema import SETTINGS
from gossipd.config.value_types import (
    AddressText,
    Boolean,
    Choice,
    Durations,
    Filters,
    Integer,
    Key,
    ListOf,
    Seconds,
    SeedList,
    SeedText,
    Tags,
    Text,
    got_suffix,
    parse_seed_lines,
    read_duration,
    show_duration,
    split_comma_separated_tags,
    to_toml,
)

ADDRESSES = ListOf(AddressText(required=True), "a list of addresses")
CLUSTER = SETTINGS["discovery"]["cluster"].value_type
ALL = [(f"{section}.{key}", setting) for section, settings in SETTINGS.items() for key, setting in settings.items()]


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("1.5s", 1.5),
        ("200ms", 0.2),
        ("1h30m", 5400),
        ("0", 0),
        ("0s", 0),
        ("10us", 1e-5),
        ("10µs", 1e-5),
        ("10\u03bcs", 1e-5),
        ("-0", 0),
        ("3ns", 3e-9),
        (".5s", 0.5),
        ("1.s", 1),
        ("+2m", 120),
        ("-1s", -1),
        (3, 3),
        (2.5, 2.5),
    ],
)
def test_a_duration_is_gos_syntax_or_a_number_of_seconds(text, seconds):
    assert read_duration(text) == seconds


@pytest.mark.parametrize(
    "text",
    [
        "",
        "5",
        "s",
        "1x",
        "1 s",
        "1s ",
        "١s",
        "1s2",
        "--1s",
        ".s",
        True,
        None,
        [],
        math.nan,
        math.inf,
        1e30,
        -1e30,
        "2562048h",
        "99999999999999h",
    ],
)
def test_anything_else_is_no_duration(text):
    assert read_duration(text) is None


@given(st.integers(0, 10**9).map(lambda ms: ms / 1000))
def test_a_duration_reads_back_as_it_is_shown(seconds):
    assert read_duration(show_duration(seconds)) == pytest.approx(seconds, rel=1e-6)


@pytest.mark.parametrize(
    ("seconds", "text"),
    [
        (0.2, "200ms"),
        (1.5, "1.5s"),
        (60, "1m"),
        (5400, "1h30m"),
        (86400, "24h"),
        (0, "0s"),
        (90, "90s"),
        (0.003, "3ms"),
        (1, "1s"),
    ],
)
def test_durations_are_shown_as_people_write_them(seconds, text):
    assert show_duration(seconds) == text


@pytest.mark.parametrize(
    ("kind", "value", "result"),
    [
        (Text(), "x", "x"),
        (Text("short", 3), "abc", "abc"),
        (Choice("lan", "wan"), "WAN", "wan"),
        (Choice("info", synonyms={"inf": "info"}), "inf", "info"),
        (Boolean(), True, True),
        (Integer(1, 5), 5, 5),
        (Seconds(1.0), "1s", 1.0),
        (Seconds(1.0, allow_zero=True), "0s", 0.0),
        (Durations(), ["0s", "10ms"], (0.0, 0.01)),
        (Durations(2), ["2s", 5], (2.0, 5.0)),
        (Durations(), [1, 1, 2], (1.0, 1.0, 2.0)),
        (AddressText(), "", ""),
        (AddressText(port_required=True), "[::1]:7373", "[::1]:7373"),
        (AddressText(port_required=True), ":7373", "[::]:7373"),
        (AddressText(required=True), ":7980", "[::]:7980"),
        (AddressText(any_host=True), ":7980", ":7980"),
        (AddressText(any_host=True), "::1", "::1"),
        (AddressText(port_required=True), "0.0.0.0:1", "0.0.0.0:1"),
        (ADDRESSES, ["a", "b:1", "2001:db8::1"], ("a", "b:1", "2001:db8::1")),
        (ADDRESSES, ["node/a:1", "a_b.example."], ("node/a:1", "a_b.example.")),
        (ADDRESSES, ["rack/node/a"], ("rack/node/a",)),
        (AddressText(), "fe80::1%eth0", "fe80::1%eth0"),
        *(
            (SeedText(), seed, seed)
            for seed in (
                "web1",
                "dns",
                "dns:7946",
                "file:1",
                "[::1]:7946",
                "::1",
                "dns:db.example:7",
                "srv:_gossip._tcp.example.com",
                "file:/etc/seeds",
                "exec:/usr/bin/list --zone 'a b'",
            )
        ),
        (Text("word", 8, r"[^\s/]*"), "eth0.100", "eth0.100"),
        *((CLUSTER, name, name) for name in ("app", "a.b", "größe", "x" * 57, "under_score-1")),
        (Tags(), {"role": "web", "empty": "", "": "x"}, {"role": "web", "empty": "", "": "x"}),
        (Key(), "AAECAwQFBgcICQoLDA0ODw==", bytes(range(16))),
        (Key(), "", b""),
        (Key(), "AAECAwQFBgcI\r\nCQoLDA0ODw==\n", bytes(range(16))),
    ],
)
def test_a_type_accepts_valid_values(kind, value, result):
    assert kind.read(value) == result


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Text(), 5),
        (Text("short", 3), "äö"),
        (Choice("lan"), "fast"),
        (Choice("lan"), 1),
        (Boolean(), 1),
        (Boolean(), "true"),
        (Integer(1, 5), 0),
        (Integer(1, 5), 6),
        (Integer(0, 5), True),
        (Integer(1, 5), 2.0),
        (Seconds(1.0), "0.5s"),
        (Seconds(1.0), "0s"),
        (Seconds(0.0), "-1s"),
        (Seconds(1.0, allow_zero=True), "0.5s"),
        (Durations(), []),
        (Durations(2), ["1s"]),
        (Durations(2), ["1s", "2s", "3s"]),
        (Durations(), ["1s", "3s", "2s"]),
        (Durations(), ["2s", "1s"]),
        (Durations(), ["-1s"]),
        (Durations(), "1s"),
        (AddressText(), ":"),
        (AddressText(any_host=True), ":70000"),
        (AddressText(port_required=True), ":x"),
        (AddressText(port_required=True), "::1"),
        *(
            (SeedText(), seed)
            for seed in (
                "",
                5,
                "web1:http",
                "dns:",
                "dns:a:b",
                "srv:",
                "srv:_a._tcp.example:7",
                "file:seeds",
                "file:",
                "exec:list",
                "exec:/a\0b",
                "http:example",
            )
        ),
        (AddressText(), "a b"),
        (AddressText(), "300.1.1.1"),
        (AddressText(), "1:2:3"),
        (AddressText(), "١.1.1.1"),
        (AddressText(), "a@b"),
        (AddressText(), "1.2.3.4.5"),
        (AddressText(), "a;b"),
        (AddressText(), "-"),
        (AddressText(), "127.032.040.002"),
        (ADDRESSES, ["a b"]),
        (ADDRESSES, ["h:99999"]),
        (ADDRESSES, ["a/b c"]),
        (Text("word", 15, r"[^\s/]*"), "eth 0"),
        (Text("word", 15, r"[^\s/]*"), 16 * "x"),
        (AddressText(required=True), ""),
        (AddressText(port_required=True), "127.0.0.1"),
        (AddressText(), "h:99999"),
        (AddressText(), 7946),
        (ADDRESSES, "a"),
        (ADDRESSES, [""]),
        (ADDRESSES, [1]),
        *(
            (CLUSTER, name)
            for name in ("a b", "a\tb", "x" * 58, "ü" * 29, ".a", "a.", "a..b", "a\\b", "a\x00", "a\udcff", 7)
        ),
        (Tags(), {"a": 1}),
        (Tags(), ["a=b"]),
        (Key(), "AAEC"),
        (Key(), "not base64!"),
        (Key(), 5),
        (Key(), "AAECAwQFBgcICQoLDA0OD===w"),
    ],
)
def test_a_type_rejects_invalid_values_and_says_what_it_expected(kind, value):
    with pytest.raises(ValueError) as error:
        kind.read(value)
    assert str(error.value).startswith(kind.expected)


@pytest.mark.parametrize(
    ("kind", "value", "end"),
    [
        (ADDRESSES, ["a", "b c", "d e"], ", not 'b c'"),
        (ADDRESSES, ["a", 5], ", not 5"),
        (Durations(), ["0s", "10"], ", not '10'"),
        (Durations(), ["2s", "1s"], ""),
        (Tags(), {"a": "b", "port": 80}, "; the value of port must be a string: put quotes around 80"),
        (Tags(), {"a": {}}, "; the value of a must be a string"),
    ],
)
def test_the_wrong_part_of_a_value_is_named(kind, value, end):
    with pytest.raises(ValueError) as error:
        kind.read(value)
    assert str(error.value) == kind.expected + end


@pytest.mark.parametrize(("name", "setting"), ALL, ids=[name for name, _ in ALL])
def test_every_help_text_is_made_of_sentences(name, setting):
    assert setting.help[0].isupper() and setting.help[-1] in ".:" and setting.value_type.expected


@given(st.dictionaries(st.text(min_size=1), st.text()))
def test_any_tags_survive_being_shown(tags):
    assert tomllib.loads(f"value = {Tags().show(tags)}")["value"] == tags


@pytest.mark.parametrize("char", ["\0", "\t", "\r", "\n", "\x1b", "\x7f", "\x9b", "\u202e", "\u2028", '"', "\\", "é"])
def test_a_quoted_string_is_printable_and_parses_to_the_same_value(char):
    text = f"a{char}t\\{char}"
    assert to_toml(text).isprintable()
    assert tomllib.loads(f"value = {to_toml(text)}")["value"] == text


def test_a_surrogate_is_shown_escaped():
    """TOML cannot hold one, but a flag can, and `gossipctl config` must still be able to print it."""
    assert to_toml("a\udcff") == '"a\\U0000dcff"'


def test_lists_and_tables_are_shown_on_one_line():
    assert ADDRESSES.show(("a", "b:1")) == '["a", "b:1"]'
    assert Tags().show({"a": "1", "b c": ""}) == '{ "a" = "1", "b c" = "" }'
    assert (ADDRESSES.show(()), Tags().show({})) == ("[]", "{}")


@pytest.mark.parametrize(
    ("value_type", "value"),
    [
        (Durations(), ["-1s", "1s"]),
        (ListOf(AddressText(), "a list of addresses"), [""]),
        (SeedList(), "db"),
        (SeedList(), [" "]),
        (SETTINGS["network"]["interface"].value_type, "10.0.0.0/33"),
    ],
)
def test_a_value_with_one_invalid_part_is_refused(value_type, value):
    with pytest.raises(ValueError):
        value_type.read(value)


def test_a_choice_accepts_its_synonyms_in_any_case():
    assert Choice("warning", synonyms={"warn": "warning"}).read("WARN") == "warning"
    assert Choice("warning").read("Warning") == "warning"


@pytest.mark.parametrize(
    ("value_type", "expected", "limits"),
    [
        (Integer(1, 9), "an integer from 1 to 9", "The range is 1 to 9."),
        (Integer(1, 9, "bytes"), "an integer from 1 to 9 (bytes)", "The range is 1 to 9 bytes."),
        (Seconds(0), "a duration such as", ""),
        (Seconds(1), "a duration of at least 1s such as", "Must be at least 1s."),
        (Seconds(1, allow_zero=True), "a duration of at least 1s such as", 'Must be at least 1s, or "0s".'),
    ],
)
def test_a_type_states_only_the_limits_that_it_has(value_type, expected, limits):
    assert (value_type.expected.partition(' "')[0], value_type.limits) == (expected, limits)


TABLES = {**SETTINGS, "handler": HANDLER_SETTINGS, "service": SERVICE_SETTINGS}


def type_of(name):
    section, _, key = name.partition(".")
    return TABLES[section][key].value_type


def accepts(value_type, value):
    try:
        value_type.read(value)
    except ValueError:
        return False
    return True


@pytest.mark.parametrize(
    ("name", "length"),
    [
        ("node.name", 255),
        ("network.interface", 15),
        ("network.cluster", 64),
        ("encryption.label", 255),
        ("dns.domain", 63),
        ("service.unit", 200),
        ("service.http", 1024),
    ],
)
def test_a_text_setting_accepts_its_longest_value_and_no_longer_one(name, length):
    start = "/" if name == "service.http" else "x"
    assert [accepts(type_of(name), start.ljust(size, "x")) for size in (length, length + 1)] == [True, False]


@pytest.mark.parametrize(
    ("name", "valid", "invalid"),
    [
        ("network.bind", ["::"], [""]),
        ("network.interface", ["", "10.1.2.3/8", "2001:db8:1234:5678::/64"], ["a b", 5]),
        ("network.cluster", ["", "é"], ["a b"]),
        ("dns.domain", ["A-1.b."], ["", "-a", "a-", "a..b", "\u212a"]),
        ("rpc.tcp", ["", "h:1"], ["h"]),
        ("handler.run", ["a\nb"], ["", " \n", "a\0"]),
        ("handler.user", ["", "ann"], ["a b"]),
        ("handler.queue", ["", "q"], ["a b"]),
        ("handler.signers", ["", "/a b"], ["a", "/a\x1f"]),
        ("handler.once", ["", "a-1"], ["A", "a-", "a" * 100]),
        ("handler.on", [["*"], ["user:a,b"], ["user:a: b"]], [[], "user", [1], ["user: a"]]),
        ("service.name", ["0"], ["", "A", "a" * 100]),
        ("service.http", ["", "/!~"], ["a", "/a b", "/é"]),
        ("service.run", ["", " a "], [" "]),
        ("service.unit", ["", "a@b.service", "a.timers"], ["-a", "é", "a@", "a@.service", "a.socket", "a.scope"]),
    ],
)
def test_a_setting_accepts_only_values_of_its_form(name, valid, invalid):
    assert [value for value in valid + invalid if accepts(type_of(name), value)] == valid


def test_serfs_log_levels_are_synonyms():
    assert [type_of("log.level").read(word) for word in ("trace", "warn", "err")] == ["debug", "warning", "error"]


def test_a_key_has_one_of_the_three_lengths_of_aes():
    assert [size for size in range(1, 66) if accepts(Key(), Key().show(bytes(size)).strip('"'))] == [16, 24, 32]


def test_a_list_of_seeds_splits_addresses_but_not_files_or_commands():
    assert SeedList().read(["a, b # c", "file:/d e", "exec:/f g,h"]) == ("a", "b", "file:/d e", "exec:/f g,h")
    assert parse_seed_lines("a,b\n# c # e\n d") == [(1, "a"), (1, "b"), (3, "d")]


def test_tags_that_were_joined_by_commas_are_recognized():
    assert split_comma_separated_tags("a", "1,2 , b.c-d=x=y,e=") == {"a": "1,2", "b.c-d": "x=y", "e": ""}
    assert split_comma_separated_tags("a", "1,2") == {}


def test_filters_and_durations_are_shown_as_they_are_written():
    assert Filters().show(Filters().read(["user:a", "query"])) == '["user:a", "query"]'
    assert Durations().show((0.0, 0.01)) == '["0s", "10ms"]'


def test_a_rejected_value_is_quoted_only_if_it_is_short():
    short = [True, "Ab", 1.5, (1 << 64) - 1, "x" * 58]
    assert [got_suffix(value) for value in short] == [", not true", *(f", not {value!r}" for value in short[1:])]
    assert [got_suffix(value) for value in (1 << 64, "x" * 59, ["a"])] == ["", "", ""]
