"""The variables and the input that scripts receive, and Serf's notation for handlers."""

from __future__ import annotations

import pytest

from gossipd.config.handlers import Handler, parse_handler_spec
from gossipd.core.events import MemberEvent, QueryEvent, UserEvent
from gossipd.core.swim.table import Member
from gossipd.daemon.handlers.launch.environment import (
    REASONS_MAX,
    event_variables,
    has_safe_name,
    inheritable_variables,
    scripts_by_filter,
    standard_input,
    variable_name,
)
from gossipd.errors import ConfigError
from tests.support.members import build_member
from tests.unit.daemon.rpc.fakes import a_member

DEPLOY = UserEvent("deploy", b"v2", 7, False)
LOAD = QueryEvent(1, "load", None, 9, "beta", 9.0)
JOINED = MemberEvent("member-join")


def member(name: str = "bea", addr: bytes = bytes((192, 0, 2, 11)), **tags: str) -> Member:
    return build_member(name, addr, tags)


def filters(spec: str) -> list[tuple[str, str]]:
    return [event_filter for handler in parse_handler_spec(spec) for event_filter in handler.filters]


@pytest.mark.parametrize(
    ("spec", "expected", "script"),
    [
        ("x.sh", [("*", "")], "x.sh"),
        ("=x.sh", [("*", "")], "x.sh"),
        ("*=FOO=1 x.sh", [("*", "")], "FOO=1 x.sh"),
        ("member-join,user:deploy=x.sh", [("member-join", ""), ("user", "deploy")], "x.sh"),
        ("user:=x.sh", [("user", "")], "x.sh"),
        ("query:load=cat /proc/loadavg", [("query", "load")], "cat /proc/loadavg"),
        ("user:a:b=x.sh", [("user", "a:b")], "x.sh"),
        ("user=", [("user", "")], ""),
    ],
)
def test_a_spec_is_split_at_the_first_equals_sign(spec, expected, script):
    assert filters(spec) == expected and {handler.script for handler in parse_handler_spec(spec)} == {script}


@pytest.mark.parametrize(
    ("spec", "message"),
    [  # vectors/cli/agent-handler-invalid*.txt
        ("bogus=x.sh", "Event 'bogus' invoking 'x.sh'"),
        ("foo:bar=x.sh", "Event 'foo:bar' invoking 'x.sh'"),
        ("user:x,member-foo=x.sh", "Event 'member-foo' invoking 'x.sh'"),
        ("FOO=1 x.sh", "Event 'FOO' invoking '1 x.sh'"),
        ("user, query=x.sh", "Event ' query' invoking 'x.sh'"),
        ("User=x.sh", "Event 'User' invoking 'x.sh'"),
        (",=x.sh", "Event '' invoking 'x.sh'"),
    ],
)
def test_a_bad_filter_is_refused_with_serfs_words(spec, message):
    with pytest.raises(ConfigError) as refusal:
        parse_handler_spec(spec)
    assert str(refusal.value) == f"Invalid event script: {message}"


def test_each_filter_of_a_spec_runs_the_script_for_itself():
    assert [handler.matches(DEPLOY) for handler in parse_handler_spec("*,user,query=x.sh")] == [True, True, False]


def test_a_handler_with_several_filters_runs_once():
    handler = Handler((("user", "deploy"), ("query", ""), ("member-join", "")), "x.sh")
    assert [handler.matches(event) for event in (DEPLOY, LOAD, JOINED, MemberEvent("member-leave"))] == [
        True,
        True,
        True,
        False,
    ]


def test_stats_name_handlers_as_serf_does():
    handlers = (
        *parse_handler_spec("user:deploy,member-join=a"),
        *parse_handler_spec("b"),
        *parse_handler_spec("member-join=c"),
    )
    assert scripts_by_filter(handlers) == {"user:deploy": "a", "*:": "b", "member-join:": "c"}


@pytest.mark.parametrize(
    ("event", "expected"),
    [
        (DEPLOY, {b"SERF_EVENT": b"user", b"SERF_USER_EVENT": b"deploy", b"SERF_USER_LTIME": b"7"}),
        (LOAD, {b"SERF_EVENT": b"query", b"SERF_QUERY_NAME": b"load", b"SERF_QUERY_LTIME": b"9"}),
        (JOINED, {b"SERF_EVENT": b"member-join"}),
    ],
)
def test_the_environment_has_the_event_the_node_and_its_tags_and_a_role_even_when_empty(event, expected):
    assert event_variables(event, "ann", {}) == {**expected, b"SERF_SELF_NAME": b"ann", b"SERF_SELF_ROLE": b""}
    assert event_variables(event, "ann", {"role": "web", "dc": ""}) == {
        **expected,
        b"SERF_SELF_NAME": b"ann",
        b"SERF_SELF_ROLE": b"web",
        b"SERF_TAG_DC": b"",
        b"SERF_TAG_ROLE": b"web",
    }


def test_the_environment_of_a_failure_says_why():
    silent = a_member("web2", 1, reason="no response")
    failed = MemberEvent("member-failed", [silent, a_member("web3", 2)])
    assert event_variables(failed, "ann", {})[b"GOSSIPD_REASON"] == b"web2: no response"
    many = event_variables(MemberEvent("member-failed", [silent] * 9999), "ann", {})
    assert len(many[b"GOSSIPD_REASON"]) == REASONS_MAX


