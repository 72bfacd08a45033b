"""Types of settings: each checks a TOML value and converts it, or says what it expected."""

from __future__ import annotations

import re
import socket
from abc import ABC, abstractmethod
from collections.abc import Mapping

from gossipd.config.source import did_you_mean, in_line
from gossipd.core.addresses import ANY_IP6, parse_address
from gossipd.core.event_filters import KINDS, EventFilter, parse_filter
from gossipd.errors import CommandError

_UNITS = {"ns": 1e-9, "us": 1e-6, "µs": 1e-6, "μs": 1e-6, "ms": 1e-3, "s": 1.0, "m": 60.0, "h": 3600.0}
INTERFACE_BYTES_MAX = 15  # linux/if.h, IFNAMSIZ
DURATION_MAX_S = float(1 << 63) / 1e9  # in Go nanoseconds in a signed 64-bit number
_HOST_NAME = re.compile(r"(?=.*[^.-])[^\s\0-,/:-@\[-^`{-\x7f]+")
"""Of ASCII only letters, digits, dots, dashes and underscores. Others may be part of an international name."""
_STEP = r"(\d+\.?\d*|\.\d+)(ns|us|µs|μs|ms|s|m|h)"


class ValueType(ABC):
    """One kind of value. `expected` completes "expected ..."; `limits` is a sentence about the allowed range."""

    expected = ""
    limits = ""

    @abstractmethod
    def read(self, value: object) -> object:
        """The value as the program keeps it. Raises ValueError with what was expected."""

    def show(self, value: object) -> str:
        """The value in TOML; the inverse of `read`."""
        if isinstance(value, tuple):
            return "[" + ", ".join(map(self.show, value)) + "]"
        if isinstance(value, dict):
            return (
                "{ " + ", ".join(f"{quote(key)} = {quote(text)}" for key, text in value.items()) + " }"
                if value
                else "{}"
            )
        return str(value).lower() if isinstance(value, int) else quote(str(value))


class Text(ValueType):
    """A string without NULs, which neither paths nor environments can hold; it must match `pattern` as a whole."""

    def __init__(self, expected: str = "a string", bytes_max: int = 0, pattern: str = ".*") -> None:
        self.expected, self._bytes_max, self._pattern = expected, bytes_max, pattern

    def read(self, value: object) -> str:
        if (
            not isinstance(value, str)
            or "\0" in value
            or (self._bytes_max and not self._fits(value))
            or not re.fullmatch(self._pattern, value, re.DOTALL)
        ):
            raise ValueError(self.expected)
        return value

    def _fits(self, value: str) -> bool:
        try:
            return len(value.encode()) <= self._bytes_max
        except UnicodeError:
            return False


class InterfaceText(Text):
    """The name of a network interface, or a network that its address is in."""

    def __init__(self) -> None:
        super().__init__(
            'the name of a network interface such as "eth0", or a network such as "10.0.0.0/8"',
            INTERFACE_BYTES_MAX,
            r"\S*",
        )

    def read(self, value: object) -> str:
        if not isinstance(value, str) or "/" not in value:
            return super().read(value)
        from ipaddress import ip_network

        try:
            ip_network(value, strict=False)
        except ValueError:
            raise ValueError(self.expected) from None
        return value


class Choice(ValueType):
    """One of a few words, in any case. `others` are synonyms."""

    def __init__(self, *words: str, others: Mapping[str, str] | None = None) -> None:
        self.words = words
        self._meaning = {**{word: word for word in words}, **(others or {})}
        self.expected = "one of " + ", ".join(quote(word) for word in words)
        self.limits = self.expected.capitalize() + "."

    def read(self, value: object) -> str:
        meaning = self._meaning.get(value.lower()) if isinstance(value, str) else None
        if meaning is None:
            raise ValueError(self.expected)
        return meaning


