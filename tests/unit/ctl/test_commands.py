"""The output, one-line errors and exit statuses of gossipctl's commands."""

from __future__ import annotations

import errno
import json
import os
import shlex
import sys

import pytest

from gossipd import __version__
from gossipd.client.blocking import Unreachable
from gossipd.core.commands import ChangeKeys, ForceLeave, Forget, ForgetOutcome, KeyOutcome, SetTags
from gossipd.core.events import MemberEvent, QueryEvent, UserEvent
from gossipd.core.wire.reasons import KEY_REASONS, SERF_ERROR_TEXTS
from gossipd.ctl.cli.spec import COMMANDS
from gossipd.ctl.commands.events import command as events
from gossipd.daemon.rpc import session
from gossipd.daemon.settings.reload import Changes
from gossipd.errors import how_to_get_access
from tests.support.require import need_root
from tests.unit.ctl.daemon import running_fake_daemon
from tests.unit.daemon.rpc.fakes import a_member, three_members

SUSPECT = a_member("delta", 14, state="suspect", incarnation=7, changed=-3600.0, reason="beta: no ack", rtt_s=0.00042)


BROKEN = "a.toml:1: node.nam: unknown setting\nb.toml:2: log.level: expected a word"
NOT_JOINED = "2 errors occurred:\n\t* Failed to join a: x\n\t* Failed to join b: y\n\n"
ISOLATED = "gossipctl: alpha is isolated: no member has responded for 3m12s; the list may be out of date\n"
SETTINGS = [
    {"Name": "node.name", "Value": '"x"', "Source": "a.toml:2", "Waiting": False},
    {"Name": "rpc.tcp", "Value": '""', "Source": "", "Waiting": True},
]
OMEGA = {"member_list": [*three_members(), a_member("omega", 15, "failed")]}
NO_KEYS = KeyOutcome(1, 1, 1, {"alpha": "Keyring is empty"}), "1/1 nodes reported failure"


