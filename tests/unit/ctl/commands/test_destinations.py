"""One table of destinations, which `render`, `web --write` and `copy` must treat alike."""

from __future__ import annotations

import os
import struct
import subprocess
import sys
from contextlib import closing, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from gossipd.daemon.state.files import LockedFile
from gossipd.files.links import LINKS_MAX
from gossipd.files.permissions import ACL_ATTRIBUTE, FilePermissions
from gossipd.model.commands.copy_script import Copy, whole_payload
from gossipd.model.commands.exec_payload import INPUT_BYTES_MAX
from tests.support.disks import small_disk
from tests.support.require import need, need_program, need_root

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
    "a user's link in root's directory": ([("etc/l", "file", USER)], "etc/l", "etc/file"),
    "a user's dangling link in root's directory": ([("etc/l", "new", USER)], "etc/l", "etc/new"),
    "a user's link between root's directories": ([("l", "etc", USER)], "home/../l/file", "etc/file"),
    "a replaceable link behind a fixed one": ([("l", "home/l", USER), ("home/l", "../etc/file", USER)], "l", None),
    "a fixed link behind a replaceable one": ([("l", "etc/file", USER), ("home/l", "../l", USER)], "home/l", None),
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


@pytest.mark.parametrize(
    ("directory", "owner", "permissions", "is_followed"),
    [
        ("a/b", 0, 0o2755, True),
        ("a/b", 0, 0o775, False),
        ("a/b", 0, 0o1777, False),
        ("a/b", 0, "ACL", False),
        ("a/b", 0, "ACL for reading", True),
        ("a/b", OTHER, 0o555, False),
        ("a", 0, 0o1777, True),
        ("a", 0, 0o757, False),
        ("a", USER, 0o1755, False),
    ],
)
def test_a_users_link_is_followed_if_only_root_can_replace_it(write, tree, directory, owner, permissions, is_followed):
    (tree / "a/b").mkdir(parents=True)
    link(tree / "a/b/l", tree / "etc/file", USER)
    link(tree / "shortcut", "a/b", 0)
    os.chown(tree / directory, owner, USER)
    if isinstance(permissions, int):
        os.chmod(tree / directory, permissions)
    else:
        os.setxattr(tree / directory, ACL_ATTRIBUTE, ACL if permissions == "ACL" else ACL.replace(b"\6", b"\5"))
    assert (write(tree / "shortcut/l")[0], written(tree)) == ((0, ["etc/file"]) if is_followed else (1, []))


def test_the_working_directory_of_a_users_process_does_not_redirect_the_write(write, tree):
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, cwd=tree / "etc", user=USER) as cat:
        os.write(cat.stdin.fileno(), b"started\n")
        cat.stdout.readline()
        assert (write(f"/proc/{cat.pid}/cwd/file")[0], written(tree)) == (1, [])


def test_a_snapshot_may_lie_behind_a_link_that_only_root_can_replace(tree):
    link(tree / "state", "etc", USER)
    with closing(LockedFile(f"{tree}/state/file")) as snapshot:
        assert list(snapshot.read()) == [OLD]
        snapshot.replace(NEW)
    assert written(tree) == ["etc/file"]


# The interpreter and the sources may be closed to the user, so the script changes its user after the imports.
IN_USER_NAMESPACE = f"""
import ctypes, os, sys
from gossipd.ctl.commands.web.saving import save
CLONE_NEWUSER, PR_SET_DUMPABLE = 0x10000000, 4
libc = ctypes.CDLL(None)
os.setgid({USER})
os.setuid({USER})
if libc.prctl(PR_SET_DUMPABLE, 1, 0, 0, 0) or libc.unshare(CLONE_NEWUSER):
    sys.exit(os.EX_UNAVAILABLE)
for name, text in ("setgroups", "deny"), ("uid_map", "0 {USER} 1"), ("gid_map", "0 {USER} 1"):
    with open("/proc/self/" + name, "w") as file:
        file.write(text)
if sys.argv[1] == "sh":
    os.execvp("sh", sys.argv[1:])
save(sys.argv[1], b"alpha")
"""


def test_root_of_a_user_namespace_follows_the_links_of_the_system_but_not_those_of_users():
    command = [sys.executable, "-c", IN_USER_NAMESPACE]
    with TemporaryDirectory(dir="/tmp") as directory:
        os.chmod(directory, 0o755)
        (file := Path(directory, "file")).write_bytes(OLD)
        os.chown(file, USER, USER)
        os.chown(directory, OTHER, OTHER)
        link(f"{directory}/l", file, OTHER)
        for path, output in ("/dev/stdout", b"alpha"), ("/dev/fd/1", b"alpha"), (f"{directory}/l", b""):
            done = subprocess.run([*command, path], capture_output=True)
            need(done.returncode != os.EX_UNAVAILABLE, "root in a container: no user namespaces here")
            assert (done.stdout, b"another user's link" in done.stderr) == (output, not output)
        assert "another user's link" in run_copy([*command, "sh"], f"{directory}/l")[1]
        assert file.read_bytes() == OLD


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
