"""The files beside the snapshot, which belong to the node and the cluster that it names."""

from __future__ import annotations

import errno
import re

import pytest

from gossipd.core.serf.snapshot.restored_state import RestoredState
from gossipd.daemon.state import side_files
from gossipd.daemon.state.side_files import PATTERNS, discard_side_files
from tests.support.paths import ROOT
from tests.support.serf import replay

ANN = "alive: ann 10.0.0.1:7946\n"
BEA = "alive: bea 10.0.0.2:7946\n"


@pytest.mark.parametrize(
    ("text", "owner"),
    [
        ("", ""),
        (f"# node: ann\n{ANN}{BEA}", ""),
        (f"# node: bea\n{ANN}{BEA}", "node bea"),
        (f"# node: bea\n{BEA}leave\n", "node bea"),
        (f"{ANN}{BEA}", ""),
        (BEA, "another node"),
    ],
)
def test_the_owner_is_the_node_that_the_snapshot_names_or_else_lists(text, owner):
    assert replay(text.encode()).other_owner("ann", "") == owner


def test_a_clone_that_has_not_found_its_cluster_owns_the_files_from_its_second_start_on():
    restored = RestoredState(alive={"ann": "10.0.0.1:7946", "bea": "10.0.0.2:7946"}, node="")
    assert (restored.other_owner("ann", ""), restored.other_owner("cal", "")) == ("", "another node")


def test_a_damaged_snapshot_shows_no_other_owner_by_what_it_lacks():
    assert RestoredState(alive={"bea": "10.0.0.2:7946"}, is_damaged=True).other_owner("ann", "") == ""


@pytest.mark.parametrize(
    ("before", "now", "owner"),
    [("shop", "shop", ""), ("shop", "lab", "cluster shop"), ("", "lab", ""), ("shop", "", "")],
)
def test_only_two_different_names_show_another_cluster(before, now, owner):
    assert RestoredState(node="ann", cluster=before).other_owner("ann", now) == owner


def test_only_the_daemons_own_files_are_removed(tmp_path):
    others = {"s[1]", "s[1].bak", "s[1].sources", "s[1]2.jobs", "s1.jobs", "keyring"}
    for name in others.union("s[1]" + pattern.replace("*", "a.b-1") for pattern in PATTERNS):
        (tmp_path / name).touch()
    path = str(tmp_path / "s[1]")
    assert discard_side_files(path, "node bea", keep=".sources") == path
    assert {one.name for one in tmp_path.iterdir()} == others


def test_files_that_cannot_be_removed_are_not_used(tmp_path, monkeypatch, caplog):
    def refuse(path):
        raise OSError(errno.EROFS, "Read-only file system")

    monkeypatch.setattr(side_files, "remove_file", refuse)
    (tmp_path / "snapshot.jobs").touch()
    assert discard_side_files(str(tmp_path / "snapshot"), "node bea") == ""
    assert "Read-only file system" in caplog.text


def test_every_file_that_the_manual_lists_beside_the_snapshot_has_an_owner():
    listed = re.findall(r"^\.It Pa /var/lib/gossipd/snapshot(\S+)", (ROOT / "man/gossipd.8").read_text(), re.MULTILINE)
    assert sorted(listed) == sorted(PATTERNS)
