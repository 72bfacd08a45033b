"""Real daemons whose `encryption.key` is edited."""

from __future__ import annotations

import signal
from base64 import b64encode

import pytest

from gossipd.client.blocking import JoinFailed
from tests.processes.test_encryption_page import Machine, reached
from tests.support.processes import Lab, wait_until, wait_until_all_alive

pytestmark = pytest.mark.slow

OLD, NEW = (b64encode(bytes([number]) * 32).decode() for number in (1, 2))


def write_key(machine: Machine, key: str) -> None:
    machine.type(f"umask 077; echo 'encryption.key = \"{key}\"' >/etc/gossipd/key.toml")


def reload_with(machine: Machine, key: str) -> str:
    write_key(machine, key)
    status, output, error = machine.node.ctl("reload")
    assert status == 0
    return " ".join((output + error).split())


def restart(machine: Machine) -> None:
    machine.node.signal(signal.SIGTERM)
    machine.node.wait_for_exit()
    machine.start()


def keys_of(machine: Machine) -> set[str]:
    with machine.node.client() as client:
        return set(client.list_keys().keys)


def cluster(lab: Lab, *names: str, key: str = OLD) -> list[Machine]:
    machines = [Machine(name, lab) for name in names]
    for machine in machines:
        write_key(machine, key)
        machine.start()
    for machine in machines[1:]:
        machine.node.join(machines[0].node.gossip)
    wait_until_all_alive(*(machine.node for machine in machines))
    return machines


def test_a_new_key_on_every_member_shuts_out_the_old_one_after_a_reload_and_after_a_restart(lab):
    web1, web2, stale = cluster(lab, "web1", "web2", "stale")
    assert "give it to all of them" in reload_with(web1, NEW)
    write_key(web2, NEW)
    restart(web2)
    for machine in web1, web2:
        with pytest.raises(JoinFailed):
            stale.node.join(machine.node.gossip)
    wait_until(lambda: reached(web1.node) == {"web1", "web2"}, "the members with the new key find each other")
    assert reached(stale.node) == {"stale"}


def test_a_reload_that_moves_a_machine_to_another_cluster_brings_no_pause_there(lab):
    mover, _ = cluster(lab, "mover", "staging")
    web1, _ = cluster(lab, "web1", "web2", key=NEW)
    with mover.node.client() as client, web1.node.client() as production:
        client.add_silence(900, "new disk", check="pause:backup")
        reload_with(mover, NEW)
        mover.node.join(web1.node.gossip)
        assert client.silences() == production.silences() == []


def test_the_advice_undoes_a_mistaken_key(lab):
    web1, web2 = cluster(lab, "web1", "web2")
    assert "restore the setting, run gossipctl invite" in reload_with(web1, NEW)
    assert "is ignored, because it has been replaced" in reload_with(web1, OLD)
    # On loopback, connections do not come from a member's own address, so its name must be free.
    wait_until(lambda: web2.node.statuses()["web1"] == "failed", "web2 lists web1 as failed")
    assert web1.node.ctl(*web2.node.ctl("invite")[1].split()[1:])[0] == 0
    restart(web1)
    wait_until_all_alive(web1.node, web2.node)
    assert keys_of(web1) == {OLD}


def test_a_rotated_key_outlasts_a_restart_and_becomes_the_setting_without_a_warning(lab):
    web1, web2 = cluster(lab, "web1", "web2")
    assert web1.node.ctl("keys", "rotate", "-", payload=NEW)[0] == 0
    restart(web1)
    wait_until_all_alive(web1.node, web2.node)
    assert keys_of(web1) == {NEW}
    assert reload_with(web2, NEW) == "applied: encryption.key"


def test_a_key_that_was_installed_first_cuts_off_no_member_and_the_reload_says_that_the_old_one_stays(lab):
    web1, web2 = cluster(lab, "web1", "web2")
    with web1.node.client() as client:
        client.install_key(NEW)
    assert "the other keys stay valid" in reload_with(web1, NEW)
    assert reached(web2.node) == {"web1", "web2"}