class Boolean(ValueType):
    expected = "true or false"

    def read(self, value: object) -> bool:
        if not isinstance(value, bool):
            raise ValueError(self.expected)
        return value


class Integer(ValueType):
    """A whole number from `low` to `high`."""

    def __init__(self, low: int, high: int, unit: str = "") -> None:
        self._low, self._high = low, high
        self.expected = f"a whole number from {low} to {high}" + (f" ({unit})" if unit else "")
        self.limits = f"Allowed: {low} to {high}" + (f" {unit}" if unit else "") + "."

    def read(self, value: object) -> int:
        if not isinstance(value, int) or isinstance(value, bool) or not self._low <= value <= self._high:
            raise ValueError(self.expected)
        return value


class Seconds(ValueType):
    """A duration of at least `low` seconds; with `off`, zero is allowed too and disables something."""

    def __init__(self, low: float, off: bool = False) -> None:
        self._low, self._off = low, off
        least = f" of at least {show_duration(low)}" if low > 0 else ""
        zero = ', or "0s"' if off else ""
        self.limits = f"At least {show_duration(low)}{zero}." if low > 0 else ""
        self.expected = f'a duration{least} such as "1.5s", "200ms" or "1h30m"{zero}, or a number of seconds'

    def read(self, value: object) -> float:
        seconds = read_duration(value)
        if seconds is None or not (seconds >= self._low or (self._off and seconds == 0)):
            raise ValueError(self.expected)
        return seconds

    def show(self, value: object) -> str:
        assert isinstance(value, float | int)
        return quote(show_duration(value))


class Durations(ValueType):
    """A list of durations, rising; exactly `count` of them if given."""

    def __init__(self, count: int = 0) -> None:
        self._count = count
        many = f"{count} durations" if count else "at least one duration"
        self.expected = f'a list of {many}, none shorter than the one before, such as ["0s", "10ms"]'

    def read(self, value: object) -> tuple[float, ...]:
        items = [read_duration(item) for item in value] if isinstance(value, list) else []
        seconds = [item for item in items if item is not None and item >= 0]
        right = len(seconds) == len(items) == (self._count or max(1, len(items)))
        if not right or seconds != sorted(seconds):
            wrong = [item for item in value if read_duration(item) is None] if isinstance(value, list) else []
            raise ValueError(self.expected + (got_suffix(wrong[0]) if wrong else ""))
        return tuple(seconds)

    def show(self, value: object) -> str:
        assert isinstance(value, tuple)
        return "[" + ", ".join(quote(show_duration(item)) for item in value) + "]"


class AddressText(ValueType):
    """`host`, `host:port`, `[v6]:port` or bare IPv6, kept as text; empty unless `needed`.

    With `port_needed`, a port alone means all addresses.
    """

    def __init__(self, needed: bool = False, port_needed: bool = False) -> None:
        self._needed, self._port_needed = needed, port_needed
        self.expected = (
            'an address such as "192.0.2.10:7946"'
            if port_needed
            else 'an address such as "192.0.2.10", "192.0.2.10:7946" or "[2001:db8::1]:7946"'
        )

    def read(self, value: object) -> str:
        if not isinstance(value, str) or (self._needed and not value):
            raise ValueError(self.expected)
        if self._port_needed and value.startswith(":"):
            value = f"[{ANY_IP6}]{value}"
        if value:
            try:
                host, port = parse_address(value, -1)
                check_host(host)
            except (OSError, ValueError):
                raise ValueError(self.expected) from None
            if port < 0 and self._port_needed:
                raise ValueError(self.expected)
        return value


class SeedText(ValueType):
    """An address, or where to find addresses."""

    expected = 'an address, "dns:NAME", "srv:NAME", "file:/PATH" or "exec:/PATH ARGUMENT"'

    def read(self, value: object) -> str:
        kind, rest = split_seed(value) if isinstance(value, str) else ("", "")
        if kind in ("file", "exec"):
            right = rest.startswith("/") and "\0" not in rest
        else:
            try:
                AddressText(needed=True).read(rest)
                right = kind != "srv" or ":" not in rest
            except ValueError:
                right = False
        if not right:
            raise ValueError(self.expected)
        return str(value)


