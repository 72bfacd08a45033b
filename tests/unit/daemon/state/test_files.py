"""Atomic replacement of files, and files that one process locks."""

from __future__ import annotations

import errno
import os
import stat
from pathlib import Path
from types import SimpleNamespace

import pytest

from gossipd.daemon.state import files
from gossipd.daemon.state.files import SMALL_FILE_BYTES_MAX, LockedFile, read_small_file, replace_file, try_replacing
from gossipd.errors import GossipdError
from gossipd.files import writer
from gossipd.files.permissions import FilePermissions
from tests.support.disks import small_disk
from tests.support.require import need_root

# atomic replacement


@pytest.mark.parametrize("is_link", [False, True])
def test_a_special_file_is_never_replaced(tmp_path, is_link):
    """As root, with a tags file that leads to /dev/null, the machine would lose its /dev/null."""
    os.mkfifo(tmp_path / "pipe")
    path = tmp_path / ("link" if is_link else "pipe")
    if is_link:
        path.symlink_to("pipe")
    with pytest.raises(OSError) as caught:
        replace_file(str(path), b"text", 0o600)
    assert caught.value.strerror == "is not a regular file"
    assert stat.S_ISFIFO(path.stat().st_mode) and not list(tmp_path.glob("*.compact"))


def test_a_new_file_has_the_mode_that_was_asked_for(tmp_path):
    replace_file(str(tmp_path / "f"), b"text", 0o600)
    assert (tmp_path / "f").read_bytes() == b"text"
    assert stat.S_IMODE((tmp_path / "f").stat().st_mode) == 0o600 and os.listdir(tmp_path) == ["f"]


@pytest.mark.parametrize("mode", [0o400, 0o640, 0o664])
def test_an_existing_file_keeps_its_mode_unless_secrets_are_in_it(tmp_path, mode):
    (tmp_path / "f").touch()
    (tmp_path / "f").chmod(mode)
    for keep_mode, after in ((True, mode), (False, 0o600)):
        replace_file(str(tmp_path / "f"), b"text", 0o600, keep_mode=keep_mode)
        assert stat.S_IMODE((tmp_path / "f").stat().st_mode) == after


@pytest.mark.slow
def test_an_existing_file_keeps_its_owner(tmp_path):
    need_root("files of other owners")
    (tmp_path / "f").touch(mode=0o640)
    os.chown(tmp_path / "f", 1234, 5678)
    for keep_mode, mode in ((True, 0o640), (False, 0o600)):
        replace_file(str(tmp_path / "f"), b"text", 0o600, keep_mode=keep_mode)
        status = (tmp_path / "f").stat()
        assert (status.st_uid, status.st_gid, stat.S_IMODE(status.st_mode)) == (1234, 5678, mode)


def test_if_the_owner_cannot_be_kept_and_the_file_is_not_writable_nothing_changes(tmp_path, monkeypatch):
    monkeypatch.setattr(files.os, "access", lambda path, mode: False)
    (tmp_path / "f").write_bytes(b"old")
    monkeypatch.setattr(writer, "permissions_of", lambda path: FilePermissions(1234, 5678, 0o600, {}))
    monkeypatch.setattr(files.os, "fchown", raising(PermissionError(1, "Operation not permitted")))
    with pytest.raises(PermissionError):
        replace_file(str(tmp_path / "f"), b"new", 0o600)
    assert (tmp_path / "f").read_bytes() == b"old" and os.listdir(tmp_path) == ["f"]


def raising(error: OSError):
    def refuse(*arguments: object, **options: object) -> None:
        raise error

    return refuse


def test_a_link_stays_a_link(tmp_path):
    (tmp_path / "there").write_bytes(b"old")
    (tmp_path / "f").symlink_to("there")
    replace_file(str(tmp_path / "f"), b"new", 0o600)
    assert (tmp_path / "f").is_symlink() and (tmp_path / "there").read_bytes() == b"new"


def test_a_leftover_temporary_file_is_removed_and_not_followed_if_it_is_a_link(tmp_path):
    (tmp_path / "precious").write_bytes(b"precious")
    (tmp_path / "f.compact").symlink_to("precious")
    replace_file(str(tmp_path / "f"), b"new", 0o600)
    assert (tmp_path / "precious").read_bytes() == b"precious" and sorted(os.listdir(tmp_path)) == ["f", "precious"]


