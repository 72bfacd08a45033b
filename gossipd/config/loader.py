"""Loading settings: files and flags become one checked Config, or one error that lists all mistakes."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any

from gossipd.config.handlers import Handler, parse_spec
from gossipd.config.schema import (
    HANDLER,
    HANDLER_SETTINGS,
    SETTINGS,
    WITHOUT_EFFECT,
    Config,
    Given,
    Setting,
    build,
    contradictions,
    is_secret,
)
from gossipd.config.serf_json import MEANINGS, SERFS_RPC, SerfFile, SerfSettings, apply_role
from gossipd.config.source import ConfigSource, did_you_mean, read_text
from gossipd.config.syntax_errors import wrong_toml
from gossipd.config.tags_file import restore_tags
from gossipd.config.value_types import got_suffix
from gossipd.core.events import MEMBERS
from gossipd.errors import ConfigError

OURS, SERFS = ".toml", ".json"
MISTAKES_MAX = 50  # reported at once: to find the line and the setting that was meant takes time for each


class File(ConfigSource):
    """One TOML file. Raises ConfigError if it is not TOML."""

    def __init__(self, path: str, text: str) -> None:
        import tomllib  # takes 5 ms, and only files need it

        self.path, self._text = path, text.replace("\r\n", "\n").replace("\r", "\n")
        try:
            super().__init__(tomllib.loads(self._text))
        except ValueError as error:
            raise wrong_toml(path, self._text, error) from None
        except RecursionError:
            raise ConfigError(f"{path}: is nested too deep") from None

    def where(self, section: str, key: str = "", table: int = 0) -> str:
        line = find_line(self._text, section, key, table)
        return (
            f"{self.path}:{line}: {super().where(section, key)}"
            if line
            else f"{self.path}: {super().where(section, key)}"
        )


def load(paths: Iterable[str], flags: ConfigSource | None = None) -> Config:
    """The settings of the files in order, then of the flags. Later values win; tags and handlers add up.

    With one of Serf's files, the RPC address defaults to Serf's. A tags file that exists replaces the tags. Raises
    ConfigError with a line for each mistake: file, line, key and what was expected.
    """
    sources: list[ConfigSource] = []
    errors: list[str] = []
    unread: list[str] = []
    for path in paths:
        try:
            names = config_files(path)
        except ConfigError as error:
            errors.append(str(error))
            continue
        if not names:
            sources.append(ConfigSource({}, notices=[f"{path}: no settings files, *{OURS} or Serf's *{SERFS}"]))
        elif names != [path] and names[0].endswith(OURS):
            unread += files_in(path, SERFS)
        for name in names:
            try:
                sources.append(opened_settings(name))
            except ConfigError as error:
                errors.append(str(error))
    if any(isinstance(source, SerfFile) for source in sources):
        sources.insert(0, ConfigSource({"rpc": {"tcp": SERFS_RPC}}))
    config = merge([*sources, flags] if flags else sources, errors)
    return restore_tags(replace(config, notices=(*_about_unread(unread, config.node.tags_file), *config.notices)))


def opened_settings(path: str) -> ConfigSource:
    """A file of ours or of Serf's, whatever its name: no TOML begins with a brace. Raises ConfigError."""
    text = read_text(path)
    if text.lstrip().startswith("{") or path.lower().endswith(SERFS):
        return SerfFile(path, text)
    return File(path, text)


def config_files(path: str) -> list[str]:
    """The file itself, or of a directory its `*.toml` files, else its `*.json` files, by name. Raises ConfigError."""
    if not os.path.isdir(path):
        return [path]
    return files_in(path, OURS) or files_in(path, SERFS)


def _about_unread(names: list[str], tags_file: str) -> Iterator[str]:
    """A notice about each of Serf's settings files in a directory with our own. Others may be lists of keys or tags."""
    for name in names:
        with suppress(ConfigError):
            if os.path.realpath(name) != os.path.realpath(tags_file) and opened_settings(name).values:
                yield f"{name}: not read, since there are *{OURS} files: convert it with gossipctl migrate"


def files_in(path: str, ending: str) -> list[str]:
    """The files in a directory with this ending, by name, without hidden ones: Emacs locks `x.toml` by a link
    `.#x.toml` to nowhere. Raises ConfigError."""
    try:
        names = sorted(os.listdir(path), key=os.fsencode)
    except OSError as error:
        raise ConfigError(f"{path}: {error.strerror}") from None
    found = [os.path.join(path, name) for name in names if name.endswith(ending) and not name.startswith(".")]
    return [name for name in found if not os.path.isdir(name)]


