"""The flags of `serf agent`, and the keys of Serf's configuration files that they override."""

from __future__ import annotations

from typing import NamedTuple

from gossipd.serfcli.flags import BOOLEAN, INTEGER, LIST, TEXT

CONFIG_PATHS_FLAG = "config-file"
"""The flag that collects the values of both -config-file and -config-dir, in the order in which they were given."""
NO_COMPRESSION_FLAG = "disable-compression"


class AgentFlag(NamedTuple):
    """One flag of `serf agent`."""

    kind: str  # one of the kinds in serfcli/flags.py
    example: str  # how the usage text shows the flag
    serf_key: str  # the key in Serf's files that the flag overrides, or "" if there is none
    help: str


FLAGS: dict[str, AgentFlag] = {
    "node": AgentFlag(TEXT, "-node=NAME", "node_name", "Name of this node; default: the host name."),
    "bind": AgentFlag(TEXT, "-bind=0.0.0.0:7946", "bind", "Address of the gossip sockets."),
    "advertise": AgentFlag(TEXT, "-advertise=ADDR", "advertise", "Address for other members."),
    "iface": AgentFlag(TEXT, "-iface=NAME", "interface", "Interface to bind to and to discover members on."),
    "config-file": AgentFlag(LIST, "-config-file=FILE", "", "JSON file with settings; repeatable."),
    "config-dir": AgentFlag(
        f"{LIST}:{CONFIG_PATHS_FLAG}", "-config-dir=DIR", "", "Directory of *.json files; repeatable."
    ),
    "discover": AgentFlag(TEXT, "-discover=CLUSTER", "discover", "Find members of this cluster by multicast DNS."),
    "mdns-iface": AgentFlag(TEXT, "-mdns-iface=NAME", "mdns.interface", "Interface for multicast DNS."),
    "mdns-disable-ipv4": AgentFlag(BOOLEAN, "-mdns-disable-ipv4", "mdns.disable_ipv4", "No multicast DNS over IPv4."),
    "mdns-disable-ipv6": AgentFlag(BOOLEAN, "-mdns-disable-ipv6", "mdns.disable_ipv6", "No multicast DNS over IPv6."),
    "encrypt": AgentFlag(TEXT, "-encrypt=KEY", "encrypt_key", "Encryption key of the cluster, in base64."),
    "keyring-file": AgentFlag(
        TEXT,
        "-keyring-file=FILE",
        "keyring_file",
        "JSON file with encryption keys, updated by the agent.",
    ),
    "trusted": AgentFlag(
        LIST, "-trusted=NETWORK", "trusted", "Public network that may join without a key; repeatable."
    ),
    "event-handler": AgentFlag(
        LIST, "-event-handler=[EVENT=]SCRIPT", "event_handlers", "Script to run on events; repeatable."
    ),
    "join": AgentFlag(
        LIST,
        "-join=ADDR",
        "start_join",
        "Member to join at start; if none responds, the agent exits. Repeatable.",
    ),
    "replay": AgentFlag(BOOLEAN, "-replay", "replay_on_join", "Deliver user events from before the join."),
    "retry-join": AgentFlag(LIST, "-retry-join=ADDR", "retry_join", "Member to join, with retries; repeatable."),
    "retry-interval": AgentFlag(TEXT, "-retry-interval=30s", "retry_interval", "Pause between retries."),
    "retry-max": AgentFlag(INTEGER, "-retry-max=0", "retry_max_attempts", "Exit after this many retries; 0: never."),
    "rejoin": AgentFlag(
        BOOLEAN, "-rejoin", "rejoin_after_leave", "Join the members in the snapshot even after a leave."
    ),
    "snapshot": AgentFlag(
        TEXT, "-snapshot=FILE", "snapshot_path", "File that keeps members and clocks across restarts."
    ),
    "log-level": AgentFlag(
        TEXT, "-log-level=info", "log_level", "Least severe level to log: trace, debug, info, warn or err."
    ),
    "profile": AgentFlag(TEXT, "-profile=lan", "profile", "Timing: lan, wan or local."),
    "protocol": AgentFlag(INTEGER, "-protocol=5", "protocol", "Serf protocol version."),
    "role": AgentFlag(TEXT, "-role=ROLE", "role", "Deprecated: -tag role=ROLE."),
    "tag": AgentFlag(LIST, "-tag KEY=VALUE", "tags", "Tag of this node; repeatable."),
    "tags-file": AgentFlag(TEXT, "-tags-file=FILE", "tags_file", "JSON file with tags, updated by the agent."),
    "rpc-addr": AgentFlag(TEXT, "-rpc-addr=127.0.0.1:7373", "rpc_addr", "Address for clients."),
    "syslog": AgentFlag(BOOLEAN, "-syslog", "enable_syslog", "Also log to syslog."),
    "broadcast-timeout": AgentFlag(
        TEXT, "-broadcast-timeout=5s", "broadcast_timeout", "Time limit for sending a broadcast."
    ),
    "disable-compression": AgentFlag(BOOLEAN, "-disable-compression", "", "Send messages uncompressed."),
}
