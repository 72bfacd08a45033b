"""The packaged service generates a key at its first start, and at no other."""

from __future__ import annotations

import errno
import os
import shutil
from base64 import b64encode
from collections.abc import Callable
from pathlib import Path

import pytest

from gossipd.config.keyring import keyring_text, read_keyring
from gossipd.config.loader import load
from gossipd.daemon.state.files import LockedFile
from gossipd.daemon.state.snapshot import read_snapshot
from gossipd.daemon.state.store import APPLIED_FILE, KEYRING_FILE, StateStore
from gossipd.daemon.state.tags_recovery import EarlierRun
from gossipd.errors import ConfigError
from tests.support.pages import block_of
from tests.support.paths import ROOT

KEY = bytes(range(32))
VARIABLE = "GOSSIPD_GENERATE_KEY"
EARLIER_SNAPSHOTS = sorted((ROOT / "tests/vectors/earlier/state").glob("*/snapshot"))

Start = Callable[..., tuple[bytes, ...]]


@pytest.fixture
def state(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    directory = tmp_path / "state"
    directory.mkdir()
    monkeypatch.setenv("STATE_DIRECTORY", str(directory))
    monkeypatch.setenv(VARIABLE, "1")
    return directory


@pytest.fixture
def start(state: Path) -> Start:
    """Return a function that simulates a start with the text of a settings file, and returns the node's keys."""

    def run(settings: str = "") -> tuple[bytes, ...]:
        path = state.with_name("settings")
        path.write_text(settings)
        config = load([str(path)])
        store = StateStore(config, True)
        snapshot = LockedFile(str(state / "snapshot"))
        restored = read_snapshot(snapshot, False, has_run=store.has_run)
        snapshot.close()
        return store.restore(EarlierRun.of(restored, "web1"))[0]

    return run


def fill_disk(patch: pytest.MonkeyPatch, *names: str) -> None:
    """Make the writes of these files fail."""

    def write(path: str, data: bytes, mode: int) -> None:
        if os.path.basename(path) in names:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        Path(path).write_bytes(data)

    patch.setattr("gossipd.daemon.state.store.replace_file", write)


def test_the_unit_sets_the_variable():
    assert f"\nEnvironment={VARIABLE}=1\n" in (ROOT / "systemd/gossipd.service").read_text()


def test_the_first_start_generates_a_key_which_later_starts_keep(state, start):
    keys = start()
    assert [len(key) for key in keys] == [32]
    assert read_keyring(str(state / KEYRING_FILE)) == start() == keys
    shutil.rmtree(state)
    state.mkdir()
    assert start() not in ((), keys)


def test_a_configured_key_replaces_the_generated_one(state, start):
    start()
    assert start(f'encryption.key = "{b64encode(KEY).decode()}"') == start() == (KEY,)


def test_a_keyring_file_replaces_the_generated_key(tmp_path, start):
    start()
    (tmp_path / "keys").write_text(keyring_text([KEY]))
    assert start(f'encryption.keyring_file = "{tmp_path}/keys"') == (KEY,)


@pytest.mark.parametrize(
    "settings", [block_of("encryption.md", "An unencrypted cluster", "toml"), "{}"], ids=["plaintext", "Serf's JSON"]
)
def test_some_settings_prevent_the_key_for_good(start, settings):
    assert start(settings) == start() == ()


def test_a_daemon_that_is_started_by_hand_generates_no_key_and_neither_does_the_service_after_it(start, monkeypatch):
    with monkeypatch.context() as patch:
        patch.delenv(VARIABLE)
        assert start() == ()
    assert start() == ()


def test_an_empty_keyring_stays_empty(state, start):
    (state / KEYRING_FILE).write_text("[]")
    assert start() == ()


@pytest.mark.parametrize("snapshot", EARLIER_SNAPSHOTS, ids=lambda path: path.parent.name)
def test_a_member_of_an_unencrypted_cluster_gets_no_key_even_without_the_record(state, start, snapshot):
    lines = snapshot.read_bytes().splitlines(keepends=True)
    (state / "snapshot").write_bytes(b"".join(line for line in lines if not line.startswith(b"# key")))
    assert start() == ()


@pytest.mark.parametrize("snapshot", ["", "clock: 0\n", "damaged\n"])
def test_a_first_start_that_crashed_early_does_not_count(state, start, snapshot):
    (state / "snapshot").write_text(snapshot)
    assert start()


@pytest.mark.parametrize("unwritten", [(APPLIED_FILE,), (KEYRING_FILE, APPLIED_FILE)])
def test_a_first_start_on_a_full_disk_has_a_key_and_so_has_the_next(start, monkeypatch, unwritten):
    with monkeypatch.context() as patch:
        fill_disk(patch, *unwritten)
        assert start()
    assert start()


def test_a_generated_key_that_was_never_stored_counts_as_lost(start, monkeypatch):
    fill_disk(monkeypatch, KEYRING_FILE)
    assert start()
    with pytest.raises(ConfigError, match="keyring is missing"):
        start()
