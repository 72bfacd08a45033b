"""The files that `gossipctl render` creates, replaces and removes, and their permissions."""

from __future__ import annotations

import errno
import fcntl
import os
from contextlib import nullcontext

import pytest

from gossipd.client.blocking import ClientError
from gossipd.files.permissions import FilePermissions
from gossipd.render import managed_file
from gossipd.render.managed_file import ManagedFile, Rejected, lock_directory, replace_state_file


@pytest.fixture
def warnings():
    return []


def contents(directory):
    return {path.name: path.read_text() for path in directory.iterdir()}


def failing_with(number):
    def fail(*arguments, **options):
        raise OSError(number, os.strerror(number))

    return fail


def test_a_second_run_says_that_it_waits_and_then_holds_the_lock_until_it_ends(tmp_path, monkeypatch, warnings):
    other = os.open(tmp_path, os.O_RDONLY)
    fcntl.flock(other, fcntl.LOCK_SH)

    def flock(descriptor, operation):
        if not operation & fcntl.LOCK_NB:  # the other run ends as soon as this one waits
            fcntl.flock(other, fcntl.LOCK_UN)
        fcntl.flock(descriptor, operation)

    monkeypatch.setattr(managed_file, "flock", flock)
    with lock_directory(str(tmp_path), warnings.append), pytest.raises(BlockingIOError):
        fcntl.flock(other, fcntl.LOCK_SH | fcntl.LOCK_NB)
    fcntl.flock(other, fcntl.LOCK_EX | fcntl.LOCK_NB)
    os.close(other)
    assert warnings == [f"waiting for another gossipctl that writes in {tmp_path}"]


def test_a_rejected_text_leaves_no_copy_and_is_checked_only_once(tmp_path, warnings):
    with ManagedFile(f"{tmp_path}/a file", [f"cat {{}} >>{tmp_path}/checked; false"], [], warnings.append) as file:
        for _ in range(2):
            with pytest.raises(Rejected):
                file.check(b"new")
    assert contents(tmp_path) == {"checked": "new"}


def test_the_current_text_is_checked_only_after_another_was(tmp_path, warnings):
    (tmp_path / "file").write_text("old")
    with ManagedFile(f"{tmp_path}/file", ["false {}"], [], warnings.append) as file:
        file.check(b"old")
        for text in (b"new", b"old"):
            with pytest.raises(Rejected):
                file.check(text)


def test_the_reload_of_an_interrupted_run_stays_due_after_a_rejected_text(tmp_path, warnings):
    (tmp_path / "file").write_text("unchecked")
    (tmp_path / ".file.old").write_text("good")
    with pytest.raises(Rejected), ManagedFile(f"{tmp_path}/file", ["false"], [], warnings.append) as file:
        file.check(b"new")
    assert contents(tmp_path) == {"file": "good", ".file.old": "good"}
    with ManagedFile(f"{tmp_path}/file", [], [f"printf yes >{tmp_path}/reloaded"], warnings.append) as file:
        assert file.update(b"good")
    assert contents(tmp_path) == {"file": "good", "reloaded": "yes"}


def test_a_new_file_is_readable_by_all_and_the_output_of_commands_goes_to_standard_error(
    tmp_path, capfd, request, warnings
):
    before = os.umask(0)
    request.addfinalizer(lambda: os.umask(before))
    with ManagedFile(f"{tmp_path}/file", [], ["echo reloaded"], warnings.append) as file:
        file.update(b"new")
    assert FilePermissions.of(f"{tmp_path}/file").mode == 0o644 and capfd.readouterr() == ("", "reloaded\n")


def test_a_copy_stays_private_if_it_cannot_get_the_permissions_of_the_file(tmp_path, monkeypatch, warnings):
    (tmp_path / "file").write_text("old")
    monkeypatch.setattr(os, "fchmod", failing_with(errno.EPERM))
    with ManagedFile(f"{tmp_path}/file", [f"stat -c %a {{}} >{tmp_path}/mode"], [], warnings.append) as file:
        file.check(b"secret")
    assert (tmp_path / "mode").read_text() == "600\n"


