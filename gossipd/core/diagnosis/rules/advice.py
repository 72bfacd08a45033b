"""The advice for findings, and for the troubles that members report about themselves.

Advice follows from the way in which a test failed. It lists the causes that remain, and destroys nothing. The commands
in it can be pasted into a shell. In the templates, {name}, {host} and {port} describe the member, and {own_port} is the
port that this node advertises.
"""

from __future__ import annotations

from shlex import quote

from gossipd.core.addresses import Address
from gossipd.core.diagnosis.paths.path import Test
from gossipd.model.troubles import TroubleCause

INVITE = 'run "gossipctl invite" here, then run its output on {name}'
FORGET = "if {name} is gone for good, run: gossipctl forget {name}"
START = "on {name}, run: journalctl -eu gossipd; systemctl start gossipd  # if it runs, a firewall rejects port {port}"
OVERLOAD = "on {name}, run: uptime; systemctl status gossipd"
CHECK_NETWORK = "run: ip addr; ip route; nft list ruleset"
FLAPPING = (
    "look for restarts, stalls and a bad link; on {name}, run: gossipctl status; journalctl -eu gossipd; ip -s link"
)

UNSERVED = (
    "a firewall, a proxy or a wrong MTU may drop the data, or gossipd may lack resources; "
    "on {name}, run: gossipctl status; ss -tlnp"
)
INCOMING_BLOCKED = "allow incoming UDP and TCP on port {own_port} of this machine, and outgoing traffic on {name}"
TEST_AGAIN = "run: gossipctl reachability {name}"
NO_ROUTE = "on this machine, run: ip addr; ip route get {host}"

_SET_ADVERTISE = "set network.advertise to an address that the members can reach by UDP and TCP"
_OWN_ADVERTISE = f"on this machine, {_SET_ADVERTISE}; behind NAT, also forward port {{own_port}}"
_SAME_SETTINGS = "give all members the same network.cluster, encryption.label and encryption keys"
_WAN = 'set network.profile = "wan" on all members'

_ABOUT_MEMBER = {
    TroubleCause.ADVERTISE: f"on {{name}}, {_SET_ADVERTISE}, or open or forward port {{port}} at {{host}}",
    TroubleCause.CRASH: START,
    TroubleCause.DOWN: "its machine is down, or the network or a firewall drops all traffic; run: ping {host}",
    TroubleCause.KEY: "a key rotation may be unfinished; to see which members lack a key, run: gossipctl keys list",
    TroubleCause.LOSS: "check the link of {name}, the network in between, and any rate limit; run: ping -c 100 {host}",
    TroubleCause.OVERLOAD: OVERLOAD,
    TroubleCause.OWN_FIREWALL: "allow outgoing UDP to port {port} in the firewall of this machine",
    TroubleCause.PACKET_SIZE: "correct the MTU on the way, or lower network.packet_size on all members; "
    "run: tracepath {host}",
    TroubleCause.REJECTED: _SAME_SETTINGS,
    TroubleCause.SLOW: f"run: ping {{host}}; if that is as slow, {_WAN}; otherwise check the load on {{name}}",
    TroubleCause.TCP: "allow TCP port {port} in the firewall of {name}, and in any firewall or NAT in between",
    TroubleCause.UDP_HERE: "allow UDP port {port} in the firewalls of {name} and of this machine, and in between",
    TroubleCause.UDP_THERE: "allow UDP port {port} in the firewall of {name}, and in any firewall or NAT in between",
    TroubleCause.UNREACHABLE: "a firewall or a route blocks port {port}, or another machine has the address {host}; "
    "on both machines, run: ip addr; ip route; nft list ruleset",
}
"""For a member that fails a test, while other members pass it or are not known to fail it."""

_ABOUT_MEMBERS_VIEW = {
    Test.LISTED: "if this lasts for more than a minute, on {name}, run: gossipctl status",
    Test.INCOMING_UDP: "allow UDP from {name} to port {own_port} of this machine in all firewalls on the way",
    Test.INCOMING_TCP: "allow TCP from {name} to port {own_port} of this machine in all firewalls on the way",
}
"""For a single member that does not list or reach this node."""

