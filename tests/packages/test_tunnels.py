"""A reboot over a VPN. The tunnels are stand-ins with the names and the ordering of the real units."""

from __future__ import annotations

import json

from tests.packages.conftest import share_key
from tests.support.processes import wait_until

WITHIN_S = 30.0
# The tunnel comes up only once gossipd runs, so it fails if gossipd waits for it. Its stop records gossipd's state.
TUNNEL = """[Unit]
After={after}
[Service]
Type=oneshot
RemainAfterExit=yes
TimeoutStartSec=30
ExecStart=sh -c 'until systemctl --quiet is-active gossipd; do sleep 0.1; done'
ExecStart=ip address add {address}/24 dev eth0
ExecStop=-sh -c 'systemctl is-active gossipd >/root/%p'
ExecStop=ip address delete {address}/24 dev eth0
[Install]
WantedBy=multi-user.target
"""
SETTINGS = '[network]\ninterface = "10.48.0.0/24"\n[join]\nseeds = ["10.48.0.1"]\n'
UNITS = {
    "wg-quick@.service": TUNNEL.format(after="network-online.target nss-lookup.target", address="10.48.0.2"),
    "tailscaled.service": TUNNEL.format(after="network-pre.target systemd-resolved.service", address="10.49.0.2"),
    "app.service": "[Service]\nExecStart=sleep 1000\n[Install]\nWantedBy=multi-user.target\n",
    "gossipd-drain@.service.d/short.conf": "[Service]\nEnvironment=DRAIN_SECONDS=1\n",
}


def test_tunnels_stop_after_gossipd_but_neither_delay_its_start_nor_form_a_cycle(boot, installed):
    peer, web = boot("peer", "web", layers=installed)
    share_key(peer, web)
    for machine in (peer, web):
        machine.write("/etc/gossipd/vpn.toml", SETTINGS)
    for name, text in UNITS.items():
        web.write(f"/etc/systemd/system/{name}", text)
    peer.run("ip address add 10.48.0.1/24 dev eth0 && systemctl start gossipd")
    web.run("systemctl enable --now gossipd wg-quick@mesh tailscaled app gossipd-drain@app")
    peer.run(f"gossipctl status --wait {WITHIN_S} --members 2")

    web.output("systemctl reboot")
    wait_until(web.awaits_boot, "web shuts down", WITHIN_S)
    [member] = json.loads(peer.run("gossipctl members --name web -o json 2>/dev/null"))["members"]
    assert (member["status"], member["stop"]) == ("left", "reboot")

    web.boot()
    assert web.run("cat /root/wg-quick /root/tailscaled").split() == ["inactive", "inactive"]
    for unit in ("wg-quick@mesh", "tailscaled", "gossipd-tunnels.target"):
        web.run(f"systemctl is-active {unit}")

    # An active target would close a cycle with this ordering.
    web.write("/etc/systemd/system/wg-quick@mesh.service.d/late.conf", "[Unit]\nAfter=gossipd-drain@app.service\n")
    web.run("systemctl daemon-reload && systemctl restart gossipd")
    web.wait("! systemctl is-active gossipd-tunnels.target", WITHIN_S)