@pytest.mark.parametrize("call", ["write", "fsync", "replace", "fchmod"])
def test_any_failure_leaves_the_old_file_and_no_temporary_file(tmp_path, monkeypatch, call):
    (tmp_path / "f").write_bytes(b"old")
    monkeypatch.setattr(files.os, call, raising(OSError(28, "No space left on device")))
    with pytest.raises(OSError, match="No space"):
        replace_file(str(tmp_path / "f"), b"new", 0o600)
    monkeypatch.undo()
    assert (tmp_path / "f").read_bytes() == b"old" and os.listdir(tmp_path) == ["f"]
    assert open_in(tmp_path) == []


def open_in(directory: Path) -> list[str]:
    """Return the names of the files in `directory` that this process has open, once for each descriptor."""
    paths = (Path(os.path.realpath(link)) for link in Path("/proc/self/fd").iterdir())
    return [path.name for path in paths if path.parent == directory]


def test_a_small_file_is_read_up_to_the_limit(tmp_path):
    path = tmp_path / "f"
    path.write_bytes(bytes(SMALL_FILE_BYTES_MAX))
    assert len(read_small_file(str(path))) == SMALL_FILE_BYTES_MAX
    os.truncate(path, SMALL_FILE_BYTES_MAX + 1)
    with pytest.raises(OSError, match="File too large"):
        read_small_file(str(path))


def test_a_trial_replacement_of_an_existing_file_fails_as_a_real_one_would(tmp_path, monkeypatch):
    (tmp_path / "f").write_bytes(b"old")
    monkeypatch.setattr(files.os, "fchmod", raising(OSError(errno.EIO, "broken")))
    with pytest.raises(OSError, match="broken"):
        try_replacing(str(tmp_path / "f"), 0o600)


# reading and replacing a LockedFile


def a_file(tmp_path: Path, text: bytes | None = None) -> LockedFile:
    if text is not None:
        (tmp_path / "f").write_bytes(text)
    file = LockedFile(str(tmp_path / "f"))
    assert b"".join(file.read()) == (text or b"")
    return file


def test_a_missing_file_is_created_empty_and_locked(tmp_path):
    file = a_file(tmp_path)
    assert (tmp_path / "f").read_bytes() == b"" and is_locked(tmp_path / "f")
    file.replace(b"1\n")
    assert (tmp_path / "f").read_bytes() == b"1\n"


def test_a_file_that_was_removed_is_made_anew(tmp_path):
    file = a_file(tmp_path, b"1\n")
    (tmp_path / "f").unlink()
    file.replace(b"2\n")
    assert (tmp_path / "f").read_bytes() == b"2\n" and is_locked(tmp_path / "f")


def test_a_pipe_in_the_place_of_the_file_is_neither_written_to_nor_replaced(tmp_path):
    file = a_file(tmp_path, b"1\n")
    (tmp_path / "f").unlink()
    os.mkfifo(tmp_path / "f")
    with pytest.raises(OSError):
        file.replace(b"2\n")
    assert stat.S_ISFIFO((tmp_path / "f").stat().st_mode)


@pytest.mark.parametrize(
    ("make", "reason"),
    [
        (lambda path: path.mkdir(), "not a regular file|Is a directory"),
        (lambda path: os.mkfifo(path), "not a regular file"),
        (lambda path: path.symlink_to("/dev/zero"), "not a regular file"),
        (lambda path: path.symlink_to("f"), "symbolic links"),
    ],
    ids=["directory", "pipe", "device", "loop"],
)
def test_what_cannot_be_read_is_an_error_that_names_the_file(tmp_path, make, reason):
    make(tmp_path / "f")
    with pytest.raises(GossipdError, match=f"{tmp_path}/f: .*({reason})"):
        list(LockedFile(str(tmp_path / "f")).read())


