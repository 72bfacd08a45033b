"""The check, the backup, the difference and the pieces of `gossipctl copy`, in real shells."""

from __future__ import annotations

import fcntl
import os
import shutil
import subprocess
from hashlib import sha256
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from gossipd.model.commands import copy_script
from gossipd.model.commands.command_text import CommandText
from gossipd.model.commands.copy_script import (
    PIECE_BYTES,
    STAGE_IDLE_S,
    Copy,
    diff_payload,
    install_payload,
    is_unchanged,
    offer_payload,
    piece_payload,
    whole_payload,
)
from gossipd.model.commands.exec_payload import LOGGED_COMMAND_BYTES_MAX
from tests.support.disks import small_disk
from tests.support.processes import wait_until
from tests.support.require import need_program, need_root

pytestmark = pytest.mark.slow

SMALL = Copy("~/", "file", 0o644, b"new\n")
LARGE = SMALL._replace(content=b"a" * PIECE_BYTES + b"b")
USER = 4321


@pytest.fixture
def home():
    """Return a directory that all users can reach, unlike `tmp_path`."""
    with TemporaryDirectory(dir="/tmp") as directory:
        os.chmod(directory, 0o755)
        yield Path(directory)


@pytest.fixture
def file(home):
    (path := home / "file").write_bytes(b"old\n")
    path.chmod(0o644)
    return path


@pytest.fixture(params=["sh", "bash", "busybox"])
def run(request, home, tmp_path):
    shell, path = request.param, os.environ["PATH"]
    if shell == "busybox":
        subprocess.run([need_program("busybox", "copy with busybox"), "--install", "-s", tmp_path], check=True)
        shell, path = "sh", str(tmp_path)

    def run(payload):
        done = subprocess.run(
            [shell, "-uc", 'eval "$(cat)"'],
            input=payload,
            env={"PATH": path, "HOME": str(home)},
            cwd=home,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )
        assert not list(home.rglob(".gossipd-copy*"))
        return done.returncode, done.stdout.decode().replace(str(home), "~")

    return run


@pytest.fixture
def run_id():
    yield (run_id := os.urandom(8).hex())
    for stage in stages(run_id):
        shutil.rmtree(stage, ignore_errors=True)


def stages(run_id):
    return [path for place in ("/dev/shm", "/tmp") for path in Path(place).glob(f"gossipd-pieces.{run_id}.*")]


def small(check="", **options):
    return whole_payload(SMALL._replace(checks=(check,) if check else (), **options))


def contents(directory):
    return {path.name: path.read_bytes() for path in directory.iterdir()}


@pytest.mark.parametrize("in_place", [False, True])
def test_a_check_sees_the_new_file_with_its_permissions_beside_the_untouched_old_one(run, file, in_place):
    file.chmod(0o640)
    if os.getuid() == 0:
        os.chown(file, USER, USER)
    before = file.stat()
    assert run(small(check="cat {} file; stat -c '%a %u %n' '{}'; exit 3", in_place=in_place, backup=True)) == (
        1,
        f"new\nold\n640 {before.st_uid} ~/.gossipd-copy.file\nnot copied: the --check command exited with status 3\n",
    )
    assert (contents(file.parent), file.stat().st_ctime_ns) == ({"file": b"old\n"}, before.st_ctime_ns)
    assert (run(small(check="grep new {}", in_place=in_place))[0], file.read_bytes()) == (0, b"new\n")


@pytest.mark.parametrize("check", ["grep good {}", "grep good file"])
def test_a_new_and_an_unchanged_file_are_checked_too(run, home, check):
    assert (run(small(check=check))[0], contents(home)) == (1, {})
    good = small(check=check, content=b"good", backup=True)
    assert [run(good), run(good)] == [(0, "created ~/file\n"), (0, "unchanged ~/file\n")]
    assert (run(small(check=f"! {check}", content=b"good"))[0], contents(home)) == (1, {"file": b"good"})


@pytest.mark.parametrize("in_place", [False, True])
@pytest.mark.parametrize("check", ["grep old file", "kill -TERM 0"])
def test_a_check_without_braces_that_fails_or_is_cancelled_restores_the_file(run, home, file, in_place, check):
    file.chmod(0o640)
    (home / ".file.backup~").write_bytes(b"older")
    before = contents(home)
    status, output = run(small(check=check, in_place=in_place, backup=True))
    assert status and "was restored" in output
    assert (contents(home), file.stat().st_mode & 0o777) == (before, 0o640)
    assert run(small(check="grep new file", in_place=in_place, backup=True))[0] == 0
    assert contents(home) == {"file": b"new\n", ".file.backup~": b"old\n"}


def test_a_cancel_restores_the_file_without_waiting_for_the_check(run, home, file):
    check = f"kill $PPID; for i in $(seq 999); do grep -q old file && exec touch {home}/seen; sleep 0.01; done"
    assert run(small(check=check))[0] == 143
    wait_until((home / "seen").exists, "the check has seen the old file")


