"""Keys and tags on the disk: before a change takes effect, and after a restart, when the last change counts, by a
client or in the settings."""

from __future__ import annotations

import errno
import json
import os
import threading
from base64 import b64encode
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
import trio

from gossipd.config.fingerprint import fingerprint
from gossipd.config.keyring import keyring_text, read_keyring
from gossipd.config.schema import Config, EncryptionSection, NodeSection
from gossipd.config.tags_file import read_tags
from gossipd.core.guard import Guard
from gossipd.daemon.state.store import APPLIED, KEYRING, RETRY_S, TAGS, SavedFile, StateStore, keyring_file, tags_file
from gossipd.daemon.tasks import Tasks
from gossipd.errors import ConfigError
from tests.support.virtual import at_once, in_real_time, in_virtual_time, until

A, B, C = bytes(32), bytes([1] * 32), bytes([2] * 32)


@pytest.fixture
def state(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("STATE_DIRECTORY", str(tmp_path))
    return tmp_path


def start(key: bytes = b"", **tags: str) -> tuple[list[bytes], dict[str, str]]:
    """With these settings. Keys and tags that the daemon then has."""
    keys, found = StateStore(Config(encryption=EncryptionSection(key=key), core={"serf.tags": tags}), True).restore()
    return list(keys), dict(found)


def client_changes_keys(state: Path, *keys: bytes) -> None:
    (state / KEYRING).write_text(keyring_text(keys))


def client_changes_tags(state: Path, **tags: str) -> None:
    (state / TAGS).write_text(json.dumps(tags))


def test_a_rotated_keyring_survives_the_restart_and_the_old_key_in_the_settings_is_named(state, caplog):
    assert start(A)[0] == [A]
    client_changes_keys(state, B)
    assert start(A)[0] == [B] and start(A)[0] == [B]
    assert "encryption.key is not used any more" in caplog.text
    assert start()[0] == [B]


def test_a_new_key_in_the_settings_becomes_primary_and_the_others_still_decrypt(state):
    start(A)
    client_changes_keys(state, B, A)
    assert start(C)[0] == [C, B, A]
    client_changes_keys(state, B)
    assert start(C)[0] == [B]
    assert start(A)[0] == [B], "it was replaced, and then returned to the settings"
    client_changes_keys(state, B, C)
    assert start(C)[0] == [C, B], "the settings change between keys that all have"


def test_an_empty_keyring_is_a_cluster_without_encryption(state):
    start(A)
    client_changes_keys(state)
    assert start(A)[0] == start()[0] == []
    assert start(A)[0] == [A], "encrypted again, with the key that it had"


def test_a_deleted_keyring_forgets_all_but_the_settings(state):
    start(A)
    client_changes_keys(state, B)
    os.unlink(state / KEYRING)
    assert start(A)[0] == [A]
    os.unlink(state / KEYRING)
    assert start()[0] == []


def test_without_the_file_about_the_settings_what_clients_changed_stays(state, caplog):
    start(A, role="web")
    client_changes_keys(state, B)
    client_changes_tags(state, role="db")
    os.unlink(state / APPLIED)
    assert start(A, role="web") == ([B], {"role": "db"})
    assert "encryption.key is not used any more" in caplog.text
    assert start(C, role="lb") == ([C, B], {"role": "lb"})


def test_a_damaged_keyring_is_an_error_and_no_unencrypted_node(state):
    (state / KEYRING).write_text("[")
    with pytest.raises(ConfigError, match="keyring"):
        start(A)


def test_tags_of_clients_stay_until_the_settings_change_the_same_tag(state):
    assert start(role="web", rack="1")[1] == {"role": "web", "rack": "1"}
    client_changes_tags(state, role="db", zone="a")  # and `rack` deleted
    assert start(role="web", rack="1")[1] == {"role": "db", "zone": "a"}
    assert start(role="lb", rack="1")[1] == {"role": "lb", "zone": "a"}
    assert start(rack="1")[1] == {"zone": "a"}
    assert start(rack="2")[1] == {"zone": "a", "rack": "2"}


def test_tags_that_do_not_fit_together_are_those_of_the_settings(state, caplog):
    start()
    client_changes_tags(state, notes="x" * 300)
    assert start(more="y" * 300)[1] == {"more": "y" * 300}
    assert "dropped" in caplog.text


@pytest.mark.parametrize(
    "text", ["", "{}", "[1]", '{"key": 1, "earlier_keys": [], "tags": 5}', '{"key": "", "tags": {}}', "{" * 9999]
)
def test_damaged_files_about_tags_are_reported_and_do_not_stop_the_start(state, caplog, text):
    (state / APPLIED).write_text(text)
    (state / TAGS).write_text("[")
    assert start(A, role="web") == ([A], {"role": "web"})
    assert "ignored" in caplog.text


def test_a_full_disk_is_reported_and_does_not_stop_the_start(state, caplog, monkeypatch):
    monkeypatch.setattr("gossipd.daemon.state.store.replace_file", no_space)
    assert start(A, role="web") == ([A], {"role": "web"})
    assert "No space left on device" in caplog.text


def test_the_key_is_on_the_disk_only_in_the_keyring_which_others_cannot_read(state):
    start(A)
    assert read_keyring(str(state / KEYRING)) == (A,)
    assert json.loads((state / APPLIED).read_text())["key"] == fingerprint(A)
    assert {file.stat().st_mode & 0o777 for file in state.iterdir()} == {0o600}


def test_files_of_the_settings_come_first_and_are_not_merged(state, tmp_path):
    client_changes_keys(state, B)
    client_changes_tags(state, zone="a")
    (tmp_path / "own").write_text(keyring_text([C]))
    config = Config(
        encryption=EncryptionSection(keyring_file=str(tmp_path / "own")),
        node=NodeSection(tags_file=str(tmp_path / "tags.json")),
        core={"serf.tags": {"role": "web"}},
    )
    assert StateStore(config, True).restore() == ((C,), {"role": "web"})


@pytest.mark.parametrize("without", [lambda patch: patch.delenv("STATE_DIRECTORY"), None])
def test_nothing_is_kept_without_a_state_directory_and_by_serf_agent(state, monkeypatch, without: Callable | None):
    client_changes_keys(state, B)
    if without:
        without(monkeypatch)
    config = Config(encryption=EncryptionSection(key=A), core={"serf.tags": {"role": "web"}})
    assert StateStore(config, without is not None).restore() == ((A,), {"role": "web"})
    assert [file.name for file in state.iterdir()] == [KEYRING]


@in_virtual_time
async def test_what_the_settings_say_is_written_when_a_full_disk_has_room_again(state, monkeypatch):
    monkeypatch.setattr("gossipd.daemon.state.store.in_thread", at_once)
    saved = StateStore(Config(encryption=EncryptionSection(key=A)), True)
    with monkeypatch.context() as full:
        full.setattr("gossipd.daemon.state.store.replace_file", no_space)
        saved.restore()
        saved.remember(Config(encryption=EncryptionSection(key=A), core={"serf.tags": {"role": "db"}}))  # a reload
    async with trio.open_nursery() as nursery:
        saved.start(Tasks(nursery, Guard()), Engine())
        await trio.sleep(RETRY_S + 1)
        assert json.loads((state / APPLIED).read_text())["key"] == fingerprint(A)
        assert json.loads((state / APPLIED).read_text())["tags"] == {"role": "db"}
        nursery.cancel_scope.cancel()


def no_space(*arguments: object, **options: object) -> None:
    raise OSError(errno.ENOSPC, "No space left on device")


# changes by clients


class Engine:
    guard = Guard()

    def resume(self, go_on: Callable[..., None]) -> None:
        go_on(0.0, [])


@asynccontextmanager
async def changing(file: SavedFile[Any], content: object) -> AsyncIterator[list[str]]:
    """The failure of the change, "" for none, when it is over."""
    failures: list[str] = []
    async with trio.open_nursery() as nursery:
        nursery.start_soon(file.run, Engine())
        file.save(content, lambda failure, now, out: failures.append(failure), 0.0, [])
        yield failures
        nursery.cancel_scope.cancel()


async def failure_of(file: SavedFile[Any], content: object) -> str:
    async with changing(file, content) as failures:
        await until(lambda: failures)
    return failures[0]


@in_real_time
async def test_changes_are_written_as_serf_does_and_nobody_else_may_read_the_keys(tmp_path):
    keys, tags = tmp_path / "keys", tmp_path / "tags"
    for path in (keys, tags):
        path.touch()
        path.chmod(0o644)
    assert await failure_of(keyring_file(str(keys)), [B, A]) == ""
    assert await failure_of(tags_file(str(tags)), {"a": "<x>"}) == ""
    assert keys.read_text() == f'[\n  "{b64encode(B).decode()}",\n  "{b64encode(A).decode()}"\n]'
    assert read_keyring(str(keys)) == (B, A) and read_tags(str(tags)) == {"a": "<x>"}
    assert [path.stat().st_mode & 0o777 for path in (keys, tags)] == [0o600, 0o644]


@in_real_time
async def test_a_change_that_cannot_be_written_says_why_for_tags_in_serfs_words(monkeypatch, caplog):
    monkeypatch.setattr("gossipd.daemon.state.store.replace_file", no_space)
    assert await failure_of(keyring_file("/k"), [A]) == "cannot write /k: No space left on device"
    assert await failure_of(tags_file("/t"), {}) == "Failed to write tags file: open /t: no space left on device"
    assert "keys not changed: cannot write /k" in caplog.text and "tags not changed: cannot write /t" in caplog.text


@in_real_time
async def test_a_disk_that_hangs_does_not_hold_up_the_end_of_the_daemon(monkeypatch):
    reached, gate = threading.Event(), threading.Event()

    def hang(*arguments: object, **options: object) -> None:
        reached.set()
        gate.wait(20.0)

    monkeypatch.setattr("gossipd.daemon.state.store.replace_file", hang)
    async with changing(keyring_file("/k"), [A]) as failures:
        await until(reached.is_set)
    assert failures == []
    gate.set()
