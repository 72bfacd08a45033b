"""Handlers outside of the daemon: the service, the requests to it, and the users that scripts run as."""

from __future__ import annotations

import logging
import os
import pwd
import signal
import socket
import stat
import subprocess
import sys
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext, suppress
from dataclasses import replace
from pathlib import Path

import pytest
import trio

from gossipd.config.handlers import Handler
from gossipd.core.commands import Command, Report, Respond
from gossipd.daemon.handlers import lookup, service
from gossipd.daemon.handlers import service_launcher as remote
from gossipd.daemon.handlers import user as users
from gossipd.daemon.handlers.accepted import AcceptedHandlers
from gossipd.daemon.handlers.dispatcher import Dispatcher
from gossipd.daemon.handlers.local_launcher import LocalLauncher
from gossipd.daemon.handlers.lookup import check_owner, find_handler
from gossipd.daemon.handlers.process import OUTPUT_BYTES_MAX, ProcessResult, not_run
from gossipd.daemon.handlers.protocol import (
    REPLY_BYTES_MAX,
    REQUEST_BYTES_MAX,
    Request,
    decode_reply,
    encode_reply,
    receive,
)
from gossipd.daemon.handlers.results import KEPT_MAX, KeptResults
from gossipd.daemon.handlers.service import HandlerService
from gossipd.daemon.handlers.service_launcher import LOST, ServiceLauncher
from gossipd.daemon.handlers.user import HandlerError
from gossipd.errors import ConfigError
from tests.support.paths import ROOT
from tests.support.require import need
from tests.support.virtual import in_real_time, until
from tests.unit.daemon.handlers.test_dispatcher import alive, an_engine, emit, lines, query, recording, running, user

OWN = pwd.getpwuid(os.getuid()).pw_name
ANY = (("*", ""),)


