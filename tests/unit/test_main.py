"""The gossipd program: start-up, signals, exit statuses and --check."""

from __future__ import annotations

import gc
import os
import resource
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from pwd import getpwnam

import pytest

from gossipd.config.daemon_settings import LogSection
from gossipd.config.schema import Config
from gossipd.config_check import command as checks
from gossipd.daemon import app
from gossipd.daemon.gossip.join import JOINS_MAX
from gossipd.daemon.gossip.protocol_loops import SYNCS_MAX, TCP_PINGS_MAX
from gossipd.daemon.gossip.stream_admission import STREAMS_MAX
from gossipd.daemon.rpc.server import CLIENTS_MAX
from gossipd.errors import ConfigError, GossipdError
from gossipd.main import EXIT_CONFIG, main, run_daemon
from tests.support.require import ROOT, need_root

COMMAND = [sys.executable, "-m", "gossipd"]
READ_S = 10.0  # from exec to exit, on a busy machine
NOBODY = 65534


@pytest.fixture(autouse=True)
def no_service(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep `main` from switching the test process to the service's user, if that user exists here."""
    monkeypatch.setattr(checks, "SERVICE_USER", "no-such-user")
    monkeypatch.setattr("gossipd.daemon.settings.warnings.SERVICE_USER", "no-such-user")


@pytest.fixture
def gossipd(tmp_path: Path) -> Iterator[list[str]]:
    """Return a command line that starts a daemon on loopback."""
    yield [*COMMAND, "--node", "ann", "--bind", "127.0.0.1:0", "--rpc-socket", str(tmp_path / "rpc.sock")]


def wait_for(path: str, process: subprocess.Popen[str]) -> None:
    deadline = time.monotonic() + 20
    while not os.path.exists(path):
        assert process.poll() is None and time.monotonic() < deadline
        time.sleep(0.005)


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_stopping_by_a_signal_exits_with_0(gossipd, tmp_path, number):
    with subprocess.Popen(gossipd, cwd=ROOT, stderr=subprocess.PIPE, text=True) as process:
        wait_for(str(tmp_path / "rpc.sock"), process)
        process.send_signal(number)
        _, log = process.communicate(timeout=20)
    assert process.returncode == 0
    assert "node ann at 127.0.0.1:" in log and "stopped exit_code=0" in log


@pytest.mark.slow
@pytest.mark.parametrize("keys", [[], ["reap_interval"], ["reap_interval", "reconnect_interval"]])
def test_each_warning_about_the_settings_is_logged_once_at_the_start(gossipd, tmp_path, keys):
    settings = tmp_path / "site.toml"
    settings.write_text("[serf]\n" + "".join(f"{key} = 2000\n" for key in keys))
    with subprocess.Popen(
        [*gossipd, "--config", str(settings)], cwd=ROOT, stderr=subprocess.PIPE, text=True
    ) as process:
        wait_for(str(tmp_path / "rpc.sock"), process)
        process.terminate()
        _, log = process.communicate(timeout=20)
    warnings = [line for line in log.splitlines() if "for milliseconds" in line]
    assert len(warnings) == len(keys)
    assert all(f"serf.{key}" in line for key, line in zip(keys, warnings, strict=True))


def test_a_daemon_runs_with_closed_standard_streams(gossipd, tmp_path):
    close = 'exec "$@" <&- >&- 2>&-'
    with subprocess.Popen(["/bin/sh", "-c", close, "sh", *gossipd], cwd=ROOT) as process:
        wait_for(str(tmp_path / "rpc.sock"), process)
        files = [os.readlink(f"/proc/{process.pid}/fd/{number}") for number in range(3)]
        process.send_signal(signal.SIGINT)
        assert process.wait(20) == 0
    assert files == ["/dev/null"] * 3


KILLED_WHILE_LOADING = """
import os, sys
from gossipd import __main__
from gossipd import main
main.main = lambda: os.kill(os.getpid(), {number})
sys.exit(__main__.main())
"""


@pytest.mark.parametrize(
    ("number", "code"), [(signal.SIGINT, -signal.SIGINT), (signal.SIGTERM, -signal.SIGTERM), (signal.SIGHUP, 0)]
)
def test_a_signal_during_start_up_ends_the_program_without_a_traceback_except_for_sighup(number, code):
    program = KILLED_WHILE_LOADING.format(number=int(number))
    done = subprocess.run([sys.executable, "-c", program], cwd=ROOT, capture_output=True, timeout=20)
    assert (done.returncode, done.stderr) == (code, b"")


def test_a_bind_error_is_one_clear_line(gossipd):
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as taken:
        taken.bind(("127.0.0.1", 0))
        port = taken.getsockname()[1]
        gossipd[gossipd.index("--bind") + 1] = f"127.0.0.1:{port}"
        done = subprocess.run(gossipd, cwd=ROOT, capture_output=True, timeout=20)
    assert done.returncode == 1 and done.stdout == b""
    assert done.stderr.decode() == f"gossipd: cannot bind 127.0.0.1:{port} (UDP): Address already in use\n"


@pytest.mark.parametrize(
    "text, message",
    [
        ("[node.tags]\nrole = '" + 600 * "x" + "'\n", "limit of 512 bytes"),
        ("[encryption]\nkeyring_file = '/nonexistent/keyring'\n", "/nonexistent/keyring"),
    ],
)
def test_check_finds_errors_beyond_syntax_and_types(tmp_path, capsys, text, message):
    path = tmp_path / "gossipd.toml"
    path.write_text(text)
    assert main(["--check", "--config", str(path)]) == EXIT_CONFIG
    assert message in capsys.readouterr().err


# gossipd --check

SCRIPT = "[[handler]]\nrun = '{}'\n"


def test_settings_can_be_checked_without_starting(tmp_path, capsys):
    path = tmp_path / "gossipd.toml"
    path.write_text("[node]\nname = 'ann'\n")
    assert main(["--check", "--config", str(path)]) == 0
    assert capsys.readouterr() == ("1 settings file read: no errors, no warnings\n", "")
    assert main(["--check", "--node", "ann"]) == 0
    assert capsys.readouterr().out == "no settings files read: no errors, no warnings\n"


def test_without_other_options_the_settings_of_the_service_are_checked(tmp_path, capsys, monkeypatch):
    monkeypatch.setattr(checks, "SERVICE_SETTINGS", str(tmp_path))
    assert main(["--check"]) == 0
    out, err = capsys.readouterr()
    assert (out, err) == (
        "no settings files read: no errors, 1 warning\n",
        f"gossipd: warning: {tmp_path}: contains no settings files (*.toml, or Serf's *.json)\n",
    )
    (tmp_path / "a.toml").write_text("")
    (tmp_path / "b.toml").write_text("nmae = 1")
    assert main(["--check"]) == EXIT_CONFIG
    assert "b.toml:1: nmae" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("run", "reason"),
    [
        ("{}/missing", "No such file or directory"),
        (" {}/missing --fast | cat", "No such file or directory"),
        ("{}/plain", "is not an executable file"),
        ("{}", "is not an executable file"),
        ("{}/plain/x", "Not a directory"),
        ("{}/good; exit", ""),
        ("{}/good", ""),
        ("missing", ""),
        ("$HOME/missing", ""),
        ("{}/$x", ""),
        ("cat {}/missing", ""),
    ],
)
def test_a_handler_that_cannot_run_is_a_warning(tmp_path, capsys, run, reason):
    for name, mode in (("plain", 0o644), ("good", 0o755)):
        (tmp_path / name).touch(mode)
    script = run.format(tmp_path)
    (tmp_path / "x.toml").write_text(2 * SCRIPT.format(script))
    assert main(["--check", "--config", str(tmp_path)]) == 0
    out, err = capsys.readouterr()
    assert err == (f"gossipd: warning: handler {script.split()[0]}: {reason}\n" if reason else "")
    assert out.endswith("1 warning\n" if reason else "no warnings\n")


