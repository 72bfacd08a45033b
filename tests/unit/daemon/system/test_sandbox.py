"""The paths that the daemon uses, compared with the sandbox of its service."""

from __future__ import annotations

import re

import pytest

from gossipd.config.daemon_settings import EncryptionSection, JoinSection, NodeSection, RpcSection, SnapshotSection
from gossipd.config.loader import merge
from gossipd.config.schema import Config
from gossipd.config.source import ConfigSource
from gossipd.daemon.system import sandbox
from gossipd.daemon.system.sandbox import HIDDEN, NOT_EXECUTABLE, PRIVILEGED_PORTS, port_warnings, sandbox_warnings
from tests.support.require import ROOT

UNIT = dict(line.partition("=")[::2] for line in (ROOT / "systemd/gossipd.service").read_text().splitlines())


def test_the_daemon_needs_only_its_own_directory_in_proc():
    named = {
        path
        for file in (ROOT / "gossipd/daemon").rglob("*.py")
        for path in re.findall(r'"(/proc/[^"]*)"', file.read_text())
    }
    assert UNIT["ProcSubset"] == "pid"
    assert {path for path in named if not path.startswith("/proc/self/")} == {
        "/proc/locks",  # adds a pid to an error
        "/proc/{pid}/stat",  # this and the next two are for ending a script; the subset includes them
        "/proc/{pid}/fd",
        "/proc/{pid}/fd/{descriptor}",
        "/proc/sys/net/ipv4/ip_unprivileged_port_start",  # only for --check
    }


def test_the_tables_of_hidden_paths_are_those_of_the_unit():
    assert UNIT["ProtectHome"] == UNIT["PrivateTmp"] == "yes"
    assert UNIT["InaccessiblePaths"].replace("-", "").split() == [*HIDDEN["InaccessiblePaths"]]
    assert UNIT["NoExecPaths"].split() == [*NOT_EXECUTABLE["NoExecPaths"], *HIDDEN["PrivateTmp"]]


def test_a_setting_with_a_path_that_the_service_cannot_use_is_a_warning():
    seeds = (
        "file:/home/ann/seeds",
        "file:/var/lib/gossipd/seeds",
        "exec:/var/lib/gossipd/find a",
        "exec:/homes/find /home/ann",
    )
    config = Config(join=JoinSection(seeds=seeds), snapshot=SnapshotSection(path="/tmp/snapshot"))
    assert [warning.partition(":")[0] for warning in sandbox_warnings(config, ["/etc/gossipd/a.toml"])] == [
        "/home/ann/seeds",
        "/tmp/snapshot",
        "/var/lib/gossipd/find",
    ]


def test_a_link_into_a_hidden_directory_is_a_warning(tmp_path, monkeypatch):
    monkeypatch.setattr(sandbox, "HIDDEN", {"ProtectHome": (str(tmp_path / "home"),)})
    (tmp_path / "link").symlink_to(tmp_path / "home/settings")
    assert list(sandbox_warnings(Config(), [str(tmp_path / "link")])) == [
        f"{tmp_path}/link: the service cannot use this path, because gossipd.service sets ProtectHome="
    ]


def test_every_setting_with_a_path_is_examined_and_names_the_option_that_hides_it():
    config = Config(
        encryption=EncryptionSection(keyring_file="/root/keys"),
        node=NodeSection(tags_file="/run/user/tags"),
        rpc=RpcSection(socket="/var/tmp/rpc.sock"),
        join=JoinSection(seeds=("exec:/run/gossipd/find", "exec:/dev/shm/find")),
    )
    assert [(warning.partition(":")[0], warning.split()[-1]) for warning in sandbox_warnings(config, [])] == [
        ("/root/keys", "ProtectHome="),
        ("/run/user/tags", "ProtectHome="),
        ("/var/tmp/rpc.sock", "PrivateTmp="),
        ("/run/gossipd/find", "NoExecPaths="),
        ("/dev/shm/find", "InaccessiblePaths="),
    ]


@pytest.mark.parametrize(("section", "key"), [("dns", "bind"), ("network", "bind"), ("rpc", "tcp")])
def test_a_privileged_port_gets_a_warning(section, key):
    def warnings(port):
        return list(port_warnings(merge([ConfigSource({section: {key: f"[::1]:{port}"}})]), PRIVILEGED_PORTS))

    [warning] = warnings(1023)
    assert warning.startswith(f"{section}.{key}: the packaged gossipd.service cannot bind port 1023")
    assert warnings(1024) == warnings(0) == []
