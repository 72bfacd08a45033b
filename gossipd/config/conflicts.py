"""Finds settings that are valid on their own but cannot be used in combination."""

from __future__ import annotations

from collections.abc import Iterator

from gossipd.config.schema import Config
from gossipd.config.value_types import is_port_only, show_duration
from gossipd.core.addresses import WILDCARDS, is_loopback, parse_address
from gossipd.core.serf.tags import TAGS_SINCE
from gossipd.core.services.labels import LABELS_BYTES_MAX


def conflict_errors(config: Config, rpc_needs_key: bool) -> Iterator[str]:
    """Yield an error message for each conflict in `config`.

    If `rpc_needs_key` is true, an RPC address that other hosts can reach without a key counts as a conflict.
    """
    swim = config.swim_config(name="", addr=b"", port=0, bind_port=0, keys=())
    if swim.probe_timeout_s > swim.probe_interval_s:
        timeout = show_duration(swim.probe_timeout_s)
        interval = show_duration(swim.probe_interval_s)
        yield f"{config.where('swim', 'probe_timeout')}: {timeout} is longer than probe_interval ({interval})"
    if config.encryption.key and config.encryption.keyring_file:
        key = _spelling(config, "encryption", "key", next_to="keyring_file")
        yield f"{config.where('encryption', 'keyring_file')}: cannot be combined with {key}"
    if config.node.tags_file and config.core.get("serf.tags"):
        tags = _spelling(config, "node", "tags", next_to="tags_file")
        yield f"{config.where('node', 'tags_file')}: cannot be combined with {tags}"
    if _host_of(config.network.advertise) in WILDCARDS:
        yield f"{config.where('network', 'advertise')}: a wildcard address cannot be advertised"
    if config.dns.bind and _host_of(config.dns.bind) in ("", *WILDCARDS):
        yield f'{config.where("dns", "bind")}: needs one address such as "127.0.0.1", not all addresses'
    if config.api.bind and not config.api.token and not is_loopback(_host_of(config.api.bind)):
        yield f"{config.where('api', 'bind')}: needs api.token, since it is not a loopback address"
    if (size := len(config.labels_blob())) > LABELS_BYTES_MAX:
        names = ", ".join(dict.fromkeys(one.name for one in config.services if one.labels or one.meta))
        yield f"the labels and meta of {names} take {size} bytes, but a machine may have only {LABELS_BYTES_MAX}"
    managed = config.managed_tags()
    if managed and config.serf_config().protocol < TAGS_SINCE:
        yield f"{config.where('node', 'protocol')}: services, jobs and handlers with once need {TAGS_SINCE} or higher"
    for name in managed:
        if name in config.core.get("serf.tags", ()):
            yield f"{config.where('node', 'tags')}: gossipd sets the tag {name} itself, so remove it here"
    if config.discovery.cluster and not (config.discovery.ipv4 or config.discovery.ipv6):
        yield f"{config.where('discovery', 'cluster')}: neither ipv4 nor ipv6 is enabled"
    if rpc_needs_key and rpc_is_open(config):
        auth_key = _spelling(config, "rpc", "auth_key", next_to="tcp")
        yield f"{config.where('rpc', 'tcp')}: needs {auth_key}, since it is not a loopback address"


def rpc_is_open(config: Config) -> bool:
    """Return True if other hosts can use the TCP RPC address without a key."""
    return bool(config.rpc.tcp) and not config.rpc.auth_key and not is_loopback(_host_of(config.rpc.tcp))


def _spelling(config: Config, section: str, key: str, next_to: str) -> str:
    """Return the name of `section.key` in the format, gossipd's or Serf's, of the source that sets `next_to`."""
    return config.explicit[section, next_to].source.spelling(section, key)


def _host_of(address: str) -> str:
    """Return the host part of `address`, or "" if it has none."""
    return parse_address(address, 0)[0] if address and not is_port_only(address) else ""
