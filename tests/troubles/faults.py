"""The faults that take more than a line, and their repairs. The faulty machine is usually g3."""

from __future__ import annotations

import os
import signal
import subprocess
from collections.abc import Sequence
from itertools import count
from pathlib import Path

from tests.support.netns import Namespace
from tests.support.processes import wait_until
from tests.troubles.cgroups import limited
from tests.troubles.cluster import DAEMONS, KEY, MEMBERS, NEW_KEY, SERF, SPARE, Cluster

PRIVATE_HOST, ROUTER_HOST = "192.168.77.2", "192.168.77.1"
DOCKER_HOST = "172.17.0.1"
VRRP_HOST = "10.47.0.100"
VAGRANT_HOST = "10.0.2.15"
CRASH_LOOP_S = 4.0  # In a crash loop, the daemon runs for this long and is then down for as long.
RESTART_S = 2.0  # RestartSec of the packaged service
PAUSE_S = 10.0
EVENT_INTERVAL_S = 3.0
CLOCK_AHEAD = "import time; real = time.time; time.time = lambda: real() + 900"

# Addresses


def put_behind_nat(cluster: Cluster) -> None:
    """Turn the machine g3 into a router, and move its daemon to a private network behind it."""
    router = cluster["g3"]
    private = cluster.add_private_host("private", router, PRIVATE_HOST, ROUTER_HOST)
    router.run("iptables", "-t", "nat", "-A", "POSTROUTING", "-o", "eth0", "-j", "MASQUERADE")
    # Without this rule, connection tracking would assign a member's packets to the router itself, and would keep doing
    # so after the port is forwarded.
    cluster.firewall("g3", "INPUT -i eth0 -j DROP")
    cluster.configure("g3", namespace=private)


def forward_port(cluster: Cluster) -> None:
    cluster["g3"].run("iptables", "-t", "nat", "-F", "PREROUTING")
    for protocol in ("udp", "tcp"):
        rule = f"PREROUTING -i eth0 -p {protocol} --dport {cluster.port} -j DNAT --to-destination {PRIVATE_HOST}"
        cluster["g3"].run("iptables", "-t", "nat", "-A", *rule.split())


def join_from_behind_nat(cluster: Cluster, forwarded: bool, advertised: bool) -> None:
    """Start g3 behind its router. `advertised` sets network.advertise to the router's address."""
    if forwarded:
        forward_port(cluster)
    cluster.configure("g3", namespace=cluster["private"], advertise=cluster["g3"].host if advertised else "")
    cluster.start("g3")


def repair_nat(cluster: Cluster) -> None:
    cluster.stop("g3")
    join_from_behind_nat(cluster, forwarded=True, advertised=True)


def _add_local_network(machine: Namespace, interface: str, address: str) -> None:
    """Give a machine an interface that leads nowhere, like the bridge of Docker."""
    machine.run("ip", "link", "add", interface, "up", "type", "bridge")
    machine.run("ip", "addr", "add", address, "dev", interface)


def install_docker(cluster: Cluster) -> None:
    for machine in MEMBERS:
        _add_local_network(cluster[machine], "docker0", f"{DOCKER_HOST}/16")


def join_advertising(cluster: Cluster, host: str, machines: Sequence[str] = ("g3",)) -> None:
    for machine in machines:
        cluster.configure(machine, advertise=host)
        cluster.start(machine)


def give_all_the_same_address(cluster: Cluster) -> None:
    """Give every daemon's machine a second interface with the same address and the default route, as Vagrant does."""
    for machine in DAEMONS:
        _add_local_network(cluster[machine], "nat0", f"{VAGRANT_HOST}/24")
        cluster[machine].run("ip", "route", "replace", "default", "via", "10.0.2.2")


def advertise_own_addresses(cluster: Cluster) -> None:
    cluster.stop(*DAEMONS)
    for machine in DAEMONS:
        join_advertising(cluster, cluster[machine].host, [machine])


def advertise_vrrp_address(cluster: Cluster) -> None:
    cluster["g3"].run("ip", "addr", "add", f"{VRRP_HOST}/32", "dev", "eth0")
    cluster.configure("g3", advertise=VRRP_HOST)


def move_vrrp_address(cluster: Cluster, source: str, target: str) -> None:
    cluster[source].run("ip", "addr", "del", f"{VRRP_HOST}/32", "dev", "eth0")
    cluster[target].run("ip", "addr", "add", f"{VRRP_HOST}/32", "dev", "eth0")
    for machine in MEMBERS:  # This has the effect of keepalived's gratuitous ARP.
        cluster[machine].run("ip", "neigh", "flush", "to", VRRP_HOST)