def test_names_and_values_are_bytes_in_the_environment():
    expected = event_variables(UserEvent("d\udcff", None, 1, False), "n\t\udcfe\n", {"z": "\udc80ä"})
    assert expected[b"SERF_USER_EVENT"] == b"d\xff" and expected[b"SERF_SELF_NAME"] == b"n\t\xfe\n"
    assert expected[b"SERF_TAG_Z"] == b"\x80\xc3\xa4"


@pytest.mark.parametrize(
    ("tag", "name"),
    [
        ("dc", "DC"),
        ("a-b", "A_B"),
        ("9z", "9Z"),
        ("ümlaut", "_MLAUT"),
        ("a b.c", "A_B_C"),
        ("straße", "STRA_E"),
        ("ﬁt", "_T"),
        ("\udcff\udcfe", "__"),
        ("", ""),
        ("日本", "__"),
        ("ı", "I"),
        ("\U0001f600x", "_X"),
    ],
)
def test_a_tag_becomes_the_variable_that_serf_makes_of_it(tag, name):
    assert variable_name(tag) == name


def test_if_several_tags_map_to_one_variable_the_last_by_name_wins():
    assert event_variables(JOINED, "a", {"a-b": "1", "A_B": "2"})[b"SERF_TAG_A_B"] == b"1"
    assert event_variables(JOINED, "a", {"A_B": "2", "a-b": "1"})[b"SERF_TAG_A_B"] == b"1"


@pytest.mark.parametrize(
    ("payload", "read"),
    [
        (None, b""),
        (b"", b""),
        (b"x", b"x\n"),
        (b"x\n", b"x\n"),
        (b"\n", b"\n"),
        (b"a\x00\xff", b"a\x00\xff\n"),
    ],
)
def test_a_payload_is_read_as_a_line_unless_it_is_empty(payload, read):
    assert standard_input(UserEvent("deploy", payload, 1, False)) == read
    assert standard_input(QueryEvent(1, "load", payload, 1, "bea", 9.0)) == read


@pytest.mark.parametrize(
    ("listed", "line"),
    [
        (member(role="web", dc="x"), b"bea\t192.0.2.11\tweb\trole=web,dc=x\n"),
        (member("cal"), b"cal\t192.0.2.11\t\t\n"),
        (member(addr=bytes.fromhex("20010db8000000000000000000000001")), b"bea\t2001:db8::1\t\t\n"),
        (member(addr=bytes(10) + b"\xff\xff" + bytes((192, 0, 2, 7))), b"bea\t192.0.2.7\t\t\n"),
        (
            member("a\tb\nc\\d\udcff", role="w\tx", k="1,2=\n"),
            b"a\\tb\\nc\\d\xff\t192.0.2.11\tw\\tx\trole=w\\tx,k=1,2=\\n\n",
        ),
    ],
)
def test_members_are_read_as_lines_of_name_address_role_and_tags(listed, line):
    assert standard_input(MemberEvent("member-join", [listed, listed])) == 2 * line


def test_the_environment_holds_no_nul():
    expected = event_variables(UserEvent("a\0b", b"", 1, False), "bea", {"t\0": "\0x"})
    assert (expected[b"SERF_USER_EVENT"], expected[b"SERF_TAG_T_"]) == (b"ab", b"x")


def test_a_script_inherits_no_variable_that_is_meant_for_the_process_that_starts_it():
    private = b"""
        INVOCATION_ID NOTIFY_SOCKET JOURNAL_STREAM LOG_NAMESPACE CREDENTIALS_DIRECTORY MAINPID MANAGERPID MANAGERPIDFDID
        SYSTEMD_EXEC_PID LISTEN_FDS WATCHDOG_USEC MEMORY_PRESSURE_WATCH GOSSIPD_HANDLERS GOSSIPD_SIGNER
        GOSSIPD_GENERATE_KEY
    """.split()
    inherited = dict.fromkeys([b"PATH", b"LISTENER", b"MAINPID_FILE", b"APP_NOTIFY_SOCKET"], b"1")
    assert inheritable_variables(dict.fromkeys(private, b"1") | inherited) == inherited


def test_only_control_characters_shell_operators_and_slashes_make_a_name_unsafe():
    unsafe = {chr(code) for code in range(256) if not has_safe_name(member(f"a{chr(code)}b"))}
    assert unsafe == {*map(chr, range(32)), *"\x7f;&|<>()$`\\/"}


@pytest.mark.parametrize("kind", ["member-failed", "member-leave", "member-update", "member-reap", "member-join"])
def test_every_member_event_but_a_join_has_the_reasons_of_its_members_if_there_are_any(kind):
    members = [a_member("ann", 1, reason="silent"), a_member("bea", 2, reason="stopped")]
    reasons = event_variables(MemberEvent(kind, members), "me", {}).get(b"GOSSIPD_REASON")
    assert reasons == (None if kind == "member-join" else b"ann: silent; bea: stopped")
    assert b"GOSSIPD_REASON" not in event_variables(MemberEvent(kind, [member()]), "me", {})
