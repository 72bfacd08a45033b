"""gossipd-containers with a stand-in for Docker: its requests, its file and its signals."""

from __future__ import annotations

import errno
import json
import os
import signal
import socket
import struct
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from gossipd.config.service_lists import PROBLEMS_MAX
from gossipd.containers import engine, main
from gossipd.containers.engine import MESSAGE_LENGTH_MAX, OWNERS_MAX, REINSPECT_S, RESPONSE_BYTES_MAX, Engine
from gossipd.containers.main import REFRESH_S, ROLLOUT_S, Output
from gossipd.files.permissions import ACL_ATTRIBUTE
from tests.support.container_engine import PROGRAM, StandInEngine, container, sharing, unlabelled
from tests.support.processes import Lab, wait_until


class Host:
    def __init__(self, lab):
        self.lab = lab
        self.socket = str(lab.directory / "engine.sock")
        self.file = lab.directory / "docker.json"
        self.docker = lab.keep(StandInEngine(self.socket, container()))
        self.restart()

    def restart(self):
        self.engine, self.output = Engine(self.socket), Output(str(self.file))

    def update(self, now=0.0, changed=()):
        self.docker.requests.clear()
        self.output.update(self.engine, changed, now)
        document = json.loads(self.file.read_text())
        return [item["port"] for item in document["services"]], document["problems"]

    def held(self):
        return {item["port"]: item.get("held", "") for item in json.loads(self.file.read_text())["services"]}

    def engine_ends(self, *events):
        """Send events of the form (action, container, signal), end their stream, and refuse further requests."""
        changes = self.engine.changes()
        next(changes)
        wait_until(lambda: self.docker.streams, "the events begin")
        for event in events:
            self.docker.send(*event)
        self.docker.end_events()
        assert [*changes][-1] == ""
        self.docker.response = b"HTTP/1.1 503 \r\n\r\n"


@pytest.fixture
def host():
    with Lab() as lab:
        yield Host(lab)


@pytest.fixture
def process(host):
    """Return the main process of a container that has been listed."""
    process = host.lab.spawn("container", ["sleep", "600"])
    host.docker.change("start", container(Pid=process.pid))
    host.update()
    return process


def test_a_container_is_inspected_only_after_a_change_or_a_minute(host):
    def requests(*arguments):
        assert host.update(*arguments) == ([32768], [])
        return len(host.docker.requests)

    assert [requests(), requests(REINSPECT_S - 1), requests(REINSPECT_S), requests(61, {"web-1"})] == [2, 1, 2, 2]
    assert requests(61, {""}) == 2  # Events may have been lost.


@pytest.mark.parametrize("left", [{}, {"just removed": container(Status="dead")}])
def test_a_lost_event_leaves_no_ghost(host, left):
    host.update()
    host.docker.containers = left
    assert host.update() == ([], [])


@pytest.mark.parametrize(
    ("response", "padding", "reason"),
    [
        (b"HTTP/1.1 500 \r\n\r\n[]", 0, "HTTP status 500"),
        (b'HTTP/1.1 500 \r\n\r\n{"message": "45a9 is not known\\u0000"}', 0, r"500: 45a9 is not known\x00;"),
        (b'HTTP/1.1 500 \r\n\r\n{"message": "%b"}' % (b"x" * 999), 0, f"500: {'x' * MESSAGE_LENGTH_MAX}; check"),
        (b"HTTP/1.1 200 \r\n\r\n[1]", 0, "not that of Docker"),
        (b"SSH-2.0\r\n", 0, "not that of Docker"),
        (b"HTTP/1.1 200 \r\n\r\n[]", RESPONSE_BYTES_MAX, "larger than 16 MiB"),
    ],
)
def test_without_the_engine_the_list_outlasts_a_restart_but_no_boot(host, response, padding, reason):
    host.update()
    host.docker.response = response + b" " * padding
    host.restart()
    ports, [problem] = host.update()
    assert ports == [32768] and reason in problem
    os.utime(host.file, (1, 1))
    host.restart()
    assert host.update() == ([], [problem])
    host.docker.response = b""
    assert host.update() == ([32768], [])


def test_the_list_reveals_a_new_port_and_a_change_of_health(host):
    host.update()
    host.docker.change("lost", container(ports={80: 1}))
    assert host.update() == ([1], [])
    host.docker.change("lost", container(ports={80: 1}, Health={"Status": "unhealthy"}))
    host.update()
    assert '"held": "unhealthy"' in host.file.read_text()


