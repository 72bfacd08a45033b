"""Stands in for journalctl: `python fleet_journal.py FILE OPTIONS...` prints entries from a file of JSON lines.

It understands matches, --since, --lines and --reverse, and ignores other options. It imports nothing of the project, so
that it starts quickly.
"""

from __future__ import annotations

import json
import sys
from pathlib import Path
from typing import Any


def select(entries: list[dict[str, Any]], words: list[str]) -> list[dict[str, Any]]:
    """Return the entries that journalctl would print for these options and matches."""
    values: dict[str, list[str]] = {}
    for word in words:
        key, _, value = word.partition("=")
        values.setdefault(key, []).append(value)
    since_us = float(values["--since"][-1].removeprefix("@")) * 1e6 if "--since" in values else 0
    matches = {key: set(wanted) for key, wanted in values.items() if not key.startswith("-")}

    def is_selected(entry: dict[str, Any]) -> bool:
        fields = {key: value if isinstance(value, list) else [value] for key, value in entry.items()}
        is_recent = int(entry["__REALTIME_TIMESTAMP"]) >= since_us
        return is_recent and all(wanted.intersection(fields.get(key, ())) for key, wanted in matches.items())

    selected = sorted(filter(is_selected, entries), key=lambda entry: int(entry["__REALTIME_TIMESTAMP"]))
    if "--lines" in values:
        selected = selected[max(0, len(selected) - int(values["--lines"][-1])) :]
    return selected[::-1] if "--reverse" in values else selected


if __name__ == "__main__":
    try:
        chosen = select([json.loads(line) for line in Path(sys.argv[1]).read_text().splitlines()], sys.argv[2:])
    except ValueError as error:
        sys.exit(f"Failed to parse timestamp: {error}")
    sys.stdout.writelines(f"{json.dumps(entry)}\n" for entry in chosen)
