"""Command lines that are probably not what the user meant: gossipctl refuses them, or prints a warning."""

from __future__ import annotations

import shlex

import pytest

from gossipd.core.commands import SetTags, StartQuery

SPACES = ["\u3000", "\u00a0", "\u2009", "\u202f", "\u200b", "\ufeff", "\t", "\n", " "]


@pytest.mark.parametrize(
    "words",
    [
        *([f"v2{space}--node{space}web1"] for space in SPACES),
        *([f"{space}--batch=1"] for space in SPACES),
        *([f"{dash}node=web1"] for dash in ("\u2013", "\u2014", "\u2013-", "\u2212\u2212", "\uff0d\uff0d", "\u30fc")),
        ["v2--node=web1"],
        ["v2 -node web1"],
        ["v2 --tag role=web"],
        ["v2\u3000--timeout\u30005"],
        ["\u2014help"],
        ["\u201c--node=web1\u201d"],
        ["\uff0d\uff0d\uff4e\uff4f\uff44\uff45\uff1dweb1"],
        ["v2\u00a0--require-handler"],
        ["v2 --node "],
        ["v2 --batch "],
        ["v2\u3000--Node\u3000web1"],
        ["v2\u3000--nodes\u3000web1"],
        ["v2\u2014node web1"],
        ["v2\u3000--\u3000node\u3000web1"],
        ["v2\u3164--node\u3164web1"],
        ["v2\u2800--batch\u28001"],
        ["v2", "--batch", ""],
        ["v2", "--batch="],
        ["v2", "--batch", " "],
        ["v2", "--node", ""],
        ["v2", "--tag", ""],
        ["--batch=1", "--tag", "role="],
        ["v2", "--timeout", ""],
        ["v2", "--rpc-addr", ""],
        ["v2", "--rpc-socket="],
        ["--node", "--batch", "1"],
        ["--node", "--batch=1", "v2"],
        ["v2", "--tag", "role=web\u3000--batch\u30001"],
        ["v2", "--tag", "role=web\r"],
        ["v2", "--tag", "\u201crole=web\u201d"],
        ["v2", "--tag", "role = web"],
        ["v2", "--node", "alpha", "--node", "beta\u200b"],
        ["v2", "--require-handler", "--no-ack"],
    ],
    ids=ascii,
)
def test_a_mangled_option_is_a_usage_error_and_no_query_is_sent(ctl, daemon, words):
    code, out, err = ctl("query", "deploy", *words)
    assert (code, out, daemon.backend.commands) == (2, "", []) and err.count("\n") == 1


def test_a_mangled_option_is_a_usage_error_for_events_too(ctl, daemon):
    assert ctl("event", "deploy", "v2\u3000--node\u3000web1")[0] == 2
    assert ctl("query", "deploy\u3000--node\u3000web1")[0] == 2 and daemon.backend.commands == []


@pytest.mark.parametrize(
    "words",
    [
        ["--", "v2\u3000--node\u3000web1"],
        ["--", "--batch=1"],
        ["--", "\u2013node"],
        ["docker build --tag app ."],
        ["curl --timeout 5 --output x"],
        ["Gr\u00fc\u00dfe \u2013 node 5"],
        ["my-node web1"],
        ["\u201csort -- nodes\u201d"],
        ['{"node": "a", "tag": "b"}'],
        ["\u00e9 --help"],
        ["\u30b5\u30fc\u30d0\u30fc\u3000\u518d\u8d77\u52d5"],
        ["apt-get -y install nodejs"],
        [""],
    ],
    ids=ascii,
)
def test_other_text_and_anything_after_two_hyphens_is_a_payload(ctl, daemon, words):
    ctl("query", "deploy", *words)
    assert [command.payload for command in daemon.backend.commands if isinstance(command, StartQuery)] == [
        words[-1].encode()
    ]


@pytest.mark.parametrize(
    ("line", "right"),
    [
        ("query x --tag role=web,db", "--tag 'role=web|db'"),
        ("members role=web,role=db", "--tag 'role=web|db'"),
        ("members --tag 'role=web, dc=eu,us'", "--tag role=web --tag 'dc=eu|us'"),
        ("members --tag role=web\uff0cdb", "--tag 'role=web|db'"),
        ("members --name alpha,beta", "--name 'alpha|beta'"),
        ("members --tag 'role=[web,db]'", "--tag 'role=web|db'"),
        ("members --tag 'role={web,db}'", "--tag 'role=web|db'"),
        ("query x --node alpha --node beta --tag role=web", "does not match: beta"),
        ("members --status alive,failed", "--status 'alive|failed'"),
        ("members alpha\uff0cbeta", "write: alpha beta"),
        ("query x --node alpha\uff0cbeta", "--node alpha --node beta"),
        ("tags unset a,b", "write: a b"),
        ("tags set a=1,b=2", "tags set a=1 b=2"),
        ("query x --tag role=", "'role=^$'"),
    ],
)
def test_a_comma_separated_list_causes_one_warning_that_shows_the_right_form(ctl, line, right):
    err = ctl(*shlex.split(line))[2]
    assert err.count("warning: ") == 1 and right in err


@pytest.mark.parametrize(
    "line",
    [
        r"members 'role=a\,b'",
        "members 'role=[a,b]'",
        "members 'role=w{1,3}'",
        r"members 'role=\Qa,b\E'",
        "members 'role=[^,]+'",
        "tags set roles=web,db",
    ],
)
def test_an_intended_comma_causes_no_warning(ctl, line):
    assert "warning" not in ctl(*shlex.split(line))[2]


@pytest.mark.parametrize(
    "words",
    [
        ["event", "build", "docker build --tag app=1 ."],
        ["event", "note", "see `--help`"],
        ["tags", "set", "opts=x \u2013timeout 5"],
        ["members", "--timeout", ""],
    ],
    ids=ascii,
)
def test_commands_without_member_filters_accept_such_text(ctl, words):
    assert ctl(*words)[0] == 0


def test_tags_with_commas_stay_one_tag(ctl, daemon):
    assert ctl("tags", "set", "a=1,b=2")[0] == 0 and daemon.backend.commands == [SetTags({"a": "1,b=2"})]


@pytest.mark.parametrize(
    "line",
    [
        "--nagios -w x",
        "--nagios -w -c 3",
        "--nagios=1",
        "\u2013nagios",
        "--nagios --rpc-addr host:port",
        "--nagios --rpc-addr ''",
        "--nagios --timeout 0",
        "--nagios extra",
        "--nagios --version",
        "--nagios -h",
    ],
)
def test_a_usage_error_is_reported_as_unknown_to_monitoring(ctl, line):
    code, out, _ = ctl("status", *shlex.split(line))
    assert code == 3 and out.startswith(("UNKNOWN: ", "Usage: ", "gossipctl 0"))


def test_an_os_error_is_reported_with_its_file_name(ctl, tmp_path):
    (tmp_path / "t.j2").touch()
    assert ctl("render", "--diff", str(tmp_path / "t.j2"), str(tmp_path)) == (
        1,
        "",
        f"gossipctl: {tmp_path}: Is a directory\n",
    )
