"""Help, suggestions and usage errors for all commands."""

from __future__ import annotations

import shlex

import pytest

from gossipd import __version__
from gossipd.ctl.cli.arguments import UsageError, parse
from gossipd.ctl.cli.spec import COMMANDS


def test_the_version_is_printed(ctl):
    assert ctl("--version") == (0, f"gossipctl {__version__}\n", "")


@pytest.mark.parametrize(
    ("typed", "command"),
    [
        ("tag role=web", "gossipctl tags set role=web"),
        ("list", "gossipctl members"),
        ("remove 'a b' c", "gossipctl forget 'a b' c"),
        ("show web1", "gossipctl members web1"),
        ("logs", "journalctl -u gossipd"),
        ("exec uptime", "gossipctl exec --node web1 -- uptime"),
        ("ssh web1 reboot", "gossipctl exec --node NAME -- COMMAND"),
        ("send deploy v2", "gossipctl event deploy v2"),
    ],
)
def test_a_command_from_another_tool_gets_a_suggestion(typed, command):
    with pytest.raises(UsageError) as raised:
        parse(shlex.split(typed))
    assert raised.value.command == command


DIGITS = "9" * 5000


@pytest.mark.parametrize(
    "line",
    [
        "",
        "bogus",
        "-x",
        "help bogus",
        "members --bogus",
        "members -o xml",
        "members --name",
        "members --help=yes",
        "members --timeout soon",
        "members --timeout 0",
        "members --rpc-socket /a --rpc-addr b:1",
        "members --tag x",
        "members --failed --status alive",
        "members =x",
        "status --warn-failed 2",
        "join",
        "force-leave a b",
        "leave extra",
        "leave --replay",
        "leave -",
        "events --count 0",
        f"events --count {DIGITS}",
        "event",
        "event a b c",
        "event a --coalesce --no-coalesce",
        "query q --relay-factor 256",
        "query q --relay-factor x",
        f"query q --relay-factor {DIGITS}",
        "query q --timeout 0",
        "query q --tag x",
        "respond x",
        "respond 0",
        f"respond {1 << 64}",
        f"respond {DIGITS}",
        "rtt",
        "rtt a b c",
        "reachability x y",
        "monitor --level loud",
        "keygen --bytes 20",
        "keys",
        "keys bogus",
        "keys list x",
        "keys list ''",
        "keys use",
        "keys install",
        "keys bogus x",
        "tags",
        "tags bogus",
        "tags list x",
        "tags set",
        "tags set novalue",
        "tags drop x",
        "discover --wait=soon",
        "discover --wait=-1",
        "discover --wait=nan",
        "discover --wait=1e10",
        "invite --uses 0",
        "invite --uses 1001",
        "invite --ttl 0s",
        "invite --ttl 25h",
        "invite --ttl 0.5",
        "invite --ttl 1y",
        "invite --ttl -1m",
        f"invite --ttl {DIGITS}s",
        "invite revoke",
        "invite revoke 0",
        "invite revoke x",
        "invite web2",
        "invite list 3",
    ],
)
def test_a_usage_error_is_one_line_and_exits_with_2_without_connecting(ctl, monkeypatch, line):
    monkeypatch.setenv("GOSSIPCTL_RPC", "/nowhere/rpc.sock")
    code, out, err = ctl(*shlex.split(line))
    assert (code, out, err.count("\n")) == (2, "", 1) and err.startswith("gossipctl: ")


def test_a_mistyped_word_gets_the_closest_suggestion(ctl):
    assert "did you mean members?" in ctl("membres")[2]
    assert "did you mean --status?" in ctl("members", "--statsu", "x")[2]
    assert "did you mean members?" in ctl("help", "membres")[2]
    assert "did you mean members?" in ctl("membres", "web1")[2]
    assert ctl("-o", "json", "members")[2] == '{"error": "option -o must follow the command", "exit_status": 2}\n'


@pytest.mark.parametrize("words", [["--help"], ["-h"], ["help"]])
def test_help_names_every_command(ctl, words):
    code, out, _ = ctl(*words)
    assert code == 0 and all(f"  {name} " in out for name in COMMANDS)


@pytest.mark.parametrize("name", COMMANDS)
def test_every_command_has_help_with_options_and_examples(ctl, name):
    code, out, err = ctl(name, "--help")
    assert (code, err) == (0, "") and ctl("help", name)[1] == out
    assert "Examples:\n" in out and f"  gossipctl {name}" in out
    assert all(option.names[-1] in out for option in COMMANDS[name].options)


def test_a_usage_error_refers_to_the_help_of_the_command_and_not_of_an_argument(ctl):
    assert ctl("--timeout=1", "leave", "help", "status")[2] == (
        "gossipctl: leave: unexpected argument 'help' (see: gossipctl leave --help)\n"
    )


@pytest.mark.parametrize(
    "name", ["members", "services", "drain", "undrain", "join", "accept", "forget", "exec", "tags"]
)
def test_a_command_that_takes_a_list_accepts_a_long_one(name):
    words = [f"web{number}" for number in range(1001)]
    assert parse([name, "--", *words]).words == words


@pytest.mark.parametrize(
    "line", ["render a b c", "query a b c", "respond 1 b c", "keys use b c", "migrate a b c", "invite revoke 1 c"]
)
def test_a_third_argument_is_refused_instead_of_being_ignored(line):
    with pytest.raises(UsageError, match="unexpected argument 'c'$"):
        parse(line.split())
