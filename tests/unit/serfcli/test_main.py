"""Help flags, misplaced flags and fatal errors of the `serf` command, and the start of `serf agent`."""

from __future__ import annotations

import gc
import logging
import signal
import socket
import subprocess
import sys

import pytest

from gossipd import __version__
from gossipd.daemon import app
from gossipd.serfcli.agent import syslog
from gossipd.serfcli.client import DEPRECATED_ROLE
from gossipd.serfcli.main import main
from gossipd.serfcli.spec import command_usage


@pytest.mark.parametrize(
    "argv, code, begin",
    [
        (["-prune", "members"], 1, "Flags must follow the name of the command."),
        (["-prune", "members", "-h"], 0, "Usage: serf members "),
        (["-h", "members"], 0, "Usage: serf members "),
        (["-prune"], 127, "Usage: serf "),
        (["--help"], 0, "Usage: serf "),
        (["", "keygen", "-help"], 0, "Usage: serf keygen\n"),
        (["bogus", "-h"], 127, "Usage: serf "),
        (["--", "keygen"], 127, "Usage: serf "),
        ([], 127, "Usage: serf "),
    ],
)
def test_help_is_given_wherever_it_is_asked_for(argv, code, begin, capfd):
    assert main(argv) == code
    assert capfd.readouterr().err.startswith(begin)


@pytest.mark.parametrize(
    "argv, output",
    [
        (["query", "-tag=bad"], ["Error: Invalid tag: 'bad'"]),
        (["members", "-role=x", "-tag=bad"], [DEPRECATED_ROLE, "Error: Invalid tag: 'bad'"]),
    ],
)
def test_the_first_of_several_errors_is_the_same_as_in_serf(argv, output, capfd):
    assert main(argv) == 1
    assert capfd.readouterr().out.splitlines() == output


def test_a_full_disk_is_an_error_in_one_line():
    with open("/dev/full", "w") as full:
        done = subprocess.run(
            [sys.executable, "-m", "gossipd.serfcli", "keygen"],
            stdout=full,
            stderr=subprocess.PIPE,
            text=True,
            timeout=20,
        )
    assert (done.returncode, done.stderr) == (1, "serf: [Errno 28] No space left on device\n")


@pytest.mark.parametrize("argv", [["version"], ["version", "--", "-h"], ["--version"], ["keygen", "--", "-v"]])
def test_the_version_names_serfs_version_and_protocols(argv, capsys):
    assert main(argv) == 0
    assert capsys.readouterr() == (f"0.9.4 (gossipd {__version__})\nAgent Protocol: 5 (Understands back to: 2)\n", "")


@pytest.mark.parametrize("flag, error", [("-bogus", "flag provided but not defined: -bogus\n"), ("-h=false", "")])
def test_an_invalid_flag_is_named_on_stderr_and_the_usage_goes_to_stdout(flag, error, capsys):
    assert main(["tags", flag]) == 1
    assert capsys.readouterr() == (command_usage("tags") + "\n", error)


def test_the_usage_lists_a_commands_own_flags_and_those_of_the_connection():
    assert command_usage("keygen") == "Usage: serf keygen\n\n  Generate an encryption key."
    assert command_usage("join").splitlines() == [
        "Usage: serf join [options] address ...",
        "",
        "  Join the cluster of the given members.",
        "",
        "Options:",
        "",
        "  -replay                   Deliver user events from before the join.",
        "  -rpc-addr=127.0.0.1:7373  Address of the agent; default: $SERF_RPC_ADDR.",
        '  -rpc-auth=""              Key of the agent; default: $SERF_RPC_AUTH.',
    ]
    assert "\n  -retry-join=ADDR " in command_usage("agent")


@pytest.fixture
def agent(logger, capfd, monkeypatch, tmp_path):
    """Return a function that runs `serf agent` on loopback in this process, and returns its status, stdout and stderr.

    The agent's changes to the process are prevented or undone.
    """
    for module, name in (
        (app, "raise_file_limit"),
        (app, "release_large_blocks_on_free"),
        (gc, "freeze"),
        (gc, "disable"),
    ):
        monkeypatch.setattr(module, name, lambda: None)
    for name in ("logThreads", "logMultiprocessing", "logProcesses"):
        monkeypatch.setattr(logging, name, getattr(logging, name))
    for name in ("NOTIFY_SOCKET", "STATE_DIRECTORY"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setattr(syslog, "SOCKETS", (str(tmp_path / "no-syslog"),))
    handlers = {number: signal.getsignal(number) for number in (signal.SIGHUP, signal.SIGUSR1, signal.SIGPIPE)}
    yield lambda *flags: (main(["agent", "-bind=127.0.0.1:0", "-rpc-addr=127.0.0.1:0", *flags]), *capfd.readouterr())
    for number, handler in handlers.items():
        signal.signal(number, handler)


@pytest.mark.parametrize(
    "flag, out, err",
    [
        ("-bogus", "==> Usage: serf agent ", "flag provided but not defined: -bogus\n"),
        ("-h=false", "==> Usage: serf agent ", ""),
        ("-profile=fast", "==> -profile: expected one of", ""),
        ("-syslog", "==> Syslog setup failed: ", ""),
    ],
)
def test_an_agent_with_invalid_settings_does_not_start(agent, flag, out, err):
    status, found_out, found_err = agent(flag)
    assert (status, found_out[: len(out)], found_err) == (1, out, err)


def test_an_agent_that_cannot_listen_fails_to_start(agent):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        status, out, _ = agent(f"-rpc-addr=127.0.0.1:{taken.getsockname()[1]}")
    assert status == 1 and out.startswith("==> Starting Serf agent...\n==> Failed to start the Serf agent: ")


@pytest.mark.parametrize("level, shown", [("info", 2), ("warn", 1), ("err", 0)])
def test_an_agent_logs_its_notices_at_its_level_and_survives_serfs_harmless_signals(
    agent, monkeypatch, tmp_path, level, shown
):
    def start(config, ring, frontend):
        harmless = (signal.SIGHUP, signal.SIGUSR1)
        assert all(callable(signal.getsignal(number)) for number in harmless)
        assert [signal.getsignal(signal.SIGINT), signal.getsignal(signal.SIGPIPE)] == [signal.SIG_DFL, signal.SIG_IGN]
        logging.getLogger("gossipd").handlers[0].show_log()
        return 7

    monkeypatch.setattr(app, "start", start)
    (tmp_path / "a.json").write_text('{"statsd_addr": "x"}')
    status, out, _ = agent(f"-config-dir={tmp_path}", f"-log-level={level}")
    log = [
        f"WARN] agent: {tmp_path}/a.json:1: statsd_addr: ignored, gossipd sends nothing to statsd",
        "INFO] agent: Serf agent starting",
    ]
    assert (status, [line.partition("[")[2] for line in out.splitlines()[1:]]) == (7, log[:shown])
