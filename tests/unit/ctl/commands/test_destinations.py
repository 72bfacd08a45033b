"""One table of destinations, which `render`, `web --write` and `copy` must treat alike."""

from __future__ import annotations

import os
import struct
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from gossipd.client.operations.copy_script import Copy, whole_payload
from gossipd.files.links import LINKS_MAX
from gossipd.files.permissions import ACL_ATTRIBUTE, FilePermissions
from gossipd.model.exec_payload import INPUT_BYTES_MAX
from tests.support.disks import small_disk
from tests.support.require import need_program, need_root

pytestmark = pytest.mark.slow

USER, OTHER = 4321, 4322
OLD = b"old\n"
NEW = b"alpha\n" * 3000  # The web page names this member too.
ENTRIES = [(1, 6, -1), (2, 6, OTHER), (4, 0, -1), (16, 6, -1), (32, 0, -1)]
ACL = struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *entry) for entry in ENTRIES)


def run_copy(shell, path, content=NEW, in_place=False, environment=None, **options):
    payload = whole_payload(Copy(str(path), "name", 0o644, content, in_place))
    done = subprocess.run(
        [*shell, "-c", 'eval "$(cat)"'], input=payload, env=environment, capture_output=True, **options
    )
    return done.returncode, (done.stdout + done.stderr).decode()


@pytest.fixture(autouse=True)
def root():
    need_root("files of other users")


@pytest.fixture
def busybox(tmp_path):
    """Return a directory that has only the tools of busybox."""
    (tools := tmp_path / "busybox").mkdir()
    subprocess.run([need_program("busybox", "copy with busybox"), "--install", "-s", tools], check=True)
    return tools


@pytest.fixture(params=["render", "web", "sh", "bash", "busybox"])
def write(request, ctl, tmp_path):
    """Return a function that writes a file with one of the commands, and returns its exit status and output."""
    kind = request.param
    (tmp_path / "t.j2").write_bytes(NEW)
    environment = None
    if kind == "busybox":
        tools = request.getfixturevalue("busybox")
        (tools / "python3").symlink_to(os.path.realpath(sys.executable))
        kind, environment = "sh", {"PATH": str(tools)}

    def run(path, in_place=False):
        if kind in ("sh", "bash"):
            return run_copy([kind], path, in_place=in_place, environment=environment)
        words = ["render", f"{tmp_path}/t.j2"] if kind == "render" else ["web", "--write"]
        status, out, err = ctl(*words, str(path), *(["--in-place"] if in_place else []))
        return status, out + err

    yield run
    assert not [*tmp_path.rglob(".gossipd-*"), *tmp_path.rglob("*.new")]


@pytest.fixture
def tree(tmp_path):
    """Return a directory in which root, a user and another user each have a directory with a file."""
    for name, uid in ("etc", 0), ("home", USER), ("other", OTHER):
        (tmp_path / name).mkdir()
        (tmp_path / name / "file").write_bytes(OLD)
        for path in tmp_path / name, tmp_path / name / "file":
            os.chown(path, uid, uid)
    return tmp_path


def link(path, target, uid):
    os.symlink(target, path)
    os.lchown(path, uid, uid)


def written(tree):
    files = (path for name in ("etc", "home", "other") for path in (tree / name).glob("[!.]*"))
    return [
        str(f.relative_to(tree)) for f in files if not f.is_symlink() and f.is_file() and b"alpha" in f.read_bytes()
    ]


