"""Extracts an invitation from text that was pasted from a chat or an email, with punctuation and line breaks."""

from __future__ import annotations

import re
from unicodedata import category, normalize

SECRET_CHARS = 26  # the length of an invitation's secret
ADDRESS_CHARS_MAX = 300  # enough for a host name (253 characters) and a port
ADDRESSES_MAX = 8  # the most addresses in one invitation

# A slash and the secret, which line wrapping may have interrupted with spaces or hyphens.
_SECRET = re.compile(rf"/((?:[\s-]{{0,200}}[a-z0-9]){{{SECRET_CHARS}}})(?![a-z0-9])", re.IGNORECASE)
_COMMAND = re.compile(r"gossipctl\s+accept\b")
# A host name, an IPv4 address or a bracketed IPv6 address, with an optional port, at the end of the text.
_ADDRESS = re.compile(r"(\[[0-9a-f]*:[\w:.%-]+\]|[^\W_][\w.-]*)(:\d+)?$", re.IGNORECASE)
# An IPv6 address without brackets at the end of the text.
_BARE_IPV6 = re.compile(r"(?<![^\W_])(?:[0-9a-f]{1,4}|(?=::))(:[0-9a-f.]*){2,}(%[\w.-]+)?$", re.IGNORECASE)
# An IP address with an optional port, possibly after punctuation.
_NUMERIC = re.compile(r"\W*(\d+(\.\d+){3}|\[[0-9a-f:.]+\]|[0-9a-f]*(:[0-9a-f]*){2,7})(:\d+)?", re.IGNORECASE)
# The start of an IP address, as opposed to a time of day such as 10:15:00, which `_NUMERIC` also matches.
_IP_START = re.compile(r"\d+\.|\[|.*::|([^:]*:){7}")


def extract_invitation(pasted: str) -> str:
    """Return the last invitation in `pasted`, as ADDRESS/SECRET.

    If there is none, returns the last word that contains a slash, so that the daemon can say what is wrong with it, or
    "" if there is no such word.
    """
    # Normalize dashes, and drop invisible characters and backslashes.
    text = "".join(
        "-" if category(character) == "Pd" else character
        for character in normalize("NFKC", pasted)
        if category(character) != "Cf" and character != "\\"
    )
    text = re.sub(r"(?m)^[ \t]*[>|][>| \t]*", "", text)  # the prefixes of quoted lines
    for secret in reversed([*_SECRET.finditer(text)]):
        if address := _trailing_addresses(text[: secret.start()]):
            return f"{address}/{''.join(secret[1].split())}"
    words = [word for word in text.split() if "/" in word]
    return words[-1].strip("'\"`") if words else ""


def _trailing_addresses(text: str) -> str:
    """Return the comma-separated IP addresses at the end of `text`, or else the single address there, or ""."""
    *earlier, last = text.rsplit(",", ADDRESSES_MAX)
    addresses = ["".join(last.split())]
    if not _NUMERIC.fullmatch(addresses[0]):
        return _trailing_address(text)
    for part in reversed(earlier):
        address = _trailing_address(part)
        if not _NUMERIC.fullmatch(address) or not _IP_START.match(address):
            break
        addresses.insert(0, address)
        if address != "".join(part.split()):
            break  # Other text precedes this address.
    return ",".join(addresses) if len(addresses) > 1 else _trailing_address(text)


def _trailing_address(text: str) -> str:
    """Return the address at the end of `text`, even if line breaks have split it, or "" if there is none."""
    *before_command, rest = _COMMAND.split(text)
    words = rest.split() or [""]
    joined = "".join(words)
    # After "gossipctl accept" without options, all remaining words are parts of the address.
    is_only_address = before_command and not any(re.fullmatch(r"--.*|-[a-z]", word) for word in words)
    numeric = filter(_NUMERIC.fullmatch, [joined, words[-1], "".join(words[-2:]), "".join(words[-3:])])
    candidate = next(numeric, joined if is_only_address else words[-1])
    candidate = candidate[-ADDRESS_CHARS_MAX:]
    match = _BARE_IPV6.search(candidate) or _ADDRESS.search(candidate)
    return match[0] if match else ""
