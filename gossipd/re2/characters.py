"""Unicode classes and case folding, as Go's regexp package defines them.

Python's own data is not enough: it has no scripts and no simple case folding, and its Unicode version changes with
Python's. Each table is decoded when an expression first needs it, which takes at most about 2 ms.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable
from functools import cache
from itertools import accumulate


def unicode_class(name: str) -> Callable[[str], bool] | None:
    """Return a predicate for the characters in the general category or script `name`, or in the class "Any".

    Returns None if there is no such class.
    """
    tables = _known_classes().get(name)
    return None if tables is None else _predicate(tables)


def case_forms(c: str) -> str:
    """Return all characters that equal `c` under simple case folding, including `c`. There are at most four."""
    return _case_groups().get(c, c)


@cache
def _known_classes() -> dict[str, tuple[str, ...]]:
    """Return the encoded tables of each class, by name. For example, `L` consists of `Lu`, `Ll` and others."""
    from gossipd.re2.unicode_tables import CATEGORIES, SCRIPTS

    known: dict[str, tuple[str, ...]] = {"Any": ("0 110000",)}
    known |= {name: (table,) for name, table in (CATEGORIES | SCRIPTS).items()}
    for name, table in CATEGORIES.items():
        known[name[0]] = *known.get(name[0], ()), table
    return known


@cache
def _predicate(tables: tuple[str, ...]) -> Callable[[str], bool]:
    """Decode `tables`, and return a predicate for the characters that are in any of them."""
    # The tables do not overlap, so a character is in one of them if an odd number of range edges is at or below it.
    edges = sorted(edge for table in tables for edge in accumulate(int(length, 16) for length in table.split()))
    return lambda c: bisect_right(edges, ord(c)) % 2 == 1


@cache
def _case_groups() -> dict[str, str]:
    """Return a map from each character that has other case forms to a string of all its forms."""
    from gossipd.re2.unicode_tables import FOLDS

    by_target: dict[str, str] = {}
    for run in FOLDS.split():
        first, count, step, target = (int(number, 16) for number in run.split(","))
        for offset in range(0, count * step, step):
            folded = chr(target + offset)
            by_target[folded] = by_target.get(folded, folded) + chr(first + offset)
    return {c: group for group in by_target.values() for c in group}
