"""Real commands and daemons keep keys from other local users, and a reload applies a token or an auth key."""

from __future__ import annotations

import grp
import os
import stat
import subprocess
import sys
import tomllib

import pytest

from gossipd.client.blocking import Client, ClientError
from gossipd.config.daemon_settings import API_PORT
from gossipd.ctl.commands import migrate
from gossipd.ctl.main import main
from gossipd.files.permissions import ACL_ATTRIBUTE, restrict_reading
from gossipd.files.secret_output import close_output_to_others
from tests.support.api_client import get
from tests.support.netns import Network
from tests.support.paths import ROOT
from tests.support.processes import GOSSIPCTL, WAIT_S
from tests.support.require import need_program, need_root

KEY = "MDEyMzQ1Njc4OWFiY2RlZg=="
NOBODY = 65534
SERF = [sys.executable, "-c", "import sys, gossipd.serfcli.main as serf; sys.exit(serf.main(sys.argv[1:]))"]


def mode_of(path):
    return stat.S_IMODE(path.stat().st_mode)


def redirect(path, argv, mode=0o644):
    """Run a command with its output in a file of this mode, and return the mode afterwards."""
    with path.open("w") as file:
        path.chmod(mode)
        subprocess.run(argv, stdout=file, cwd=ROOT, check=True, timeout=WAIT_S)
    return mode_of(path)


@pytest.mark.parametrize("program", [GOSSIPCTL, SERF], ids=["gossipctl", "serf"])
@pytest.mark.parametrize(("before", "after"), [(0o644, 0o600), (0o666, 0o600), (0o640, 0o640)])
def test_keygen_closes_a_file_that_is_open_to_all(tmp_path, program, before, after):
    assert redirect(tmp_path / "key", [*program, "keygen"], before) == after
    assert len((tmp_path / "key").read_text()) == 45


@pytest.mark.parametrize(("settings", "is_open"), [(f'{{"encrypt_key": "{KEY}"}}', False), ('{"role": "a"}', True)])
def test_migrate_closes_its_file_only_for_a_key(tmp_path, settings, is_open):
    (tmp_path / "serf.json").write_text(settings)
    mode = redirect(tmp_path / "new.toml", [*GOSSIPCTL, "migrate", str(tmp_path / "serf.json")])
    assert bool(mode & stat.S_IROTH) == is_open


@pytest.mark.slow
def test_the_service_can_read_migrated_settings_and_an_acl_admits_no_other_user(tmp_path, monkeypatch):
    need_root("a file for another group")
    monkeypatch.setattr(migrate, "SERVICE_USER", grp.getgrgid(NOBODY).gr_name)
    (tmp_path / "serf.json").write_text(f'{{"encrypt_key": "{KEY}"}}')
    path = tmp_path / "new.toml"
    with path.open("w") as file, monkeypatch.context() as patch:
        restrict_reading(file.fileno(), {4321}, set())
        path.chmod(0o644)
        patch.setattr(sys, "stdout", file)
        assert main(["migrate", str(tmp_path / "serf.json")]) == 0
    assert (mode_of(path), path.stat().st_gid) == (0o640, NOBODY) and ACL_ATTRIBUTE not in os.listxattr(path)
    assert tomllib.loads(path.read_text())["encryption"]["key"] == KEY


def test_pipes_and_terminals_are_left_alone(tmp_path, monkeypatch):
    os.mkfifo(tmp_path / "pipe")
    controller, terminal = os.openpty()
    for descriptor in (os.open(tmp_path / "pipe", os.O_RDWR), terminal):
        with open(descriptor, "w") as file, monkeypatch.context() as patch:
            os.fchmod(descriptor, 0o666)
            patch.setattr(sys, "stdout", file)
            assert close_output_to_others() == "" and stat.S_IMODE(os.fstat(descriptor).st_mode) == 0o666
    os.close(controller)


