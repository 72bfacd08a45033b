"""Which snapshots and tags files count as damaged, and with which tags a node then starts."""

from __future__ import annotations

from contextlib import closing

import pytest

from gossipd.config.daemon_settings import NodeSection
from gossipd.config.schema import Config
from gossipd.daemon.state.files import LockedFile
from gossipd.daemon.state.snapshot import read_snapshot
from gossipd.daemon.state.store import StateStore
from gossipd.daemon.state.tags_recovery import EarlierRun
from gossipd.errors import ConfigError

SNAPSHOT = b"# node: lb\nalive: lb 192.0.2.1:1\nalive: web 192.0.2.2:1\nevent-clock: 1\nquery-clock: 1\nclock: 12\n"
WEB = {"service:web": "80"}
DRAINED = WEB | {"drain": "yes"}
DAMAGE = [b"", bytes(20), b'{"drain": "y', b"\xff\xfe", b"[]"]


def is_damaged(path, content, has_run=True):
    if content is not None:
        path.write_bytes(content)
    with closing(LockedFile(str(path))) as file:
        return read_snapshot(file, True, has_run=has_run).is_damaged


def test_a_snapshot_is_damaged_wherever_it_is_cut_off_or_has_a_hole(tmp_path):
    for at in range(len(SNAPSHOT)):
        assert is_damaged(tmp_path / "s", SNAPSHOT[:at])
        assert is_damaged(tmp_path / "s", SNAPSHOT[:at] + bytes(40) + SNAPSHOT[at + 40 :])
    assert is_damaged(tmp_path / "s", SNAPSHOT.replace(b":1\n", b":1\r\n"))


@pytest.mark.parametrize("content", [SNAPSHOT, SNAPSHOT + b"leave\n# later: x\n\n", b"alive: serf 192.0.2.1:1\n"])
def test_a_whole_snapshot_is_not_damaged(tmp_path, content):
    assert not is_damaged(tmp_path / "s", content)


@pytest.mark.parametrize(
    ("content", "has_run", "damaged"), [(None, True, False), (b"", False, False), (b"", True, True)]
)
def test_the_verdict_on_an_empty_snapshot_holds_at_the_next_start(tmp_path, content, has_run, damaged):
    assert is_damaged(tmp_path / "s", content, has_run) == damaged
    assert is_damaged(tmp_path / "s", None, has_run=not damaged) == damaged


@pytest.fixture
def file(tmp_path, monkeypatch):
    monkeypatch.setenv("STATE_DIRECTORY", str(tmp_path))
    return tmp_path / "tags"


def start(copy=None):
    return StateStore(Config(core={"serf.tags": WEB}), True).restore(EarlierRun(tags=copy))[1]


@pytest.mark.parametrize("content", DAMAGE)
def test_without_a_copy_of_damaged_tags_the_services_are_drained_at_every_start(file, content):
    start()
    file.write_bytes(content)
    assert (start(), start(), file.read_bytes()) == (DRAINED, DRAINED, content)


@pytest.mark.parametrize("content", DAMAGE)
@pytest.mark.parametrize("tags", [{"role": "web"}, {"drain": "yes"}, {"drain:web": "yes"}])
def test_damaged_tags_are_restored_from_the_snapshot(file, content, tags):
    start()
    file.write_bytes(content)
    assert start(tags | {"service:web": "80" if "role" in tags else "80:drained"}) == WEB | tags


def test_a_file_that_was_touched_before_the_first_start_is_not_damaged_later_either(file):
    file.touch()
    assert start() == start() == WEB


def test_a_node_that_cannot_know_whether_its_empty_tags_file_is_new_does_not_start(file):
    file.touch()
    with pytest.raises(ConfigError, match="is empty"):
        StateStore(Config(node=NodeSection(tags_file=str(file)), has_blank_tags_file=True), False).restore()