def test_a_container_that_cannot_be_inspected_affects_no_other(host):
    host.update()
    host.docker.damaged = {"web-1", "web-2"}
    host.docker.change("start", container("web-2", ports={80: 2}))
    host.docker.change("start", container("web-3", ports={80: 3}))
    assert host.update(REINSPECT_S) == ([32768, 3], [])  # Podman fails in this way for one that it has just removed.
    ports, [problem] = host.update(REINSPECT_S)
    assert ports == [32768, 3] and problem.startswith("container web-2 is not announced: the engine cannot inspect")
    host.restart()
    assert problem in host.update()[1]


def test_a_container_that_cannot_be_inspected_after_its_end_has_exited(host):
    host.update()
    host.docker.damaged = {"web-1"}
    host.docker.change("die", container(Status="stopped"))
    assert host.update() == host.update() == ([32768], []) and host.held() == {32768: "exited"}


def test_an_unchanged_file_is_written_when_it_is_due_or_missing(host):
    host.update()
    os.utime(host.file, (1, 1))
    host.update(REFRESH_S - 1)
    assert host.file.stat().st_mtime == 1
    host.update(REFRESH_S)
    assert host.file.stat().st_mtime > 1
    host.file.unlink()
    assert host.update(REFRESH_S) == ([32768], [])


def test_routine_events_and_those_of_other_containers_are_ignored(host):
    healthy = container(Health={"Status": "healthy"})
    host.docker.change("start", healthy)
    host.update()
    changes = host.engine.changes()
    assert next(changes) == ""
    host.docker.send("exec_start: true", healthy)
    host.docker.send("health_status", healthy, HealthStatus="healthy")
    host.docker.send("start", {"Id": "other", "Config": {"Labels": {}}})
    host.docker.send("start", container("web-2"))
    host.docker.send("health_status", healthy, HealthStatus="unhealthy")
    assert [next(changes), next(changes)] == ["web-2", "web-1"]
    changes.close()


@pytest.mark.parametrize(
    ("events", "stop_signal", "held"),
    [
        ([], "", ""),  # This is a restart with live-restore.
        ([("kill", 15)], "", "exited"),
        ([("kill", 9)], "", "exited"),
        ([("kill", None)], "", "exited"),
        ([("kill", 15), ("exec_die", None)], "", "exited"),
        ([("kill", 28)], "SIGWINCH", "exited"),
        ([("kill", 28)], "28", "exited"),
        ([("kill", 37)], "SIGRTMIN+3", "exited"),
        ([("kill", 1)], "", ""),
        ([("kill", 15), ("die", None), ("start", None)], "", ""),
    ],
)
def test_a_container_that_the_engine_has_told_to_stop_is_held_until_it_answers(host, events, stop_signal, held):
    web = container()
    web["Config"]["StopSignal"] = stop_signal
    host.docker.change("start", web)
    host.docker.change("start", container("db-1", {"gossipd.service": "db"}, {80: 2}))
    host.update()
    host.engine_ends(*((action, web, number) for action, number in events))
    host.update()
    assert host.held() == {32768: held, 2: ""}
    host.docker.response = b""
    host.update()
    assert host.held() == {32768: "", 2: ""}
    host.engine_ends()
    host.update()
    assert host.held() == {32768: "", 2: ""}


@pytest.mark.parametrize("events", [[], [("kill", container(), 15)]])
def test_without_the_engine_a_container_is_held_when_its_process_has_ended(host, process, events):
    host.engine_ends(*events)
    host.update()
    assert host.held() == {32768: ""}
    process.kill()
    process.wait()
    host.update()
    assert host.held() == {32768: "exited"}
    host.restart()
    host.update()
    assert host.held() == {32768: "exited"}


def test_a_list_that_lags_behind_an_exit_does_not_hide_it(host, process):
    process.kill()
    process.wait()
    host.update()
    host.engine_ends()
    host.update()
    assert host.held() == {32768: "exited"}


def test_a_container_is_held_while_a_request_waits_for_the_engine_to_start(host, process):
    host.docker.is_ready.clear()
    with ThreadPoolExecutor() as pool:
        update = pool.submit(host.update)
        try:
            process.kill()
            process.wait()
            wait_until(lambda: host.held() == {32768: "exited"}, "the container is held")
            assert not update.done()
            host.docker.change("lost", container(Status="exited", ExitCode=143))
            host.docker.change("lost", container("admin-1", {"gossipd.service": "admin"}))
        finally:
            host.docker.is_ready.set()
    listed = [(item["name"], item["port"], item.get("held")) for item in json.loads(host.file.read_text())["services"]]
    assert listed == [("admin", 32768, None), ("web", 32768, "exited")]