def hold_vrrp_address_without_default_route(cluster: Cluster) -> None:
    """Give g3 a floating address that sorts before its own, and no default route to show which is which."""
    cluster["g3"].run("ip", "route", "del", "default")
    cluster["g3"].run("ip", "-4", "addr", "flush", "dev", "eth0")
    cluster["g3"].run("ip", "addr", "add", f"{VRRP_HOST}/32", "dev", "eth0")
    cluster["g3"].add_address(cluster["g3"].host)


def duplicate_address(cluster: Cluster) -> None:
    """Give the spare machine the address of g3, and let it win every ARP request. g3 can still send."""
    host = cluster["g3"].host
    cluster[SPARE].move(host)
    hardware_address = cluster[SPARE].run("ip", "-brief", "link", "show", "eth0").split()[2]
    for machine in ("g1", "g2", SERF):
        cluster[machine].run("ip", "neigh", "replace", host, "lladdr", hardware_address, "dev", "eth0")


def replace_machine(cluster: Cluster, key: str = "") -> None:
    """Switch g3 off, and give its address to the spare machine, which runs a daemon without seeds if it gets a key."""
    cluster.unplug("g3")
    cluster.agents["g3"].kill()
    for machine in ("g1", "g2"):
        wait_until(lambda machine=machine: cluster.agents[machine].statuses()["g3"] == "failed", "g3 has failed")
    duplicate_address(cluster)
    if key:
        cluster.configure(SPARE, keys=[key], seeds=())
        cluster.start(SPARE)


def remove_duplicate_address(cluster: Cluster) -> None:
    cluster.unplug(SPARE)
    for machine in ("g1", "g2", SERF):
        cluster[machine].run("ip", "neigh", "del", cluster["g3"].host, "dev", "eth0")


# Firewalls and links


def reject(cluster: Cluster, kinds: dict[str, str], source: str = "") -> None:
    """Make g3 reject what `source`, or any machine, sends to its gossip port. `kinds` is keyed by protocol."""
    sender = f"-s {cluster[source].host}" if source else ""
    for protocol, kind in kinds.items():
        cluster.firewall("g3", f"INPUT {sender} -p {protocol} --dport {cluster.port} -j REJECT --reject-with {kind}")


def close_udp_between_two(cluster: Cluster) -> None:
    for one, other in (("g2", "g3"), ("g3", "g2")):
        cluster.firewall(one, f"INPUT -s {cluster[other].host} -p udp -j DROP")


def cut_long_connections(cluster: Cluster) -> None:
    """Give the members the tags of a real cluster, and let g3 drop connections that have carried more than a ping."""
    for machine in MEMBERS:
        cluster.agents[machine].set_tags({"notes": os.urandom(200).hex()})
    cluster.firewall(
        "g3", "INPUT -p tcp -m connbytes --connbytes 1500: --connbytes-dir both --connbytes-mode bytes -j DROP"
    )


def lose_packets(cluster: Cluster, share: float, machines: Sequence[str] = ("g3",)) -> None:
    """Drop this share of the packets to and from these machines.

    The receiver drops them, because a sender would learn of the drop from the error of its system call.
    """
    drop = f"-m statistic --mode random --probability {share} -j DROP"
    for receiver in MEMBERS:
        for sender in MEMBERS:
            if sender != receiver and (sender in machines or receiver in machines):
                cluster.firewall(receiver, f"INPUT -s {cluster[sender].host} {drop}")


def lower_every_mtu(cluster: Cluster, mtu: int) -> None:
    """Lower the MTU of the whole network, and of each machine too, so that it fragments what does not fit."""
    for machine in MEMBERS:
        cluster[machine].run("ip", "link", "set", "eth0", "mtu", str(mtu))
        cluster.limit_mtu(machine, mtu)


# Processes


def crash_again_and_again(cluster: Cluster) -> None:
    agent = cluster.agents["g3"]
    agent.kill()
    cluster.repeat(lambda: agent.kill() if agent.running else agent.start(), CRASH_LOOP_S)


def keep_running(cluster: Cluster) -> None:
    if not cluster.agents["g3"].running:
        cluster.start("g3")


def pause_briefly(cluster: Cluster) -> None:
    cluster.pause("g3")
    cluster.repeat(lambda: cluster.resume("g3"), PAUSE_S)  # Only the first SIGCONT has an effect.


def start_clone(cluster: Cluster) -> None:
    """Start a second g3 on the spare machine, and start it again whenever it exits, as systemd does."""
    cluster.configure(SPARE, name="g3")
    clone = cluster.agents[SPARE]
    clone.launch()
    cluster.repeat(lambda: clone.running or clone.launch(), RESTART_S)


def rename_clone(cluster: Cluster) -> None:
    cluster.agents[SPARE].kill()
    cluster.configure(SPARE, name="g4")
    cluster.start(SPARE)


def leave(cluster: Cluster) -> None:
    cluster.gossipctl("g3", "leave")
    cluster.stop("g3")


def limit(cluster: Cluster, controller: str, value: int) -> None:
    cluster.limits.enter_context(limited(cluster.agents["g3"].pid, controller, value))


