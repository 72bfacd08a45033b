"""Reads the text and the numbers in the JSON records that peers send. Signed statements have a stricter parser.

JSON can express values that no other part of the protocol can carry, such as a lone surrogate or a huge integer.
"""

from __future__ import annotations

import re

from gossipd.base.text import to_bytes, to_text

JSON_ERRORS = (ValueError, TypeError, LookupError, AttributeError, RecursionError)
"""What parsing and taking apart a record of another shape can raise."""

_NO_BYTE = re.compile("[\ud800-\udc7f\udd00-\udfff]")  # The other surrogates stand for bytes that are not UTF-8.


def read_text(value: object, length_max: int) -> str:
    """Return the start of a string as text that can be encoded again. Raises ValueError for another type."""
    if not isinstance(value, str):
        raise ValueError(value)
    return to_text(to_bytes(_NO_BYTE.sub("\ufffd", value[:length_max])))


def read_number(value: object, maximum: int) -> int:
    """Return an integer, limited to the range from 0 to `maximum`. Raises ValueError for another type."""
    if not isinstance(value, int):
        raise ValueError(value)
    return max(0, min(int(value), maximum))