@pytest.fixture(autouse=True)
def foreign(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> set[Path]:
    """The test's files look like root's and the directories above like those of a real system; but for these paths."""
    others: set[Path] = set()
    real = os.lstat

    def lstat(path: str) -> os.stat_result:
        found = real(path)
        mode = found.st_mode if Path(path).is_relative_to(tmp_path) else stat.S_IFDIR | 0o755
        return os.stat_result((mode, *found[1:4], 1000 if Path(path) in others else 0, *found[5:]))

    monkeypatch.setattr(lookup.os, "lstat", lstat)
    return others


def table(script: str, **more: str) -> str:
    return "[[handler]]\n" + "".join(f"{key} = '''{value}'''\n" for key, value in {"run": script, **more}.items())


def listener(path: Path) -> socket.socket:
    sock = socket.socket(socket.AF_UNIX)
    sock.bind(str(path))
    sock.listen()
    return sock


@asynccontextmanager
async def serving(tmp_path: Path, *tables: str) -> AsyncIterator[str]:
    """The path of the service's socket."""
    config, path = tmp_path / "config", tmp_path / "sock"
    config.mkdir(mode=0o755)
    (config / "site.toml").write_text("".join(tables))
    (config / "site.toml").chmod(0o644)
    with listener(path) as sock:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(HandlerService(sock, [str(config)]).run)
            yield str(path)
            nursery.cancel_scope.cancel()


def asking(path: str, engine: object, *handlers: Handler) -> AbstractAsyncContextManager[Dispatcher]:
    return running(engine, *handlers, launcher=ServiceLauncher(path, "/run/rpc.sock"))


async def ask(path: str, script: str, user: str = "", variables: dict[bytes, bytes] | None = None) -> ProcessResult:
    finish = await ServiceLauncher(path, "/run/rpc.sock").start(
        Handler(ANY, script, 10.0, user=user), variables or {}, b"in\n"
    )
    return await finish(10.0, lambda: None)


def logged(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [record.getMessage() for record in caplog.records]


# --- a run


@in_real_time
async def test_a_script_gets_the_events_variables_its_users_and_no_others_from_the_daemon(tmp_path, monkeypatch):
    monkeypatch.setenv("NOTIFY_SOCKET", "/run/notify")
    monkeypatch.setenv("PROXY", "set for the service")
    async with serving(tmp_path, table("env; cat; exit 3")) as path:
        outcome = await ask(
            path,
            "env; cat; exit 3",
            "",
            {b"SERF_EVENT": b"user", b"GOSSIPD_REASON": b"why", b"LD_PRELOAD": b"x", b"PATH": b"/x"},
        )
    found = outcome.output.decode().splitlines()
    assert (outcome.status, found[-1]) == (3, "in")
    home = pwd.getpwuid(os.getuid()).pw_dir
    assert {
        "SERF_EVENT=user",
        "GOSSIPD_REASON=why",
        "GOSSIPCTL_RPC=/run/rpc.sock",
        f"HOME={home}",
        f"USER={OWN}",
        f"LOGNAME={OWN}",
        "SHELL=/bin/sh",
        "PROXY=set for the service",
        f"PATH={os.environ['PATH']}",
    } <= set(found)
    assert not [line for line in found if line.startswith(("LD_PRELOAD", "NOTIFY_SOCKET"))]


@in_real_time
async def test_the_response_to_a_query_comes_from_the_service(tmp_path):
    asked: list[Command] = []
    engine = an_engine(recording(asked))
    async with serving(tmp_path, table("echo 0.5")) as path, asking(path, engine, Handler(ANY, "echo 0.5")):
        emit(engine, query(1))
        await until(lambda: asked)
    assert asked == [Respond(1, b"0.5\n")]


@in_real_time
async def test_the_service_logs_each_run_with_the_end_of_its_output(tmp_path, caplog):
    caplog.set_level(logging.INFO)
    async with serving(tmp_path, table("seq 9999; exit 2")) as path:
        await ask(path, "seq 9999; exit 2", "", {b"SERF_EVENT": b"user", b"SERF_USER_EVENT": b"deploy"})
    summary, cut, *output = logged(caplog)
    assert summary.startswith(
        f"handler failed script='seq 9999; exit 2' event=user:deploy user={OWN} status=2 after_s=0."
    )
    assert cut.startswith("| (only the end") and len(output) == service.OUTPUT_LINES_MAX and output[-1] == "| 9999"


@in_real_time
async def test_a_hundred_events_at_once_all_run_in_order(tmp_path, monkeypatch):
    monkeypatch.setattr(service, "REQUESTS_MAX", 3)
    monkeypatch.setattr(service, "ACCEPT_PAUSE_S", 0.01)
    engine, out = an_engine(), tmp_path / "out"
    scripts = [f"echo {n} $SERF_USER_LTIME >>{out}" for n in range(4)]
    async with (
        serving(tmp_path, *map(table, scripts)) as path,
        asking(path, engine, *(Handler(ANY, script) for script in scripts)),
    ):
        emit(engine, *(user("x", ltime) for ltime in range(25)))
        found = await lines(out, 100)
    for n in range(4):
        assert [line.split()[1] for line in found if line.startswith(f"{n} ")] == [str(ltime) for ltime in range(25)]


@in_real_time
async def test_runs_of_one_script_follow_each_other_whoever_asks(tmp_path):
    out = tmp_path / "out"
    script = f"echo begin >>{out}; sleep 0.05; echo end >>{out}"
    async with serving(tmp_path, table(script)) as path, trio.open_nursery() as nursery:
        for _ in range(3):
            nursery.start_soon(ask, path, script)
    assert out.read_text().split() == ["begin", "end"] * 3


# --- the end of the daemon, of the service, of the program


@in_real_time
async def test_the_daemon_ends_at_once_and_the_script_goes_on_writing(tmp_path, caplog):
    caplog.set_level(logging.INFO)
    engine, out = an_engine(), tmp_path / "out"
    script = f"echo begin $SERF_USER_LTIME >>{out}; sleep 0.2; seq 5000; echo end >>{out}"
    async with serving(tmp_path, table(script)) as path:
        async with asking(path, engine, Handler(ANY, script)) as runner:
            emit(engine, user("x", 1), user("x", 2))
            await lines(out, 1)
            await runner.close()
            assert out.read_text().split() == ["begin", "1"]
        assert await lines(out, 4) == ["begin 1", "end", "begin 2", "end"]
        await until(lambda: logged(caplog).count("| 5000") == 2)


@in_real_time
async def test_the_next_daemon_reports_how_the_scripts_of_a_query_ended(tmp_path):
    """The most natural use of all: a script that restarts or upgrades gossipd."""
    scripts = ["echo broken; exit 3", "sleep 0.1; echo restarted gossipd"]
    asked: list[Command] = []
    async with serving(tmp_path, *map(table, scripts)) as path:
        for _ in range(2):
            engine = an_engine(recording(asked))
            async with asking(path, engine, *(Handler(ANY, script) for script in scripts)) as runner:
                if not asked:
                    emit(engine, replace(query(1), token=b"t"))
                    await until(lambda: engine.counters.get("handler failures"))  # noqa: B023
                else:
                    await until(lambda: len(asked) == 3)
                await runner.close()
    assert asked[:2] == [Report(b"t"), Report(b"t")] and len(asked) == 3
    assert (asked[2].result.status, asked[2].output) == (3, b"broken\n")


@in_real_time
async def test_results_are_kept_until_they_are_reported_and_there_is_a_limit():
    kept = KeptResults()
    for number in range(KEPT_MAX + 1):
        kept.begin(b"%d" % number)
    assert len(kept.tokens) == KEPT_MAX and kept.tokens[0] == b"1"
    kept.begin(b"1")(not_run("the first"))
    with trio.move_on_after(0.01) as patience:
        await kept.wait(b"1")
    assert patience.cancelled_caught, "its other script runs"
    kept.drop(b"1")
    assert await kept.wait(b"1") is None


@in_real_time
async def test_a_service_that_ends_during_a_run_is_logged_and_the_next_event_runs(tmp_path, caplog):
    engine, path, out = an_engine(), tmp_path / "sock", tmp_path / "out"
    script = f"echo x >>{out}"
    with listener(path) as sock:
        async with asking(str(path), engine, Handler((("user", ""),), script)) as runner:
            emit(engine, user("x", 1))
            (await trio.to_thread.run_sync(sock.accept))[0].close()
            await until(lambda: caplog.records)
            path.unlink()
            async with serving(tmp_path, table(script)):
                emit(engine, user("x", 2))
                await lines(out, 1)
                await runner.close()
    assert logged(caplog) == [f"handler failed script={script!r} event=user:x ltime=1 error={LOST!r}"]
    assert engine.counters == {"handler runs": 2, "handler failures": 1}


@in_real_time
async def test_without_the_socket_the_log_says_what_to_do(tmp_path, caplog):
    engine = an_engine()
    async with asking(str(tmp_path / "sock"), engine, Handler(ANY, "true")):
        emit(engine, user("x"))
        await until(lambda: caplog.records)
    assert "No such file or directory; try: systemctl start gossipd-handlers.socket" in logged(caplog)[0]


@in_real_time
async def test_a_service_that_hangs_holds_an_event_only_for_a_while(tmp_path, caplog, monkeypatch):
    monkeypatch.setattr(remote, "LEFT_OVER_S", 0.1)
    monkeypatch.setattr(remote, "SLOW_S", 0.05)
    monkeypatch.setattr(remote, "SEND_TIMEOUT_S", 0.1)
    engine = an_engine()
    with listener(tmp_path / "sock"):
        async with asking(str(tmp_path / "sock"), engine, Handler(ANY, "true", 0.06)):
            emit(engine, user("x", payload=bytes(1_000_000)), user("y"))
            await until(lambda: len(caplog.records) == 3)
    assert [line.split(" script")[0] for line in logged(caplog)] == [
        "handler not started",
        "handler slow",
        "handler failed",
    ]


@in_real_time
async def test_it_ends_when_it_has_nothing_to_do(tmp_path, monkeypatch):
    monkeypatch.setattr(service, "IDLE_S", 0.05)
    with listener(tmp_path / "sock") as sock:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(HandlerService(sock, [str(tmp_path)]).run)
            with pytest.raises(HandlerError, match="has this script"):
                await ask(str(tmp_path / "sock"), "true")


@in_real_time
async def test_after_an_upgrade_the_next_request_is_left_to_the_new_program(tmp_path, monkeypatch):
    with listener(tmp_path / "sock") as sock:
        old = HandlerService(sock, [str(tmp_path)])
        monkeypatch.setattr(service, "program_id", lambda: (1, 2))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(old.run)
            await ServiceLauncher(str(tmp_path / "sock"), "").start(Handler(ANY, "true"), {}, b"")
        assert sock.accept()  # it is still there


@in_real_time
async def test_the_program_takes_its_socket_from_systemd_and_ends_scripts_when_it_is_stopped(tmp_path):
    script = "trap '' TERM; echo $$ >&2; sleep 30"
    with listener(tmp_path / "sock") as sock:
        launcher = str(ROOT / "packaging/bin/gossipd-handlers")
        process = subprocess.Popen([sys.executable, launcher, str(tmp_path)], stdin=sock, stderr=subprocess.PIPE)
        try:
            with pytest.raises(HandlerError, match="no .* has this script"):
                await ask(str(tmp_path / "sock"), script)
        finally:
            process.terminate()
            _, said = await trio.to_thread.run_sync(process.communicate)
    assert process.returncode == 0 and b"handler refused" in said and b"stopping" in said


def test_started_by_hand_the_program_says_how_to_start_it():
    done = subprocess.run(
        [sys.executable, str(ROOT / "packaging/bin/gossipd-handlers"), "/etc/gossipd"],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
    )
    assert done.returncode == service.EXIT_USAGE and "systemctl start gossipd-handlers.socket" in done.stderr


@in_real_time
async def test_what_a_script_leaves_in_the_background_lives_on(tmp_path):
    script = "sleep 30 >/dev/null 2>&1 & echo $!"
    async with serving(tmp_path, table(script)) as path:
        pid = int((await ask(path, script)).output)
    assert alive(pid)
    os.kill(pid, signal.SIGKILL)


# --- requests that nobody should send


@pytest.mark.parametrize(
    ("sent", "reason"),
    [
        (b"GET / HTTP/1.1\r\n\r\n", f"1195725856 bytes are announced, and {REQUEST_BYTES_MAX} allowed"),
        (b"\xff" * 1_000_000, f"4294967295 bytes are announced, and {REQUEST_BYTES_MAX} allowed"),
        (b"\0\0\0\5hello", "not a request"),
        (b"\0\0\1\0half", "not a request"),
        (b"", "not a request"),
        (b"\0\0\1\0slow", "it does not end"),
    ],
    ids=["text", "endless", "no-map", "half", "nothing", "slow"],
)
@in_real_time
async def test_a_request_that_is_none_is_refused_and_the_next_one_served(tmp_path, monkeypatch, caplog, sent, reason):
    monkeypatch.setattr(service, "REQUEST_TIMEOUT_S", 0.1)
    async with serving(tmp_path, table("true")) as path:
        stream = await trio.open_unix_socket(path)
        with suppress(trio.BrokenResourceError):  # it may be closed before the end
            await stream.send_all(sent)
            if not sent.endswith(b"slow"):
                await stream.send_eof()
        assert await receive(stream, REPLY_BYTES_MAX) == b""
        assert reason in logged(caplog)[0]
        stream.socket.close()
        assert (await ask(path, "true")).status == 0


@in_real_time
async def test_only_configured_scripts_run_and_only_as_their_user(tmp_path, caplog):
    async with serving(tmp_path, table("true", user=OWN), table("id", user="nobody-here")) as path:
        assert (await ask(path, "true", OWN)).status == 0
        for script, who, reason in [
            ("true", "", "no [[handler]]"),
            ("true ", OWN, "no [[handler]]"),
            ("id", "nobody-here", "there is no user nobody-here"),
        ]:
            caplog.clear()
            with pytest.raises(HandlerError) as refusal:
                await ask(path, script, who)
            assert reason in str(refusal.value)
            assert logged(caplog) == [f"handler refused script={script!r} event= error={str(refusal.value)!r}"]


def test_an_event_larger_than_a_request_is_refused_by_the_daemon():
    with pytest.raises(HandlerError, match="more than 16 MiB"):
        Request("true", "", {}, bytes(REQUEST_BYTES_MAX)).encode()


@pytest.mark.parametrize(
    "outcome",
    [
        ProcessResult(0, b"x" * OUTPUT_BYTES_MAX, 1.5, False),
        ProcessResult(-9, b"", 0.0, True),
        ProcessResult(255, b"\xff", 60.0, False),
        ProcessResult(0, b"end", 1.0, False, 1 << 40),
    ],
)
def test_an_outcome_arrives_as_it_was(outcome):
    reply = encode_reply(outcome)
    assert decode_reply(reply[4:]) == outcome and len(reply) <= REPLY_BYTES_MAX


def test_the_longest_reason_fits_into_a_reply():
    assert len(encode_reply(HandlerError("\U0001f600" * REPLY_BYTES_MAX))) <= REPLY_BYTES_MAX


# --- who may write the configuration


@pytest.fixture
def config(tmp_path: Path) -> Path:
    directory = tmp_path / "above/config"
    directory.mkdir(parents=True)
    for path in (directory.parent, directory):
        path.chmod(0o755)
    (directory / "site.toml").write_text(table("x"))
    (directory / "site.toml").chmod(0o644)
    return directory


X = Request("x", "", {b"SERF_EVENT": b"user", b"SERF_USER_EVENT": b"deploy"}, b"")


@pytest.mark.parametrize(
    ("filters", "unsafe_names", "event", "members", "runs"),
    [
        ('"user:deploy"', "false", "user:deploy", b"`id`\n", True),
        ('"user:deploy"', "false", "user:x", b"", False),
        ('"member-join"', "false", "member-join", b"web1\t1.2.3.4\t\t\n", True),
        ('"member-join"', "false", "member-join", b"web1\t1.2.3.4\t\t\nx;id\t1.2.3.4\t\t\n", False),
        ('"member-join"', "false", "member-join", "Zo\u00eb's laptop\t1.2.3.4\t\t\n".encode(), True),
        ('"member-join"', "false", "member-join", b"x\rid\t1.2.3.4\t\t\n", False),
        ('"member-join"', "true", "member-join", b"x;id\t1.2.3.4\t\t\n", True),
    ],
)
def test_the_service_itself_checks_what_a_handler_is_for(config, filters, unsafe_names, event, members, runs):
    (config / "site.toml").write_text(f"[[handler]]\non = [{filters}]\nrun = 'x'\nunsafe_names = {unsafe_names}\n")
    kind, _, name = event.encode().partition(b":")
    request = Request("x", "", {b"SERF_EVENT": kind, b"SERF_USER_EVENT": name}, members)
    with nullcontext() if runs else pytest.raises(HandlerError, match="for such an event"):
        find_handler([str(config)], request)


Change = Callable[[Path, set[Path]], object]


@pytest.mark.parametrize(
    ("change", "culprit"),
    [
        (lambda config, foreign: (config / "site.toml").chmod(0o664), "config/site.toml"),
        (lambda config, foreign: config.chmod(0o757), "config"),
        (lambda config, foreign: config.parent.chmod(0o775), "above"),
        (lambda config, foreign: foreign.add(config / "site.toml"), "config/site.toml"),
        (lambda config, foreign: foreign.add(config), "config"),
    ],
)
def test_a_file_that_others_could_change_is_not_used(config, foreign, change, culprit):
    assert find_handler([str(config)], X).script == "x"
    change(config, foreign)
    with pytest.raises(HandlerError, match=f"not used: .*/{culprit}: others than root can change it"):
        find_handler([str(config)], X)


def test_a_link_counts_as_all_that_it_leads_through(tmp_path, config, foreign):
    homes = tmp_path / "home"
    homes.mkdir()
    (homes / "link").symlink_to(config / "site.toml")
    (tmp_path / "one.toml").symlink_to("home/link")
    check_owner(str(tmp_path / "one.toml"))
    foreign.add(homes)  # its owner could let the link lead elsewhere
    with pytest.raises(ConfigError, match="/home: others than root"):
        check_owner(str(tmp_path / "one.toml"))
    (tmp_path / "loop").symlink_to("loop")
    with pytest.raises(ConfigError, match="symbolic links"):
        check_owner(str(tmp_path / "loop"))


def test_a_broken_file_disables_only_its_own_handlers(config):
    (config / "a.toml").write_text("[[handler]\n")
    (config / "b.toml").write_text(table("y") + "on = ['bogus']\n")
    (config / "c.toml").write_text("[swim]\nbogus = 1\n" + table("x") + "timeout = '2m'\n")
    assert find_handler([str(config)], X).timeout_s == 120.0  # the longest of several
    with pytest.raises(HandlerError, match=r"not used: .*a\.toml:1: .*; not used: .*b\.toml:2?"):
        find_handler([str(config)], replace(X, script="y"))


# --- users


@in_real_time
async def test_a_child_of_the_daemon_gets_its_address_and_nothing_meant_for_the_daemon(monkeypatch):
    for name in (
        "NOTIFY_SOCKET",
        "WATCHDOG_USEC",
        "LISTEN_FDS",
        "CREDENTIALS_DIRECTORY",
        "JOURNAL_STREAM",
        "INVOCATION_ID",
        "GOSSIPD_HANDLERS",
        "GOSSIPCTL_RPC",
        "STATE_DIRECTORY",
    ):
        monkeypatch.setenv(name, "the daemon's")
    finish = await LocalLauncher("/run/rpc.sock").start(Handler(ANY, "env", user=OWN), {b"SERF_EVENT": b"user"}, b"")
    found = (await finish(10.0, lambda: None)).output.decode().splitlines()
    assert {"GOSSIPCTL_RPC=/run/rpc.sock", "SERF_EVENT=user", f"USER={OWN}"} <= set(found)
    assert [line for line in found if line.endswith("=the daemon's")] == ["STATE_DIRECTORY=the daemon's"]


@in_real_time
async def test_root_runs_a_script_as_another_user_with_its_groups():
    need(os.getuid() == 0 and os.path.exists(users.SETPRIV), "scripts of other users: not root, or no setpriv")
    script = "id -un; id -Gn >/dev/stderr; echo $HOME; kill -9 $$"
    finish = await LocalLauncher().start(Handler(ANY, script, user="daemon"), {}, b"")
    outcome = await finish(10.0, lambda: None)
    assert (outcome.output, outcome.status) == (b"daemon\ndaemon\n/usr/sbin\n", -signal.SIGKILL)


@pytest.mark.parametrize(
    ("name", "reason"),
    [
        ("root", "only root can run scripts as root, and this process belongs to user 1000"),
        ("nobody-here", "there is no user nobody-here"),
    ],
)
@in_real_time
async def test_a_user_that_the_daemon_cannot_become_is_logged_at_the_start(caplog, monkeypatch, name, reason):
    monkeypatch.setattr(users.os, "getuid", lambda: 1000)
    async with running(an_engine(), Handler(ANY, "x", user=name)):
        assert logged(caplog) == [f"handler cannot run script='x' error={reason!r}"]


# --- a reload that is refused


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("site.toml", table("x") + "oops\n"),
        ("site.toml", table("x") + "timeuot = '1s'\n"),
        ("site.toml", table("x").replace("handler", "handlers")),
        ("site.toml", table("x") + "on = ['usr']\n"),
        ("site.toml", table("y") + "[swim]\nbogus = 1\n"),
        ("site.toml", table("y") + "[rpc]\nread = ['no-such-user']\n"),
        ("site.toml", table("x", timeout="1s") + "[swim]\nbogus = 1\n"),
        ("other.toml", "[join\n"),
    ],
)
def test_the_last_accepted_handlers_stay_in_force_while_the_settings_have_a_mistake(tmp_path, config, name, text):
    paths, record = [str(config)], str(tmp_path / "accepted")
    AcceptedHandlers(paths, record).accept()
    (config / "site.toml").write_text(table("y"))
    (config / name).write_text(text)
    handlers = AcceptedHandlers(paths, record)  # the service has ended and started again
    assert handlers.find(X, os.getuid()) == find_handler_in(table("x"), tmp_path)
    for request in replace(X, script="z"), replace(X, user="root"):
        with pytest.raises(HandlerError):
            handlers.find(request, os.getuid())


