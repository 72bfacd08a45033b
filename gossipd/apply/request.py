"""What `gossipctl apply` and its program on the members share: the request, the report, and which files are secret."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

CHANGE_LINE = r"(?m)^(create|replace|remove|chmod) (.+?)( \(now \w{8}\))?$"  # The report has one for each file.
DIFFERS = "differs"  # This is the last line of a dry run that has found a difference.

Tables = Mapping[str, Any]  # the unchecked content of one settings file


class NotApplied(Exception):
    """A member stays as it was. The arguments are the reason, and then the lines of output that explain it."""


class Request(NamedTuple):
    name: str  # of the applied directory
    root: str  # the settings directory on the member
    files: dict[str, tuple[bytes, int]]  # the content and the mode, by relative path
    identities: list[bytes]  # the signer's key and certificates, in the order in which a member tries them
    secret_pattern: bytes  # matches any content that may have a secret
    is_dry_run: bool
    shows_diff: bool


def is_settings_file(path: Path) -> bool:
    return len(path.parts) == 1 and path.match("[!.]*.toml")


def needed_files(settings: Iterable[Tables], root: str, *, searches_scripts: bool) -> dict[Path, set[str]]:
    """Return the keyring and the files in `needs`, relative to `root`. Each has its readers; "" is the daemon's user.

    With `searches_scripts`, also return the files that a script names, unless they are templates.
    """
    readers: dict[Path, set[str]] = {}
    for tables in settings:
        with suppress(TypeError, AttributeError):  # `gossipd --check` explains a value of the wrong type.
            readers.setdefault(Path(tables.get("encryption", {}).get("keyring_file", "")), set()).add("")
            for table in (one for name in ("handler", "job", "check", "service") for one in tables.get(name, [])):
                paths = [*table.get("needs", [])]
                if searches_scripts and "gossipctl render" not in table.get("run", ""):
                    paths += re.findall(rf"{re.escape(root)}/[\w./@+-]+", table.get("run", ""))
                for path in paths:
                    readers.setdefault(Path(path), set()).add(str(table.get("user", "")))
    return {path.relative_to(root): users for path, users in readers.items() if path.is_relative_to(root)}