def split_seed(text: str) -> tuple[str, str]:
    """("dns", "srv", "file" or "exec", the rest); ("", text) for an address. Only digits after the colon are a port."""
    kind, colon, rest = text.partition(":")
    is_address = not colon or (rest.isascii() and rest.isdigit()) or kind not in ("dns", "srv", "file", "exec")
    return ("", text) if is_address else (kind, rest)


def is_address(text: str) -> bool:
    try:
        return bool(AddressText(needed=True).read(text))
    except ValueError:
        return False


def seeds_in(text: str) -> list[tuple[int, str]]:
    """Line, from 1, and text of each address: blanks, commas or new lines are between them, comments begin with #."""
    return [
        (number, word)
        for number, line in enumerate(text.splitlines(), 1)
        for word in line.partition("#")[0].replace(",", " ").split()
    ]


def check_host(host: str) -> None:
    """Raises OSError or ValueError for what is neither a numeric address nor a possible name."""
    host = host.rpartition("/")[2]  # members may be written NAME/HOST, as in Serf
    if ":" in host:
        socket.inet_pton(socket.AF_INET6, host.partition("%")[0])
    elif host.replace(".", "").isdigit():
        socket.inet_pton(socket.AF_INET, host)
    elif not _HOST_NAME.fullmatch(host):
        raise ValueError(host)


class ListOf(ValueType):
    """A list of values of one kind, none of them empty."""

    def __init__(self, each: ValueType, expected: str) -> None:
        self._each, self.expected = each, expected

    def read(self, value: object) -> tuple[object, ...]:
        if not isinstance(value, list):
            raise ValueError(self.expected)
        for item in value:
            try:
                self._each.read(item or None)
            except ValueError:
                raise ValueError(self.expected + got_suffix(item)) from None
        return tuple(value)


class SeedList(ListOf):
    """A list of seeds. A text may hold several addresses, as a line of a file of seeds does."""

    def __init__(self) -> None:
        super().__init__(
            SeedText(),
            'a list of addresses such as ["192.0.2.10", "db1.example:7946"], also "dns:NAME", '
            '"srv:NAME", "file:/PATH" or "exec:/PATH ARGUMENT"',
        )

    def read(self, value: object) -> tuple[object, ...]:
        if not isinstance(value, list):
            raise ValueError(self.expected)
        return super().read([seed for item in value for seed in self._parts(item)])

    @staticmethod
    def _parts(item: object) -> list[object]:
        whole = not isinstance(item, str) or split_seed(item)[0] in ("file", "exec")
        return [item] if whole else [seed for _, seed in seeds_in(str(item))] or [item]


class Tags(ValueType):
    expected = 'a table of strings such as { role = "web" }'

    def read(self, value: object) -> dict[str, str]:
        if not isinstance(value, dict):
            raise ValueError(self.expected)
        for key, text in value.items():
            if not isinstance(text, str):
                raise ValueError(self.expected + no_string(key, text))
        return dict(value)


def tags_in_list(key: str, value: str) -> dict[str, str]:
    """The tags that were probably meant if this one looks like `a=1,b=2`; else none."""
    pairs = re.split(r"\s*,\s*(?=[\w.-]+=)", f"{key}={value}")
    return dict(pair.partition("=")[::2] for pair in pairs) if len(pairs) > 1 else {}