@pytest.mark.parametrize(
    ("backend", "line", "code", "out", "err"),
    [
        # Each row has the daemon's state, the command line, and the expected result.
        (
            {"member_list": three_members()[::-1]},
            "members",
            0,
            (
                "NAME   ADDRESS          STATUS  TAGS\n"
                "alpha  192.0.2.11:7946  alive   dc=east,role=web\n"
                "beta   192.0.2.12:7946  alive   role=db\n"
                "gamma  192.0.2.13:7946  alive\n"
            ),
            "",
        ),
        ({}, "members alpha typo -o name", 4, "alpha\n", "gossipctl: no member is named typo\n"),
        ({}, "members --status alive --name (x", 1, "", "gossipctl: expression '(x': missing closing )\n"),
        ({"numbers": {"isolated_s": "192"}}, "members --name beta -o name", 0, "beta\n", ISOLATED),
        (
            {"numbers": {"isolated_s": "192"}},
            "members --status failed",
            3,
            "",
            ISOLATED + "gossipctl: no member matches\n",
        ),
        (
            {},
            "join a b",
            4,
            "joined through 1 of 2 addresses\n",
            "gossipctl: 1 of 2 addresses could not be contacted\n",
        ),
        (
            {"join_outcome": (0, NOT_JOINED)},
            "join a b",
            1,
            "",
            "gossipctl: could not join: Failed to join a: x; Failed to join b: y\n",
        ),
        (
            {"join_outcome": (0, "1 error occurred:\n\t* Failed to join a: EOF\n\n")},
            "join a",
            1,
            "",
            "gossipctl: could not join: Failed to join a: EOF; the other node closed the connection: "
            "check the port, and that encryption.label is the same on both nodes\n",
        ),
        ({"join_outcome": (2, "")}, "join a b", 0, "joined through 2 of 2 addresses\n", ""),
        (OMEGA, "force-leave omgea", 3, "", "gossipctl: no member is named 'omgea'; did you mean 'omega'?\n"),
        (OMEGA, "forget nobody", 3, "", "gossipctl: no member is named 'nobody'\n"),
        (
            OMEGA | {"results": {Forget: (ForgetOutcome(["beta", "alpha"]), "")}},
            "forget omega",
            0,
            "'omega' forgotten, confirmed by 2 of 2 members\n",
            "",
        ),
        (
            OMEGA | {"results": {Forget: (ForgetOutcome(["alpha"], ["gamma"], ["beta"]), "")}},
            "forget omega",
            4,
            "'omega' forgotten, confirmed by 1 of 3 members\n",
            "gossipctl: these members run Serf, which sends no confirmation: gamma\n"
            "gossipctl: these members did not respond, and will forget it when they are back: beta\n",
        ),
        (
            {"refuse": "'beta' is alive: stop it first"},
            "forget beta",
            1,
            "",
            "gossipctl: 'beta' is alive: stop it first\n",
        ),
        ({"refuse": "no\n\tway \x1b[2J\n"}, "event x", 1, "", "gossipctl: no way \\x1b[2J\n"),
        ({}, "reload", 0, "nothing changed\n", ""),
        (
            {"reload_outcome": (Changes(["log.level", "handler"], ["node.name", "rpc.tcp"]), "")},
            "reload",
            0,
            "applied: log.level, handler\nneeds a restart: node.name, rpc.tcp\n",
            "",
        ),
        (
            {"reload_outcome": (None, BROKEN)},
            "reload",
            1,
            "",
            "gossipctl: a.toml:1: node.nam: unknown setting\ngossipctl: b.toml:2: log.level: expected a word\n",
        ),
        ({}, "info", 0, "agent\n  name  alpha\ngossipd\nserf\n  members  3\ntags\n", ""),
        (
            {"set": SETTINGS},
            "info --settings",
            0,
            'SETTING    VALUE  FROM\nnode.name  "x"    a.toml:2\nrpc.tcp    ""     default, needs a restart\n',
            "",
        ),
        ({}, "status", 0, "3 members, all is well\n", ""),
        (
            {},
            "status --nagios --warn-failed x",
            3,
            "UNKNOWN: option --warn-failed: 'x' is not an integer from 1 to 1000000\n",
            "",
        ),
        (
            {"results": {ChangeKeys: NO_KEYS}},
            "keys list",
            1,
            "KEY  MEMBERS  IN USE\n",
            "gossipctl: alpha: Keyring is empty\ngossipctl: 1/1 nodes reported failure\n",
        ),
        ({}, "keys use not_base64!", 1, "", "gossipctl: illegal base64 data at input byte 3\n"),
        (
            {},
            "completion tcsh",
            2,
            "",
            "gossipctl: completion: 'tcsh' is not one of bash, zsh, fish (see: gossipctl completion --help)\n",
        ),
        (
            {},
            "completion zsh serf",
            2,
            "",
            "gossipctl: completion: 'serf' is not one of gossipctl, gossipd (see: gossipctl completion --help)\n",
        ),
        (
            {},
            "events --type bogus",
            2,
            "",
            "gossipctl: option --type: bogus: unknown kind of event (see: gossipctl events --help)\n",
        ),
        (
            {},
            "query --tag=role=web --tag=role=lb deploy",
            2,
            "",
            (
                "gossipctl: option --tag: role is given twice; for either value: --tag 'role=web|lb' "
                "(see: gossipctl query --help)\n"
            ),
        ),
        (
            {},
            "query deploy --version 2.2",
            2,
            "",
            (
                "gossipctl: --version is an option of gossipctl itself; to send it as text, write -- before it "
                "(see: gossipctl query --help)\n"
            ),
        ),
        ({}, "--version", 0, f"gossipctl {__version__}\n", ""),
    ],
)
def test_output_and_exit_status_of_command_lines(ctl, daemon, backend, line, code, out, err):
    vars(daemon.backend).update(backend)
    assert ctl(*line.split()) == (code, out, err)