@pytest.mark.parametrize("line", [b"#!/bin/sh\r\n", b"\xef\xbb\xbf#!/bin/sh\n"])
def test_a_handler_that_was_saved_as_on_windows_is_a_warning(tmp_path, capsys, line):
    """The shell would only report "not found" for such a script."""
    script = tmp_path / "x.sh"
    script.write_bytes(line + b"exit\n")
    script.chmod(0o755)
    (tmp_path / "x.toml").write_text(SCRIPT.format(script))
    assert main(["--check", "--config", str(tmp_path)]) == 0
    assert (
        capsys.readouterr().err == f"gossipd: warning: handler {script}: cannot be executed: "
        "save it with Unix line endings and without a byte order mark\n"
    )


SEEDS = '[join]\nseeds = ["{}:{}"]\n'


@pytest.mark.parametrize(
    ("content", "output"),
    [
        ("# ours, K\xf6ln\n192.0.2.1, db1.example:7946 [2001:db8::1]\n", []),
        (None, [": No such file or directory"]),
        ("# none\n", [": contains no addresses"]),
        ("- 192.0.2.1\n", [":1: '-' is not an address"]),
        ("192.0.2.1\n127.032.040.002\n", [":2: '127.032.040.002' is not an address"]),
        (
            "a\n<b>\n<c>\n<d>\n<e>\n<f>",
            [
                ":2: '<b>' is not an address",
                ":3: '<c>' is not an address",
                ":4: '<d>' is not an address",
                ": invalid addresses not shown: 2",
            ],
        ),
        ("192.0.2.1\n\x1a", [":2: '\\x1a' is not an address"]),
        ("\xff\xfea\0", [": is UTF-16 text: save it as UTF-8"]),
    ],
)
def test_errors_in_a_seed_file_are_reported_with_their_line_numbers(tmp_path, capsys, content, output):
    seeds = tmp_path / "seeds"
    if content is not None:
        seeds.write_bytes(content.encode("latin-1"))
    (tmp_path / "x.toml").write_text(SEEDS.format("file", seeds))
    assert main(["--check", "--config", str(tmp_path)]) == 0
    assert capsys.readouterr().err.splitlines() == [f"gossipd: warning: seeds {seeds}{one}" for one in output]


