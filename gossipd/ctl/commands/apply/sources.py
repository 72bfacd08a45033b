"""Reads the directory of `gossipctl apply`, and finds the files that hold secrets, whatever their modes are."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path
from stat import S_IXOTH, S_IXUSR

from gossipd.apply.request import Tables, is_settings_file, needed_files
from gossipd.config.loader import JSON_SUFFIX, TOML_SUFFIX, read_source
from gossipd.config.schema import SETTINGS, TABLES, secret_keys
from gossipd.ctl.cli.arguments import UsageError
from gossipd.ctl.commands.copy import private_cause, reject_private
from gossipd.errors import ConfigError
from gossipd.model.commands.copy_script import PRIVATE_KEY_PATTERNS
from gossipd.model.services.password_hashes import without_hashes

DIRECTORY_BYTES_MAX = 650 << 10  # This counts the paths too, and leaves room for the program in the input of exec.
WEBHOOK_FILE = "webhook.url"  # The shipped recipe needs it, and may be in another directory or on other members.
# A member hides the difference of a file that matches. That file may be broken, so this errs on the side of caution.
SECRET_PATTERN = "|".join(
    [*PRIVATE_KEY_PATTERNS, rf"""\b({"|".join(secret_keys())})["']?\s*=\s*["']""", r"(?i:auth\.(users|basic|digest))"]
).encode()
_SKIPPED = re.compile(r"^[.#]|~$|\.(bak|old|orig|rej|save|swp|dpkg-\w+|rpm\w+)$|^__pycache__$")


def read_directory(directory: Path, root: str, allows_private: bool) -> dict[str, tuple[bytes, int]]:
    """Return the content and the mode to install of each file, by its relative path. Raises UsageError or OSError."""
    contents = {}
    room = DIRECTORY_BYTES_MAX
    for path in _walk(directory):
        name = path.relative_to(directory)
        with path.open("rb") as file:
            contents[name] = file.read(room + 1)
        room -= len(contents[name]) + len(bytes(name))
        if room < 0:
            raise UsageError(f"apply: {directory} has more than {DIRECTORY_BYTES_MAX} bytes, which is the limit")
    if Path("gossipd.toml") in contents:
        raise UsageError(f"apply: {directory}/gossipd.toml would replace the file of the package; rename it")
    settings = {name: _read_tables(directory / name, is_settings_file(name)) for name in contents}
    unread = [directory / name for name, tables in settings.items() if len(name.parts) > 1 and tables.keys() & TABLES]
    if unread and not any(map(is_settings_file, contents)):
        raise UsageError(f"apply: members read no settings in subdirectories; apply {unread[0].parent} itself")
    needed = needed_files(settings.values(), root, searches_scripts=False)
    files = {}
    for name, content in contents.items():
        path = directory / name
        mode = path.stat().st_mode
        cause = private_cause(content, mode) or _secret_in(settings[name])
        if name.name == WEBHOOK_FILE or (name in needed and not mode & S_IXUSR):
            cause = "may hold a secret, as data that a handler or the daemon needs"
        if not all((directory / parent).stat().st_mode & S_IXOTH for parent in name.parents[:-1]):
            cause = "is in a private directory"
        if cause and not allows_private:
            reject_private("apply", str(path), cause)
        files[str(name)] = content, (0o755 if mode & S_IXUSR else 0o644) & (0o750 if cause else 0o777)
    return files


def _walk(directory: Path) -> Iterator[Path]:
    for path in sorted(path for path in directory.iterdir() if not _SKIPPED.search(path.name)):
        if not path.name.isprintable():
            raise UsageError(f"apply: the name {str(path)!a} contains an invisible character")
        if path.is_dir() and not path.is_symlink():
            yield from _walk(path)
        elif path.is_file():
            yield path
        else:
            raise UsageError(f"apply: {path} is neither a file, nor a link to an existing file")


def _read_tables(path: Path, is_loaded: bool) -> Tables:
    """Return the settings in a file, if it has any. A broken one is not sent, because it may hide a secret."""
    try:
        return read_source(str(path)).values if {TOML_SUFFIX, JSON_SUFFIX} & set(path.suffixes) else {}
    except ConfigError as error:
        if is_loaded:
            raise UsageError(f"apply: {error}") from None
        return {}


def _secret_in(tables: Tables) -> str:
    """Say which secret the settings have, or return ""."""
    for section, settings in SETTINGS.items():
        for key, setting in settings.items():
            if setting.secret and isinstance(tables.get(section), dict) and tables[section].get(key):
                return f"sets the secret {section}.{key}"
    services = tables.get("service")
    for service in services if isinstance(services, list) else []:
        labels = service.get("labels", []) if isinstance(service, dict) else []
        if any(without_hashes(str(one)) != str(one) for one in (labels if isinstance(labels, list) else [labels])):
            return "has password hashes in its labels"
    return ""