# --- members ---


@pytest.mark.parametrize("reason", KEY_REASONS)
def test_a_join_with_the_wrong_key_says_what_to_run(ctl, daemon, reason):
    daemon.backend.join_outcome = 0, f"Failed to join 10.0.0.1: {SERF_ERROR_TEXTS[reason]}"
    code, _, said = ctl("join", "10.0.0.1")
    assert code == 1 and "gossipctl invite" in said


def test_a_suspect_is_shown_and_found_as_suspect(ctl, daemon):
    daemon.backend.member_list.append(SUSPECT)
    assert "delta  192.0.2.14:7946  suspect\n" in ctl("members")[1]
    assert ctl("members", "--status", "suspect", "-o", "name") == (0, "delta\n", "")


def test_wide_output_adds_the_columns_that_only_gossipd_provides(ctl, daemon):
    daemon.backend.member_list[:] = [SUSPECT]
    heading, row = ctl("members", "-o", "wide")[1].splitlines()
    assert heading.split() == ["NAME", "ADDRESS", "STATUS", "SINCE", "INCARNATION", "RTT", "PROTOCOL", "TAGS", "REASON"]
    assert row.split()[:3] == ["delta", "192.0.2.14:7946", "suspect"]
    assert row.split()[4:] == ["7", "0.4ms", "5", "-", "beta:", "no", "ack"]


def test_filters_are_sent_to_the_daemon(ctl):
    assert ctl("members", "--tag", "role=web|db", "--tag=dc=.*", "-oname")[1] == "alpha\nbeta\n"
    assert ctl("-o", "name", "members")[0] == 2
    assert ctl("members", "--name", "g.*", "-o=name")[1] == "gamma\n"
    assert ctl("members", "--name", "alph|eta", "-o=name")[0] == ctl("members", "--tag=role=we|b", "-o=name")[0] == 3


def test_no_match_exits_with_3_and_still_prints_json(ctl):
    assert ctl("members", "--name", "nobody") == (3, "", "gossipctl: no member matches\n")
    assert ctl("members", "--name", "") == ctl("members", "--name=") == ctl("members"), "an empty variable of a script"
    code, out, _ = ctl("members", "--name", "nobody", "-o", "json")
    assert (code, json.loads(out)) == (3, {"members": []})


def test_json_has_every_key_with_serf_and_gossipd(ctl, daemon):
    daemon.backend.member_list[:] = [SUSPECT]
    assert json.loads(ctl("members", "-o", "json")[1]) == {
        "members": [
            {
                "name": "delta",
                "host": "192.0.2.14",
                "port": 7946,
                "address": "192.0.2.14:7946",
                "status": "alive",
                "tags": {},
                "protocol": {"min": 2, "max": 5, "version": 5},
                "state": "suspect",
                "since": "2023-11-14T21:13:20.000Z",
                "reason": "beta: no ack",
                "incarnation": 7,
                "rtt_ms": 0.42,
                "previous": None,
            }
        ]
    }
    assert [json.loads(line)["name"] for line in ctl("members", "-o", "jsonl")[1].splitlines()] == ["delta"]


@pytest.mark.parametrize(
    ("environment", "colored"),
    [({"TERM": "xterm"}, True), ({"TERM": "xterm", "NO_COLOR": "1"}, False), ({"TERM": "dumb"}, False)],
)
def test_colors_are_used_only_on_terminals_that_allow_them(ctl, daemon, monkeypatch, environment, colored):
    daemon.backend.member_list.append(a_member("omega", 15, "failed"))
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True, raising=False)
    monkeypatch.delenv("NO_COLOR", raising=False)
    for key, value in environment.items():
        monkeypatch.setenv(key, value)
    shown = ctl("members")[1]
    assert ("\x1b[31mfailed" in shown) == ("\x1b" in shown) == colored