_ABOUT_THIS_MACHINE = {
    TroubleCause.ADVERTISE: _OWN_ADVERTISE,
    TroubleCause.ISOLATED: CHECK_NETWORK,
    TroubleCause.LOSS: "check this machine's link, the network that all members share, and any rate limit; "
    "run: ip -s link; ping -c 100 {host}",
    TroubleCause.OWN_FIREWALL: "allow outgoing UDP to port {port} in the firewall of this machine",
    TroubleCause.OWN_KEY: 'run "gossipctl invite" on {name}, then run its output here',
    TroubleCause.PACKET_SIZE: "correct the MTU of this machine or its network, or lower network.packet_size on all "
    "members; run: ip link; tracepath {host}",
    TroubleCause.REJECTED: _SAME_SETTINGS,
    TroubleCause.SLOW: f"run: ping {{host}}; if that is as slow, {_WAN}; otherwise check the load on this machine",
    TroubleCause.TCP: "allow outgoing TCP to port {port} on this machine, or incoming TCP on all of these members",
    TroubleCause.UDP_HERE: "allow UDP port {own_port} in both directions in the firewall of this machine, "
    "or in the firewalls of all these members",
    TroubleCause.UNLISTED: f"check that port {{own_port}} is open for UDP and TCP; if it is, {_SET_ADVERTISE}",
    TroubleCause.UNREACHABLE: "a firewall or a route blocks port {own_port} of this machine, or another machine has "
    f"its address; {CHECK_NETWORK}",
}
"""For a test that fails with all members."""

_ABOUT_OWN_ADDRESS = {
    Test.INCOMING_UDP: f"allow incoming UDP and TCP on port {{own_port}}, or {_SET_ADVERTISE}",
    Test.INCOMING_TCP: "allow incoming TCP on port {own_port} in the firewall of this machine; behind NAT, forward it",
}

_INSTEAD_FOR_THIS_MACHINE = {
    UNSERVED: "a firewall, a proxy or a wrong MTU at this machine may drop the data; run: nft list ruleset; ip link",
    INCOMING_BLOCKED: "allow incoming UDP and TCP on port {own_port} in the firewall of this machine",
}

_ABOUT_SHARED_TROUBLE = {
    TroubleCause.DISK: "on {name}, run: df -h; gossipctl status",
    TroubleCause.FLAPPING: "on {name}, run: journalctl -eu gossipd",
    TroubleCause.HANDLER: "on {name}, run: gossipctl status; journalctl -e -u gossipd -u gossipd-handlers",
    TroubleCause.RESTART: "on {name}, run: systemctl restart gossipd",
}
ASK_MEMBER = "on {name}, run: gossipctl status"


def about_member(test: Test, cause: TroubleCause) -> str:
    """Return the template for a finding that concerns one member."""
    return _ABOUT_MEMBERS_VIEW.get(test) or _ABOUT_MEMBER[cause]


def about_this_machine(test: Test, cause: TroubleCause, for_member: str) -> str:
    """Return the template for a finding that concerns this machine. `for_member` is the finding's own advice."""
    if for_member in _INSTEAD_FOR_THIS_MACHINE:
        return _INSTEAD_FOR_THIS_MACHINE[for_member]
    if cause is not TroubleCause.ADVERTISE and test in _ABOUT_OWN_ADDRESS:
        return _ABOUT_OWN_ADDRESS[test]
    return _ABOUT_THIS_MACHINE[cause]


def about_shared_trouble(cause: TroubleCause) -> str:
    """Return the template for a trouble that a member has reported about itself."""
    return _ABOUT_SHARED_TROUBLE.get(cause, ASK_MEMBER)


def fill(template: str, name: str, address: Address = ("", 0), own_port: int = 0) -> str:
    """Return the advice for the member `name` at `address`."""
    return template.format(name=shell_word(name), host=address[0], port=address[1], own_port=own_port)


def shell_word(name: str) -> str:
    """Quote a member's name for a shell command, with "--" before it if it would look like an option."""
    if name.startswith("-"):
        return f"-- {quote(name)}"
    return quote(name)


def for_pair(observer: str, target: str) -> str:
    """Return the advice for a member that another member does not reach."""
    return f"on {shell_word(observer)}, run: gossipctl reachability {shell_word(target)}"
