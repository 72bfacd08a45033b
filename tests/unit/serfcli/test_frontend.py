"""What makes the daemon behave like `serf agent`: its banner, initial joins, signals, log lines and exit status."""

from __future__ import annotations

import logging
from contextlib import asynccontextmanager
from signal import SIGHUP, SIGINT, SIGTERM
from types import SimpleNamespace

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from gossipd.config.schema import SETTINGS
from gossipd.core.events import MemberEvent, QueryEvent, UserEvent
from gossipd.core.guard import Guard
from gossipd.daemon.handlers.launch.local_launcher import LocalLauncher
from gossipd.daemon.handlers.launch.process import ProcessResult
from gossipd.daemon.lifecycle import EXIT_GAVE_UP, EXIT_NAME_LOST, Lifecycle
from gossipd.daemon.tasks import open_tasks
from gossipd.errors import ConfigError
from gossipd.serfcli.agent.frontend import SerfFrontend, banner
from gossipd.serfcli.agent.settings import read_agent_settings
from tests.support.members import build_member
from tests.support.virtual import in_virtual_time

LOG_BEGINS = ["", "==> Log data will now stream in as it occurs:", ""]


class Agent:
    """A frontend with the given flags. This object also stands in for the engine, joiner, seeds and reloader."""

    def __init__(self, console, *argv):
        self.console, self.written = console
        settings = read_agent_settings(list(argv))
        self.frontend = SerfFrontend(list(argv), settings, self.console)
        self.config = settings.config
        self.life = Lifecycle()
        self.node = SimpleNamespace(name="alpha", stats=dict)
        self.port = SimpleNamespace(address=("192.0.2.1", 7946))
        self.actions = []
        self.guard = Guard(self.actions.append)
        self.join_result = 2, ""
        self.reload_error = None

    def daemon(self, tasks=None):
        return SimpleNamespace(engine=self, settings=self, reloader=self, joiner=self, seeds=self, tasks=tasks)

    @asynccontextmanager
    async def started(self):
        async with open_tasks(self.guard) as tasks:
            self.frontend.on_started(self.daemon(tasks))
            yield
            await trio.sleep(2)

    async def receive(self, *numbers):
        async def signals():
            for number in numbers:
                yield number
                await wait_all_tasks_blocked()

        await self.frontend.run_signals(self.daemon(), signals())

    async def join_once(self, seeds, replay):
        self.actions.append(("join", seeds, replay))
        await trio.sleep(1)
        return self.join_result

    async def run(self):
        self.actions.append("retry joins")

    async def reload(self):
        self.actions.append("reload")
        if self.reload_error:
            raise self.reload_error

    def leave(self, done, command):
        self.actions.append("leave for now" if command.returns else "leave")
        self.life.end_requested.set()

    def stop(self):
        self.actions.append("stop")
        self.life.stop()


@in_virtual_time
async def test_the_log_is_held_back_until_the_banner_is_printed(console):
    agent = Agent(console)
    logging.getLogger("gossipd.agent").info("early")
    async with agent.started():
        pass
    assert agent.written() == [
        "==> Starting Serf agent RPC...",
        "==> Serf agent running!",
        "                      Node name: 'alpha'",
        "                      Bind addr: '192.0.2.1:7946'",
        "                       RPC addr: '127.0.0.1:7373'",
        "                      Encrypted: false",
        "                       Snapshot: false",
        "                        Profile: lan",
        "    Message Compression Enabled: true",
        *LOG_BEGINS,
        "    [INFO] agent: early",
    ]
    assert agent.actions == ["retry joins"]


def test_the_banner_shows_the_settings_that_are_in_effect(console):
    agent = Agent(console, *"-advertise=192.0.2.9:1 -snapshot=/s -profile=wan -disable-compression -discover=c".split())
    agent.node.stats = lambda: {"encrypted": "true"}
    assert [line.strip() for line in banner(agent.daemon())][2:] == [
        "Advertise addr: '192.0.2.9:1'",
        "RPC addr: '127.0.0.1:7373'",
        "Encrypted: true",
        "Snapshot: true",
        "Profile: wan",
        "Message Compression Enabled: false",
        "mDNS cluster: c",
    ]


@in_virtual_time
async def test_the_retries_begin_after_the_initial_join(console):
    agent = Agent(console, "-join=a", "-join=b", "-retry-join=c", "-replay")
    async with agent.started():
        agent.written()
    assert agent.written() == [
        "==> Joining cluster...(replay: true)",
        "    Join completed. Synced with 2 initial agents",
        *LOG_BEGINS,
    ]
    assert agent.actions == [("join", ["a", "b"], True), "retry joins"] and not agent.life.end_requested.is_set()


@pytest.mark.parametrize("is_leaving", [False, True])
@in_virtual_time
async def test_a_failed_initial_join_stops_an_agent_unless_it_is_leaving(console, is_leaving):
    agent = Agent(console, "-join=a")
    agent.join_result = 0, "refused"
    async with agent.started():
        agent.written()
        if is_leaving:
            agent.life.end_requested.set()
    assert agent.written() == ["==> Joining cluster...(replay: false)", *([] if is_leaving else ["==> refused"])]
    assert (agent.actions, agent.life.may_stop.is_set()) == ([("join", ["a"], False)], not is_leaving)