DESTINATIONS = {  # The links, the path that is named, and the file that is written.
    "a new file": ([], "etc/new", "etc/new"),
    "a user's file": ([], "home/../home//./file", "home/file"),
    "root's link": ([("etc/l", "../home/file", 0)], "etc/l", "home/file"),
    "root's link in a user's directory": ([("home/l", "../etc/file", 0)], "home/l", "etc/file"),
    "root's dangling link": ([("etc/l", "new", 0)], "etc/l", "etc/new"),
    "root's link to a directory": ([("l", "etc/", 0)], "l/file", "etc/file"),
    "a user's link to their file": ([("home/l", "file", USER)], "home/l", "home/file"),
    "a user's link to their directory": ([("other/l", "../home", USER)], "other/l/new", "home/new"),
    "a user's link to root's file": ([("home/l", "../etc/file", USER)], "home/l", None),
    "a user's link to another's file": ([("home/l", "../other/file", USER)], "home/l", None),
    "a user's link to root's directory": ([("home/l", "../etc", USER)], "home/l/file", None),
    "a user's dangling link": ([("home/l", "../etc/new", USER)], "home/l", None),
    "a user's link to a device": ([("home/l", "/dev/null", USER)], "home/l", None),
    "a user's link behind root's": ([("l", "home/l", 0), ("home/l", "../etc/file", USER)], "l", None),
    "root's link behind a user's": ([("l", "etc/file", 0), ("home/l", "../l", USER)], "home/l", None),
    "two links of a user": ([("home/l", "m", USER), ("home/m", "../etc/file", USER)], "home/l", None),
}


@pytest.mark.parametrize("in_place", [False, True])
@pytest.mark.parametrize("case", DESTINATIONS)
def test_root_follows_only_links_that_give_their_owner_nothing(write, tree, case, in_place):
    links, path, expected = DESTINATIONS[case]
    for name, target, uid in links:
        link(tree / name, target, uid)
    status, output = write(f"{tree}/{path}", in_place)
    assert (status, written(tree)) == ((0, [expected]) if expected else (1, [])), output
    assert ("another user's link" in output) == (not expected)
    assert all((tree / name).is_symlink() for name, _, _ in links)


def test_links_are_followed_up_to_the_limit(write, tree):
    for number in range(LINKS_MAX + 1):
        link(tree / f"{number + 1}", f"{number}" if number else "etc/file", 0)
    assert (write(tree / f"{LINKS_MAX + 1}")[0], written(tree)) == (1, [])
    assert (write(tree / f"{LINKS_MAX}")[0], written(tree)) == (0, ["etc/file"])


def test_a_hard_link_in_a_users_directory_does_not_lead_root_to_its_own_file(write, tree):
    os.link(tree / "etc/file", tree / "home/l")
    assert (write(tree / "home/l", in_place=True)[0], written(tree)) == (1, [])


SWAP = """
import os, time
end = time.monotonic() + 100
while time.monotonic() < end:
    for name in "real", "link":
        try:
            os.rename(name, "swapped"); time.sleep(0.0002); os.rename("swapped", name)
        except OSError:
            pass
"""


def test_a_directory_that_keeps_being_swapped_for_a_link_does_not_redirect_the_write(write, tree):
    (tree / "home/real").mkdir()
    link(tree / "home/link", "../etc", USER)
    with subprocess.Popen([sys.executable, "-c", SWAP], cwd=tree / "home") as swapper:
        try:
            for _ in range(60):
                write(tree / "home/swapped/file")
        finally:
            swapper.kill()
    subprocess.run(["rm", "-r", tree / "home"], check=True)  # A temporary file cannot be removed once it has moved.
    assert {path.name: path.read_bytes() for path in (tree / "etc").iterdir()} == {"file": OLD}


@pytest.mark.parametrize("in_place", [False, True])
@pytest.mark.parametrize("has_acl", [False, True])
def test_permissions_stay_and_an_open_file_changes_only_in_place(write, tree, in_place, has_acl):
    path = tree / "home/file"
    path.write_bytes(OLD * 100_000)
    path.chmod(0o2750)
    os.setxattr(path, "user.note", b"mine")
    os.setxattr(*((path, ACL_ATTRIBUTE) if has_acl else (path.parent, "system.posix_acl_default")), ACL)
    before = FilePermissions.of(str(path))
    with path.open("rb") as reader:
        status, output = write(path, in_place)
        assert (status, b"alpha" in reader.read(), "not kept" in output) == (0, in_place, False)
    assert (FilePermissions.of(str(path)), written(tree)) == (
        before,
        ["home/file"],
    ) and OLD * 2 not in path.read_bytes()


