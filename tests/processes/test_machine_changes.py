"""Real daemons whose settings name something that the machine no longer has."""

from __future__ import annotations

import signal
import socket
import sys
from urllib.request import ProxyHandler, build_opener

import pytest

from gossipd.client.blocking import Client, ClientError
from gossipd.config.daemon_settings import API_PORT
from tests.support.processes import RPC_PORT, WAIT_S, Gossipd, Lab, free_host, wait_until, wait_until_all_alive

pytestmark = pytest.mark.slow

JOB = '[[job]]\nname = "backup"\nschedule = "30 4 1 1 *"\ntimezone = "{}"\nrun = "true"\n'.format
# The daemon lacks cronsim and the user bob while the file `gone` exists.
PROGRAM = """#!{python}
import os, pwd, runpy, sys

class Finder:
    def find_spec(self, name, *_):
        if name == "cronsim" and os.path.exists("{gone}"):
            raise ModuleNotFoundError(name)

def getpwnam(name, real=pwd.getpwnam):
    return real("daemon" if name == "bob" and not os.path.exists("{gone}") else name)

sys.meta_path.insert(0, Finder())
pwd.getpwnam = getpwnam
sys.path.insert(0, "")
del sys.argv[1:3]
runpy.run_module("gossipd", run_name="__main__")
"""


def status_of(daemon: Gossipd) -> str:
    return " ".join(daemon.ctl("status")[1].split())


def wait_for_trouble(daemon: Gossipd, text: str) -> None:
    wait_until(lambda: text in status_of(daemon), lambda: status_of(daemon))


def wait_until_well(daemon: Gossipd) -> None:
    wait_until(lambda: daemon.ctl("status")[0] == 0, lambda: status_of(daemon))


def reload(daemon: Gossipd, text: str) -> tuple[int, str]:
    daemon.config.write_text(text)
    status, _, error = daemon.ctl("reload")
    return status, " ".join(error.split())


def changing_machine(lab: Lab, text: str) -> Gossipd:
    program = lab.directory / "python"
    program.write_text(PROGRAM.format(python=sys.executable, gone=lab.directory / "gone"))
    program.chmod(0o755)
    daemon = lab.gossipd("web1", python=str(program))
    daemon.config.write_text(text)
    return daemon


@pytest.mark.parametrize(
    ("text", "typo", "trouble", "remedy"),
    [
        ('rpc.read = ["bob"]\n', 'rpc.read = ["bob", "anm"]\n', "rpc.read: there is no user bob", "create the account"),
        (JOB("UTC"), JOB("Europe/Berln"), "cannot follow the schedule of the job backup", "cronsim"),
    ],
    ids=["user", "cronsim"],
)
def test_a_member_rejoins_without_what_its_settings_name_and_recovers_by_itself(lab, text, typo, trouble, remedy):
    daemon, peer = changing_machine(lab, text), lab.gossipd("web2")
    lab.start_cluster(daemon, peer)
    daemon.signal(signal.SIGTERM)
    daemon.wait_for_exit()
    (lab.directory / "gone").touch()
    daemon.start([peer.gossip])
    wait_until_all_alive(daemon, peer)
    wait_for_trouble(daemon, remedy)
    wait_for_trouble(peer, trouble)

    assert reload(daemon, typo)[0] != 0
    assert reload(daemon, f'node.tags = {{ rack = "7" }}\n{text}') == (0, "")
    assert reload(daemon, f'node.tags = {{ rack = "8" }}\n{text}') == (0, "")
    assert daemon.members()["web1"].tags["rack"] == "8" and trouble in status_of(daemon)

    (lab.directory / "gone").unlink()
    wait_until_well(daemon)
    wait_until_well(peer)


def test_a_user_that_is_deleted_under_a_running_daemon_prevents_no_reload(lab):
    daemon = changing_machine(lab, 'rpc.read = ["bob"]')
    daemon.start()
    (lab.directory / "gone").touch()
    assert reload(daemon, 'rpc.read = ["daemon", "bob"]') == (0, "")
    assert "there is no user bob" in status_of(daemon)
    status, error = reload(daemon, 'rpc.read = ["bob"]\nrpc.admin = ["bob"]')
    assert status and "rpc.admin: there is no user bob" in error and "rpc.read" not in error
    assert reload(daemon, 'rpc.read = ["daemon"]') == (0, "")
    assert daemon.ctl("status")[0] == 0


def test_a_zone_that_the_machine_lacks_is_a_trouble_until_the_job_is_corrected(lab):
    daemon = lab.gossipd("web1")
    daemon.config.write_text(JOB("Gone/Town"))
    daemon.start()
    wait_for_trouble(daemon, "the time zone Gone/Town is unknown")
    assert reload(daemon, JOB("Gone/Town")) == (0, "")
    assert "did you mean Europe/Berlin?" in reload(daemon, JOB("Europe/Berln"))[1]
    assert reload(daemon, JOB("Europe/Berlin")) == (0, "")
    wait_until_well(daemon)


def test_listeners_whose_ports_are_taken_start_later_with_the_current_secrets(lab):
    host = free_host()
    daemon, peer = lab.gossipd("web1", host, settings={"api": {"bind": host}}), lab.gossipd("web2")
    with socket.create_server((host, API_PORT)), socket.create_server((host, RPC_PORT)):
        lab.start_cluster(daemon, peer)
        wait_for_trouble(daemon, "cannot listen at api.bind")
        wait_for_trouble(daemon, "cannot listen at rpc.tcp")
        assert reload(daemon, f'api.bind = "{host}"\nrpc.auth_key = "sesame"')[0] == 0
    wait_until_well(daemon)
    with build_opener(ProxyHandler({})).open(f"http://{host}:{API_PORT}/v1/catalog/nodes", timeout=WAIT_S) as response:
        assert b"web2" in response.read()
    with pytest.raises(ClientError, match="(?i)auth"), Client(daemon.rpc) as client:
        client.members()
    with Client(daemon.rpc, auth_key="sesame") as client:
        assert len(client.members()) == 2
    daemon.signal(signal.SIGTERM)
    assert daemon.wait_for_exit() == 0 and "internal error" not in daemon.log_text()


def test_a_daemon_that_still_waits_for_a_port_stops_as_usual(lab):
    daemon = lab.gossipd("web1")
    with socket.create_server((daemon.host, RPC_PORT)):
        daemon.start()
        daemon.signal(signal.SIGTERM)
        assert daemon.wait_for_exit() == 0
