"""The flags of `serf agent`, and the keys of Serf's configuration files that they override."""

from __future__ import annotations

from gossipd.serfcli.flags import LIST, SWITCH, TEXT, WHOLE

PATHS, NO_COMPRESSION = "config-file", "disable-compression"

FLAGS: dict[str, tuple[str, str, str, str]] = {
    # flag: kind, how it is written, key in Serf's files, help
    "node": (TEXT, "-node=NAME", "node_name", "Name of this node; default: the host name."),
    "bind": (TEXT, "-bind=0.0.0.0:7946", "bind", "Address of the gossip sockets."),
    "advertise": (TEXT, "-advertise=ADDR", "advertise", "Address for other members."),
    "iface": (TEXT, "-iface=NAME", "interface", "Interface to bind to and to discover members on."),
    "config-file": (LIST, "-config-file=FILE", "", "JSON file with settings; repeatable."),
    "config-dir": (f"{LIST}:{PATHS}", "-config-dir=DIR", "", "Directory of *.json files; repeatable."),
    "discover": (TEXT, "-discover=CLUSTER", "discover", "Find members of this cluster by multicast DNS."),
    "mdns-iface": (TEXT, "-mdns-iface=NAME", "mdns.interface", "Interface for multicast DNS."),
    "mdns-disable-ipv4": (SWITCH, "-mdns-disable-ipv4", "mdns.disable_ipv4", "No multicast DNS over IPv4."),
    "mdns-disable-ipv6": (SWITCH, "-mdns-disable-ipv6", "mdns.disable_ipv6", "No multicast DNS over IPv6."),
    "encrypt": (TEXT, "-encrypt=KEY", "encrypt_key", "Encryption key of the cluster, in base64."),
    "keyring-file": (
        TEXT,
        "-keyring-file=FILE",
        "keyring_file",
        "JSON file with encryption keys, updated by the agent.",
    ),
    "event-handler": (LIST, "-event-handler=[EVENT=]SCRIPT", "event_handlers", "Script to run on events; repeatable."),
    "join": (
        LIST,
        "-join=ADDR",
        "start_join",
        "Member to join at start; if none responds, the agent exits. Repeatable.",
    ),
    "replay": (SWITCH, "-replay", "replay_on_join", "Deliver user events from before the join."),
    "retry-join": (LIST, "-retry-join=ADDR", "retry_join", "Member to join, with retries; repeatable."),
    "retry-interval": (TEXT, "-retry-interval=30s", "retry_interval", "Pause between retries."),
    "retry-max": (WHOLE, "-retry-max=0", "retry_max_attempts", "Exit after this many retries; 0: never."),
    "rejoin": (SWITCH, "-rejoin", "rejoin_after_leave", "Join the members in the snapshot even after a leave."),
    "snapshot": (TEXT, "-snapshot=FILE", "snapshot_path", "File that keeps members and clocks across restarts."),
    "log-level": (TEXT, "-log-level=info", "log_level", "Least severe level to log: trace, debug, info, warn or err."),
    "profile": (TEXT, "-profile=lan", "profile", "Timing: lan, wan or local."),
    "protocol": (WHOLE, "-protocol=5", "protocol", "Serf protocol version."),
    "role": (TEXT, "-role=ROLE", "role", "Deprecated: -tag role=ROLE."),
    "tag": (LIST, "-tag KEY=VALUE", "tags", "Tag of this node; repeatable."),
    "tags-file": (TEXT, "-tags-file=FILE", "tags_file", "JSON file with tags, updated by the agent."),
    "rpc-addr": (TEXT, "-rpc-addr=127.0.0.1:7373", "rpc_addr", "Address for clients."),
    "syslog": (SWITCH, "-syslog", "enable_syslog", "Also log to syslog."),
    "broadcast-timeout": (TEXT, "-broadcast-timeout=5s", "broadcast_timeout", "Time limit for sending a broadcast."),
    "disable-compression": (SWITCH, "-disable-compression", "", "Send messages uncompressed."),
}
