"""Containers with `--rm`, with stand-ins for the engine and systemctl. tests/packages and tests/vm use real ones."""

from __future__ import annotations

import json
import subprocess
from types import SimpleNamespace

import pytest

from gossipd.containers import exits, units
from gossipd.containers.exits import ASKS_MAX, WATCHED_MAX, Exit, Exits
from gossipd.containers.remains import DECISION_S, LOOP_S, REMAINS_MAX, UNIT_LABEL, UNSETTLED_S
from tests.support.container_engine import container
from tests.support.processes import Lab, wait_until
from tests.unit.containers.test_program import Host

FILE = "/etc/containers/systemd/web.container"
LATER = "2999-01-01T00:00:00Z"
# The state, and the order of the start and the exit of the main process, the activation and the deactivation.
ACTIVE = "active", 1, 0, 2, 0
CRASHED = "failed", 1, 3, 2, 3
STOPPED_WITH_ERROR = "failed", 1, 4, 2, 3
STOPPING = "deactivating", 1, 0, 2, 3
INACTIVE = "inactive", 0, 0, 0, 0
NEVER_ACTIVE_AGAIN = "failed", 5, 6, 2, 3
FAILED_BEFORE_START = "failed", 0, 0, 2, 3  # The command in ExecStartPre has failed.
AWAITS_RESTART = "activating", 1, 3, 2, 3


def removable(name="web-1", id=None, unit=None, created=None, labels=None, **options):
    details = container(name, {**({UNIT_LABEL: unit} if unit else {}), **(labels or {})}, **options)
    details["HostConfig"]["AutoRemove"] = True
    return details | {"Id": id or name} | ({"Created": created} if created else {})


class Machine(Host):
    def __init__(self, lab):
        super().__init__(lab)
        self.docker.containers = {}
        self.units = {}
        self.commands = []
        self.now = 0.0
        self._changes = None

    def unit(self, facts, invocation="first", job="", name="web.service"):
        state, *times = facts
        self.units[name] = {"ActiveState": state, "Job": job, "InvocationID": invocation, "SourcePath": FILE}
        self.units[name] |= dict(zip(units._TIMES, times, strict=True), Id=name, FragmentPath="/run/generated")

    def systemctl(self, command, **options):
        self.commands.append(command)
        names = command[command.index("--") + 1 :]
        if not self.units:
            raise subprocess.TimeoutExpired(command, options["timeout"])
        blocks = ("".join(f"{key}={value}\n" for key, value in self.units[name].items()) for name in names)
        return SimpleNamespace(stdout="\n".join(blocks))

    def restart(self):
        super().restart()
        self._changes = None

    def start(self, details):
        self.docker.containers[details["Id"]] = details
        return self.states()

    def end(self, details, *events):
        """Remove a container after these events, which are a signal for `kill` or an exit status for `die`."""
        if events and not self._changes:
            self._changes = self.engine.changes()
            count = len(self.docker.streams)
            next(self._changes)
            wait_until(lambda: len(self.docker.streams) > count, "the events begin")
        for action, number in events:
            self.docker.send(action, details, **{"signal" if action == "kill" else "status": number})
            next(self._changes)
        del self.docker.containers[details["Id"]]
        return self.states()

    def items(self):
        return json.loads(self.file.read_text())["services"]

    def states(self, after_s=0.0):
        self.now += after_s
        assert self.update(self.now, [""])[1] == []
        return {item["origin"].removeprefix("container "): item.get("held", "runs") for item in self.items()}


@pytest.fixture
def host(monkeypatch):
    with Lab() as lab:
        machine = Machine(lab)
        monkeypatch.setattr(units.subprocess, "run", machine.systemctl)
        yield machine


WEB = removable()
QUADLET = removable(unit="web.service")
CRASH = ("die", 1)
STAYS = {"web-1": "crashed"}


@pytest.mark.parametrize(
    ("events", "expected"),
    [
        ([CRASH], STAYS),
        ([("die", 137)], STAYS),
        ([("kill", 1), CRASH], STAYS),
        ([("kill", 15), CRASH], {}),
        ([("kill", 9), ("die", 137)], {}),
        *(([("die", status)], {}) for status in (0, 130, 143)),
        ([], {}),
    ],
)
def test_only_a_container_that_fails_without_a_request_stays(host, events, expected):
    host.start(WEB)
    assert host.end(WEB, *events) == host.states(DECISION_S) == expected
    host.restart()
    assert host.states() == host.states(DECISION_S) == expected
    assert [item["port"] for item in host.items()] == [32768] * len(expected) and host.commands == []


@pytest.mark.parametrize(
    "details",
    [
        container(),
        removable(labels={"com.docker.compose.oneoff": "True"}),
        removable(ports={}),
        removable("web-1-drain"),
    ],
)
def test_nothing_stays_of_a_container_that_was_removed_by_hand_or_was_never_a_service(host, details):
    host.docker.containers[details["Id"]] = details
    host.update()
    assert host.end(details, CRASH) == {}