def test_a_mount_point_is_overwritten_in_place_with_a_shorter_text(tmp_path, monkeypatch, warnings):
    (tmp_path / "file").write_text("a long text")
    monkeypatch.setattr(os, "replace", failing_with(errno.EBUSY))
    with ManagedFile(f"{tmp_path}/file", [], [], warnings.append) as file:
        file.update(b"short")
        assert contents(tmp_path) == {"file": "short", ".file.orig": "a long text"}
    assert warnings == [f"the original content is saved in {tmp_path}/.file.orig"]


def test_any_other_failure_to_rename_changes_nothing(tmp_path, monkeypatch, warnings):
    (tmp_path / "file").write_text("old")
    monkeypatch.setattr(os, "replace", failing_with(errno.EIO))
    with pytest.raises(OSError), ManagedFile(f"{tmp_path}/file", [], [], warnings.append) as file:
        file.update(b"new")
    assert contents(tmp_path) == {"file": "old"}


def test_a_state_file_is_written_only_if_it_changes_and_can_be_removed(tmp_path):
    path = f"{tmp_path}/state"
    replace_state_file(path, b"one")
    inode = os.stat(path).st_ino
    replace_state_file(path, b"one")
    assert os.stat(path).st_ino == inode
    os.chmod(path, 0o660)
    replace_state_file(path, b"")
    assert FilePermissions.of(path).mode == 0o660
    assert contents(tmp_path) == {"state": ""}
    replace_state_file(path, None)
    assert contents(tmp_path) == {}


@pytest.mark.parametrize(
    ("change", "difference"),
    [
        ({}, ""),
        ({"uid": 9}, "its owner and group (1:2)"),
        ({"gid": 9}, "its owner and group (1:2)"),
        ({"mode": 0o600}, "its mode"),
        ({"attributes": {"user.note": b"other"}}, "its ACL and extended attributes"),
    ],
)
def test_a_difference_in_permissions_is_named(change, difference):
    permissions = FilePermissions(1, 2, 0o640, {"user.note": b"mine"})
    assert permissions.describe_difference(permissions._replace(**change)) == difference


def test_attributes_that_the_kernel_computes_or_does_not_support_are_left_out(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "listxattr", lambda file: ["security.ima", "security.evm", "security.selinux"])
    monkeypatch.setattr(os, "getxattr", lambda file, name: b"value")
    assert FilePermissions.of(str(tmp_path)).attributes == {"security.selinux": b"value"}
    monkeypatch.setattr(os, "listxattr", failing_with(errno.ENOTSUP))
    assert FilePermissions.of(str(tmp_path)).attributes == {}
    monkeypatch.setattr(os, "listxattr", failing_with(errno.EIO))
    with pytest.raises(OSError):
        FilePermissions.of(str(tmp_path))


@pytest.fixture
def attributes(monkeypatch):
    """Keep extended attributes in memory, because not every temporary directory supports them."""
    by_inode = {}

    def of(file):
        return by_inode.setdefault(os.stat(file).st_ino, {})

    monkeypatch.setattr(os, "listxattr", lambda file: list(of(file)))
    monkeypatch.setattr(os, "getxattr", lambda file, name: of(file)[name])
    monkeypatch.setattr(os, "setxattr", lambda file, name, value: of(file).update({name: value}))
    monkeypatch.setattr(os, "removexattr", lambda file, name: of(file).pop(name))
    return of


def test_applied_permissions_replace_the_attributes_of_a_file(tmp_path, attributes):
    with open(tmp_path / "file", "w") as file:
        attributes(file.name).update({"user.inherited": b"", "user.note": b"old"})
        wanted = FilePermissions.of(file.name)._replace(mode=0o640, attributes={"user.note": b"new", "user.b": b""})
        wanted.apply(file.fileno())
    assert FilePermissions.of(file.name) == wanted


@pytest.mark.parametrize("original", [{}, {".file.orig": "by hand"}])
def test_only_a_file_that_render_did_not_create_has_an_original_which_is_saved_once(
    tmp_path, attributes, warnings, original
):
    if original:
        (tmp_path / "file").write_text("by hand")
    for text in (b"one", b"two"):
        with ManagedFile(f"{tmp_path}/file", [], [], warnings.append) as file:
            file.update(text)
    with pytest.raises(ClientError), ManagedFile(f"{tmp_path}/file", [], ["false"], warnings.append) as file:
        file.update(b"three")
    assert contents(tmp_path) == {"file": "two", **original}
    assert len(warnings) == len(original)


