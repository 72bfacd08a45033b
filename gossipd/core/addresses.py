"""Conversions between the forms of a network address.

The program uses (host, port) pairs. On the wire, a host is 4 or 16 raw bytes. Users write `host:port`.

`ipaddress` is imported only where it is used. Several gossipctl commands load this module through the settings, and the
import would add 3 ms to each of them.
"""

from __future__ import annotations

from gossipd.errors import WireError

Address = tuple[str, int]
"""A numeric host and a port, as used by socket calls. An IPv4-mapped IPv6 address appears in its IPv4 form."""

PORT_MAX = 65535
ANY_IP4 = "0.0.0.0"
"""The wildcard for all IPv4 addresses of this machine."""
ANY_IP6 = "::"
"""The wildcard for all addresses of this machine, both IPv4 and IPv6."""
WILDCARDS = (ANY_IP4, ANY_IP6)
_IPV4_MAPPED_PREFIX = bytes(10) + b"\xff\xff"


def unpack_ip(raw: bytes) -> str:
    """Convert 4 or 16 raw bytes to a numeric host. An IPv4-mapped IPv6 address is returned in its IPv4 form.

    Raises WireError for any other length.
    """
    raw = plain_ip(raw)
    if len(raw) == 4:
        return "%d.%d.%d.%d" % tuple(raw)
    if len(raw) == 16:
        from ipaddress import IPv6Address

        return str(IPv6Address(raw))
    raise WireError("bad address", f"{len(raw)} bytes")


def pack_ip(host: str) -> bytes:
    """Convert a numeric host to 4 or 16 raw bytes, dropping any IPv6 zone. Raises ValueError if it is not numeric."""
    from ipaddress import ip_address

    return ip_address(host.partition("%")[0]).packed


def plain_ip(raw: bytes) -> bytes:
    """Shorten a raw IPv4-mapped address to the 4 bytes that RPC clients expect. Return any other one unchanged."""
    return raw[12:] if len(raw) == 16 and raw.startswith(_IPV4_MAPPED_PREFIX) else raw


def format_address(address: Address) -> str:
    """Format an address as `host:port`, with brackets around an IPv6 host."""
    host, port = address
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def parse_address(text: str, default_port: int) -> Address:
    """Parse `host`, `host:port`, `[v6]`, `[v6]:port` or a bare IPv6 address. A host name is accepted but not resolved.

    Raises ValueError with a message for the user.
    """
    host, port_text = _split_host_port(text)
    if not host:
        raise ValueError(f"address {text!r} has no host")
    if port_text is None:
        return host, default_port
    if not (port_text.isascii() and port_text.isdigit()) or not 0 <= int(port_text) <= PORT_MAX:
        raise ValueError(f"address {text!r}: port must be a number from 0 to {PORT_MAX}")
    return host, int(port_text)


def _split_host_port(text: str) -> tuple[str, str | None]:
    """Split an address into its host and the text of its port, which is None if there is no port.

    Raises ValueError if brackets are misplaced.
    """
    if text.startswith("["):
        host, bracket, rest = text[1:].partition("]")
        if not bracket or (rest and not rest.startswith(":")):
            raise ValueError(f"address {text!r}: expected [host]:port")
        return host, rest[1:] if rest else None
    if text.count(":") > 1:
        return text, None  # An IPv6 address without brackets cannot have a port.
    host, colon, port = text.partition(":")
    return host, port if colon else None


def is_loopback(host: str) -> bool:
    """Return True for a numeric loopback address and for `localhost`. Other names are not resolved, and give False."""
    numeric = host.isascii() and host.replace(".", "").isdigit()
    return host in ("localhost", "::1") or (numeric and host.startswith("127."))
