"""A rotation strands no member, and `keys replace` shuts one out, among real daemons and a Serf agent."""

from __future__ import annotations

import json
import os
import signal
import socket
import threading
from base64 import b64encode
from contextlib import ExitStack, contextmanager, suppress

import pytest

from gossipd.client.blocking import ClientError, JoinFailed
from gossipd.config.keyring import keyring_text, read_keyring
from gossipd.core.wire.packet import Envelope
from gossipd.core.wire.secure import Keyring
from gossipd.errors import WireError
from tests.support.netns import Namespace
from tests.support.processes import GOSSIP_PORT, WAIT_S, alive, wait_until, wait_until_all_alive
from tests.support.require import need_netns

pytestmark = pytest.mark.slow

FIRST, SECOND, ROTATED, NEW, FOREIGN = (bytes(range(start, start + 32)) for start in (0, 40, 80, 120, 160))
UDP_PAYLOAD_AT = 28  # after the headers of IPv4 and UDP


def text(key):
    return b64encode(key).decode()


def home(agent):
    path = agent.directory / agent.name
    path.mkdir(mode=0o700, exist_ok=True)
    return path


def keys(agent):
    return read_keyring(str(home(agent) / "keyring"))


def add(lab, name, **options):
    """Add a daemon that has the key FIRST in a credential."""
    agent = lab.gossipd(name, **options)
    (home(agent) / "gossipd.key").write_text(text(FIRST))
    return agent


def add_serf(lab, **options):
    agent = lab.serf("serf", **options)
    (home(agent) / "keyring").write_text(keyring_text([FIRST]))
    agent.options += [f"-keyring-file={home(agent)}/keyring", f"-snapshot={home(agent)}/snapshot"]
    return agent


def start(*agents, join=None):
    for agent in agents:
        with pytest.MonkeyPatch.context() as patch:
            for variable in "STATE_DIRECTORY", "CREDENTIALS_DIRECTORY":
                patch.setenv(variable, str(home(agent)))
            agent.launch()
    for agent in agents:
        agent.ready()
        if join is not None and join is not agent:
            agent.join(join.gossip)


def stop(*agents, how=signal.SIGTERM):
    for agent in agents:
        agent.signal(how)
    for agent in agents:
        agent.wait_for_exit()


def run(agent, line, key=b""):
    status, out, err = agent.ctl(*line.split(), payload=text(key))
    assert status == 0, (line, out, err)
    return out


def invitation(agent):
    return run(agent, "invite").split()[-1].strip("'")


def wait_until_together(*agents):
    expected = alive(agents).items()
    wait_until(lambda: all(expected <= agent.statuses().items() for agent in agents), f"{agents} list each other")


def wait_for_wrong_key(agent, name):
    with agent.client() as client:
        (trouble,) = wait_until(lambda: [one for one in client.health().troubles if one.cause == "key"], "a wrong key")
    assert list(trouble.members) == [name] and trouble.advice.startswith("if you trust it")


@contextmanager
def repeating(action):
    ended = threading.Event()

    def repeat():
        while not ended.is_set():
            action(ended)

    thread = threading.Thread(target=repeat, daemon=True)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join(WAIT_S)


@contextmanager
def recording(place):
    """Yield a list that collects the UDP messages in a namespace that the old keys can decrypt."""
    messages = []
    envelope = Envelope(Keyring([FIRST, SECOND, ROTATED, FOREIGN]), b"", False, os.urandom)

    def record(ended):
        with suppress(TimeoutError, WireError):
            messages.extend(envelope.open(tap.recv(65536)[UDP_PAYLOAD_AT:])[0])

    with place():
        tap = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_UDP)
    tap.settimeout(0.1)
    with tap, repeating(record):
        yield messages