def test_a_request_that_gets_no_response_times_out(host, monkeypatch):
    host.update()
    monkeypatch.setattr(engine, "TIMEOUT_S", 0.0)
    monkeypatch.setattr(engine, "WATCH_S", 0.0)
    host.docker.is_ready.clear()
    ports, [problem] = host.update()
    assert ports == [32768] and "cannot list the containers" in problem


@pytest.mark.parametrize(
    ("published", "options", "expected"),
    [
        ({8080: 1}, {}, 1),
        ({8080: 1, 9000: 2}, {"exposed": [9000]}, 2),
        ({8080: 1, 9000: 2}, {"labels": {"gossipd.port": "9000"}}, 2),
        ({8080: 1}, {"labels": {"gossipd.network": "lan"}}, 8080),
        ({8080: 1, 9000: 2}, {"labels": {"traefik.enable": "true"}}, "in the label gossipd.port"),
        ({8080: 1}, {"exposed": [9000]}, 'add ports: ["9000"] on container vpn, whose network it uses'),
        ({}, {}, 'as with ports: ["80"] on container vpn, whose network it uses'),
    ],
)
@pytest.mark.parametrize("is_podman", [False, True])
def test_a_container_in_the_network_of_another_has_the_ports_of_that(host, published, options, expected, is_podman):
    vpn = unlabelled(container("vpn", ports=published))
    host.docker.containers = {"vpn": vpn, "app-1": sharing(vpn, **options)}
    if is_podman:  # It shows the owner's bindings as the container's own.
        host.docker.containers["app-1"]["NetworkSettings"] = vpn["NetworkSettings"]
    ports, problems = host.update()
    if isinstance(expected, int):
        assert (ports, problems) == ([expected], [])
    else:
        assert ports == [] and problems[0].endswith(expected)


def test_the_owner_of_a_network_is_inspected_once_for_each_list(host):
    vpn = unlabelled(container("vpn"))
    host.docker.containers = {"vpn": vpn, "app-1": sharing(vpn), "app-2": sharing(vpn, "app-2")}
    for _ in range(2):
        host.update()
        assert host.docker.requests.count("/containers/vpn/json") == 1


def test_a_container_follows_the_one_whose_network_it_uses(host):
    vpn = unlabelled(container("vpn"))
    host.docker.containers = {"vpn": vpn, "app-1": sharing(vpn)}
    host.update()
    host.docker.change("start", unlabelled(container("vpn", ports={80: 2})))
    assert host.update() == ([2], [])
    host.docker.damaged = {"vpn"}
    assert (host.update(), host.held()) == (([2], []), {2: ""})
    host.docker.damaged = set()
    host.engine_ends(("kill", vpn, 15))
    host.update()
    assert host.held() == {2: "exited"}
    host.docker.response = b""
    host.docker.change("die", unlabelled(container("vpn", Status="exited")))
    assert "network of container vpn, which is stopped" in host.update()[1][0] and host.held() == {2: "exited"}
    host.docker.change("destroy", vpn)
    assert "the engine cannot find" in host.update()[1][0] and host.held() == {2: "exited"}


@pytest.mark.parametrize(("owners", "ports"), [(OWNERS_MAX, [32768]), (OWNERS_MAX + 1, [])])
def test_a_chain_of_shared_networks_is_followed_up_to_a_limit(host, owners, ports):
    chain = [unlabelled(container("0"))]
    chain += [unlabelled(sharing({"Id": str(number - 1)}, str(number))) for number in range(1, owners)]
    host.docker.containers = {one["Id"]: one for one in [*chain, sharing(chain[-1])]}
    assert host.update()[0] == ports


@pytest.mark.parametrize(("count", "last"), [(PROBLEMS_MAX, "container bad-9"), (PROBLEMS_MAX + 1, "the log of")])
def test_the_file_has_a_limited_number_of_problems_and_the_log_has_all(host, capsys, count, last):
    host.docker.containers = {f"bad-{number}": container(f"bad-{number}", ports={}) for number in range(count)}
    problems = host.update()[1]
    assert len(problems) == PROBLEMS_MAX and problems[-1].startswith(last)
    assert len(capsys.readouterr().err.splitlines()) == count