def test_no_key_is_written_to_a_file_that_stays_open(tmp_path, monkeypatch):
    path = tmp_path / "key"
    with path.open("w") as file, monkeypatch.context() as patch:
        path.chmod(0o644)
        patch.setattr(os, "fchmod", lambda descriptor, mode: None)
        patch.setattr(sys, "stdout", file)
        assert main(["keygen"]) == 1
    assert path.read_text() == ""


@pytest.mark.slow
def test_invitations_and_listed_keys_close_their_file(lab, tmp_path):
    daemon = lab.gossipd("a", key=KEY)
    daemon.start()
    assert redirect(tmp_path / "line", [*GOSSIPCTL, "invite", "--rpc-addr", daemon.rpc]) == 0o600
    assert redirect(tmp_path / "keys", [*SERF, "keys", "-list", f"-rpc-addr={daemon.rpc}"]) == 0o600
    assert redirect(tmp_path / "members", [*SERF, "members", f"-rpc-addr={daemon.rpc}"]) == 0o644


@pytest.mark.slow
def test_serfs_command_lists_members_for_everybody_and_keys_for_administrators(lab):
    need_root("a client of another user")
    program = need_program("serf", "Serf's own client")
    daemon = lab.gossipd("a", key=KEY)
    daemon.start()

    def serf(user, command, *flags):
        argv = [program, command, f"-rpc-addr={daemon.rpc}", *flags]
        become = ["setpriv", f"--reuid={user}", f"--regid={user}", "--clear-groups"]
        done = subprocess.run([*become, *argv], capture_output=True, text=True, timeout=WAIT_S)
        return done.returncode, done.stdout + done.stderr

    for flag in ("-list", f"-install={'A' * 22}==", f"-use={KEY}", f"-remove={KEY}"):
        status, output = serf(NOBODY, "keys", flag)
        assert status == 1 and "user nobody may not" in output and "as root" in output and KEY not in output
    for words in (["members"], ["info"], ["event", "hello"], ["tags", "-set", "a=b"]):
        assert serf(NOBODY, *words)[0] == 0
    assert KEY in serf(0, "keys", "-list")[1]

    daemon.config.write_text(f'[rpc]\nadmin = ["@{NOBODY}"]\n')
    assert daemon.ctl("reload")[0] == 0
    assert KEY in serf(NOBODY, "keys", "-list")[1]


@pytest.mark.slow
def test_a_reload_applies_the_auth_key_but_never_opens_rpc_to_other_hosts(lab):
    net = lab.keep(Network(["a"]))
    local = lab.gossipd("local")
    public = lab.gossipd("public", net["a"].host, net["a"].inside, settings={"rpc": {"auth_key": "old"}})
    public.options = ["--rpc-addr", f"{public.host}:7373"]
    lab.start(local, public)
    with Client(local.rpc) as early:
        assert early.members()
        local.config.write_text('[rpc]\nauth_key = "new"\n')
        assert local.ctl("reload")[0] == 0
        with pytest.raises(ClientError):
            early.members()
    with pytest.raises(ClientError), Client(local.rpc) as client:
        client.members()
    with Client(local.rpc, auth_key="new") as client:
        assert client.members()

    public.config.write_text("")
    status, _, error = public.ctl("reload")
    assert status == 1 and "needs rpc.auth_key" in error


@pytest.mark.slow
def test_a_reload_applies_the_token_but_keeps_it_for_a_socket_that_awaits_a_restart(lab):
    machine = lab.keep(Network(["lb"]))["lb"]
    daemon = lab.gossipd("lb", machine.host, machine.inside, settings={"api": {}})
    daemon.start()

    def statuses_after(settings):
        daemon.config.write_text(settings)
        assert daemon.ctl("reload")[0] == 0
        with machine.inside():
            return [get(API_PORT, f"/v1/agent/self?token={token}")[0] for token in ("", "one", "two")]

    assert statuses_after('[api]\ntoken = "one"\n') == [403, 200, 403]
    assert statuses_after('[api]\ntoken = "two"\n') == [403, 403, 200]
    assert statuses_after("") == [403, 403, 200]
    assert statuses_after("[api]\n") == [200, 200, 200]