def merge(sources: Iterable[ConfigSource], errors: Iterable[str] = (), rpc_needs_key: bool = True) -> Config:
    """One Config of all sources. `errors` are those found before; raises ConfigError with them and its own.

    `rpc_needs_key`: an RPC address that other hosts can reach is an error without a key.
    """
    found = list(errors)
    given: dict[tuple[str, str], Given] = {}
    handlers: list[Handler] = []
    notices: list[str] = []
    sources = list(sources)
    apply_role([source for source in sources if isinstance(source, SerfSettings)])
    for source in sources:
        notices += source.notices
        handlers += _handlers(source, found)
        for section, table in source.values.items():
            if section == HANDLER:
                continue
            if section not in SETTINGS:
                found.append(f"{source.where(section)}: unknown section{_meant(section, [*SETTINGS, HANDLER])}")
            elif not isinstance(table, dict):
                found.append(f"{source.where(section)}: expected a table, [{section}]")
            else:
                past = [key for key in table if (section, key) in WITHOUT_EFFECT]
                notices += [f"{source.where(section, key)}: has no effect any more" for key in past]
                table = {key: value for key, value in table.items() if key not in past}
                for key, value in _read(SETTINGS[section], table, partial(source.where, section), found).items():
                    before = given.get((section, key))
                    combined = _combined(before.value, value, source.lists_add_up) if before else value
                    given[section, key] = Given(combined, source)
    if not found:
        config = build(given, tuple(handlers), tuple(notices))
        for section, key, wrong in contradictions(config, rpc_needs_key):
            found.append(f"{config.where(section, key)}: {wrong}")
    if found:
        raise ConfigError("\n".join(found))
    return config


def _combined(before: object, value: object, lists_add_up: bool) -> object:
    if isinstance(value, dict) and isinstance(before, dict):
        return before | value
    if lists_add_up and isinstance(value, tuple) and isinstance(before, tuple):
        return before + value
    return value


def _read(
    settings: dict[str, Setting], table: dict[str, Any], where: Callable[[str], str], errors: list[str]
) -> dict[str, Any]:
    """The valid settings of a table; errors of others are appended to `errors`."""
    chosen = {}
    for key, raw in table.items():
        if len(errors) >= MISTAKES_MAX:
            break
        if key not in settings:
            errors.append(f"{where(key)}: unknown setting{_meant(key, settings)}")
            continue
        try:
            chosen[key] = settings[key].kind.read(raw)
        except ValueError as error:
            errors.append(f"{where(key)}: expected {error}{'' if is_secret(key) else got_suffix(raw)}")
    return chosen


def handlers_in(name: str) -> list[Handler]:
    """The handlers of one file; its other settings need not be valid. Raises ConfigError."""
    errors: list[str] = []
    handlers = list(_handlers(opened_settings(name), errors))
    if errors:
        raise ConfigError("\n".join(errors))
    return handlers


def _handlers(source: ConfigSource, errors: list[str]) -> Iterator[Handler]:
    """The handlers of a source; errors are appended to `errors`."""
    tables = source.values.get(HANDLER, [])
    if not isinstance(tables, list) or not all(isinstance(table, dict) for table in tables):
        errors.append(f"{source.where(HANDLER)}: expected tables, [[{HANDLER}]]")
        return
    for number, table in enumerate(tables, 1):
        chosen = _read(HANDLER_SETTINGS, table, partial(source.where, HANDLER, table=number), errors)
        if "run" not in table:
            errors.append(f"{source.where(HANDLER, table=number)}: run is missing, a command for /bin/sh")
        handler = {key: chosen.get(key, about.default) for key, about in HANDLER_SETTINGS.items()}
        if "interval" in table and (MEMBERS, "") not in handler["on"]:
            errors.append(f'{source.where(HANDLER, "interval", number)}: is only for handlers with on = ["{MEMBERS}"]')
        yield Handler(
            handler["on"],
            handler["run"],
            handler["timeout"],
            handler["unsafe_names"],
            handler["user"],
            handler["queue"],
            handler["interval"],
        )
    for spec in source.specs:
        try:
            yield from parse_spec(spec)
        except ConfigError as error:
            errors.append(f"{source.specs_where}: {error}")


def _meant(word: str, known: Iterable[str]) -> str:
    """The end of the error for a name that is not `known` at its place; it may be a setting of another section, or
    Serf's."""
    homes = [f"{section}.{word}" for section, settings in SETTINGS.items() if word in settings]
    if word in MEANINGS and not homes:
        homes = [MEANINGS[word]]
    return f"; did you mean {' or '.join(homes)}?" if homes else did_you_mean(word, known)


def find_line(text: str, section: str, key: str = "", nth: int = 0) -> int:
    """The line of a section or setting, from 1; 0 if this simple search fails. `nth`: in which [[section]], from 1."""
    wanted = f"{section}.{key}" if key else section
    table = quotes = ""
    for number, line in enumerate(text.splitlines(), 1):
        line, inside = line.strip(), quotes
        for mark in (quotes,) if quotes else ("'''", '"""'):
            if line.count(mark) % 2:  # a text of several lines begins or ends
                quotes = "" if quotes else mark
        if inside:
            continue
        if line.startswith("["):
            name = table = _dotted(line.strip("[").partition("]")[0])
            nth -= name == section
        elif "=" in line and not line.startswith("#"):
            name = ".".join(filter(None, (table, _dotted(line.partition("=")[0]))))
        else:
            continue
        if nth <= 0 and (name == wanted or name.startswith(wanted + ".")):
            return number
    return 0


def _dotted(name: str) -> str:
    return ".".join(part.strip().strip("\"'") for part in name.split("."))
