"""Finds an invitation in text that was copied from a chat message or a mail, with its punctuation and line breaks."""

from __future__ import annotations

import re
from unicodedata import category, normalize

SECRET_CHARS = 26
ADDRESS_CHARS_MAX = 300  # a host name has 253
_SECRET = re.compile(rf"/((?:[\s-]{{0,200}}[a-z0-9]){{{SECRET_CHARS}}})(?![a-z0-9])", re.IGNORECASE)
_COMMAND = re.compile(r"gossipctl\s+accept\b")
_ADDRESS = re.compile(r"(\[[0-9a-f]*:[\w:.%-]+\]|[^\W_][\w.-]*)(:\d+)?$", re.IGNORECASE)
_BARE_IPV6 = re.compile(r"(?<![^\W_])(?:[0-9a-f]{1,4}|(?=::))(:[0-9a-f.]*){2,}(%[\w.-]+)?$", re.IGNORECASE)
_NUMERIC = re.compile(r"\W*(\d+(\.\d+){3}|\[[0-9a-f:.]+\]|[0-9a-f]*(:[0-9a-f]*){2,7})(:\d+)?", re.IGNORECASE)


def invitation_in(pasted: str) -> str:
    """ADDRESS/SECRET. If the text holds none, its likeliest word, so that the daemon can say what is wrong with it."""
    text = "".join(
        "-" if category(one) == "Pd" else one
        for one in normalize("NFKC", pasted)
        if category(one) != "Cf" and one != "\\"
    )
    text = re.sub(r"(?m)^[ \t]*[>|][>| \t]*", "", text)  # marks of a quotation
    for secret in reversed([*_SECRET.finditer(text)]):
        if address := _address_before(text[: secret.start()]):
            return f"{address}/{''.join(secret[1].split())}"
    words = [word for word in text.split() if "/" in word]
    return words[-1].strip("'\"`") if words else ""


def _address_before(text: str) -> str:
    """The address at the end of the text, which a line break may have split."""
    *command, rest = _COMMAND.split(text)
    words = rest.split() or [""]
    whole = "".join(words)
    is_alone = command and not any(re.fullmatch(r"--.*|-[a-z]", word) for word in words)
    numeric = filter(_NUMERIC.fullmatch, [whole, words[-1], "".join(words[-2:]), "".join(words[-3:])])
    word = next(numeric, whole if is_alone else words[-1])
    word = word[-ADDRESS_CHARS_MAX:]
    found = _BARE_IPV6.search(word) or _ADDRESS.search(word)
    return found[0] if found else ""
