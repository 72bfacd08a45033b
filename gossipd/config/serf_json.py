"""Serf's configuration files, read as gossipd's settings."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any

from gossipd.config.schema import COUNT_MAX
from gossipd.config.source import ConfigSource, NotUtf8, did_you_mean, in_line, read_text
from gossipd.config.syntax_errors import wrong_json
from gossipd.config.value_types import got_suffix, is_address, read_duration
from gossipd.core.addresses import ANY_IP4, WILDCARDS, format_address, parse_address
from gossipd.core.swim.config import DEFAULT_PORT
from gossipd.errors import ConfigError

SERFS_RPC = "127.0.0.1:7373"
"""The default address of Serf's agent for clients."""
MDNS = "mdns"
HANDLERS = "event_handlers"
SEEDS = ("start_join", "retry_join")

MEANINGS: dict[str, str] = {
    # Serf's key: gossipd's setting
    "node_name": "node.name",
    "protocol": "node.protocol",
    "tags": "node.tags",
    "role": "node.tags",  # after tags: it wins over them
    "tags_file": "node.tags_file",
    "bind": "network.bind",
    "interface": "network.interface",
    "advertise": "network.advertise",
    "profile": "network.profile",
    "discover": "discovery.cluster",
    "mdns.interface": "discovery.interfaces",
    "mdns.disable_ipv4": "discovery.ipv4",
    "mdns.disable_ipv6": "discovery.ipv6",
    "encrypt_key": "encryption.key",
    "keyring_file": "encryption.keyring_file",
    "start_join": "join.seeds",
    "retry_join": "join.seeds",
    "retry_interval": "join.retry_interval",
    "retry_max_attempts": "join.retry_max",
    "replay_on_join": "join.replay",
    "snapshot_path": "snapshot.path",
    "rejoin_after_leave": "snapshot.rejoin_after_leave",
    "rpc_addr": "rpc.tcp",
    "rpc_auth": "rpc.auth_key",
    "log_level": "log.level",
    "leave_on_terminate": "leave.on_terminate",
    "skip_leave_on_interrupt": "leave.on_interrupt",
    "broadcast_timeout": "serf.broadcast_timeout",
    "reconnect_interval": "serf.reconnect_interval",
    "reconnect_timeout": "serf.reconnect_timeout",
    "tombstone_timeout": "serf.tombstone_timeout",
    "disable_name_resolution": "serf.resolve_name_conflicts",
    "query_response_size_limit": "serf.query_response_size_limit",
    "query_size_limit": "serf.query_size_limit",
    "user_event_size_limit": "serf.user_event_size_limit",
}
NO_EFFECT = ("enable_compression", "disable_coordinates", "validate_node_names", "msgpackusenewtimeformat")
"""Keys without effect in Serf too."""
IGNORED = {
    "enable_syslog": "the log goes to standard error",
    "syslog_facility": "the log goes to standard error",
    "statsd_addr": "gossipd sends nothing to statsd",
    "statsite_addr": "gossipd sends nothing to statsite",
}
KEYS = (*MEANINGS, HANDLERS, *NO_EFFECT, *IGNORED)
SERFS_NAMES = {setting: name for name, setting in reversed(MEANINGS.items())}
"""By our names. Of several, the first in `MEANINGS`."""


def _inverted(value: Any) -> Any:
    return not value if isinstance(value, bool) else value


def _bind(value: Any) -> Any:
    return f"{ANY_IP4}{value}" if str(value).startswith(":") else value


def _advertise(value: Any) -> Any:
    """Without a port, Serf advertises its default port and not the one it is bound to."""
    try:
        address = parse_address(value, DEFAULT_PORT)
    except (AttributeError, ValueError):
        return value  # reported where all settings are checked
    return None if address[0] in WILDCARDS else format_address(address)


def _count(value: Any) -> Any:
    """Serf cuts off decimal places."""
    return int(max(0, min(value, COUNT_MAX))) if type(value) in (int, float) else value


def _positive(value: Any) -> Any:
    return _count(value) or None


def _duration(value: Any, least_s: float = 0.01) -> Any:
    seconds = read_duration(value)
    if seconds is None or seconds >= least_s:
        return value
    return least_s if seconds > 0 else None


def _long_duration(value: Any) -> Any:
    """Serf raises these to 1 s, too."""
    return _duration(value, 1.0)


CONVERSIONS: dict[str, Callable[[Any], Any]] = {
    "role": lambda value: {"role": value},
    "bind": _bind,
    "advertise": _advertise,
    "protocol": _positive,
    "mdns.interface": lambda value: [value],
    "mdns.disable_ipv4": _inverted,
    "mdns.disable_ipv6": _inverted,
    **dict.fromkeys(SEEDS, lambda value: list(filter(is_address, value))),
    "retry_interval": _long_duration,
    "broadcast_timeout": _long_duration,
    "retry_max_attempts": _count,
    "skip_leave_on_interrupt": _inverted,
    "disable_name_resolution": _inverted,
    "reconnect_interval": _duration,
    "reconnect_timeout": _duration,
    "tombstone_timeout": _duration,
    "query_response_size_limit": _count,
    "query_size_limit": _count,
    "user_event_size_limit": _positive,
}
"""Serf starts with values that gossipd refuses: they become the nearest valid ones, or None for the default."""


