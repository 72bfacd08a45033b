"""Keys and tags across restarts: what clients changed stays until the settings change, too."""

from __future__ import annotations

import json
import logging
import os
from collections.abc import Callable, Collection, Mapping, Sequence, Sized
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Generic, TypeVar

import trio

from gossipd.config.fingerprint import fingerprint
from gossipd.config.keyring import keyring_text, read_keyring
from gossipd.config.schema import Config
from gossipd.config.source import MissingFile, read_json
from gossipd.config.tags_file import read_tags, tags_text
from gossipd.core.effects import Effect
from gossipd.core.serf.change_queue import OnSaved, stays_in_memory
from gossipd.core.serf.local_node import SaveTags
from gossipd.core.serf.queries.keys import SaveKeys
from gossipd.core.serf.tags import encode_tags
from gossipd.daemon.engine import Engine
from gossipd.daemon.state.files import replace_file, state_file
from gossipd.daemon.system.threads import in_thread
from gossipd.daemon.tasks import Tasks
from gossipd.errors import CommandError, ConfigError

KEYRING, TAGS, APPLIED = "keyring", "tags", "settings"
"""Files in the state directory."""

EARLIER_KEYS_MAX = 64
RETRY_S = 30.0
MODE = 0o600
T = TypeVar("T", bound=Sized)

log = logging.getLogger("gossipd.state")


@dataclass(frozen=True, slots=True)
class Applied:
    """What the settings said about the key and the tags when they were last applied."""

    key: str = ""  # its fingerprint
    earlier: tuple[str, ...] = ()  # of keys that they had before, newest last
    tags: Mapping[str, str] = field(default_factory=dict)


def applied_by(config: Config, before: Applied) -> Applied:
    key = fingerprint(config.encryption.key) if config.encryption.key else ""
    earlier = [one for one in (*before.earlier, before.key) if one not in ("", key)]
    return Applied(key, tuple(dict.fromkeys(earlier))[-EARLIER_KEYS_MAX:], config.serf_config().tags)


def tag_changes(before: Mapping[str, str], after: Mapping[str, str]) -> tuple[dict[str, str], list[str]]:
    """Tags that were set or changed, and tags that were deleted."""
    return {key: value for key, value in after.items() if before.get(key) != value}, [
        key for key in before if key not in after
    ]


class SavedFile(Generic[T]):
    """A file that is written before a change takes effect: a new key that is lost in a crash would cut this node off.
    Only the change itself waits for the disk.

    `name` and `things` are for the log: the file and its content. `failure(reason)` is the error of the change.
    """

    def __init__(
        self,
        path: str,
        name: str,
        things: str,
        text: Callable[[T], str],
        failure: Callable[[str], str],
        keep_mode: bool,
    ) -> None:
        self._path, self._name, self._things = path, name, things
        self._text, self._failure, self._keep_mode = text, failure, keep_mode
        self._log = logging.getLogger(f"gossipd.{name}")
        # the core waits for the end of one before it begins the next
        self._send, self._receive = trio.open_memory_channel[tuple[T, OnSaved]](1)

    def save(self, content: T, kept: OnSaved, now: float, out: list[Effect]) -> None:
        """For the core, which leaves `content` as it is: `kept` is called when `run` has written it."""
        self._send.send_nowait((content, kept))

    async def run(self, engine: Engine) -> None:
        """Write until cancelled. A write that is interrupted leaves the old file."""
        async for content, kept in self._receive:
            failure = self._failure("internal error")
            with engine.guard:
                failure = await self._try_to_write(content)
            engine.resume(partial(kept, failure))

    async def _try_to_write(self, content: T) -> str:
        """Returns why it failed, "" if it did not."""
        try:
            text = self._text(content).encode()
            await in_thread(partial(replace_file, self._path, text, MODE, keep_mode=self._keep_mode))
        except OSError as error:
            reason = error.strerror or str(error)
            self._log.error("%s not changed: cannot write %s: %s", self._things, self._path, reason)
            return self._failure(reason)
        self._log.info("%s file written path=%s %s=%d", self._name, self._path, self._things, len(content))
        return ""


def keyring_file(path: str) -> SavedFile[Sequence[bytes]]:
    """Only its owner may read it, whatever its mode was before."""
    return SavedFile(path, "keyring", "keys", keyring_text, lambda why: f"cannot write {path}: {why}", keep_mode=False)


def tags_file(path: str) -> SavedFile[Mapping[str, str]]:
    return SavedFile(
        path,
        "tags",
        "tags",
        tags_text,
        lambda why: f"Failed to write tags file: open {path}: {why.lower()}",
        keep_mode=True,
    )


