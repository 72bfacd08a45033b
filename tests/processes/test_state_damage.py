"""Each file of the state directory is deleted, emptied and truncated, and the test listens at the peer's address."""

from __future__ import annotations

import os
import select
import shutil
import signal
import socket
import subprocess
from shlex import join

import pytest

from gossipd.core.wire.packet import Envelope
from gossipd.core.wire.secure import Keyring
from tests.interop.test_lock_out import FIRST, NEW, add, home, keys, start, stop, text
from tests.support.processes import GOSSIP_PORT, GOSSIPCTL, wait_until, wait_until_all_alive
from tests.support.slow import sized

pytestmark = pytest.mark.slow

DAMAGE = {
    "deleted": os.unlink,
    "emptied": lambda path: os.truncate(path, 0),
    "truncated": lambda path: os.truncate(path, path.stat().st_size // 2),
}
# These only count crashes, prevent a repeated alert, and remember the former handlers and their failures.
HARMLESS = ("snapshot.running", "snapshot.alerts-", "snapshot.handlers")
ENCRYPTED_STREAM = 10


def invite(peer, node):
    line = next(word for word in peer.ctl("invite")[1].split() if word.startswith(peer.host))
    status, _, errors = node.ctl("accept", line)
    assert status == 0, errors


@pytest.fixture(params=sized(["replaced"], ["invited", "replaced"]))
def crashed(request, lab, monkeypatch):
    """Return a peer and a drained node, both killed. The node's settings have no key, or one that was replaced."""
    peer = lab.gossipd("peer", key=text(NEW))
    node = lab.gossipd("node") if request.param == "invited" else add(lab, "node")
    node.config.write_text('[[handler]]\non = ["trouble"]\nrun = "true"\n')
    start(peer, node)
    if request.param == "invited":
        invite(peer, node)
    else:
        assert keys(node) == (FIRST,) and node.ctl("keys", "replace", "-", payload=text(NEW))[0] == 0
        stop(node)
        start(node, join=peer)
    node.set_tags({"service:web": "80", "drain": "yes"})
    wait_until(lambda: b"drain".hex() in (home(node) / "snapshot").read_text(), "the snapshot has the drain")
    stop(node, peer, how=signal.SIGKILL)
    node.options += ["--join", peer.gossip]
    for variable in "STATE_DIRECTORY", "CREDENTIALS_DIRECTORY":
        monkeypatch.setenv(variable, str(home(node)))
    return peer, node


def starts(node, peer):
    """Start the node, and return False if it exits without a packet. Otherwise its first message must use NEW."""
    with socket.socket(type=socket.SOCK_DGRAM) as udp, socket.create_server((peer.host, GOSSIP_PORT)) as tcp:
        udp.bind((peer.host, GOSSIP_PORT))
        node.log.write_text("")
        node.launch()
        wait_until(lambda: not node.running or select.select([udp, tcp], [], [], 0)[0], "a packet or an exit")
        ready = select.select([udp, tcp], [], [], 0)[0]
        if udp in ready:
            Envelope(Keyring([NEW]), b"", False, os.urandom).open(udp.recv(65536))
        if tcp in ready:
            with tcp.accept()[0] as stream:
                assert stream.recv(1)[0] == ENCRYPTED_STREAM
        return bool(ready)


def test_no_loss_of_a_file_weakens_encryption_or_ends_a_drain_and_each_is_harmless_or_reported(crashed):
    peer, node = crashed
    files = {path: path.read_bytes() for path in home(node).iterdir() if path.name != "gossipd.key"}
    assert {path.name for path in files} >= {"keyring", "settings", "snapshot", "snapshot.running", "tags"}
    for path, how in ((path, how) for path in files for how in DAMAGE):
        for each, content in files.items():
            each.write_bytes(content)
        DAMAGE[how](path)
        assert starts(node, peer) == (path.name != "keyring"), (path, how)
        if path.name == "keyring":
            assert node.wait_for_exit() == 78 and str(path) in node.log_text() and "to join again" in node.log_text()
            continue
        node.ready()
        assert (keys(node), node.members()["node"].tags["drain"]) == ((NEW,), "yes"), (path, how)
        if not path.name.startswith(HARMLESS):
            warnings = "".join(line for line in node.log_text().splitlines() if "WARN" in line.upper())
            assert str(path) in warnings + node.ctl("status", "-o", "json")[1], (path, how)
        node.kill()


@pytest.mark.parametrize("second", ["settings", "snapshot"])
def test_a_second_loss_does_not_hide_that_of_the_keyring_and_the_advice_works(crashed, second):
    peer, node = crashed
    for name in "keyring", second:
        (home(node) / name).unlink()
    assert not starts(node, peer) and not starts(node, peer)
    advice = next(line for line in node.log_text().splitlines() if "keygen" in line)
    subprocess.run(advice.replace("gossipctl", join(GOSSIPCTL)), shell=True, check=True)
    start(peer, node)
    invite(peer, node)
    wait_until_all_alive(peer, node)
    assert keys(node) == (NEW,)


def test_a_node_starts_afresh_without_its_state_directory(crashed):
    _, node = crashed
    shutil.rmtree(home(node))
    start(node)
    assert node.stats()["serf"]["encrypted"] == "false" and "is missing" not in node.log_text()