def forbid_processes(cluster: Cluster) -> None:
    limit(cluster, "pids", 1)
    break_handler(cluster)


def allow_processes(cluster: Cluster) -> None:
    cluster.limits.close()
    repair_handler(cluster)


def cut_power_twice(cluster: Cluster) -> None:
    """Kill g3 twice, and date its files before the boot each time."""
    for _ in range(2):
        record = cluster.agents["g3"].directory / "snapshot.running"
        wait_until(lambda record=record: record.stat().st_mtime > 0, "the start is recorded")
        cluster.agents["g3"].kill()
        os.utime(record, (0, 0))
        cluster.start("g3")


# Services, seeds and signatures


def offer_database(cluster: Cluster) -> None:
    cluster.agents["g3"].set_tags({"service:db": "5432"})
    for machine in DAEMONS:
        wait_until(lambda machine=machine: cluster.agents[machine].members()["g3"].tags, "the service is known")


def drain_database(cluster: Cluster) -> None:
    offer_database(cluster)
    cluster.agents["g3"].set_tags({"drain": "yes"})


def shut_database_down(cluster: Cluster) -> None:
    """Shut g3 down as systemd does, and restart another member, which must still know of it."""
    offer_database(cluster)
    cluster.agents["g3"].signal(signal.SIGINT)
    cluster.agents["g3"].wait_for_exit()
    cluster.restart("g2")


def start_second_half(cluster: Cluster) -> None:
    cluster.split("g2", "g3")
    for machine in ("g2", "g3"):
        cluster.configure(machine, seeds=("g1", "g2"))
        cluster.start(machine)


def signers_file(cluster: Cluster) -> Path:
    return cluster.lab.directory / "signer.pub"


def create_signer(cluster: Cluster) -> None:
    key = signers_file(cluster).with_suffix("")
    key.unlink(missing_ok=True)
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key], check=True)


def signed_handler(cluster: Cluster) -> dict[str, object]:
    return {"on": ["query:exec"], "run": "sh", "signers": str(signers_file(cluster))}


def accept_signed_commands(cluster: Cluster) -> None:
    create_signer(cluster)
    cluster.configure("g3", handler=signed_handler(cluster))


# Keys


def stop_rotation_halfway(cluster: Cluster, switched: Sequence[str]) -> None:
    """Give the founding members both keys. Those in `switched` already encrypt with the new one."""
    for machine in ("g1", "g2"):
        cluster.configure(machine, keys=(NEW_KEY, KEY) if machine in switched else (KEY, NEW_KEY))
    cluster.configure_serf((NEW_KEY, KEY) if SERF in switched else (KEY, NEW_KEY))


# Handlers


def _marker(cluster: Cluster) -> Path:
    """Return the file whose presence makes the event handler misbehave."""
    return cluster.lab.directory / "broken"


def add_failing_handler(cluster: Cluster) -> None:
    cluster.configure("g3", handler={"on": ["user:deploy"], "run": f"test ! -e {_marker(cluster)}"})


def add_hanging_handler(cluster: Cluster, timeout: str) -> None:
    script = f"while test -e {_marker(cluster)}; do sleep 1; done"
    cluster.configure("g3", handler={"on": ["user:deploy"], "run": script, "queue": "deploy", "timeout": timeout})


def break_handler(cluster: Cluster) -> None:
    """Make the event handler misbehave, and keep sending it events."""
    _marker(cluster).touch()
    releases = count()

    def deploy() -> None:
        cluster.gossipctl("g1", "event", "deploy", str(next(releases)))

    deploy()
    cluster.repeat(deploy, EVENT_INTERVAL_S)


def repair_handler(cluster: Cluster) -> None:
    _marker(cluster).unlink()
    cluster.gossipctl("g1", "event", "deploy", "repaired")


def _write_template(cluster: Cluster, field: str) -> Path:
    template = cluster.lab.directory / "servers.j2"
    template.write_text(f"{{% for m in members %}}{{{{ m.{field} }}}} {{{{ m.tags.port | int(80) }}}}\n{{% endfor %}}")
    return template


def add_render_handler(cluster: Cluster) -> None:
    script = f"{cluster.gossipctl_in_script()} render {_write_template(cluster, 'host')} {_rendered(cluster)}"
    cluster.configure("g3", handler={"on": ["members"], "run": script})


def _rendered(cluster: Cluster) -> Path:
    return cluster.lab.directory / "servers"


def make_file_stale(cluster: Cluster) -> None:
    """Misspell a field in the template, and change a tag that the file should show."""
    wait_until(_rendered(cluster).exists, "the handler has written its file")
    _write_template(cluster, "hots")
    cluster.agents["g1"].set_tags({"port": "8080"})


def repair_template(cluster: Cluster) -> None:
    _write_template(cluster, "host")
    cluster.agents["g3"].signal(signal.SIGHUP)