class StateStore:
    """The files with keys and tags: those that the settings name, else files in the state directory.

    Only for the latter, `APPLIED` is kept: whoever changed a key or a tag last, a client or the settings, wins. Without
    it, keys and tags in the state directory win.
    `remembers`: use the state directory, if there is one.
    """

    def __init__(self, config: Config, remembers: bool) -> None:
        self._config = config
        self._keyring, self._tags, self._applied = (
            state_file(name) if remembers else "" for name in (KEYRING, TAGS, APPLIED)
        )
        keyring, tags = config.encryption.keyring_file or self._keyring, config.node.tags_file or self._tags
        self._writers = keyring_file(keyring), tags_file(tags)
        self.save_keys: SaveKeys = self._writers[0].save if keyring else stays_in_memory
        self.save_tags: SaveTags = self._writers[1].save if tags else stays_in_memory
        self._written = self._read_applied()
        self._before = self._written or applied_by(config, Applied())

    def start(self, tasks: Tasks, engine: Engine) -> None:
        """Write what clients change, and what the settings say, if the disk was full before."""
        if self._applied and self._before != self._written:
            tasks.start_loop(self._write_later)
        for writer in self._writers:
            tasks.start_loop(writer.run, engine)

    # at the start of the daemon

    def restore(self) -> tuple[tuple[bytes, ...], Mapping[str, str]]:
        """Keys, primary first, and tags to start with. Raises ConfigError if the keyring cannot be read: without its
        key this node would be cut off."""
        keys, tags = self._keys(), self._merged_tags()
        self.remember(self._config)
        return keys, tags

    def _keys(self) -> tuple[bytes, ...]:
        key, path = self._config.encryption.key, self._config.encryption.keyring_file
        if path:
            return read_keyring(path)
        try:
            saved = read_keyring(self._keyring) if self._keyring else None
        except MissingFile:
            saved = None
        new = key if saved is None else self.new_key(self._config, saved)
        if not new:
            return saved or ()
        keys = (new, *(other for other in saved or () if other != new))
        if self._keyring and keys != saved:
            _write(self._keyring, keyring_text(keys))
        return keys

    def new_key(self, config: Config, keyring: Collection[bytes]) -> bytes:
        """The key in the settings if it is to be used from now on, else b"". Warns of one that was replaced."""
        key, before = config.encryption.key, self._before
        known = fingerprint(key) if key else ""
        if not key or (known == before.key and key in keyring):
            return b""
        if known == before.key or (known in before.earlier and keyring and key not in keyring):
            log.warning(
                "%s is not used any more: the keys changed since; take it out", config.where("encryption", "key")
            )
            return b""
        return key

    def _merged_tags(self) -> Mapping[str, str]:
        configured = self._config.serf_config().tags
        saved = self._read_tags() if self._tags and not self._config.node.tags_file else None
        if saved is None:
            return configured
        changed, deleted = tag_changes(self._before.tags, configured)
        tags = {key: value for key, value in saved.items() if key not in deleted} | changed
        try:
            encode_tags(tags, self._config.serf_config().protocol)
        except CommandError:
            log.warning("tags set by clients are dropped: too long together with those of the settings")
            tags = dict(configured)
        if tags != saved:
            _write(self._tags, tags_text(tags))
        return tags

    def _read_tags(self) -> dict[str, str] | None:
        try:
            return read_tags(self._tags)
        except ConfigError as error:
            log.warning("%s: tags set by clients are lost", error)
            return None

    # what the settings said

    def _read_applied(self) -> Applied | None:
        """None if there is no such file."""
        if not self._applied:
            return None
        try:
            found = read_json(self._applied)
            return Applied(str(found["key"]), tuple(map(str, found["earlier_keys"])), dict(found["tags"]))
        except MissingFile:
            pass
        except (ConfigError, LookupError, TypeError, ValueError) as error:
            log.warning("%s: ignored: %s", self._applied, error)
        return None

    def remember(self, config: Config) -> None:
        """The settings were applied."""
        self._before = applied_by(config, self._before)
        self._write_applied()

    def _write_applied(self) -> None:
        """If the file says something else."""
        applied = self._before
        if (
            self._applied
            and applied != self._written
            and _write(
                self._applied,
                json.dumps({"key": applied.key, "earlier_keys": applied.earlier, "tags": dict(applied.tags)}, indent=2),
            )
        ):
            self._written = applied

    async def _write_later(self) -> None:
        while self._before != self._written:
            await trio.sleep(RETRY_S)
            with suppress(OSError):  # no thread can be started
                await in_thread(self._write_applied)


def _write(path: str, text: str) -> bool:
    """Whether it was written. The daemon also starts without: the disk may be full."""
    try:
        replace_file(path, text.encode(), MODE)
    except OSError as error:
        log.error("cannot write %s: %s", path, os.strerror(error.errno or 0))
        return False
    return True