def test_a_check_works_on_a_file_system_without_hard_links(run, file):
    payloads = [b"ln() { false; }\n" + small(check=f"grep {word} {{}}") for word in ("old", "new")]
    assert [(run(payload)[0], file.read_bytes()) for payload in payloads] == [(1, b"old\n"), (0, b"new\n")]


@pytest.mark.parametrize("run", ["sh"], indirect=True)
def test_the_next_copy_removes_an_unchecked_file_that_a_crash_has_left(run, home):
    (home / ".gossipd-copy.ZUDrNm.a.conf").write_text("unchecked")
    assert (run(small())[0], contents(home)) == (0, {"file": b"new\n"})


def test_a_difference_shows_carriage_returns(run, file):
    assert run(diff_payload(SMALL._replace(content=b"old\r\n"), False))[1].endswith("-old\n+old^M\n")


def test_names_stay_text(run, home):
    name = "a b'\"$(touch ran)%s{}\\n*&"
    (home / name).mkdir()
    (home / name / name).write_bytes(b"old")
    options = {"destination": f"~/{name}", "name": name, "backup": True}
    assert run(small(check="cat \"{}\" '{}'", **options))[0] == 1
    assert run(small(check="grep new {}", **options))[1].endswith(f"; backup: ~/{name}/.{name}.backup~\n")
    assert os.listdir(home) == [name]


@pytest.mark.parametrize("in_place", [False, True])
def test_a_backup_keeps_the_permissions_follows_no_link_and_outlasts_a_repeat(run, home, file, in_place):
    file.chmod(0o600)
    if os.getuid() == 0:
        os.chown(file, USER, USER)
    (home / "other").write_bytes(b"other")
    (backup := home / ".file.backup~").symlink_to("other")
    assert [run(small(backup=True, in_place=in_place))[0] for _ in range(2)] == [0, 0]
    assert contents(home) == {"file": b"new\n", backup.name: b"old\n", "other": b"other"}
    assert (backup.lstat().st_mode, backup.lstat().st_uid) == (0o100600, file.stat().st_uid)


@pytest.mark.parametrize("check", ["", "true"])
def test_nothing_is_replaced_without_the_backup(run, home, file, check):
    (home / ".file.backup~").mkdir()
    assert (run(small(backup=True, check=check))[0], file.read_bytes()) == (1, b"old\n")


