from __future__ import annotations

import pytest

import gossipd
from gossipd.config.flags import FLAGS, parse
from gossipd.config.loader import load
from gossipd.config.schema import SETTINGS
from gossipd.errors import ConfigError


def config(*argv: str):
    arguments = parse(argv)
    return load(arguments.paths, arguments.flags)


def test_flags_win_over_files(tmp_path):
    file = tmp_path / "a.toml"
    file.write_text('[node]\nname = "file"\n[log]\nlevel = "debug"\n[node.tags]\nrole = "web"\n')
    result = config("--config", str(file), "--node", "flag", "--tag", "zone=x=y")
    assert (result.node.name, result.log.level) == ("flag", "debug")
    assert result.serf_config().tags == {"role": "web", "zone": "x=y"}


def test_repeatable_flags_accumulate():
    result = config("--join", "h1", "--join=h2:7000", "--tag", "a=0", "--tag", "a=1", "--tag", "b=")
    assert result.join.seeds == ("h1", "h2:7000") and result.serf_config().tags == {"a": "1", "b": ""}


def test_the_last_of_a_repeated_flag_wins_and_flags_of_one_section_add_up():
    result = config("--log-level", "debug", "--log-format", "json", "--log-level", "error")
    assert (result.log.level, result.log.format) == ("error", "json")


def test_a_bad_value_is_reported_by_its_flag():
    with pytest.raises(ConfigError, match=r'^--log-level: expected one of "debug", .*, not \'loud\'$'):
        config("--log-level", "loud")


@pytest.mark.parametrize("argv", [["--tag", "web"], ["--tag", "=web"], ["--nod", "x"], ["x"], ["--node"]])
def test_a_bad_command_line_ends_with_status_2(argv, capsys):
    with pytest.raises(SystemExit) as end:
        parse(argv)
    assert end.value.code == 2 and "usage: gossipd" in capsys.readouterr().err


def test_the_version_is_printed(capsys):
    with pytest.raises(SystemExit) as end:
        parse(["--version"])
    assert end.value.code == 0 and capsys.readouterr().out == f"gossipd {gossipd.__version__}\n"


@pytest.mark.parametrize("flag", FLAGS)
def test_every_flag_is_a_setting(flag):
    assert FLAGS[flag].key in SETTINGS[FLAGS[flag].section]


@pytest.mark.parametrize(
    ("flag", "value", "section", "key"),
    [
        ("--bind", "192.0.2.1", "network", "bind"),
        ("--advertise", ":7980", "network", "advertise"),
        ("--profile", "wan", "network", "profile"),
        ("--discover", "app", "discovery", "cluster"),
        ("--rpc-socket", "/a", "rpc", "socket"),
        ("--rpc-addr", "127.0.0.1:1", "rpc", "tcp"),
        ("--snapshot", "/b", "snapshot", "path"),
        ("--label", "blue", "encryption", "label"),
        ("--log-format", "json", "log", "format"),
    ],
)
def test_a_flag_sets_its_setting_and_is_named_as_its_origin(flag, value, section, key):
    result = config(flag, value)
    assert (result.value(section, key), result.origin(section, key)) == (value, flag)


def test_check_takes_no_value():
    assert (parse(["--check"]).check_only, parse([]).check_only) == (True, False)