def test_a_command_for_seeds_that_cannot_run_is_a_warning(tmp_path, capsys):
    (tmp_path / "x.toml").write_text(SEEDS.format("exec", f"{tmp_path}/list zone"))
    assert main(["--check", "--config", str(tmp_path)]) == 0
    assert capsys.readouterr().err == f"gossipd: warning: seeds {tmp_path}/list: No such file or directory\n"


def test_an_unknown_user_in_the_permissions_is_an_error(tmp_path, capsys):
    """The daemon would refuse to start with this setting."""
    (tmp_path / "x.toml").write_text("[rpc]\nread = ['nobody-like-that']\n")
    assert main(["--check", "--config", str(tmp_path)]) == EXIT_CONFIG
    assert capsys.readouterr().err == f"gossipd: {tmp_path}/x.toml:2: rpc.read: there is no user nobody-like-that\n"


@pytest.mark.slow
def test_root_checks_as_the_service_user_and_finds_files_that_this_user_cannot_read(tmp_path, capfd, monkeypatch):
    need_root("checks as another user")
    for directory in (tmp_path, *tmp_path.parents):
        directory.chmod(directory.stat().st_mode | 0o111)
    keys = tmp_path / "keys"
    keys.write_text('["AAECAwQFBgcICQoLDA0ODw=="]')
    keys.chmod(0o600)
    (tmp_path / "x.toml").write_text(f"[encryption]\nkeyring_file = '{keys}'\n")
    command = ["--check", "--config", str(tmp_path / "x.toml")]
    assert main(command) == 0  # the user does not exist; this run imports all modules
    capfd.readouterr()
    monkeypatch.setattr(checks, "SERVICE_USER", "nobody")
    monkeypatch.setattr("gossipd.daemon.settings.warnings.SERVICE_USER", "nobody")
    output = "checking as the service's user, nobody, which must be able to read the files\n"
    assert run_in_child(command) == EXIT_CONFIG
    assert capfd.readouterr() == (output, f"gossipd: {keys}: Permission denied\n")
    os.chown(keys, 0, getpwnam("nobody").pw_gid)
    keys.chmod(0o640)
    assert run_in_child(command) == 0
    assert capfd.readouterr() == (output + "1 settings file read: no errors, no warnings\n", "")
    (tmp_path / "x.toml").write_text(SCRIPT.format("x.sh"))
    (tmp_path / "x.toml").chmod(0o666)
    assert run_in_child(command) == 0
    assert "warning: the handlers in this file will not run: " in capfd.readouterr().err