class SerfSettings(ConfigSource):
    """Settings by Serf's names. Empty, zero and false values change nothing: they do not undo an earlier file."""

    lists_add_up = True

    def __init__(self, given: Mapping[str, Any]) -> None:
        super().__init__({}, given.get(HANDLERS) or ())
        self.given = given
        self._names: dict[str, str] = {}  # Serf's name of a setting
        for name, setting in MEANINGS.items():
            value = given.get(name)
            if value and (value := CONVERSIONS.get(name, lambda value: value)(value)) is not None:
                self._set(name, setting, value)

    def _set(self, name: str, setting: str, value: Any) -> None:
        section, _, key = setting.partition(".")
        chosen = self.values.setdefault(section, {})
        before = chosen.get(key)
        if isinstance(value, dict) and isinstance(before, dict):
            value = before | value
        elif isinstance(value, list) and isinstance(before, list):
            value = before + value
        chosen[key] = value
        self._names[setting] = name

    def where(self, section: str, key: str = "", table: int = 0) -> str:
        setting = super().where(section, key)
        return self._names.get(setting, setting)

    def name(self, section: str, key: str) -> str:
        return SERFS_NAMES.get(f"{section}.{key}", key)


def apply_role(sources: Sequence[SerfSettings]) -> None:
    """Serf applies its old key `role` after the tags of all files and flags."""
    roles = [source.given["role"] for source in sources if source.given.get("role")]
    for source in sources:
        tags = source.values.get("node", {}).get("tags")
        if roles and isinstance(tags, dict) and "role" in tags:
            tags["role"] = roles[-1]


class SerfFile(SerfSettings):
    """One file. Raises ConfigError if it is not JSON, or has an unknown key."""

    def __init__(self, path: str, text: str | None = None) -> None:
        """Without a `text`, the file is read as Serf reads it, which replaces what is not UTF-8; a notice says so."""
        notices = []
        if text is None:
            try:
                text = read_text(path)
            except NotUtf8 as error:
                text, notices = read_text(path, errors="replace"), [str(error)]
        self.path, self._text = path, text
        given = _flat(_first_value(self._text, path))
        unknown = [f"{self._where(name)}: unknown key{_meant(name)}" for name in given if name not in KEYS]
        if unknown:
            raise ConfigError("\n".join(unknown))
        if not isinstance(given.get("role") or "", str):
            raise ConfigError(f"{self._where('role')}: expected a string{got_suffix(given['role'])}")
        for name in (HANDLERS, *SEEDS):
            items = given.get(name) or []
            if not isinstance(items, list) or not all(isinstance(item, str | None) for item in items):
                raise ConfigError(f"{self._where(name)}: expected a list of strings")
            given[name] = [item or "" for item in items]
        super().__init__(given)
        self.specs_where = self._where(HANDLERS)
        notices += [f"{self._where(name)}: ignored, {why}" for name, why in IGNORED.items() if given.get(name)]
        notices += [
            f"{self._where(name)}: {seed!r} is not an address"
            for name in SEEDS
            for seed in given[name]
            if not is_address(seed)
        ]
        self.notices = notices

    def where(self, section: str, key: str = "", table: int = 0) -> str:
        return self._where(super().where(section, key, table))

    def _where(self, name: str) -> str:
        word = f'"{name.rpartition(".")[2]}"'
        line = next((number for number, line in enumerate(self._text.splitlines(), 1) if word in line.lower()), 0)
        return f"{self.path}:{line}: {in_line(name)}" if line else f"{self.path}: {in_line(name)}"


def _meant(name: str) -> str:
    """The end of the message about an unknown key, which may be one of ours."""
    ours = [serfs for setting, serfs in SERFS_NAMES.items() if name in (setting, setting.partition(".")[2])]
    return f"; did you mean {ours[0]}?" if ours else did_you_mean(name, KEYS, "; see gossipd-from-serf(7)")


def _first_value(document: str, path: str) -> dict[str, Any]:
    """The object at the beginning of the file; Serf ignores the rest."""
    import json  # takes 2 ms, and only Serf's files need it

    try:
        start = len(document) - len(document.lstrip(" \t\r\n"))
        value, _ = json.JSONDecoder(object_hook=_without_null).raw_decode(document, start)
        text = json.dumps(value, ensure_ascii=False)  # perhaps with half a surrogate pair, which Serf replaces, too
        value = json.loads(text.encode("utf-16", "surrogatepass").decode("utf-16", "replace"))
    except (ValueError, RecursionError) as error:
        raise wrong_json(path, document, error) from None
    if not isinstance(value, dict | None):
        raise ConfigError(f"{path}: expected an object")
    return value or {}


def _without_null(given: dict[str, Any]) -> dict[str, Any]:
    """`null` counts as an empty value."""
    return {key: "" if value is None else value for key, value in given.items()}


def _flat(given: dict[str, Any]) -> dict[str, Any]:
    """Keys in lower case, as Serf accepts any; those in `mdns` as `mdns.KEY`."""
    found: dict[str, Any] = {}
    for key, value in given.items():
        name = key.lower()
        if name == MDNS and isinstance(value, dict):
            found |= {f"{MDNS}.{inner.lower()}": item for inner, item in value.items()}
        elif name != MDNS or value:
            found[name] = value
    return found
