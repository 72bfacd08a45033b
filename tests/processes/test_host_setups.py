"""Daemons with state files that cannot be replaced, and in a locale that is not UTF-8."""

from __future__ import annotations

import json
import shlex
import subprocess
import sys
from base64 import b64encode

import pytest

from tests.support.processes import GOSSIPCTL, ROOT, wait_until
from tests.support.require import need_netns, need_program

pytestmark = pytest.mark.slow

KEYS = [b64encode(bytes([number]) * 32).decode() for number in range(3)]
MOUNT_SINGLY = "for file in $dir/*; do mount --bind $file $file; done"
SETUPS = {
    "directory": "chown 1 $dir",
    "owner": "chown 1 $dir/*; chmod 660 $dir/*",
    "mounted": MOUNT_SINGLY,
    "read-only": f"{MOUNT_SINGLY}; mount --rbind $dir $dir; mount -o remount,bind,ro $dir",
}


def with_state_files(lab, setup):
    """Return a daemon without root's privileges, and the directory of its files, on which `setup` runs first."""
    need_netns("mounts of single files")
    state = lab.directory / "state"
    state.mkdir()
    for name, text in {"tags": '{"long": "value"}', "keyring": json.dumps(KEYS[:1]), "snapshot": ""}.items():
        (state / name).write_text(text)
    settings = {
        "node": {"tags_file": f"{state}/tags"},
        "encryption": {"keyring_file": f"{state}/keyring"},
        "snapshot": {"path": f"{state}/snapshot"},
    }
    agent = lab.gossipd("ann", settings=settings)
    script = f'dir={state}; {setup}; exec setpriv --bounding-set=-all,+dac_read_search "$@"'
    argv = ["unshare", "--mount", "sh", "-ec", script, "sh", *agent.argv(())]
    agent.argv = lambda join: argv
    agent.start()
    return agent, state


@pytest.mark.parametrize("setup", SETUPS)
def test_state_files_that_cannot_be_replaced_are_written_in_place(lab, setup):
    agent, state = with_state_files(lab, SETUPS[setup])
    agent.set_tags({"a": "1"}, ["long"])
    assert agent.ctl("keys", "install", KEYS[1])[0] == 0
    assert json.loads((state / "tags").read_text()) == {"a": "1"}
    assert json.loads((state / "keyring").read_text()) == KEYS[:2]
    wait_until(lambda: "alive: ann" in (state / "snapshot").read_text(), "the snapshot is written")
    assert subprocess.run(["flock", "--nonblock", state / "snapshot", "true"]).returncode == 1
    assert agent.ctl("status")[0] == 0 and "cannot write" not in agent.log_text()


def test_a_waiting_key_replaces_a_mounted_keyring(lab):
    _, state = with_state_files(lab, f"{MOUNT_SINGLY}; echo '{json.dumps(KEYS[2:])}' >$dir/keyring.next")
    assert json.loads((state / "keyring").read_text()) == KEYS[2:]
    assert not (state / "keyring.next").exists()


@pytest.fixture(scope="module")
def in_latin1(tmp_path_factory):
    """The start of a command line that runs Python in a Latin-1 locale. From 3.15 on, UTF-8 mode is the default."""
    need_program("locale-gen", "a Latin-1 locale")
    locales = tmp_path_factory.mktemp("locales")
    subprocess.run(["localedef", "-i", "de_DE", "-f", "ISO-8859-1", locales / "latin1"], check=True)
    return ["env", f"LOCPATH={locales}", "LC_ALL=latin1", "PYTHONUTF8=0"]


@pytest.mark.parametrize(
    ("command", "settings"),
    [
        (["-m", "gossipd", "--check", "--tag", "a=ü"], ""),
        (["-m", "gossipd", "--check"], '[snapshot]\npath = "{}/ü"'),
        ([*GOSSIPCTL[1:], "event", "ü", "--help"], ""),
    ],
)
def test_without_a_launcher_a_latin1_locale_is_refused_for_text_beyond_ascii(in_latin1, tmp_path, command, settings):
    def run(letter: str, *variables: str) -> subprocess.CompletedProcess[bytes]:
        (tmp_path / "a.toml").write_text("# ü\n" + settings.format(tmp_path).replace("ü", letter), "utf-8")
        words = [word.replace("ü", letter) for word in command]
        options = ["--config", f"{tmp_path}/a.toml"] if "--check" in words else []
        return subprocess.run([*in_latin1, *variables, sys.executable, *words, *options], cwd=ROOT, capture_output=True)

    refused = run("ü")
    assert refused.returncode and b"set PYTHONUTF8=1" in refused.stderr
    assert [run("u").returncode, run("ü", "PYTHONUTF8=1").returncode, run("ü", "LC_ALL=C.UTF-8").returncode] == [0] * 3


@pytest.mark.parametrize("program", ["gossipd", "serf"])
def test_a_latin1_locale_changes_neither_scripts_nor_paths_nor_tags(lab, in_latin1, program):
    here = lab.directory
    agent = lab.gossipd("ann")
    gossipctl = shlex.join([sys.executable, "-Xutf8", f"{ROOT}/packaging/bin/gossipctl"])
    script = f"echo ü € $LC_ALL >{here}/out; {gossipctl} --rpc-addr {agent.rpc} tags set script=ü€"
    settings = {"bind": agent.gossip, "rpc_addr": agent.rpc, "snapshot_path": f"{here}/€"}
    (here / "a.json").write_text(json.dumps(settings | {"event_handlers": [f"user={script}"]}))
    flags = ["agent", "-config-file"] if program == "serf" else ["--rpc-socket", str(agent.socket), "--config"]
    argv = [
        *(*in_latin1, sys.executable, "-Xutf8", f"{ROOT}/packaging/bin/{program}"),
        *(*flags, f"{here}/a.json", "--node", "zü", "--tag", "typed=ü"),
        *("--event-handler", f"user=printf ü >{here}/typed"),
    ]
    agent.argv = lambda join: argv
    agent.name = "zü"
    agent.socket = agent.rpc
    agent.start()
    assert agent.ctl("event", "go")[0] == 0
    wait_until(lambda: agent.members()["zü"].tags == {"typed": "ü", "script": "ü€"}, "the script has set its tag")
    wait_until(lambda: (here / "typed").exists() and (here / "typed").read_text() == "ü", "the flag's script ran")
    assert (here / "out").read_text() == "ü € latin1\n" and (here / "€").exists()