def test_handlers_of_other_users_get_only_the_checks_that_apply_to_every_user(tmp_path, capsys):
    (tmp_path / "a.sh").touch(0o100)
    script = "[[handler]]\nrun = '{}'\nuser = '{}'\n"
    (tmp_path / "x.toml").write_text(
        script.format(tmp_path / "a.sh", "root")
        + script.format("x.sh", "no-such-user")
        + script.format("/missing", "root")
    )
    assert main(["--check", "--config", str(tmp_path)]) == 0
    assert capsys.readouterr().err == (
        "gossipd: warning: handler x.sh: there is no user no-such-user\n"
        "gossipd: warning: handler /missing: No such file or directory\n"
    )


@pytest.mark.slow
def test_a_credential_that_the_service_would_refuse_is_an_error(tmp_path, capsys, monkeypatch):
    need_root("the check of the credential")
    monkeypatch.setattr(checks, "CREDENTIAL_STORE", str(tmp_path))
    monkeypatch.setattr(checks, "SERVICE_SETTINGS", str(tmp_path))
    (tmp_path / "gossipd.key").write_text("abc\n")
    assert main(["--check"]) == EXIT_CONFIG
    assert "credential gossipd.key: expected 16, 24 or 32 bytes" in capsys.readouterr().err


@pytest.mark.parametrize("text", ['[encryption]\nkey = "AAECAwQFBgcICQoLDA0ODw=="\n', '[rpc]\nauth_key = "secret"\n'])
def test_a_key_that_every_user_can_read_is_a_warning(tmp_path, capsys, text):
    file = tmp_path / "x.toml"
    file.write_text(text)
    file.chmod(0o640)
    assert main(["--check", "--config", str(tmp_path)]) == 0
    assert capsys.readouterr().err == ""
    file.chmod(0o644)
    assert main(["--check", "--config", str(tmp_path)]) == 0
    assert "every user can read the key" in capsys.readouterr().err


def run_in_child(command: list[str]) -> int:
    child = os.fork()
    if child == 0:
        code = 1
        try:
            code = main(command)
            sys.stdout.flush()
        finally:
            os._exit(code)
    return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])


def test_enough_file_descriptors_are_allowed_for_every_limit_at_once(gossipd, tmp_path):
    def lower_file_limit() -> None:
        resource.setrlimit(resource.RLIMIT_NOFILE, (256, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))

    with subprocess.Popen(
        gossipd, cwd=ROOT, stderr=subprocess.DEVNULL, text=True, preexec_fn=lower_file_limit
    ) as process:
        wait_for(str(tmp_path / "rpc.sock"), process)
        soft, _ = resource.prlimit(process.pid, resource.RLIMIT_NOFILE)
        process.terminate()
    assert soft >= STREAMS_MAX + CLIENTS_MAX + SYNCS_MAX + TCP_PINGS_MAX + JOINS_MAX + 50


