"""Finds out why a value in a TOML file is invalid, by trying common corrections, and which durations lack a unit."""

from __future__ import annotations

import re
import tomllib
from collections.abc import Iterator
from contextlib import suppress

from gossipd.config.setting import Setting
from gossipd.config.value_types import Durations, Seconds, ValueType, show_duration

MILLISECONDS_MIN = 100
"""A smaller number without a unit is not taken for milliseconds, unless the default is below a second."""
MILLISECONDS_FACTOR = 50
"""Neither is a number that is less than this many times the default."""


def cause_suffix(value_type: ValueType, value: object) -> str:
    """Return a suffix for the error about an invalid `value` that names the cause, or "". It never quotes the value."""
    for corrected, advice in _corrections(value):
        with suppress(ValueError):
            value_type.read(corrected)
            if corrected != "":
                return f"; {advice}"
    defect = value_type.defect(value)
    return f"; {defect}" if defect else ""


def milliseconds_warning(setting: Setting, value: object) -> str:
    """Return a warning if a valid duration is a bare number that was probably meant as milliseconds, or else ""."""
    if isinstance(setting.value_type, Durations) and isinstance(value, list):
        return next(filter(None, (_milliseconds_warning(item, max(setting.default)) for item in value)), "")
    if isinstance(setting.value_type, Seconds) and isinstance(value, int | float):
        with suppress(ValueError):
            setting.value_type.read(value / 1000)
            return _milliseconds_warning(value, setting.default)
    return ""


def _milliseconds_warning(number: object, default_s: float) -> str:
    if not isinstance(number, int | float) or number < MILLISECONDS_FACTOR * default_s:
        return ""
    is_whole_minutes = number % 60 == 0 and number % 500 != 0  # 300 and 3600 are seconds, but 1500 and 3000 are not.
    if not 0 < default_s < 1 and (number < MILLISECONDS_MIN or is_whole_minutes):
        return ""
    text = f"{number:.12g}"
    return f'{text} means {text} seconds; write "{text}ms" for milliseconds, or "{show_duration(number)}" to keep it'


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