def find_handler_in(text: str, directory: Path) -> Handler:
    (directory / "one.toml").write_text(text)
    return find_handler([str(directory / "one.toml")], X)


def test_a_file_that_the_daemon_may_not_read_is_a_mistake_too(tmp_path, config):
    handlers = AcceptedHandlers([str(config)], str(tmp_path / "accepted"))
    handlers.accept()
    (config / "site.toml").write_text(table("y"))
    (config / "site.toml").chmod(0o600)
    assert handlers.find(X, pwd.getpwnam("nobody").pw_uid).script == "x"


def test_a_handler_that_root_has_removed_does_not_return_with_a_later_mistake(tmp_path, config):
    handlers = AcceptedHandlers([str(config)], str(tmp_path / "accepted"))
    handlers.accept()
    (config / "site.toml").write_text(table("y"))
    with pytest.raises(HandlerError):
        handlers.find(X, os.getuid())
    handlers.accept()
    (config / "site.toml").write_text("oops")
    with pytest.raises(HandlerError):
        handlers.find(X, os.getuid())


def test_a_request_to_accept_that_comes_after_the_next_mistake_erases_nothing(tmp_path, config):
    handlers = AcceptedHandlers([str(config)], str(tmp_path / "accepted"))
    handlers.accept()
    (config / "site.toml").write_text("oops")
    handlers.accept()
    assert handlers.find(X, os.getuid()).script == "x"