# --- join, leave, force-leave, tags ---


def test_join_force_leave_and_forget_pass_their_arguments_to_the_daemon(ctl, daemon):
    daemon.backend.member_list.append(a_member("omega", 15, "failed"))
    daemon.backend.results[Forget] = ForgetOutcome(), ""
    for line in ("join --replay a b", "force-leave --prune omega", "forget omega"):
        ctl(*line.split())
    assert daemon.backend.joins == [(["a", "b"], True)]
    assert daemon.backend.commands == [ForceLeave("omega", True), Forget("omega")]


def test_forget_works_with_a_daemon_that_does_not_know_the_command_health(ctl, daemon, monkeypatch):
    monkeypatch.delitem(session.COMMANDS, "health")
    daemon.backend.member_list.append(a_member("omega", 15, "failed"))
    daemon.backend.results[Forget] = (ForgetOutcome(["alpha"], []), "")
    assert ctl("forget", "omega")[0] == 0
    assert ctl("forget", "omgea")[0] == 3


def test_reload_finds_the_daemons_socket_through_mainpid(ctl, daemon, monkeypatch):
    monkeypatch.delenv("GOSSIPCTL_RPC")
    monkeypatch.setenv("MAINPID", str(os.getpid()))
    assert ctl("reload") == (0, "nothing changed\n", "")


@pytest.mark.parametrize(
    ("words", "text", "record"),
    [
        (["join", "a", "b"], "joined through 1 of 2 addresses\n", {"addresses": 2, "contacted": 1}),
        (["leave"], "left the cluster permanently\n", {"left": True}),
        (["force-leave", "--prune", "omega"], "'omega' pruned\n", {"name": "omega", "pruned": True}),
        (["event", "deploy\x9b"], "event 'deploy\\x9b' sent\n", {"name": "deploy\x9b"}),
        (["respond", "7"], "", {"query": 7}),
        (
            ["tags", "set", "a=b"],
            "tags changed: role=web\n",
            {"tags": {"role": "web"}, "bytes": 11, "bytes_max": 512},
        ),
    ],
)
def test_commands_that_change_state_confirm_it_in_text_or_json(ctl, daemon, words, text, record):
    daemon.backend.tags = {"role": "web"}
    daemon.backend.member_list.append(a_member("omega", 15, "failed"))
    assert ctl(*words)[1] == text
    assert json.loads(ctl(*words, "-o", "json")[1]) == record


def test_tags_are_shown_and_changed(ctl, daemon):
    daemon.backend.tags = {"role": "web"}
    assert ctl("tags", "set", "n=1", "dc=") == (0, "tags changed: role=web\n", "")
    assert ctl("tags", "unset", "dc") == (0, "tags changed: role=web\n", "")
    daemon.backend.numbers["keeps_tags"] = "true"
    assert ctl("tags", "unset", "dc")[1] == "tags saved: role=web\n"
    assert ctl("tags", "list") == (0, "KEY   VALUE\nrole  web\n\ntags take 11 of 512 bytes\n", "")
    assert json.loads(ctl("tags", "list", "-o", "json")[1]) == {"tags": {"role": "web"}, "bytes": 11, "bytes_max": 512}
    assert daemon.backend.commands == [SetTags({"dc": "", "n": "1"}), *[SetTags({}, ["dc"])] * 2]
    daemon.backend.refuse = "Encoded length of tags exceeds limit of 512 bytes"
    assert ctl("tags", "set", "n=1") == (1, "", f"gossipctl: {daemon.backend.refuse}\n")


# --- info ---

# --- events ---

HAPPENED = [
    MemberEvent("member-failed", [a_member("gamma", 13, "failed")]),
    UserEvent("deploy", b"v1 \xc3\xa9", 7, True),
    UserEvent("raw", b"\xff\x00", 8, False),
    QueryEvent(77, "load", None, 3, "beta", 9.0),
]


