"""The script of `gossipctl copy`, in real shells."""

from __future__ import annotations

import os
import subprocess

import pytest

from gossipd.model.commands.command_text import CommandText
from gossipd.model.commands.copy_script import Copy, whole_payload


@pytest.fixture(params=["sh", "bash"])
def copy(request, tmp_path):
    def run(destination, content=b"new", before=b""):
        payload = before + whole_payload(Copy(destination, "it's", 0o755, content))
        environment = {"PATH": os.environ["PATH"], "HOME": str(tmp_path)}
        done = subprocess.run(
            [request.param, "-c", 'eval "$(cat)"'], input=payload, env=environment, capture_output=True
        )
        assert not list(tmp_path.rglob(".gossipd-copy*"))
        return done.returncode, done.stdout.decode().replace(str(tmp_path), "~")

    return run


@pytest.mark.parametrize("name", ["-n", "a b'$(exit)\\n%s*&>é", "x" * 255])
def test_a_file_is_created_and_replaced_in_one_step_with_its_mode(copy, tmp_path, name):
    path = tmp_path / name
    assert (copy(str(path), b"old"), path.stat().st_mode & 0o7777) == ((0, f"created ~/{name}\n"), 0o755)
    path.chmod(0o4510)
    with path.open("rb") as reader:
        assert (copy(f"~/{name}", b""), reader.read()) == ((0, f"replaced ~/{name}\n"), b"old")
    replaced = path.stat()
    assert (replaced.st_size, replaced.st_mode & 0o7777) == (0, 0o4510)
    assert (copy(str(path), b""), path.stat().st_ino) == ((0, f"unchanged ~/{name}\n"), replaced.st_ino)


def test_a_directory_gets_the_files_name_and_links_stay_links(copy, tmp_path):
    (tmp_path / "dir").mkdir()
    (tmp_path / "dir/it's").symlink_to("../link")
    (tmp_path / "link").symlink_to(tmp_path / "real")
    assert (copy("~/dir"), copy("~/dir/", b"x")) == ((0, "created ~/real\n"), (0, "replaced ~/real\n"))
    assert (tmp_path / "dir/it's").read_bytes() == b"x"


@pytest.mark.parametrize("name", ["missing/", "missing/file", "fifo", "loop", ""])
def test_nothing_but_a_regular_file_is_replaced(copy, tmp_path, name):
    os.mkfifo(tmp_path / "fifo")
    (tmp_path / "loop").symlink_to("loop")
    (tmp_path / "it's").mkdir()
    status, output = copy(f"~/{name}")
    assert (status, output[:14], len(list(tmp_path.rglob("*")))) == (1, "not copied: ~/", 3)


def test_a_write_that_fails_leaves_the_old_file(copy, tmp_path):
    (tmp_path / "file").write_text("old")
    assert copy("~/file", bytes(5000), before=b"trap '' XFSZ; ulimit -f 1\n")[0] == 1
    assert (tmp_path / "file").read_text() == "old"


def test_the_log_has_the_destination_and_the_size_but_never_the_content():
    payload = whole_payload(Copy("/it's", "name", 0o644, b"secret"))
    assert (
        CommandText(payload).logged().startswith("input_bytes=6 command=") and "dest=" in CommandText(payload).logged()
    )
    unrecognized = CommandText(payload + b"id").logged()
    assert unrecognized.startswith("command=") and "c2VjcmV0" not in unrecognized