# paths that are not regular files


@pytest.mark.parametrize("setting", ["", "encryption.keyring_file", "node.tags_file"])
def test_a_pipe_in_place_of_a_file_is_reported_in_one_line_as_a_settings_error(tmp_path, setting):
    pipe, settings = tmp_path / "pipe", tmp_path / "settings.toml"
    os.mkfifo(pipe)
    settings.write_text(f"{setting} = '{pipe}'\n" if setting else "")
    command = [*COMMAND, "--config", str(settings if setting else pipe)]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=20)
    assert (done.returncode, done.stdout) == (EXIT_CONFIG, "")
    assert done.stderr == f"gossipd: {pipe}: is not a regular file\n"


@pytest.mark.parametrize(
    ("text", "right"),
    [
        ('[node]\ntags = { a = "1,b=2" }', '{ "a" = "1", "b" = "2" }'),
        ('[discovery]\ninterfaces = ["eth0, eth1"]', '["eth0", "eth1"]'),
        ('[[handler]]\nrun = "true"\non = ["user:a,b"]', '["user:a", "user:b"]'),
        ('[[handler]]\nrun = "true"\non = ["query:a, user:b,member-join"]', '["query:a", "user:b", "member-join"]'),
    ],
)
def test_a_list_with_commas_is_a_warning_with_the_right_form(tmp_path, capsys, text, right):
    (tmp_path / "a.toml").write_text(text)
    assert main(["--check", "--config", str(tmp_path)]) == 0
    assert f"for several, write {right}" in capsys.readouterr().err


@pytest.mark.parametrize("prefix", ["", "<3>"], ids=["terminal", "journal"])
@pytest.mark.parametrize(
    ("error", "status", "last_lines"),
    [
        (ConfigError("a\nb"), 78, ["gossipd: a", "b"]),
        (GossipdError("a"), 1, ["gossipd: a"]),
        (ImportError("a"), 1, ["ImportError: a"]),
    ],
)
def test_a_failed_start_has_the_status_of_its_cause_and_is_an_error_in_the_journal(
    monkeypatch, capsys, prefix, error, status, last_lines
):
    def fail(read_config):
        raise error

    monkeypatch.setattr(gc, "disable", lambda: None)
    monkeypatch.setattr("gossipd.main.run_daemon", fail)
    monkeypatch.setattr("gossipd.daemon.log.output.stderr_is_journal", lambda: bool(prefix))
    assert main([]) == status
    assert capsys.readouterr().err.splitlines()[-len(last_lines) :] == [prefix + line for line in last_lines]
    with pytest.raises(SystemExit, match="2"):
        main(["--no-such-flag"])
    lines = capsys.readouterr().err.splitlines()
    assert "--no-such-flag" in "".join(lines) and all(line.startswith(prefix) for line in lines)


def test_the_daemon_starts_after_the_fork_with_the_configured_log_and_its_warnings(monkeypatch, caplog):
    async def run(config, log_ring, frontend):
        steps.append((config, log_ring, frontend.read(), [*caplog.messages]))
        return 3

    config, steps = Config(log=LogSection(level="error", format="json"), notices=("unwise",)), []
    monkeypatch.setattr("gossipd.main.fork_if_pid1", lambda: steps.append("fork"))
    monkeypatch.setattr("gossipd.daemon.log.output.set_up", lambda level, style: (level, style))
    monkeypatch.setattr(app, "release_large_blocks_on_free", lambda: None)
    monkeypatch.setattr(app, "raise_file_limit", lambda: None)
    monkeypatch.setattr(app, "run", run)
    monkeypatch.setattr(gc, "freeze", lambda: None)
    gc.disable()
    assert run_daemon(lambda: config) == 3 and gc.isenabled()
    assert steps == ["fork", (config, ("error", "json"), config, ["unwise"])]