@contextmanager
def mounted(source, target):
    subprocess.run(["mount", "--bind", source, target], check=True)
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", target], check=True)


def test_a_mount_point_is_written_in_place_and_stays_whole_if_its_disk_is_full(write, tree):
    with small_disk(tree / "disk") as disk:
        (disk.path / "file").write_bytes(OLD)
        with mounted(disk.path / "file", tree / "etc/file"):
            disk.fill()
            assert (write(tree / "etc/file")[0], (disk.path / "file").read_bytes()) == (1, OLD)
            disk.free()
            assert write(tree / "etc/file")[0] == 0 and b"alpha" in (disk.path / "file").read_bytes()


@pytest.mark.parametrize("in_place", [False, True])
def test_a_full_disk_leaves_the_old_content_and_nothing_else(write, tmp_path, in_place):
    with small_disk(tmp_path / "disk") as disk:
        (disk.path / "file").write_bytes(OLD)
        disk.fill()
        status, output = write(disk.path / "file", in_place)
        disk.free()
        assert (status, [path.read_bytes() for path in disk.path.iterdir()]) == (1, [OLD]), output


@pytest.mark.parametrize("shell", ["sh", "bash"])
def test_copy_needs_no_room_in_the_temporary_directories(tmp_path, shell):
    fill = "for d in /tmp /var/tmp /dev/shm; do mount -t tmpfs -o size=4k none $d; head -c 4096 /dev/zero >$d/f; done"
    script = f'set -e; mount --bind {tmp_path} /mnt; cd /; {fill}; exec "$@"'
    content = bytes(INPUT_BYTES_MAX)
    assert run_copy(["unshare", "--mount", "sh", "-c", script, "-", shell], "/mnt/f", content) == (
        0,
        "created /mnt/f\n",
    )
    assert (tmp_path / "f").read_bytes() == content


@pytest.mark.parametrize(
    ("directory_owner", "owner", "mode", "in_place", "status"),
    [
        (USER, USER, 0o444, False, 0),
        (USER, USER, 0o6755, True, 0),
        (USER, OTHER, 0o666, False, 0),
        (USER, OTHER, 0o644, False, 1),
        (0, USER, 0o644, False, 0),
    ],
)
def test_a_copy_by_another_user_than_root_keeps_the_permissions_or_fails(
    directory_owner, owner, mode, in_place, status
):
    with TemporaryDirectory(dir="/tmp") as directory:
        os.chown(directory, directory_owner, 0)
        os.chmod(directory, 0o755)
        (path := Path(directory, "file")).write_bytes(OLD)
        os.chown(path, owner, owner)
        path.chmod(mode)
        before = FilePermissions.of(str(path))
        assert run_copy(["sh"], path, in_place=in_place, user=USER, group=USER, cwd="/")[0] == status
        assert (path.read_bytes(), FilePermissions.of(str(path))) == (OLD if status else NEW, before)


def test_copy_says_so_if_no_tool_can_keep_the_attributes(busybox, tree):
    status, output = run_copy(["sh"], tree / "etc/file", environment={"PATH": str(busybox)})
    assert status == 0 and "not kept" in output and "--in-place" in output


@pytest.mark.parametrize("suffix", ["old", "new", "orig", "members", "failed", "written", "written.new", "edited"])
def test_the_hidden_files_of_render_lead_neither_from_nor_to_a_file_of_root(ctl, tree, suffix):
    (tree / "etc/file").write_text("secret")
    (tree / "t.j2").write_text("{{ members[0].name }}")
    link(tree / f"home/.file.{suffix}", "../etc/file", USER)
    for reload in "false", "true":
        ctl("render", "--reload", reload, f"{tree}/t.j2", f"{tree}/home/file")
        assert (tree / "etc/file").read_text() == "secret" != (tree / "home/file").read_text()
