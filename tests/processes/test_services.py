"""Services with real daemons, real servers and a Serf agent: checks, `status`, drains, reloads and restarts."""

from __future__ import annotations

import json
import shlex
import signal
import subprocess
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from gossipd.client.blocking import ClientError
from tests.support.disks import small_disk
from tests.support.processes import GOSSIPCTL, wait_until

PORT = 8080
WEB = f'[[service]]\nname = "web"\nport = {PORT}\nhttp = "/health"\ninterval = "100ms"\n'


@contextmanager
def web_server(host):
    """Serve HTTP at `host`, with the status in the attribute `status` of the yielded server."""

    class Responder(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(self.server.status)
            self.end_headers()

        def log_message(self, *arguments):
            pass

    with ThreadingHTTPServer((host, PORT), Responder) as server:
        server.status = 200
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()


def a_backend(lab, name, text=WEB):
    """Return a daemon with these settings, a snapshot and a tags file."""
    agent = lab.gossipd(name)
    directory = agent.config.parent
    agent.base = f'[snapshot]\npath = "{directory}/{name}.snapshot"\n[node]\ntags_file = "{directory}/{name}.tags"\n'
    agent.config.write_text(agent.base + text)
    return agent


def wait_for_tag(observer, name, value, key="service:web"):
    def current():
        return observer.members()[name].tags.get(key)

    wait_until(lambda: current() == value, lambda: f"{key} of {name} is {value}, not {current()}")


def troubles(agent):
    code, out, _ = agent.ctl("status", "-o", "json")
    return code, [(one["cause"], one["members"], one["reason"]) for one in json.loads(out)["troubles"]]


@pytest.mark.slow
def test_a_serf_agent_sees_a_service_follow_its_check_and_can_announce_one(lab):
    web1, lb = a_backend(lab, "web1"), lab.gossipd("lb")
    old = lab.serf("old", tags={"service:web": "80"})
    lab.start_cluster(web1, lb, old)
    wait_for_tag(old, "web1", f"{PORT}:down:refused")

    with web_server(web1.host) as server:
        wait_for_tag(old, "web1", str(PORT))
        command = [old.program, "members", f"-rpc-addr={old.rpc}", "-tag", r"service:web=\d+"]
        listed = subprocess.run(command, capture_output=True, text=True, check=True, timeout=30).stdout
        assert sorted(line.split()[0] for line in listed.splitlines()) == ["old", "web1"]

        server.status = 503
        wait_for_tag(lb, "web1", f"{PORT}:down:http-503")
        assert troubles(lb) == (4, [("service", ["web1"], "web is down: HTTP status 503")])
        detail = f"web is down: HTTP status 503 (GET http://{web1.host}:{PORT}/health)"
        assert troubles(web1) == (4, [("service", ["web1"], detail)])
        web1.wait_for_log("service down name=web why=http-503")

        old.set_tags({"service:web": "80:down"})
        wait_for_tag(lb, "old", "80:down")
        assert [cause for cause, _, _ in troubles(lb)[1]] == ["outage", "outage"]
    assert old.complaints() == []


@pytest.mark.slow
def test_a_restart_keeps_the_state_of_a_service_and_its_drain(lab):
    web1, lb = a_backend(lab, "web1"), lab.gossipd("lb")
    with web_server(web1.host):
        lab.start_cluster(lb, web1)
        wait_for_tag(lb, "web1", str(PORT))
        with web1.quick_restart():
            web1.signal(signal.SIGTERM)
            web1.wait_for_exit()
        assert web1.members()["web1"].tags == {"service:web": str(PORT)}

        web1.set_tags({"drain:web": "yes"})
        assert web1.log_text().count("service up") == 1  # The second daemon never had to bring it up.
        web1.kill()
        web1.start()
        assert web1.members()["web1"].tags == {"drain:web": "yes", "service:web": f"{PORT}:drained"}
        assert json.loads((web1.config.parent / "web1.tags").read_text()) == {"drain:web": "yes"}
        web1.set_tags({}, ["drain:web"])
        wait_for_tag(lb, "web1", str(PORT))


def test_a_reload_adds_keeps_and_removes_services(lab):
    web1 = a_backend(lab, "web1", text="")
    web1.start()
    with web_server(web1.host):
        web1.config.write_text(web1.base + WEB)
        assert web1.ctl("reload")[0] == 0
        wait_for_tag(web1, "web1", str(PORT))
        with pytest.raises(ClientError, match="gossipd sets the tag service:web itself"):
            web1.set_tags({"service:web": "1"})

        database = '[[service]]\nname = "db"\nport = 5432\nrun = "echo no $SERF_SERVICE_NAME; exit 2"\n'
        web1.config.write_text(web1.base + WEB.replace("100ms", "1h").replace("/health", "/") + database)
        code, out, _ = web1.ctl("reload")
        assert code == 0 and "service" in out
        wait_for_tag(web1, "web1", "5432:down:exit-2", key="service:db")
        assert web1.log_text().count("service up name=web") == 1 and "service down name=web" not in web1.log_text()
        reason = "db is down: the check exited with status 2 (no db); no instance is up"
        assert troubles(web1) == (4, [("outage", ["web1"], reason)])

        web1.config.write_text(web1.base)
        assert web1.ctl("reload")[0] == 0
        assert web1.members()["web1"].tags == {} and troubles(web1) == (0, [])


def test_a_reload_that_leaves_no_room_for_a_service_changes_nothing(lab):
    web1 = a_backend(lab, "web1", text="")
    web1.start()
    web1.set_tags({"notes": "x" * 490})
    web1.config.write_text(web1.base + WEB)
    code, _, error = web1.ctl("reload")
    assert code != 0 and "exceeds limit of 512 bytes" in error
    assert list(web1.members()["web1"].tags) == ["notes"]


@pytest.mark.slow
def test_a_reload_that_fails_announces_neither_new_services_nor_new_once_handlers(lab):
    web1 = lab.gossipd("web1")
    state = lab.directory / "state"
    state.mkdir()
    web1.config.write_text(WEB)
    web1.argv = lambda join, argv=web1.argv: ["env", f"STATE_DIRECTORY={state}", *argv(join)]
    with web_server(web1.host):
        web1.start()
        wait_for_tag(web1, "web1", str(PORT))
        (state / "keyring").mkdir()
        alert = '[[handler]]\non = ["user"]\nonce = "alert"\nrun = "true"\n'
        web1.config.write_text(f'[encryption]\nkey = "{"A" * 22}=="\n' + WEB.replace("web", "www") + alert)
        code, _, error = web1.ctl("reload")
        assert code != 0 and "encryption.key" in error
        assert web1.members()["web1"].tags == {"service:web": str(PORT)}


@pytest.mark.slow
@pytest.mark.parametrize("by_restart", [False, True])
def test_a_tag_that_was_set_by_hand_does_not_return_when_its_service_is_removed(lab, by_restart):
    web1 = a_backend(lab, "web1", text="")
    web1.start()
    web1.set_tags({"service:web": str(PORT)})
    for text in (WEB, ""):
        web1.config.write_text(web1.base + text)
        if by_restart:
            web1.kill()
            web1.start()
        else:
            assert web1.ctl("reload")[0] == 0
        wait_for_tag(web1, "web1", f"{PORT}:down:refused" if text else None)


def test_a_start_is_refused_rather_than_drop_a_drain_to_make_room_for_services(lab):
    web1 = lab.gossipd("web1")
    state = lab.directory / "state"
    state.mkdir()
    saved = json.dumps({"drain": "yes", "notes": "x" * 490})
    (state / "tags").write_text(saved)
    web1.config.write_text(WEB)
    command = ["env", f"STATE_DIRECTORY={state}", *web1.argv([])]
    result = subprocess.run(command, capture_output=True, text=True, timeout=30, check=False)
    assert result.returncode == 78 and f"{state}/tags: " in result.stderr and "room for services" in result.stderr
    assert (state / "tags").read_text() == saved


@pytest.mark.slow
def test_a_unit_without_its_drain_instance_is_down_and_everything_prints_the_command(lab):
    command = "systemctl enable --now gossipd-drain@no-such-unit"
    web1 = a_backend(lab, "web1", text=WEB + 'unit = "no-such-unit.service"\n')
    with web_server(web1.host):
        web1.start()
        wait_for_tag(web1, "web1", f"{PORT}:down:stopped")
        assert command in web1.ctl("status")[1]
        assert command in "".join(web1.ctl("reload")[1:])
        web1.wait_for_log(command)


@pytest.mark.slow
def test_status_mentions_a_member_that_a_file_lacks_and_still_succeeds(lab):
    template = lab.directory / "t.j2"
    template.write_text("{% for m in members %}{{ m.name }}:{{ m.tags.port }} {% endfor %}")
    lb, web = lab.gossipd("lb", tags={"port": "1"}), lab.gossipd("web")
    script = shlex.join([*GOSSIPCTL, "render", str(template), f"{lab.directory}/file"])
    lb.config.write_text(f'[[handler]]\non = ["members"]\ninterval = "1s"\nrun = {json.dumps(script)}\n')
    lab.start_cluster(lb, web)
    expected = (0, [("left out", [], "handler 1 (members) has left web out of its file")])
    wait_until(lambda: troubles(lb) == expected, lambda: f"status mentions web: {troubles(lb)}")
    assert troubles(web) == (0, [])
    web.set_tags({"port": "2"})
    wait_until(lambda: troubles(lb) == (0, []), "web is in the file")


@pytest.mark.slow
def test_a_drain_works_on_a_full_disk_and_is_saved_later(lab, tmp_path):
    web1 = lab.gossipd("web1")
    with small_disk(tmp_path / "disk") as disk, web_server(web1.host):
        file = disk.path / "tags"
        web1.config.write_text(f'[node]\ntags_file = "{file}"\n{WEB}')
        web1.start()
        disk.fill()
        for verb in ("drain", "drain", "undrain", "drain"):
            code, _, err = web1.ctl(verb, "web", "--wait", "0" if verb == "drain" else "30")
            assert code == 0 and "survive a restart" in err and "No space left" in err
        with pytest.raises(ClientError, match="no space left"):
            web1.set_tags({"drain": "yes", "role": "web"})
        assert web1.ctl("reload")[0] == 0
        assert web1.members()["web1"].tags == {"drain:web": "yes", "service:web": f"{PORT}:drained"}

        disk.free()
        web1.wait_for_log("can be written again")
        assert json.loads(file.read_text()) == {"drain:web": "yes"}
        disk.fill()
        code, _, err = web1.ctl("drain", "web", "--wait", "0")
        assert code == 0 and "restart" not in err


@pytest.mark.slow
def test_a_standby_stays_drained_through_the_maintenance_of_its_machine(lab):
    text = '[[service]]\nname = "pg"\nport = 5432\nrun = "true"\n[[service]]\nname = "web"\nport = 80\nrun = "true"\n'
    db2, lb = a_backend(lab, "db2", text), lab.gossipd("lb")
    lab.start_cluster(db2, lb)
    assert db2.ctl("drain", "--wait=0", "pg")[0] == db2.ctl("drain", "--wait=0")[0] == 0
    code, _, errors = db2.ctl("undrain")
    assert db2.members()["db2"].tags == {"drain:pg": "yes", "service:pg": "5432:drained", "service:web": "80"}
    assert code == 0 and errors.endswith(" gossipctl undrain pg\n")
    assert db2.ctl("undrain", "pg")[:2] == (0, "pg is up on db2\n")