class Key(ValueType):
    """An encryption key in base64, perhaps with line breaks; empty for none. It never appears in a message."""

    expected = "16, 24 or 32 bytes in base64"
    _lengths = (16, 24, 32)

    def read(self, value: object) -> bytes:
        from binascii import Error, a2b_base64

        try:
            key = a2b_base64("".join(value.splitlines()), strict_mode=True) if isinstance(value, str) else b"?"
        except (Error, ValueError):
            key = b"?"
        if key and len(key) not in self._lengths:
            raise ValueError(self.expected)
        return key

    def show(self, value: object) -> str:
        from binascii import b2a_base64

        assert isinstance(value, bytes)
        return quote(b2a_base64(value, newline=False).decode())


class Filters(ValueType):
    """The events that a handler runs for."""

    expected = 'a list of events such as ["member-join", "user:deploy", "query:load"], or ["*"]'

    def read(self, value: object) -> tuple[EventFilter, ...]:
        if not isinstance(value, list) or not value:
            raise ValueError(self.expected)
        for word in value:
            if not isinstance(word, str) or self._meant(word) != [word]:
                raise ValueError(self.expected + got_suffix(word) + (self._hint(word) if isinstance(word, str) else ""))
        return tuple(map(parse_filter, value))

    @staticmethod
    def _meant(word: str) -> list[str]:
        """The events in a text without the blanks around them; none if one is unknown."""
        try:
            parse_filter(word)
            words = [word]  # a name may have commas
        except CommandError:
            words = word.split(",")
        words = [":".join(map(str.strip, part.split(":", 1))) for part in words]
        try:
            return [part for part in words if parse_filter(part)]
        except CommandError:
            return []

    def _hint(self, word: str) -> str:
        meant = self._meant(word)
        return f"; did you mean {', '.join(map(quote, meant))}?" if meant else did_you_mean(word, KINDS)

    def show(self, value: object) -> str:
        assert isinstance(value, tuple)
        return "[" + ", ".join(quote(f"{kind}:{name}" if name else kind) for kind, name in value) + "]"


def got_suffix(value: object) -> str:
    """`, not VALUE` as the end of a message, unless it is long or a list."""
    if not isinstance(value, str | int | float) or (isinstance(value, int) and value.bit_length() > 64):
        return ""  # Python does not show thousands of digits
    text = repr(value).lower() if isinstance(value, bool) else repr(value)
    return f", not {text}" if len(text) <= 60 else ""


def no_string(key: str, value: object) -> str:
    """The end of a message about a table of strings that has another value."""
    shown = got_suffix(value).removeprefix(", not ")
    return f"; {in_line(key)} needs quotes around {shown}" if shown else f"; {in_line(key)} is none"


def read_duration(value: object) -> float | None:
    """Seconds, from a number or from a string such as "1h30m", "1.5s" or "0"; None for anything else."""
    if isinstance(value, bool):
        return None
    if isinstance(value, int | float):
        return float(value) if abs(value) < DURATION_MAX_S else None  # no infinity, no nan
    if not isinstance(value, str):
        return None
    sign, digits = (-1.0, value[1:]) if value.startswith("-") else (1.0, value.removeprefix("+"))
    if digits == "0":
        return 0.0
    if not re.fullmatch(f"(?:{_STEP})+", digits, re.ASCII):
        return None
    seconds = sum(float(number) * _UNITS[unit] for number, unit in re.findall(_STEP, digits, re.ASCII))
    return sign * round(seconds, 9) if seconds < DURATION_MAX_S else None


def show_duration(seconds: float) -> str:
    """A duration as people write it: 0.2 is "200ms", 5400 is "1h30m"."""
    if 0 < seconds < 1:
        return f"{seconds * 1000:.6g}ms"
    if seconds < 60 or seconds % 60:
        return f"{seconds:.9g}s"
    hours, minutes = divmod(round(seconds / 60), 60)
    return (f"{hours}h" if hours else "") + (f"{minutes}m" if minutes else "")


def quote(text: str) -> str:
    """A TOML basic string."""
    escaped = text.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n").replace("\t", "\\t")
    return '"' + "".join(c if c.isprintable() else f"\\U{ord(c):08x}" for c in escaped) + '"'
