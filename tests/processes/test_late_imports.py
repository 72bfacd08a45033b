"""A running daemon survives the removal of its program files, and a temporary lack of file descriptors."""

from __future__ import annotations

import os
import resource
import socket
import sys
from base64 import b64encode
from pathlib import Path

import pytest

from gossipd.client.blocking import ClientError
from gossipd.core.wire.codec import encode
from gossipd.core.wire.messages import Ping
from gossipd.core.wire.packet import Envelope, wrap_compressed
from gossipd.core.wire.secure import Keyring
from tests.support.processes import GOSSIP_PORT, ROOT, WAIT_S, Gossipd, Lab, wait_until, wait_until_all_alive

pytestmark = pytest.mark.library

KEY, NEW_KEY = bytes(range(32)), bytes(range(32, 64))

LAUNCHER = """#!{python}
import os, sys
sys.path.insert(0, {root!r})

class Gone:
    "As if every file were gone: nothing more can be imported."
    def find_spec(self, name, path=None, target=None):
        if os.path.exists({flag!r}):
            os.write(2, ("imported late: " + name + chr(10)).encode())
            raise ModuleNotFoundError(name)

sys.meta_path.insert(0, Gone())
sys.argv[:3] = ["gossipd"]
from gossipd.__main__ import main
sys.exit(main())
"""
# This launcher delays the imports that the daemon does in threads until the file `flag` exists.
GATED_LAUNCHER = """#!{python}
import importlib, os, sys, threading, time
sys.path.insert(0, {root!r})

def import_later(name, package=None, import_now=importlib.import_module):
    while threading.current_thread() is not threading.main_thread() and not os.path.exists({flag!r}):
        time.sleep(0.02)
    return import_now(name, package)

importlib.import_module = import_later
sys.argv[:3] = ["gossipd"]
from gossipd.__main__ import main
sys.exit(main())
"""


def a_launcher(lab: Lab, template: str) -> tuple[str, Path]:
    """Write a launcher to use as the daemon's interpreter. Return its path, and the path of its flag file."""
    flag = lab.directory / "flag"
    launcher = lab.directory / "python"
    launcher.write_text(template.format(python=sys.executable, root=str(ROOT), flag=str(flag)))
    launcher.chmod(0o755)
    return str(launcher), flag


def use_everything(ann: Gossipd, bea: Gossipd, script_output: Path) -> None:
    """Use every feature that imports a module."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.bind((bea.host, 0))
        sock.settimeout(WAIT_S)
        envelope = Envelope(Keyring([KEY]), b"", False, lambda size: b"n" * size)
        ping = wrap_compressed(encode(Ping(7, "ann", b"", 0, "")))
        sock.sendto(envelope.seal(ping, crc=False), (ann.host, GOSSIP_PORT))
        assert sock.recv(65536)
    with ann.client() as client:
        client.send_event("deploy", b"x" * 100)
        with pytest.raises(ClientError):
            client.join(["localhost:1"])
        client.join([bea.gossip])
        client.change_tags({"role": "web"}, [])
        client.install_key(b64encode(NEW_KEY).decode())
        client.stats()
    wait_until(script_output.exists, "the handler ran", WAIT_S)
    wait_until(lambda: bea.members()["ann"].tags.get("role") == "web", "the new tag is known", WAIT_S)


@pytest.mark.slow
def test_a_daemon_keeps_working_after_its_program_files_are_removed(lab):
    python, gone = a_launcher(lab, LAUNCHER)
    # Multicast DNS would find the daemons of another test run that used the same name.
    discovery = {"cluster": f"late{os.getpid()}"}
    output = lab.directory / "handled"
    keyring = lab.directory / "keyring"
    keyring.write_text(f'["{b64encode(KEY).decode()}"]')
    ann = lab.gossipd(
        "ann",
        python=python,
        options=["--log-level", "debug"],
        settings={
            "encryption": {"keyring_file": str(keyring)},
            "node": {"tags_file": str(lab.directory / "tags")},
            "snapshot": {"path": str(lab.directory / "snapshot")},
            "discovery": discovery,
            "rpc": {"auth_key": "secret"},
        },
    )
    ann.config.write_text(ann.config.read_text() + f'[[handler]]\non = ["user:deploy"]\nrun = "touch {output}"\n')
    bea = lab.gossipd("bea", key=b64encode(KEY).decode(), settings={"discovery": discovery})
    ann.start()
    wait_until(lambda: "modules loaded" in ann.log_text(), "all is loaded", WAIT_S)
    gone.touch()
    bea.start([ann.gossip])
    wait_until_all_alive(ann, bea)
    use_everything(ann, bea, output)
    with socket.create_connection((ann.host, 7373)) as sock:
        sock.sendall(
            b"\x82\xa7Command\xa9handshake\xa3Seq\x00\x81\xa7Version\x01"
            b"\x82\xa7Command\xa4auth\xa3Seq\x01\x81\xa7AuthKey\xa6secret"
        )
        sock.settimeout(WAIT_S)
        assert sock.recv(4096)
    assert "imported late" not in ann.log_text()


@pytest.mark.slow
def test_a_daemon_recovers_from_running_out_of_file_descriptors(lab):
    output = lab.directory / "handled"
    python, may_import = a_launcher(lab, GATED_LAUNCHER)
    ann = lab.gossipd("ann", key=b64encode(KEY).decode(), python=python)
    bea = lab.gossipd("bea", key=b64encode(KEY).decode())
    ann.config.write_text(f'[[handler]]\non = ["user:deploy"]\nrun = "touch {output}"\n')
    ann.start()
    usual = resource.prlimit(ann.pid, resource.RLIMIT_NOFILE)
    resource.prlimit(ann.pid, resource.RLIMIT_NOFILE, (3, usual[1]))
    may_import.touch()
    wait_until(lambda: "cannot load a module" in ann.log_text(), "modules cannot be loaded", WAIT_S)
    assert ann.running, ann.log_tail()
    resource.prlimit(ann.pid, resource.RLIMIT_NOFILE, usual)
    bea.start([ann.gossip])
    wait_until_all_alive(ann, bea)
    use_everything(ann, bea, output)
