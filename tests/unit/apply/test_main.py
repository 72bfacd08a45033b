"""What an apply installs, removes and reports on a member, and what remains after a failure."""

from __future__ import annotations

import errno
import fcntl
import os
import re
import signal
from pathlib import Path

import pytest

from gossipd.apply import main
from gossipd.apply.request import CHANGE_LINE, Request
from tests.unit.apply.conftest import put


def check(name):
    return f'[[check]]\nname = "{name}"\nrun = "true"\n'


def changes(report):
    return [f"{change} {path}" for change, path, _ in re.findall(CHANGE_LINE, "\n".join(report))]


def test_files_are_created_replaced_and_removed_and_others_stay(member):
    put(member.root, {"own.toml": check("own")})
    first = {"a.toml": check("a"), "b.toml": check("b"), "bin/x y": ("true", 0o775), "notes": ("", 0o666)}
    assert changes(member.apply(first)) == ["create a.toml", "create b.toml", "create bin/x y", "create notes"]
    assert [member.mode(path) for path in ("a.toml", "bin/x y", "notes")] == [0o644, 0o755, 0o644]
    report = member.apply({"a.toml": check("c"), "notes": ("", 0o755)})
    assert report == ["replace a.toml", "remove b.toml", "remove bin/x y", "chmod notes", report[-1]]
    assert report[-1] == "not from apply: exec.toml, own.toml"
    member.apply({})
    assert member.loaded == [["a", "b", "own"], ["c", "own"], ["own"]]
    assert sorted(os.listdir()) == ["exec.toml", "gossipd.toml", "own.toml", "signers"]


def test_a_file_can_become_a_directory_and_a_check_can_move_to_another_file(member):
    member.apply({"a.toml": check("a"), "x": "", "kept": ""})
    member.apply({"b.toml": check("a"), "x/y": "new", "kept": ""})
    assert Path("x/y").read_text() == "new" and member.loaded == [["a"], ["a"]]


def test_a_dry_run_changes_nothing_and_tells_different_edits_apart(member):
    files = {"a.toml": check("a")}
    member.apply(files)
    assert member.apply(files, dry_run=True) == ["up to date"]
    reports = []
    for name in "bc":
        put(member.root, {"a.toml": check(name)})
        before = member.state()
        reports.append(member.apply(files, diff=True))
        assert member.state() == before
    assert reports[1][1:] == ["@@ -1,3 +1,3 @@", " [[check]]", '-name = "c"', '+name = "a"', ' run = "true"', "differs"]
    assert reports[0][0] != reports[1][0] and changes(reports[0]) == ["replace a.toml"] and len(member.loaded) == 1


@pytest.mark.parametrize("text", [check("own"), "handler = 1", "[[job]]\nneeds = 1", "node = 1", "[encryption]\nx = 1"])
def test_settings_that_are_invalid_alone_or_with_the_others_change_nothing(member, text):
    put(member.root, {"own.toml": check("own")})
    assert member.refuses({"a.toml": text, "other": ""}) == "gossipd --check has failed" and not member.loaded


def test_an_apply_repairs_a_file_that_was_broken_by_hand(member):
    member.apply({"exec.toml": member.exec_toml})
    put(member.root, {"exec.toml": "[[handler"})
    assert member.apply({"exec.toml": member.exec_toml}) == ["replace exec.toml"]


def test_a_directory_of_the_same_name_cannot_remove_all_files_of_another(member):
    member.apply({"a": "", "b": ""}, name="etc")
    assert "keep an empty a in it" in member.refuses({"c": ""}, name="etc")
    assert member.apply({"c": ""}, name="other") == ["create c"]
    assert member.apply({"b": "", "d": ""}, name="etc") == ["remove a", "create d"]
    assert member.apply({}, name="etc") == ["remove b", "remove d"]
    assert member.apply({"e": ""}, name="etc") == ["create e"]


def test_two_directories_can_share_a_file_but_cannot_disagree_on_it(member):
    member.apply({"a": "1"})
    assert member.refuses({"a": "2"}, name="web").startswith("a also comes from common/")
    assert member.apply({"a": "1"}, name="web") == member.apply({}) == []
    assert member.apply({}, name="web") == ["remove a"]


@pytest.mark.parametrize("path", ["link", "linked/a", "directory"])
def test_nothing_is_written_through_a_link_or_over_a_directory(member, path):
    Path("directory").mkdir()
    Path("link").symlink_to("gossipd.toml")
    Path("linked").symlink_to("directory")
    assert "remove it first" in member.refuses({path: ""})
    assert member.apply({"directory/a": ""}) == ["create directory/a"]


def test_a_failed_reload_restores_the_very_same_files(member):
    member.apply({"a.toml": check("a"), "b": "", "x": ""})
    member.reload_error = "no room for the tags"
    assert member.refuses({"a.toml": check("b"), "c/d": "", "x/y": ""}) == "the previous files were restored"


@pytest.mark.parametrize("is_crash", [False, True])
@pytest.mark.parametrize("step", range(3))
def test_a_failed_rename_is_undone_and_a_second_run_completes_after_a_crash(member, monkeypatch, step, is_crash):
    def replace(source, target):
        renamed.append(target)
        if len(renamed) == step + 1:
            raise KeyboardInterrupt if is_crash else OSError(errno.EIO, "I/O error")
        return os.replace(source, target)

    renamed = []
    member.apply({"a.toml": check("a"), "kept": "1"})
    new = {"b.toml": check("a") + check("b"), "kept": "2"}
    with monkeypatch.context() as patch:
        patch.setattr(Path, "replace", replace)
        if is_crash:  # A killed process cleans nothing up.
            patch.setattr(main, "ExitStack", type("NoCleanup", (main.ExitStack,), {"__exit__": lambda *_: None}))
            pytest.raises(KeyboardInterrupt, member.apply, new)
        else:
            member.refuses(new)
    assert member.apply(new, dry_run=True)[-1] == "differs"
    member.apply(new)
    assert member.apply(new, dry_run=True) == ["up to date"] and member.loaded[-1] == ["a", "b"]
    assert not Path("a.toml").exists() and Path(".applied/common").read_text() == "b.toml\nkept\n"


def test_old_files_that_cannot_be_restored_are_kept(member, monkeypatch):
    def replace(source, target):
        if source.name.startswith("old"):
            raise OSError(errno.EIO, "I/O error")
        return os.replace(source, target)

    put(member.root, {"a": "by hand"})
    member.reload_error = "no room for the tags"
    monkeypatch.setattr(Path, "replace", replace)
    with pytest.raises(SystemExit, match="partly applied"):
        member.apply({"a": "new"})
    assert [path.read_text() for path in main.SWAP.iterdir()] == ["by hand"]
    assert member.apply({"a": "new"}, dry_run=True)[-1] == "differs"


def test_the_wait_for_a_locked_directory_is_limited(member, monkeypatch):
    def expire_soon(seconds):
        waits.append(seconds)
        signal.raise_signal(signal.SIGALRM)

    waits = []
    monkeypatch.setattr(signal, "alarm", expire_soon)
    monkeypatch.setattr(fcntl, "flock", None)
    monkeypatch.setattr(os, "umask", int)
    handler = signal.getsignal(signal.SIGALRM)
    try:
        with pytest.raises(SystemExit, match="another process has locked"):
            main.main(Request("common", str(member.root), {}, [], b"", False, False))
    finally:
        signal.signal(signal.SIGALRM, handler)
    assert waits == [main.LOCK_WAIT_S]