@pytest.mark.parametrize("number", [errno.EACCES, errno.EPERM, errno.EROFS, errno.ENOSPC, errno.EDQUOT, errno.ETXTBSY])
def test_a_file_that_cannot_be_opened_for_writing_is_still_read_and_locked(tmp_path, monkeypatch, number):
    real_open = os.open

    def open_read_only(path: str, flags: int, mode: int = 0, **options) -> int:
        if flags & os.O_RDWR:
            raise OSError(number, "")
        return real_open(path, flags, mode, **options)

    monkeypatch.setattr(files.os, "open", open_read_only)
    assert list(LockedFile(str(tmp_path / "none")).read()) == []
    file = a_file(tmp_path, b"1\n")
    assert is_locked(tmp_path / "f")
    file.close()


def test_a_file_in_a_missing_directory_is_an_error(tmp_path):
    with pytest.raises(GossipdError, match="none/f: No such file or directory"):
        list(LockedFile(str(tmp_path / "none/f")).read())


@pytest.mark.parametrize(
    ("blocks", "inodes", "has_room"),
    [((9, 1), (9, 1), True), ((9, 0), (9, 1), False), ((9, 1), (9, 0), False), ((0, 0), (0, 0), True)],
)
def test_a_file_looks_writable_only_while_its_disk_has_blocks_and_inodes(
    tmp_path, monkeypatch, blocks, inodes, has_room
):
    disk = SimpleNamespace(f_blocks=blocks[0], f_bavail=blocks[1], f_files=inodes[0], f_favail=inodes[1])
    monkeypatch.setattr(files.os, "statvfs", lambda directory: disk)
    assert a_file(tmp_path).looks_writable() is has_room


def test_a_file_does_not_look_writable_if_it_and_its_directory_are_closed_or_after_it_was_replaced(
    tmp_path, monkeypatch
):
    file = a_file(tmp_path)
    with monkeypatch.context() as patch:
        patch.setattr(files.os, "access", lambda path, mode: (path, mode) != (str(tmp_path), os.W_OK))
        assert file.looks_writable()
        patch.setattr(files.os, "access", lambda path, mode: False)
        assert not file.looks_writable()
    replace_file(file.path, b"theirs", 0o600)
    assert not file.looks_writable()


# one process at a time


def is_locked(path: Path) -> bool:
    try:
        file = LockedFile(str(path))
        list(file.read())
        file.close()
    except GossipdError as error:
        assert str(error) == f"{path}: in use by another process (pid {os.getpid()})"
        return True
    return False


def test_the_lock_survives_replacements_until_the_file_is_closed(tmp_path):
    path = tmp_path / "f"
    file = a_file(tmp_path, b"1\n")
    assert is_locked(path)
    for _ in range(3):
        file.replace(b"3\n")
        assert is_locked(path) and open_in(tmp_path) == ["f"]
    file.close()
    assert not is_locked(path) and path.read_bytes() == b"3\n"


def test_a_file_is_never_without_a_lock_while_it_is_replaced(tmp_path, monkeypatch):
    file = a_file(tmp_path, b"1\n")
    rename, locked = os.replace, []

    def replace(source: str, target: str, **options) -> None:
        locked.append(is_locked(tmp_path / "f"))
        rename(source, target, **options)
        locked.append(is_locked(tmp_path / "f"))

    monkeypatch.setattr(files.os, "replace", replace)
    file.replace(b"2\n")
    assert locked == [True, True]


def test_a_file_that_is_replaced_between_open_and_lock_is_opened_again(tmp_path, monkeypatch):
    path = tmp_path / "f"
    path.write_bytes(b"old\n")
    lock, attempts = files._try_lock, []

    def slow_lock(fd: int) -> bool:
        attempts.append(fd)
        if len(attempts) == 1:
            replace_file(str(path), b"new\n", 0o600)
        return lock(fd)

    monkeypatch.setattr(files, "_try_lock", slow_lock)
    assert list(LockedFile(str(path)).read()) == [b"new\n"] and len(attempts) == 2
    assert open_in(tmp_path) == ["f"]


def test_a_file_that_another_process_created_and_locked_at_our_path_is_not_replaced(tmp_path):
    file = a_file(tmp_path, b"1\n")
    (tmp_path / "f").unlink()
    other = a_file(tmp_path, b"theirs\n")
    with pytest.raises(OSError, match="in use"):
        file.replace(b"2\n")
    assert (tmp_path / "f").read_bytes() == b"theirs\n"
    other.close()
    file.replace(b"2\n")
    assert (tmp_path / "f").read_bytes() == b"2\n"