def test_each_event_is_one_line(ctl, daemon):
    daemon.events = HAPPENED
    code, out, _ = ctl("events", "--count", "4")
    assert code == 0
    assert [line.split()[1:] for line in out.splitlines()] == [
        ["member-failed", "gamma", "192.0.2.13:7946"],
        ["user", "deploy", "v1", "é"],
        ["user", "raw", "\\xff\\x00"],
        ["query", "load"],
    ]


def test_events_show_previous_values_and_why_a_member_is_gone(ctl, daemon):
    daemon.events = [
        MemberEvent(
            "member-failed", [a_member("gamma", 13, "failed", reason="no answer", previous={"status": "alive"})]
        ),
        MemberEvent("member-update", [a_member("gamma", 13, reason="joined", previous={"tags": {"v": "1"}})]),
        MemberEvent(
            "member-update",
            [a_member("gamma", 13, tags={"v": "2"}, previous={"address": ("192.0.2.1", 7946), "tags": {}})],
        ),
        MemberEvent("member-join", [a_member("gamma", 13, reason="joined", previous={})]),
    ]
    _, out, _ = ctl("events", "--count", "4")
    assert [line.partition("7946")[2] for line in out.splitlines()] == [
        "  was alive, no answer",
        "  tags were v=1",
        "  was at 192.0.2.1:7946, tags were none",
        "",
    ]


def test_events_as_json_lines(ctl, daemon):
    daemon.events = HAPPENED
    failed, deploy, raw, load = map(json.loads, ctl("events", "-o", "jsonl", "--count", "4")[1].splitlines())
    assert failed["event"] == "member-failed" and failed["members"][0]["status"] == "failed"
    assert {key: deploy[key] for key in deploy if key != "time"} == {
        "event": "user",
        "name": "deploy",
        "payload": "v1 é",
        "payload_base64": None,
        "ltime": 7,
        "coalesce": True,
    }
    assert (raw["payload"], raw["payload_base64"]) == (None, "/wA=")
    assert (load["payload"], load["payload_base64"], load["id"]) == (None, None, 1)


def test_events_can_be_limited_by_count_and_type(ctl, daemon):
    daemon.events = HAPPENED
    code, out, _ = ctl("events", "--type", "user:raw", "--type", "query", "--count", "2")
    assert code == 0 and [line.split()[1] for line in out.splitlines()] == ["user", "query"]


def test_events_resume_after_a_restart_of_the_daemon(ctl, daemon, monkeypatch):
    daemon.events = HAPPENED
    command = ("events", "--type", "user:deploy", "--count", "2")
    code, out, err = ctl(*command)
    assert code == 0 and [line.split()[2] for line in out.splitlines()] == ["deploy", "deploy"]
    assert err == "gossipctl: reconnected after a restart of the daemon\n"
    assert ctl(*command, "--json")[2] == ""


def test_events_exits_if_the_daemon_does_not_come_back(ctl, daemon, monkeypatch):
    monkeypatch.setattr(events, "SHORT_CONNECTION_S", 0.0)
    monkeypatch.setattr("gossipd.ctl.connection.RETRY_S", 0.01)
    monkeypatch.setattr(events, "RECONNECT_TIMEOUT_S", 0.05)
    connect = events.connect

    def connect_once(arguments):
        client = connect(arguments)
        os.unlink(daemon.path)
        return client

    monkeypatch.setattr(events, "connect", connect_once)
    code, _, err = ctl("events")
    assert code == 6 and "closed the connection" in err and err.count("\n") == 1


# --- the command line ---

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
        "discover --wait=1e9",
        "invite --uses 0",
        "invite --uses 1001",
        "invite --ttl 0s",
        "invite --ttl 25h",
        "invite --ttl 5",
        "invite --ttl 1d",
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


# --- finding the daemon ---