def test_the_directory_is_locked_but_a_held_lock_only_delays_the_copy(run, home, monkeypatch):
    if run(b"command -v flock")[0] == 0:
        assert run(small(check="! flock -n . true", content=b""))[0] == 0
    monkeypatch.setattr(copy_script, "LOCK_WAIT_S", 1)
    descriptor = os.open(home, os.O_RDONLY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        assert (run(small())[0], contents(home)) == (0, {"file": b"new\n"})
    finally:
        os.close(descriptor)


def test_a_difference_has_no_times_and_changes_nothing(run, home, file):
    before = home.stat().st_mtime_ns
    assert [
        run(diff_payload(SMALL._replace(checks=("touch ran",), backup=True, **options), False))
        for options in ({}, {"name": "other"}, {"content": b"old\n"})
    ] == [
        (0, "would replace ~/file\n--- ~/file\n+++ new\n@@ -1 +1 @@\n-old\n+new\n"),
        (0, "would create ~/other\n--- ~/other\n+++ new\n@@ -0,0 +1 @@\n+new\n"),
        (0, "unchanged ~/file\n"),
    ]
    assert (contents(home), home.stat().st_mtime_ns) == ({"file": b"old\n"}, before)


@pytest.mark.parametrize(
    ("mode", "home_mode", "start"), [(0o640, 0o755, ""), (0o644, 0o750, ""), (0o644, 0o755, "PuTTY-User-Key-File-3:")]
)
def test_a_difference_shows_a_private_file_only_if_that_is_allowed(run, home, mode, home_mode, start):
    (home / "sub").mkdir()
    (home / "sub/file").write_text(f"{start} secret\n")
    (home / "sub/file").chmod(mode)
    home.chmod(home_mode)
    hidden, shown = (run(diff_payload(SMALL._replace(destination="~/sub"), allow))[1] for allow in (False, True))
    assert "secret" not in hidden and "--allow-private" in hidden and "secret" in shown


def test_a_difference_that_cannot_be_shown_is_still_reported(run, file):
    def reason(old, new, before=b""):
        file.write_bytes(old)
        status, output = run(before + diff_payload(SMALL._replace(content=new), False))
        assert status == 0 and output.startswith("would replace")
        return output.partition("not shown: ")[2].strip()

    assert reason(b"\0", b"x") == "the old file is binary"
    assert reason(b"x", b"\0") == "the new file is binary"
    assert reason(LARGE.content, b"x").startswith("the old file has more")
    assert reason(b"x", LARGE.content).startswith("the new file has more")
    assert reason(LARGE.content[1:], LARGE.content[:-1]) == ""
    assert reason(b"x", b"y", before=b'command() { [ "$2" != diff ]; }\n') == "diff is not installed"


def test_pieces_wait_in_private_and_are_installed_at_once(run, file, run_id):
    assert run(offer_payload(LARGE)) == (0, "")
    assert [run(piece_payload(LARGE, run_id, number)) for number in (1, 2)] == [(0, "")] * 2
    assert ([stage.stat().st_mode & 0o777 for stage in stages(run_id)], file.read_bytes()) == ([0o700], b"old\n")
    assert run(install_payload(LARGE._replace(checks=("grep -q ab {}",)), run_id))[0] == 0
    assert file.read_bytes() == LARGE.content and not stages(run_id)
    assert is_unchanged(run(offer_payload(LARGE))[1].replace("~", "/").encode())
    assert [run(offer_payload(LARGE._replace(checks=(check,))))[0] for check in ("test -s {}", "false")] == [0, 1]


def test_later_pieces_may_come_in_any_order_and_a_missing_one_is_noticed(run, file, run_id):
    copy = LARGE._replace(content=os.urandom(3 * PIECE_BYTES + 1))
    for numbers, status, content in ((1, 4, 2), 1, b"old\n"), ((1, 4, 2, 3), 0, copy.content):
        assert {run(piece_payload(copy, run_id, number)) for number in numbers} == {(0, "")}
        assert (run(install_payload(copy, run_id))[0], file.read_bytes() == content) == (status, True)


def test_a_piece_that_finds_no_room_says_so_and_frees_the_stage(run, home, run_id):
    need_root("a small disk")
    with small_disk(home / "disk") as disk:
        run(piece_payload(LARGE, run_id, 1))
        (data := stages(run_id)[0] / "data").unlink()
        (disk.path / "data").write_bytes(b"a")
        data.symlink_to(disk.path / "data")
        disk.fill()
        status, output = run(piece_payload(LARGE, run_id, 2))
        assert (status, output.count("\n"), "No space left" in output, data.stat().st_size) == (1, 1, True, 0)


def test_two_members_on_one_machine_have_their_own_stages(run, home, run_id):
    for payload in piece_payload(LARGE, run_id, 1), piece_payload(LARGE, run_id, 2), install_payload(LARGE, run_id):
        assert [run(b"SERF_SELF_NAME=%b\n%b" % (name, payload))[0] for name in (b"web1", b"web2")] == [0, 0]


def test_pieces_with_another_digest_are_discarded(run, file, run_id):
    run(piece_payload(LARGE, run_id, 1))
    run(piece_payload(LARGE._replace(content=b"a" * len(LARGE.content)), run_id, 2))
    status, output = run(install_payload(LARGE, run_id))
    assert (status, "digest" in output, file.read_bytes(), stages(run_id)) == (1, True, b"old\n", [])


def test_a_full_disk_keeps_neither_the_file_nor_its_pieces(run, home, run_id):
    need_root("a small disk")
    with small_disk(home / "disk") as disk:
        (disk.path / "file").write_bytes(b"old")
        disk.fill()
        for number in 1, 2:
            run(piece_payload(LARGE, run_id, number))
        assert run(install_payload(LARGE._replace(destination="~/disk"), run_id))[0] == 1
        disk.free()
        assert (contents(disk.path), stages(run_id)) == ({"file": b"old"}, [])


def test_an_abandoned_stage_is_removed(run, run_id):
    # Only the watcher gets the short time, or the sweep would remove the stages of other tests.
    payload = piece_payload(LARGE, run_id, 1).replace(b'"$stage" "$idle_max"', b'"$stage" 2')
    assert run(payload) == (0, "")
    wait_until(lambda: not stages(run_id), "the stage is gone")
    for later in piece_payload(LARGE, run_id, 2), install_payload(LARGE, run_id):
        status, output = run(later)
        assert status == 1 and "pieces are gone" in output


def test_only_old_stages_are_swept_and_that_of_another_user_is_not_used(run, run_id):
    need_root("files of other users")
    for name, uid, age_s in ("old", 0, STAGE_IDLE_S + 2), ("0", 0, STAGE_IDLE_S / 2), ("zzzzzzz", USER, 1e6):
        (stage := Path(f"/dev/shm/gossipd-pieces.{run_id}.{sha256().hexdigest()[:16]}.{name}")).mkdir()
        os.chown(stage, uid, uid)
        (data := stage / "data").touch()
        os.utime(data, (0, data.stat().st_mtime - age_s))
    assert [run(piece_payload(LARGE, run_id, number))[0] for number in (1, 2)] == [0, 0]
    assert {stage.suffix for stage in stages(run_id)} & {".old", ".0"} == {".0"} and data.read_bytes() == b""


def test_no_version_logs_the_content():
    copy = SMALL._replace(content=b"aaaaaa", checks=("my check",))
    assert "my check" in CommandText(whole_payload(copy)).logged()
    for payload in whole_payload(copy), diff_payload(copy, False):
        assert payload.index(b"YWFh") > LOGGED_COMMAND_BYTES_MAX and "YWFh" not in CommandText(payload).logged()
    for number in 1, 2:
        payload = piece_payload(LARGE._replace(content=b"a" * 2 * PIECE_BYTES), "0" * 16, number)
        assert payload.index(b"YWFh") > 200 and "YWFh" not in CommandText(payload).logged()