def test_a_record_that_others_could_change_is_not_used(tmp_path, config, foreign):
    AcceptedHandlers([str(config)], str(tmp_path / "accepted")).accept()
    (config / "site.toml").write_text("oops")
    foreign.add(tmp_path / "accepted")
    with pytest.raises(HandlerError):
        AcceptedHandlers([str(config)], str(tmp_path / "accepted")).find(X, os.getuid())


@in_real_time
async def test_the_daemon_tells_the_service_when_it_has_accepted_its_settings(tmp_path):
    async with serving(tmp_path, table("echo ran")) as path:
        async with asking(path, an_engine(), Handler(ANY, "echo ran")) as dispatcher:
            await dispatcher.confirm()
        (tmp_path / "config/site.toml").write_text("oops")
        assert (await ask(path, "echo ran")).output == b"ran\n"


@in_real_time
async def test_without_its_socket_the_service_finishes_its_scripts_and_ends(tmp_path, config):
    script, outcomes = f"rm {tmp_path}/sock; sleep 0.5; echo finished", []
    (config / "site.toml").write_text(table(script))
    with listener(tmp_path / "sock") as sock:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(HandlerService(sock, [str(config)]).run)
            outcomes.append(await ask(str(tmp_path / "sock"), script))
    assert outcomes[0].output == b"finished\n"