def test_only_the_daemon_can_read_a_file_that_was_public(host, monkeypatch):
    monkeypatch.setattr(main.pwd, "getpwnam", {"_gossipd": SimpleNamespace(pw_uid=777)}.get)
    acls = []  # Not every file system for tests has them. tests/vm tries the result.
    monkeypatch.setattr(os, "setxattr", lambda file, name, value: acls.append((name, value)))
    host.file.touch(0o644)
    host.update()
    [(name, acl)] = acls
    entries = [(tag, rights, id % 0xFFFFFFFF) for tag, rights, id in struct.iter_unpack("<HHI", acl[4:])]
    assert (name, entries) == (ACL_ATTRIBUTE, [(1, 6, 0), (2, 4, 777), (4, 4, 0), (16, 4, 0), (32, 0, 0)])
    assert host.file.stat().st_mode & 0o777 == 0o640


def test_the_file_gets_the_group_of_the_program_instead_of_keeping_its_old_one(host):
    host.update()
    os.chown(host.file, -1, max(os.getgroups(), default=-1) if os.geteuid() else 778)
    host.update(REFRESH_S)
    assert host.file.stat().st_gid == os.getegid()


def test_a_link_is_followed_and_a_file_that_cannot_be_replaced_is_overwritten(host, monkeypatch):
    def busy(*arguments, **options):
        raise OSError(errno.EBUSY, "Device or resource busy")

    target = host.file.with_name("target")
    host.file.symlink_to(target)
    host.update()
    target.write_text("")
    monkeypatch.setattr(os, "replace", busy)
    assert host.update(REFRESH_S) == ([32768], [])
    assert host.file.is_symlink() and not [*target.parent.glob("*.new")]


def test_without_acls_the_daemon_can_still_read_the_file_and_the_log_says_who_else_can(host, monkeypatch, capsys):
    def unsupported(*arguments):
        raise OSError(errno.ENOTSUP, "Operation not supported")

    monkeypatch.setattr(main.pwd, "getpwnam", lambda name: SimpleNamespace(pw_uid=777))
    monkeypatch.setattr(os, "setxattr", unsupported)
    host.update()
    host.update(REFRESH_S)
    assert host.file.stat().st_mode & 0o777 == 0o644
    assert capsys.readouterr().err.count("every user can read") == 1


def test_an_address_that_is_no_unix_socket_is_refused():
    with pytest.raises(SystemExit, match="2"):
        main.main(["--socket", "tcp://127.0.0.1:2375", "--output", "a.json"])


@pytest.mark.slow
def test_a_daemon_follows_a_container_through_restarts_a_crash_and_its_removal(host):
    lab = host.lab
    settings = {"sources": {"directory": str(lab.directory)}, "snapshot": {"path": str(lab.directory / "snapshot")}}
    agent = lab.gossipd("a", settings=settings)
    port = lab.keep(socket.create_server((agent.host, 0))).getsockname()[1]
    host.docker.change("start", container(ports={80: port}))
    agent.start()

    def start():
        return lab.spawn("containers", [*PROGRAM, "--socket", f"unix://{host.socket}", "--output", str(host.file)])

    def tag():
        return agent.members()["a"].tags.get("service:web")

    program = start()
    wait_until(lambda: tag() == str(port), "the container is up")
    program.terminate()
    assert program.wait(30) == 0
    agent.signal(signal.SIGTERM)
    agent.wait_for_exit()
    agent.start()
    assert tag() == str(port)
    program = start()
    host.docker.change("die", container(Status="exited", ExitCode=1))
    wait_until(lambda: tag() == f"{port}:down:exited", "the container is down")
    assert "it is not running (container web-1); no instance is up" in agent.ctl("status")[1]
    host.docker.change("destroy", container())
    wait_until(lambda: tag() is None, "the service is gone")
    program.send_signal(signal.SIGINT)
    assert (program.wait(30), host.file.exists()) == (0, False)


def test_containers_with_different_tags_are_a_problem_once_they_have_outlasted_a_redeploy(host):
    def update(now, tags, **state):
        second = container("web-2", {"gossipd.tags": tags}, {80: 32769}, created=2, **state)
        host.docker.containers = {"web-1": container(labels={"gossipd.tags": "a,b"}), "web-2": second}
        return host.update(now, ["web-1", "web-2"])[1]

    for quiet in {"tags": "b,a"}, {"tags": "c", "Status": "exited"}, {"tags": "c", "Health": {"Status": "starting"}}:
        assert update(0, **quiet) == update(ROLLOUT_S, **quiet) == []
    assert update(200, "c") == update(199 + ROLLOUT_S, "c") == []
    [problem] = update(200 + ROLLOUT_S, "c")
    assert problem.startswith("container web-2: gossipd.tags: differs")