@pytest.mark.parametrize(
    ("other", "is_successor"),
    [
        (removable(id="new"), True),
        (removable("web-2", created=LATER), True),
        (container("web-2") | {"Created": LATER}, True),
        (removable("web-2"), False),
        (removable("web-2", created=LATER, labels={"gossipd.service": "db"}), False),
        (removable("web-2", created=LATER, labels={"com.docker.compose.oneoff": "True"}), False),
    ],
)
def test_a_crash_ends_with_a_successor(host, other, is_successor):
    host.start(WEB)
    host.end(WEB, CRASH)
    assert ("crashed" in host.start(other).values()) != is_successor
    assert host.end(other, ("kill", 15), CRASH) == ({} if is_successor else STAYS)


@pytest.mark.parametrize(("lasts_s", "expected"), [(LOOP_S - 1, STAYS), (LOOP_S, {})])
def test_a_successor_that_soon_vanishes_without_a_trace_continues_the_crash(host, lasts_s, expected):
    host.start(WEB)
    host.end(WEB, CRASH)
    host.start(successor := removable(id="new"))
    host.states(lasts_s)
    assert host.end(successor) == host.states(DECISION_S) == expected


@pytest.mark.parametrize(("events", "expected"), [([("kill", 15), CRASH], {}), ([CRASH], STAYS)])
def test_events_count_even_if_a_list_has_overtaken_them(host, events, expected):
    host.start(WEB)
    host.start(removable(Status="exited", ExitCode=1))
    assert host.end(WEB, *events) == expected


@pytest.mark.parametrize("has_live_restore", [False, True])
def test_the_end_of_docker_is_no_request_to_end_its_containers(host, has_live_restore):
    host.start(WEB)
    host.engine_ends(*(() if has_live_restore else [("kill", WEB, 15), ("die", WEB, None, 0)]))
    host.update()
    host.docker.response = b""
    if has_live_restore:
        assert (host.states(), host.end(WEB, ("kill", 15), CRASH)) == ({"web-1": "runs"}, {})
    else:
        assert host.end(WEB) == STAYS


def test_a_crash_keeps_its_id_through_a_restart_and_the_next_one_has_another(host):
    def crash(details):
        host.start(details)
        host.end(details, CRASH)
        return host.items()[0]["crash_id"]

    first = crash(WEB)
    host.restart()
    assert host.states() == STAYS and host.items()[0]["crash_id"] == first != crash(removable(id="new"))


def test_only_the_latest_crashes_are_kept(host):
    all_ = [removable(f"web-{number}") for number in range(REMAINS_MAX + 1)]
    host.docker.containers = {one["Id"]: one for one in all_}
    host.states()
    for one in all_:
        host.engine.exits.note({"Action": "die", "Actor": {"ID": one["Id"], "Attributes": {"exitCode": "1"}}})
    host.docker.containers = {}
    assert host.states() == {one["Id"]: "crashed" for one in all_[1:]}


@pytest.mark.parametrize(
    ("facts", "invocation", "events", "at_once", "later"),
    [
        (CRASHED, "first", [], STAYS, STAYS),
        (AWAITS_RESTART, "first", [], STAYS, STAYS),
        (NEVER_ACTIVE_AGAIN, "second", [("kill", 15), CRASH], STAYS, STAYS),
        (FAILED_BEFORE_START, "second", [], STAYS, STAYS),
        (ACTIVE, "second", [], STAYS, {}),  # Its new container has no label.
        (STOPPED_WITH_ERROR, "first", [], {}, {}),
        (STOPPING, "first", [], {}, {}),
        (INACTIVE, "", [], {}, {}),
        (CRASHED, "first", [("kill", 15), CRASH], {}, {}),  # This is `podman stop`.
        (ACTIVE, "first", [], {}, {}),  # This unit does not end with its container.
        (ACTIVE, "first", [CRASH], STAYS, STAYS),
    ],
)
def test_a_unit_says_whether_its_container_is_still_wanted(host, facts, invocation, events, at_once, later):
    host.unit(ACTIVE)
    host.start(QUADLET)
    assert [(item["run_by"], item["defined_in"]) for item in host.items()] == [("web.service", FILE)]
    host.unit(facts, invocation)
    assert (host.end(QUADLET, *events), host.states(DECISION_S)) == (at_once, later)


def test_a_unit_whose_containers_end_before_they_are_seen_stays_crashed(host):
    host.unit(ACTIVE)
    host.start(QUADLET)
    host.unit(CRASHED)
    host.end(QUADLET)
    for invocation in "abc":
        host.unit(ACTIVE, invocation)
        assert host.states(DECISION_S) == host.states(DECISION_S - 1) == STAYS


def test_a_container_that_cannot_be_announced_is_no_successor(host):
    host.start(WEB)
    host.end(WEB, CRASH)
    host.docker.containers["debug"] = debug = removable("debug", created=LATER, ports={})
    host.update()
    assert host.end(debug, ("die", 0)) == STAYS