def test_a_rotation_waits_for_a_stopped_member_after_a_restart_and_on_a_new_node(lab):
    admin, db, new, serf = add(lab, "admin"), add(lab, "db"), add(lab, "new"), add_serf(lab)
    start(admin, db, serf, join=admin)
    wait_until_all_alive(admin, db, serf)
    stop(db, how=signal.SIGINT)
    wait_until(lambda: admin.statuses()["db"] == "left", "db has left")
    left_at = admin.members()["db"].since
    stop(admin)
    start(admin, new, join=serf)
    wait_until_together(admin, new, serf)
    for agent in admin, new:
        status, out, _ = agent.ctl("keys", "rotate", "-o", "json")
        assert (status, list(json.loads(out)["missing"]), keys(agent)) == (4, ["db"], (FIRST,))
    with admin.client() as client:
        assert client.members(name="db", unlisted=True)[0].since == pytest.approx(left_at, abs=0.5)
    assert admin.ctl("keys", "rotate", "--force")[0] == 4
    start(db)
    wait_for_wrong_key(admin, "db")
    run(db, f"accept {invitation(admin)}")
    wait_until_together(admin, db)


def test_a_member_that_keeps_sending_key_commands_is_locked_out(lab):
    need_netns("a recording of a cluster's packets")
    namespace = Namespace()
    lab.keep(ExitStack()).callback(namespace.close)
    place = namespace.inside
    web1, stolen, down, invited = (add(lab, name, place=place) for name in ("web1", "stolen", "down", "invited"))
    web2 = lab.gossipd("web2", place=place, key=text(FIRST))
    serf = add_serf(lab, place=place)

    def send_key_command(ended):
        with suppress(ClientError), stolen.client() as client:
            client.install_key(text(FOREIGN))
        ended.wait(0.2)

    with recording(place) as messages:
        start(web1, web2, stolen, down, invited, serf, join=web1)
        wait_until_all_alive(*lab.agents.values())
        for key in SECOND, ROTATED:
            run(web1, "keys rotate -", key)
        for key in FIRST, SECOND:
            assert "has had this key before" in web1.ctl("keys", "replace", "-", payload=text(key))[2]
        for agent in web1, web2:
            run(agent, "keys replace -", NEW)
        with stolen.client() as client:
            assert list(client.list_keys().keys) == [text(ROTATED)]
        assert web1.ctl("keys", "install", "-", payload=text(NEW))[0] != 0
        (home(web1) / "gossipd.key").write_text(text(ROTATED))
        guest = lab.gossipd("guest", place=place)
        start(guest)
        run(guest, f"accept {invitation(web1)}")
        assert keys(guest) == (ROTATED,)
        unused = invitation(web1)

        with repeating(send_key_command):
            wait_until(lambda: FOREIGN in keys(web1) and FOREIGN in keys(web2), "the key command has arrived")
            with place(), socket.create_connection((web1.host, GOSSIP_PORT), WAIT_S) as connection:
                connection.sendall(b"\n")  # the start of an encrypted stream
                stop(web1, web2, serf, down, invited, guest)
                with suppress(ConnectionResetError):
                    assert connection.recv(1) == b""
            (home(serf) / "keyring").write_text(keyring_text([NEW]))
            start(web1, web2)
            start(serf, down)
            run(down, "keys replace -", NEW)
            stop(down)
            start(down)
            wait_until_together(web1, web2, serf, down)
            with pytest.raises(JoinFailed):
                stolen.join(web1.gossip)
            stolen.kill()

        start(invited)
        status, _, err = invited.ctl("accept", unused)
        assert status == 1 and "does not know this invitation" in err
        with invited.client() as client:
            client.install_key(text(FOREIGN))  # With no member to send it to, the query stays in the queue.
        run(invited, f"accept {invitation(web1)}")
        trusted = web1, web2, serf, down, invited
        wait_until_together(*trusted)
        run(web1, "forget stolen guest")
        assert len(json.loads(run(web1, "keys list -o json"))["keys"]) == 1
        (home(invited) / "gossipd.key").write_text(text(ROTATED))
        (home(down) / "gossipd.key").write_text(text(SECOND))
        stop(invited, down)
        start(invited, down)

    assert {keys(agent) for agent in trusted} == {(NEW,)} and NEW not in keys(stolen)
    recorded = b"".join(messages)
    assert ROTATED in recorded and NEW not in recorded and b64encode(NEW) not in recorded
