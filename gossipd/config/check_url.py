"""The settings `http` and `tls_verify` of a service."""

from __future__ import annotations

import re
from typing import NamedTuple

from gossipd.config.value_types import Text, ValueType, validate_host
from gossipd.model.services.tags import PORT_MAX

HTTP_BYTES_MAX = 1024
"""The size limit for the path or URL that a check requests."""

# urllib's parser accepts almost anything, and what it rejects depends on the version of Python.
_URL = r"(?is)(https?)://((\[[^]/?#]*\]|[^:/?#]*)(?::([^/?#]*))?)([/?][^#]*)?(?:#.*)?"
_HOST = r"(?a)(?=.{1,254}$)[\w-]{1,63}(\.[\w-]{1,63})*\.?|\[[\w.]*:[\w:.]+\]"


class CheckUrl(NamedTuple):
    """What an HTTP check requests."""

    scheme: str
    authority: str  # the value of the header Host
    host: str  # without brackets or a trailing dot
    port: int
    path: str  # with the query

    def __str__(self) -> str:
        """Return the URL without its query, which may contain a token."""
        return f"{self.scheme}://{self.authority}{self.path.partition('?')[0]}"


def parse_url(text: str) -> CheckUrl:
    """Split a whole URL. Raises a ValueError that says what is wrong with it."""
    match = re.fullmatch(_URL, text)
    if not match:
        raise ValueError("it must begin with /, http:// or https://")
    scheme, authority, host, port, path = match.groups("")
    scheme = scheme.lower()
    if "@" in authority:
        raise ValueError("a check cannot log in, so use run with curl")
    try:
        validate_host(host.strip("[]") if re.fullmatch(_HOST, host) else "")
    except (OSError, ValueError):
        raise ValueError("its host is not a valid name or address") from None
    if authority == host:
        port = "443" if scheme == "https" else "80"
    if not (port.isdecimal() and 0 < int(port) <= PORT_MAX):
        raise ValueError(f"its port must be from 1 to {PORT_MAX}")
    return CheckUrl(scheme, authority, host.strip("[].").lower(), int(port), "/" + path.removeprefix("/"))


class PathOrUrl(Text):
    """A path, a whole URL, or the empty string."""

    def __init__(self) -> None:
        super().__init__('a path such as "/health", or a URL such as "https://shop.example/health"', HTTP_BYTES_MAX)

    def defect(self, value: object) -> str:
        """Return what is wrong with the text, or ""."""
        if (defect := super().defect(value)) or not isinstance(value, str):
            return defect
        if value and not value.startswith("/"):
            try:
                parse_url(value)
            except ValueError as error:
                return str(error)
        return "" if re.fullmatch("[!-~]*", value) else "spaces and non-ASCII characters must be percent-encoded"


class Verification(ValueType):
    """A boolean, or the path of a file with the certificates to trust."""

    expected = "true, false, or the absolute path of a CA file"

    def read(self, value: object) -> bool | str:
        """Return the value unchanged, or raise ValueError if it is invalid."""
        return value if isinstance(value, bool) else Text(self.expected, pattern=r"/[^\x00-\x1f]*").read(value)