def test_requested_ends_displace_no_crash(host):
    host.start(WEB)
    host.docker.containers |= {str(number): removable(str(number)) for number in range(REMAINS_MAX)}
    host.states()
    host.end(WEB, CRASH)
    host.docker.containers = {}
    assert host.states() == host.states(DECISION_S) == STAYS


def test_a_restart_that_fails_after_a_slow_stop_is_a_crash(host):
    host.unit(ACTIVE)
    host.start(QUADLET)
    host.unit(INACTIVE, job="7")
    assert host.end(QUADLET) == {} and host.output.remains.is_unsettled
    assert host.states(UNSETTLED_S) == host.states(10 * DECISION_S) == {} and not host.output.remains.is_unsettled
    host.unit(NEVER_ACTIVE_AGAIN, "second")
    assert host.states() == STAYS


@pytest.mark.parametrize(("facts", "expected"), [(ACTIVE, {"web-1": "runs"}), (CRASHED, STAYS), (INACTIVE, {})])
def test_a_unit_also_accounts_for_the_time_in_which_the_program_did_not_run(host, facts, expected):
    host.unit(ACTIVE)
    host.start(QUADLET)
    host.restart()
    host.unit(facts)
    if facts is not ACTIVE:
        host.docker.containers = {}
    assert host.states() == expected
    assert [item["defined_in"] for item in host.items()] == [FILE] * len(expected)


def test_the_crash_of_a_unit_outlasts_a_silent_systemd_and_new_containers_of_other_units(host):
    host.unit(ACTIVE)
    host.start(QUADLET)
    host.unit(CRASHED)
    host.end(QUADLET)
    host.unit(ACTIVE, name="other.service")
    both = STAYS | {"web-2": "runs"}
    assert host.start(removable("web-2", unit="other.service", created=LATER, ports={80: 2})) == both
    assert host.commands[-1][-2:] == ["other.service", "web.service"]  # One command asks about all.
    host.units = {}
    assert host.states(DECISION_S) == both
    host.unit(INACTIVE)
    assert host.states() == {"web-2": "runs"}


@pytest.mark.parametrize("label", ["web.service", "--help", "*.service", "web@.service", "/dev/null"])
def test_a_label_that_names_no_running_unit_is_ignored(host, label):
    host.unit(INACTIVE)
    host.start(details := removable(unit=label))
    assert host.end(details, CRASH) == STAYS and "run_by" not in host.items()[0]
    assert len(host.commands) == (label == "web.service")


def podman_exit(lab, states, version=5, events=()):
    """Return the verdict on a real process after Podman has given these answers, and the number of those left."""
    answers = [*states]
    known = Exits(lambda id: answers.pop(0))
    known.podman_version = version
    process = lab.spawn("container", ["sleep", "600"])
    threads = []
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(exits, "ASK_AGAIN_S", 0)
        patch.setattr(exits, "Thread", lambda target, args, daemon: SimpleNamespace(start=lambda: threads.append(args)))
        known.watch([removable("web", Pid=process.pid)])
        for action in events:
            known.note({"Action": action, "Actor": {"ID": "web"}})
        process.kill()
        for arguments in threads:
            known._await(*arguments)
    return known.of("web"), len(answers)


RUNNING = {"Status": "running", "ExitCode": 0}
FAILED = {"Status": "stopped", "ExitCode": 3}


@pytest.mark.parametrize(
    ("states", "options", "expected"),
    [
        ([RUNNING, FAILED], {"events": ["die"]}, (Exit.CRASHED, 0)),
        ([FAILED | {"StoppedByUser": True}], {}, (Exit.REQUESTED, 0)),
        ([FAILED | {"ExitCode": 0}], {}, (Exit.CLEAN, 0)),
        ([FAILED | {"StoppedByUser": True}], {"events": ["kill"]}, (Exit.UNKNOWN, 0)),
        ([{}], {"events": ["stop", "die"]}, (Exit.REQUESTED, 0)),
        ([RUNNING, {}, FAILED], {}, (Exit.UNKNOWN, 1)),
        ([RUNNING] * ASKS_MAX + [FAILED], {}, (Exit.UNKNOWN, 1)),
        ([FAILED], {"version": 4}, (Exit.UNKNOWN, 1)),
    ],
)
def test_podman_is_asked_when_the_main_process_exits(states, options, expected):
    with Lab() as lab:
        assert podman_exit(lab, states, **options) == expected


def test_only_so_many_containers_are_watched():
    known = Exits(dict)
    known.watch(removable(str(number)) for number in range(WATCHED_MAX + 1))
    for id in "0", str(WATCHED_MAX - 1), str(WATCHED_MAX):
        known.note({"Action": "die", "Actor": {"ID": id, "Attributes": {"exitCode": "1"}}})
        assert known.of(id) is (Exit.UNKNOWN if id == str(WATCHED_MAX) else Exit.CRASHED)