@pytest.mark.slow
def test_a_read_only_file_is_still_read_and_locked(tmp_path):
    with small_disk(tmp_path / "disk") as disk:
        (disk.path / "f").write_bytes(b"1\n")
        disk.read_only(True)
        file = LockedFile(str(disk.path / "f"))
        assert list(file.read()) == [b"1\n"] and is_locked(disk.path / "f")
        with pytest.raises(OSError, match="Read-only"):
            file.replace(b"2\n")
        assert is_locked(disk.path / "f")
        assert list(LockedFile(str(disk.path / "none")).read()) == []
        disk.read_only(False)
        file.replace(b"2\n")
        assert is_locked(disk.path / "f") and (disk.path / "f").read_bytes() == b"2\n"
        file.close()


def test_a_file_system_without_locks_allows_any_number_of_users(tmp_path, monkeypatch):
    monkeypatch.setattr(files.fcntl, "flock", raising(OSError(37, "No locks available")))
    file = a_file(tmp_path, b"1\n")
    file.replace(b"2\n")
    assert list(LockedFile(str(tmp_path / "f")).read()) == [b"2\n"]


# durability


def test_short_writes_are_continued(tmp_path, monkeypatch):
    write = os.write
    with monkeypatch.context() as patch:
        patch.setattr(files.os, "write", lambda fd, data: write(fd, data[:3]))
        replace_file(str(tmp_path / "f"), b"0123456789", 0o600)
    assert (tmp_path / "f").read_bytes() == b"0123456789"


def test_the_file_is_synced_before_the_rename_and_its_directory_after_it(tmp_path, monkeypatch):
    synced = []
    monkeypatch.setattr(files.os, "fsync", lambda fd: synced.append((os.fstat(fd).st_ino, os.listdir(tmp_path))))
    replace_file(str(tmp_path / "f"), b"text", 0o600)
    assert synced == [((tmp_path / "f").stat().st_ino, ["f.compact"]), (tmp_path.stat().st_ino, ["f"])]


# links, modes and limits


def test_a_link_is_read_locked_and_replaced_like_the_file_that_it_leads_to(tmp_path, monkeypatch):
    target = tmp_path / "disk/f"
    target.parent.mkdir()
    (tmp_path / "f").symlink_to(target)
    try_replacing(str(tmp_path / "f"), 0o600)
    assert read_small_file(str(tmp_path / "f")) is None and os.listdir(target.parent) == []
    file = a_file(tmp_path, b"1\n")
    file.replace(b"2\n")
    assert read_small_file(file.path) == target.read_bytes() == b"2\n" and is_locked(target)
    monkeypatch.setattr(files.os, "access", lambda path, mode: path == str(target.parent))
    assert file.looks_writable()


@pytest.mark.parametrize(("arguments", "mode"), [((), 0o644), ((0o600,), 0o600)])
def test_a_locked_file_has_its_mode_whether_a_read_or_a_replacement_creates_it(tmp_path, arguments, mode):
    (tmp_path / "model").touch(mode)  # The umask applies to all three files.
    list(LockedFile(str(tmp_path / "read"), *arguments).read())
    LockedFile(str(tmp_path / "replaced"), *arguments).replace(b"")
    assert {path.stat().st_mode for path in tmp_path.iterdir()} == {(tmp_path / "model").stat().st_mode}


@pytest.mark.parametrize("differing", ["uid", "gid"])
def test_a_replacement_is_private_until_it_has_the_owner_and_group_of_the_old_file(tmp_path, monkeypatch, differing):
    (tmp_path / "f").touch()
    old, changes = FilePermissions.of(f"{tmp_path}/f")._replace(**{differing: 4321}), []
    monkeypatch.setattr(writer, "permissions_of", lambda path: old)
    monkeypatch.setattr(files.os, "fchown", lambda fd, *ids: changes.append((*ids, stat.S_IMODE(os.fstat(fd).st_mode))))
    replace_file(str(tmp_path / "f"), b"secret", 0o644)
    assert changes == [(old.uid, old.gid, 0o600)]