def test_connection_options_may_come_before_or_after_the_command(ctl, daemon, monkeypatch):
    monkeypatch.setenv("GOSSIPCTL_RPC", "/nowhere/rpc.sock")
    assert ctl("--rpc-socket", daemon.path, "members")[0] == 0
    assert ctl("members", f"--rpc-socket={daemon.path}")[0] == 0
    assert ctl("members")[0] == 6


def test_a_missing_daemon_exits_with_6_and_gives_advice(ctl):
    code, out, err = ctl("members", "--rpc-socket", "/nowhere/rpc.sock")
    assert (code, out, err.count("\n")) == (6, "", 1) and "/nowhere/rpc.sock" in err and "--rpc-socket" in err
    assert ctl("members", "--rpc-addr", "127.0.0.1:1")[0] == ctl("members", "--rpc-addr", "127.0.0.1:http")[0] == 6
    assert "Is gossipd running?" in err


NO_GROUP = 4294967294


@pytest.mark.parametrize(
    ("mode", "gid", "group"), [(0o750, 0, "root"), (0o755, 0, ""), (0o700, 0, ""), (0o750, NO_GROUP, "")]
)
def test_a_permission_error_names_the_group_with_access(ctl, monkeypatch, tmp_path, mode, gid, group):
    need_root("directories of other groups")

    def refuse(*words, **options):
        raise Unreachable(
            f"{tmp_path}/run/rpc.sock: Permission denied", address=f"{tmp_path}/run/rpc.sock", errno=errno.EACCES
        )

    (tmp_path / "run").mkdir()
    (tmp_path / "run").chmod(mode)
    os.chown(tmp_path / "run", -1, gid)
    monkeypatch.setattr("gossipd.ctl.connection.Client", refuse)
    error = f"{tmp_path}/run/rpc.sock: permission denied for this user"
    assert ctl("members") == (6, "", f"gossipctl: {error}: {how_to_get_access('read', group)}\n")
    assert json.loads(ctl("members", "-o", "json")[2]) == {"error": error, "exit_status": 6}


def test_the_users_own_socket_is_tried_by_default(ctl, monkeypatch, tmp_path):
    monkeypatch.delenv("GOSSIPCTL_RPC")
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    monkeypatch.setattr("gossipd.paths.SYSTEM_SOCKET", str(tmp_path / "no"))
    monkeypatch.setattr("gossipd.paths.SHARED_DIR", str(tmp_path))
    (tmp_path / "gossipd").mkdir()
    (tmp_path / "gossipd/rpc.sock").touch()
    assert f"{tmp_path}/gossipd/rpc.sock" in ctl("members")[2]


def test_an_invalid_reply_is_one_error_line_without_a_traceback(ctl, daemon):
    daemon.backend.stats = lambda: {"agent": 7}
    assert ctl("info") == (1, "", "gossipctl: internal error: AttributeError: 'int' object has no attribute 'items'\n")
    assert json.loads(ctl("info", "-o", "json")[2])["exit_status"] == 1


# --- keys ---


def test_the_rpc_auth_key_is_required_and_checked(ctl, tmp_path, monkeypatch):
    with running_fake_daemon(tmp_path / "locked.sock", auth_key="s3cret") as locked:
        where = "--rpc-socket", locked.path
        assert ctl("members", *where) == (1, "", "gossipctl: Authentication required\n")
        assert ctl("members", *where, "--rpc-auth", "x") == (1, "", "gossipctl: Invalid authentication token\n")
        assert ctl("members", *where, "--rpc-auth", "s3cret")[0] == 0
        monkeypatch.setenv("GOSSIPCTL_RPC_AUTH", "s3cret")
        assert ctl("members", *where)[0] == 0


@pytest.mark.parametrize(("members", "warns"), [(1, True), (2, False)])
def test_a_join_warns_if_this_node_is_still_alone(ctl, daemon, members, warns):
    del daemon.backend.member_list[members:]
    code, _, err = ctl("join", "a")
    assert (code, "no other member is alive yet" in err) == (0, warns)