@pytest.mark.parametrize(("check", "end"), [("exit 3", "exited with status 3"), ("kill $$", "was killed by signal 15")])
def test_the_text_of_an_interrupted_run_is_checked_again(tmp_path, warnings, check, end):
    (tmp_path / "file").write_text("unchecked")
    (tmp_path / ".file.old").write_text("good")
    with pytest.raises(Rejected, match=end), ManagedFile(f"{tmp_path}/file", [check], [], warnings.append) as file:
        file.check(b"unchecked")


def test_the_previous_text_is_restored_after_several_were_checked_in_place(tmp_path, warnings):
    (tmp_path / "file").write_text("old")
    with ManagedFile(f"{tmp_path}/file", ["false"], [], warnings.append) as file:
        for text in (b"one", b"two"):
            with pytest.raises(Rejected):
                file.check(text)
    assert contents(tmp_path) == {"file": "old"}


@pytest.mark.parametrize("writable", [True, False])
def test_a_file_whose_permissions_cannot_be_copied_is_overwritten_in_place_if_it_is_writable(
    tmp_path, monkeypatch, warnings, writable
):
    path = tmp_path / "file"
    path.write_text("old")
    path.chmod(0o640)
    monkeypatch.setattr(os, "fchmod", failing_with(errno.EPERM))
    monkeypatch.setattr(os, "access", lambda path, mode: writable)
    with (
        nullcontext() if writable else pytest.raises(PermissionError),
        ManagedFile(str(path), [], [], warnings.append) as file,
    ):
        file.update(b"")
    assert (path.read_text(), FilePermissions.of(str(path)).mode) == ("" if writable else "old", 0o640)
    assert any("written in place" in warning for warning in warnings) == writable


def test_a_failure_to_overwrite_in_place_restores_the_previous_text(tmp_path, monkeypatch, warnings):
    def fail_once(descriptor):
        if (tmp_path / "file").read_text() != "old":
            failing_with(errno.ENOSPC)()

    (tmp_path / "file").write_text("old")
    monkeypatch.setattr(os, "replace", failing_with(errno.EBUSY))
    monkeypatch.setattr(os, "fsync", fail_once)
    with ManagedFile(f"{tmp_path}/file", [], [], warnings.append) as file:
        with pytest.raises(OSError):
            file.update(b"a longer text")
        assert (tmp_path / "file").read_text() == "old"


def test_a_missing_directory_and_a_path_that_is_no_file_are_rejected(tmp_path, warnings):
    with pytest.raises(Rejected, match="there is no directory"), lock_directory(f"{tmp_path}/no", warnings.append):
        pass
    with pytest.raises(Rejected, match="not a regular file"):
        ManagedFile(str(tmp_path), [], [], warnings.append)


def test_a_failed_reload_is_repeated_with_the_previous_text_and_an_unchanged_text_causes_none(tmp_path, warnings):
    (tmp_path / "file").write_text("old")
    reload = f"cat {tmp_path}/file >>{tmp_path}/loaded; false"
    with ManagedFile(f"{tmp_path}/file", [], [reload], warnings.append) as file:
        assert file.update(b"old") is False
        with pytest.raises(ClientError):
            file.update(b"new,")
    assert contents(tmp_path) == {"file": "old", "loaded": "new,old"}


def test_a_copy_that_cannot_be_written_completely_is_removed(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "fsync", failing_with(errno.ENOSPC))
    with pytest.raises(OSError):
        replace_state_file(f"{tmp_path}/state", b"new")
    assert contents(tmp_path) == {}


def test_the_permissions_of_a_symbolic_link_are_those_of_its_target(tmp_path):
    (tmp_path / "file").touch()
    (tmp_path / "file").chmod(0o640)
    (tmp_path / "link").symlink_to("file")
    assert FilePermissions.of(f"{tmp_path}/link").mode == 0o640


def test_the_acl_is_applied_after_the_other_attributes(tmp_path, attributes):
    with open(tmp_path / "file", "w") as file:
        wanted = {"system.posix_acl_access": b"acl", "user.note": b"new"}
        FilePermissions.of(file.name)._replace(attributes=wanted).apply(file.fileno())
    assert list(attributes(file.name)) == ["user.note", "system.posix_acl_access"]
