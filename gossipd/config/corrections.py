"""Finds out why a value in a TOML file is invalid, by trying whether a common correction makes it valid."""

from __future__ import annotations

import re
import tomllib
from collections.abc import Iterator
from contextlib import suppress

from gossipd.config.value_types import ValueType


def cause_suffix(value_type: ValueType, value: object) -> str:
    """Return a suffix for the error about an invalid `value` that names the cause, or "". It never quotes the value."""
    for corrected, advice in _corrections(value):
        with suppress(ValueError):
            value_type.read(corrected)
            if corrected != "":
                return f"; {advice}"
    defect = value_type.defect(value)
    return f"; {defect}" if defect else ""


def _corrections(value: object) -> Iterator[tuple[object, str]]:
    """Yield each value that the user may have meant, with the edit that leads to it."""
    if isinstance(value, str):
        if re.fullmatch(r"(?a)true|false|(0|[1-9]\d{0,18})(\.\d+)?", value.strip()):
            yield tomllib.loads(f"value = {value.strip()}")["value"], "remove the quotes"
        yield value.strip(), "remove the whitespace around it"
        yield value.lstrip("."), "remove the leading dot"
        yield value.rstrip("."), "remove the trailing dot"
        yield value.lower(), "write it in lower case"
        yield value.replace("_", "-"), "write - instead of _"
        yield [value], "put square brackets around it"
    elif isinstance(value, list) and len(value) == 1:
        yield value[0], "remove the square brackets"
    elif isinstance(value, float) and value.is_integer():
        yield int(value), "write it without a decimal point"
    elif isinstance(value, int) and not isinstance(value, bool) and value.bit_length() <= 64:
        yield str(value), "put quotes around it"
