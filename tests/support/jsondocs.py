"""Reads the tables of docs/json.md as schemas, and checks that JSON values have exactly the documented keys and
types.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

DOCUMENT = Path(__file__).resolve().parents[2] / "docs" / "json.md"
MOMENT = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z")
PLAIN = {"string": str, "boolean": bool, "null": type(None)}

Keys = dict[str, tuple[str, str]]
"""For each key of an object, its documented type and the variants of the object that have it."""


def schemas(text: str) -> dict[str, Keys]:
    """Parse all schema tables in the page's text, and return them by name."""
    by_name: dict[str, Keys] = {}
    for name, rest in re.findall(r"^\| key of (?:an? )?([A-Z-]+) (.*\n(?:\|.*\n)+)", text, re.M):
        rows = [[cell.strip() for cell in line.strip("|").split("|")] for line in rest.splitlines()]
        with_variant = "in" in rows[0]
        assert name not in by_name, name
        by_name[name] = {
            key: (row[1], row[2] if with_variant else "all")
            for row in rows[2:]
            for key in re.findall(r"`(\w+)`", row[0])
        }
    return by_name


SCHEMAS = schemas(DOCUMENT.read_text())


def schema_problems(value: Any, schema: str, variant: str = "all", where: str = "") -> list[str]:
    """Return a message for each way in which `value` differs from the named schema, or [] if it conforms.

    `variant` selects the keys that only some variants have. `where` is the path of `value`, for the messages.
    """
    where = where or schema
    if not isinstance(value, dict):
        return [f"{where}: no object"]
    keys = {
        key: type
        for key, (type, variants) in SCHEMAS[schema].items()
        if variants == "all" or variant in variants.split(", ")
    }
    problems = [f"{where}: {key} is missing" for key in keys.keys() - value.keys()]
    problems += [f"{where}: {key} is not documented" for key in value.keys() - keys.keys()]
    for key in keys.keys() & value.keys():
        problems += _type_problems(value[key], keys[key], f"{where}.{key}")
    return problems


def _type_problems(value: Any, type: str, where: str) -> list[str]:
    """Check `value` against a type of the form "A or B". If no alternative fits, return the problems of the first."""
    problems = [_single_type_problems(value, alternative, where) for alternative in type.split(" or ")]
    return [] if [] in problems else problems[0]


def _single_type_problems(value: Any, type: str, where: str) -> list[str]:
    """Check `value` against a type that has no alternatives, and return the problems."""
    if type.startswith("array of "):
        if not isinstance(value, list):
            return [f"{where}: no array"]
        return [
            problem
            for number, item in enumerate(value)
            for problem in _type_problems(item, type.removeprefix("array of "), f"{where}[{number}]")
        ]
    if type.startswith("object of "):
        if not isinstance(value, dict):
            return [f"{where}: no object"]
        return [
            problem
            for key, item in value.items()
            for problem in _type_problems(item, type.removeprefix("object of "), f"{where}.{key}")
        ]
    if type in SCHEMAS:
        return schema_problems(value, type, value.get("type", "all") if type == "ANSWER" else "all", where)
    if type == "number":
        conforms = isinstance(value, (int, float)) and not isinstance(value, bool)
    elif type == "moment":
        conforms = isinstance(value, str) and MOMENT.fullmatch(value) is not None
    else:
        conforms = isinstance(value, PLAIN[type])
    return [] if conforms else [f"{where}: {value!r} is no {type}"]