def test_a_file_is_read_in_chunks_to_its_end(tmp_path, monkeypatch):
    monkeypatch.setattr(files, "READ_CHUNK_BYTES", 2)
    (tmp_path / "f").write_bytes(b"12345")
    assert list(LockedFile(str(tmp_path / "f")).read()) == [b"12", b"34", b"5"]


def test_a_file_that_is_replaced_before_every_lock_is_given_up(tmp_path, monkeypatch):
    def lock_too_late(fd: int) -> bool:
        (tmp_path / "new").touch()
        (tmp_path / "new").rename(tmp_path / "f")
        return True

    monkeypatch.setattr(files, "_try_lock", lock_too_late)
    with pytest.raises(GossipdError, match="f: another process keeps replacing it"):
        a_file(tmp_path)


def test_a_directory_that_cannot_be_synced_does_not_fail_the_replacement(tmp_path, monkeypatch):
    def fsync(fd: int) -> None:
        if stat.S_ISDIR(os.fstat(fd).st_mode):
            raise OSError(errno.EINVAL, "")

    monkeypatch.setattr(files.os, "fsync", fsync)
    replace_file(str(tmp_path / "f"), b"text", 0o600)
    assert (tmp_path / "f").read_bytes() == b"text" and tmp_path.name not in open_in(tmp_path.parent)


def test_a_replacement_that_cannot_create_its_temporary_file_fails_with_that_error(tmp_path, monkeypatch):
    with monkeypatch.context() as patch, pytest.raises(OSError, match="Read-only"):
        patch.setattr(files.os, "open", raising(OSError(errno.EROFS, "Read-only file system")))
        replace_file(str(tmp_path / "f"), b"text", 0o600)


def test_a_lock_is_respected_even_if_its_holder_cannot_be_looked_up(tmp_path, monkeypatch):
    file = a_file(tmp_path)
    monkeypatch.setattr(files, "open", raising(FileNotFoundError()), raising=False)
    with pytest.raises(GossipdError, match="f: in use by another process$"):
        list(LockedFile(file.path).read())


def test_a_forbidden_rename_changes_neither_file(tmp_path, monkeypatch):
    for name in "ab":
        (tmp_path / name).write_text(name)
    monkeypatch.setattr(files.os, "replace", raising(PermissionError(errno.EACCES, "")))
    with pytest.raises(PermissionError):
        writer.move_file(f"{tmp_path}/a", f"{tmp_path}/b")
    assert [(tmp_path / name).read_text() for name in "ab"] == ["a", "b"]


@pytest.mark.parametrize(("mode", "warns"), [(0o660, False), (0o664, True)])
def test_a_secret_file_that_stays_readable_for_all_causes_a_warning(tmp_path, monkeypatch, caplog, mode, warns):
    (tmp_path / "f").write_text("longer")
    (tmp_path / "f").chmod(mode)
    for name in ("replace", "fchmod"):
        monkeypatch.setattr(files.os, name, raising(PermissionError(errno.EPERM, "")))
    replace_file(f"{tmp_path}/f", b"new", 0o600, keep_mode=False)
    assert ((tmp_path / "f").read_text(), "all users" in caplog.text) == ("new", warns)


@pytest.mark.parametrize("is_owner", [True, False])
def test_a_secret_is_written_in_place_even_if_the_mode_cannot_change(tmp_path, monkeypatch, caplog, is_owner):
    def refuse(*arguments, **options):
        raise PermissionError(errno.EPERM, "Operation not permitted")

    path = tmp_path / "snapshot"
    path.write_bytes(b"old")
    path.chmod(0o666)
    file = LockedFile(str(path))
    for name in ["replace"] if is_owner else ["replace", "chmod", "fchmod"]:
        monkeypatch.setattr(os, name, refuse)
    file.replace(b"new", is_secret=True)
    file.close()
    assert (path.read_bytes(), path.stat().st_mode & 0o777) == (b"new", 0o600 if is_owner else 0o666)
    assert ("can be read by all users" in caplog.text) != is_owner
