"""Reads the durations on gossipctl's command line and in TOML settings, such as "90", "1.5s", "1h30m" or "2 days".

A duration is a series of numbers with units, which are added up. The units are those of Go and of systemd.time(7).
Serf's settings are read by `config/value_types.py` instead, because they must mean the same as in Serf.

The module does without `re`, whose import would slow down every command that has a --timeout.
"""

from __future__ import annotations

_SECOND_NAMES = ("s", "sec", "secs", "second", "seconds")
_FRACTIONS = {"": 1.0, "m": 1e-3, "u": 1e-6, "µ": 1e-6, "μ": 1e-6, "n": 1e-9}  # with the micro sign and the letter mu
_UNITS_S = {
    **{prefix + name: length_s for prefix, length_s in _FRACTIONS.items() for name in _SECOND_NAMES},
    **dict.fromkeys(("m", "min", "mins", "minute", "minutes"), 60.0),
    **dict.fromkeys(("h", "hr", "hrs", "hour", "hours"), 3600.0),
    **dict.fromkeys(("d", "day", "days"), 86_400.0),
    **dict.fromkeys(("w", "week", "weeks"), 604_800.0),
    **dict.fromkeys(("month", "months"), 2_629_800.0),  # a twelfth of a year
    **dict.fromkeys(("y", "year", "years"), 31_557_600.0),  # 365.25 days
}
_UNIT_LETTERS = "".join(_UNITS_S)
_NUMBER_CHARACTERS = "0123456789._"
_DECIMALS = 9  # durations are rounded to nanoseconds, so that 1001ms is exactly 1.001


def parse_duration(text: str, *, require_unit: bool = False) -> float | None:
    """Return the duration in seconds, or None if it is malformed, negative or infinite.

    A last number without a unit counts as seconds, as in "90" or "1m30", but "1h30" is malformed. With `require_unit`,
    only "0" may lack a unit.
    """
    rest = text.strip()
    if rest == "0":
        return 0.0
    rest = rest.removeprefix("+")
    total_s = 0.0
    unit = ""
    while True:
        number, rest = _split_number(rest)
        implies_seconds = not unit or _UNITS_S[unit] == _UNITS_S["m"] or not number.strip("0")
        unit, rest = _split_start(rest.lstrip(), _UNIT_LETTERS)
        rest = rest.lstrip()
        if not unit and not rest and implies_seconds and not require_unit:
            unit = "s"
        try:
            total_s += float(number) * _UNITS_S[unit]
        except (ValueError, KeyError):
            return None
        if not rest:
            return round(total_s, _DECIMALS) if total_s < float("inf") else None


def continues_duration(value: str, word: str, limit_s: float = float("inf")) -> bool:
    """Return True if `word` reads as the rest of the duration `value`, as in "2" "min" or "1h" "30m".

    A word is not a unit if it would make the duration `limit_s` or longer.
    """
    word = word.lower().removesuffix(".").replace("milli", "m")
    if value[-1:].isdigit():
        if _UNITS_S.get(word, 0) < _UNITS_S["ms"]:  # "us" and "ns" are more likely to be names
            return False
        total_s = parse_duration(value + word)
        return total_s < limit_s if total_s else word in _SECOND_NAMES
    last_unit = value[len(value.rstrip(_UNIT_LETTERS)) :]
    return 0 < (parse_duration(word, require_unit=True) or 0) < _UNITS_S.get(last_unit, 0)


def _split_number(text: str) -> tuple[str, str]:
    """Return the number at the start of `text` and the rest. It may have an exponent, as scripts print one: 1e-03."""
    number, rest = _split_start(text, _NUMBER_CHARACTERS)
    if rest.startswith(("e", "E")):
        exponent, rest = _split_start(rest, "eE+-" + _NUMBER_CHARACTERS)
        number += exponent
    return number, rest


def _split_start(text: str, characters: str) -> tuple[str, str]:
    """Return the longest start of `text` that consists of `characters`, and the rest."""
    rest = text.lstrip(characters)
    return text[: len(text) - len(rest)], rest