@pytest.mark.parametrize(
    "numbers, messages, action, stops",
    [
        ([SIGINT], ["Caught signal: interrupt", "Gracefully shutting down agent..."], "leave", False),
        ([SIGINT, SIGHUP], ["Caught signal: interrupt", "Gracefully shutting down agent..."], "leave", True),
        ([SIGTERM], ["Caught signal: terminated"], "stop", True),
        ([SIGHUP] * 2, ["Caught signal: hangup", "Reloading configuration..."] * 2, "reload", False),
    ],
)
@in_virtual_time
async def test_a_signal_is_announced_and_any_further_one_cuts_a_leave_short(console, numbers, messages, action, stops):
    agent = Agent(console)
    await agent.receive(*numbers)
    assert agent.written() == [f"==> {message}" for message in messages]
    assert (set(agent.actions), agent.life.may_stop.is_set()) == ({action}, stops)


@pytest.mark.parametrize("error", [ConfigError("broken"), OSError("broken")], ids=repr)
@in_virtual_time
async def test_a_failed_reload_is_reported(console, error):
    agent = Agent(console)
    agent.reload_error = error
    await agent.receive(SIGHUP)
    assert agent.written()[2:] == ["==> broken", "==> Failed to reload configs"]


def test_a_reload_reads_the_files_again_and_changes_only_what_serf_changes(console, tmp_path):
    frontend = Agent(console, f"-config-dir={tmp_path}").frontend
    (tmp_path / "new.json").write_text('{"log_level": "debug"}')
    assert frontend.read().log.level == "debug"
    assert [
        f"{section}.{key}"
        for section, settings in SETTINGS.items()
        for key in settings
        if (section, key) not in frontend.restart_only
    ] == ["node.tags", "network.trusted", "log.level", "leave.on_interrupt", "leave.on_terminate"]


def test_the_agent_needs_no_service_state_or_key_and_may_join_itself(console, monkeypatch, tmp_path):
    monkeypatch.setenv("GOSSIPD_HANDLERS", str(tmp_path / "handlers"))
    frontend = Agent(console).frontend
    assert isinstance(frontend.launcher("127.0.0.1:1"), LocalLauncher)
    assert (frontend.keeps_state, frontend.rpc_needs_key, frontend.accepts_own_address) == (False, False, True)


@pytest.mark.parametrize(
    "has_left, exit_code, status", [(True, 0, 0), (False, 0, 1), (False, EXIT_GAVE_UP, 1), (False, EXIT_NAME_LOST, 0)]
)
def test_only_a_leave_or_a_lost_name_is_a_success(console, has_left, exit_code, status):
    agent = Agent(console)
    agent.life.has_left, agent.life.exit_code = has_left, exit_code
    assert agent.frontend.exit_code(agent.life) == status


def test_events_are_logged_in_serfs_words(console):
    agent = Agent(console)
    agent.console.show_log()
    members = [build_member(name, bytes([192, 0, 2, 1])) for name in "ab"]
    for kind in ("join", "leave", "failed", "update", "reap"):
        address = "" if kind in ("update", "reap") else " 192.0.2.1"
        agent.frontend.log_event(MemberEvent(f"member-{kind}", members))
        assert agent.written() == [
            *(f"    [INFO] serf: EventMember{kind.title()}: {name}{address}" for name in "ab"),
            f"    [INFO] agent: Received event: member-{kind}",
        ]
    agent.frontend.log_event(UserEvent("deploy", None, 1, False))
    agent.frontend.log_event(QueryEvent(1, "load", None, 1, "a", 1.0))
    assert agent.written() == [
        "    [INFO] agent: Received event: user-event: deploy",
        "    [INFO] agent: Received event: query: load",
    ]
    agent.frontend.log_event(MemberEvent("isolated", members[:1]))
    (line,) = agent.written()
    assert "isolated" in line and "Received event" not in line


def test_a_join_is_logged_in_serfs_words_and_other_lines_are_kept(console):
    agent = Agent(console)
    agent.console.show_log()
    logging.getLogger("gossipd.gossiper").info("joined", extra={"contacted": 3})
    logging.getLogger("gossipd.gossiper").info("other")
    assert agent.written() == ["    [INFO] agent: joined: 3 nodes", "    [INFO] gossiper: other"]


@pytest.mark.parametrize(
    "status, timed_out, failure",
    [
        (0, False, ""),
        (3, False, "exit status 3"),
        (0, True, "exit status 0 (timed out)"),
        (-9, True, "signal: killed (timed out)"),
    ],
)
def test_the_result_of_a_script_is_logged_in_serfs_words(console, status, timed_out, failure):
    agent = Agent(console)
    agent.console.show_log()
    outcome = ProcessResult(status, b"out\xff", 0.1, timed_out)
    logging.getLogger("gossipd.handlers").info("ended", extra={"script": "a.sh", "event": "user", "outcome": outcome})
    assert agent.written() == [
        r"    [DEBUG] agent: Event 'user' script output: out\xff",
        *([f"    [ERR] agent: Error invoking script 'a.sh': {failure}"] if failure else []),
    ]
