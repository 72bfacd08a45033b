"""The recipe machine-checks.toml, with a made-up table of mounts and stand-ins for df and systemctl."""

from __future__ import annotations

import os
import subprocess
from itertools import permutations

import pytest

from gossipd.config.loader import load
from gossipd.model.health.checks import words_of
from tests.support.paths import ROOT

CHECKS = {check.name: check for check in load([str(ROOT / "packaging/examples/machine-checks.toml")]).checks}
ID = "0123456789abcdef" * 4
DF = """\
#!/bin/sh
answer=$(dirname "$0")/df-$(printf %s "$2" | od -An -v -tx1 | tr -d ' \n')
[ -e "$answer" ] || { echo "df: $2: was not to be touched" >&2; exit 1; }
. "$answer"
"""
ROOT_MOUNT = "8:1 / / rw,relatime shared:1 - ext4 /dev/sda1 rw,errors=remount-ro"


def used(space, inodes="1%"):
    return f"echo 'Use% IUse%'; echo ' {space}  {inodes}'"


def disk(target, device="8:2"):
    return f"{device} / {target} rw - ext4 /dev/sdb rw"


@pytest.fixture
def run(tmp_path):
    """Return a function that runs a check with a stand-in for one program, and returns its status and lines."""

    def run(name, program, script, edit):
        (tmp_path / program).write_text(script)
        (tmp_path / program).chmod(0o755)
        command = edit(CHECKS[name].run.replace("/proc/self/mountinfo", f"{tmp_path}/mountinfo"))
        environment = {"PATH": f"{tmp_path}:{os.defpath}", "XDG_RUNTIME_DIR": str(tmp_path)}
        done = subprocess.run(["/bin/sh", "-c", command], env=environment, capture_output=True, text=True)
        return done.returncode, done.stdout.splitlines()

    return run


@pytest.fixture
def disks(run, tmp_path):
    """`mounts` are lines of mountinfo without their two IDs. `answers` has what df does for each path."""

    def disks(mounts, answers, edit=str):
        (tmp_path / "mountinfo").write_text("".join(f"30 1 {line}\n" for line in [ROOT_MOUNT, *mounts]))
        for path, script in ({"/": used("10%")} | answers).items():
            (tmp_path / f"df-{path.encode().hex()}").write_text(script)
        return run("disks", "df", DF, edit)

    return disks


@pytest.fixture
def units(run):
    def units(*names, status=0, edit=str, shown=""):
        lines = "".join(f"{name}   loaded failed failed Some job\n" for name in names)
        show = f'[ "$1" = show ] && exec printf "%s\\n" {shown}'
        return run("units", "systemctl", f"#!/bin/sh\n{show}\ncat <<'END'\n{lines}END\nexit {status}", edit)

    return units


@pytest.mark.parametrize(
    ("space", "inodes", "status", "lines"),
    [
        ("89%", "89%", 0, []),
        ("90%", "-", 1, ["WARNING - /var is 90% full"]),
        ("-", "96%", 1, ["WARNING - /var has used 96% of its inodes"]),
        ("97%", "90%", 2, ["CRITICAL - /var is 97% full", "WARNING - /var has used 90% of its inodes"]),
        ("96%", "100%", 2, ["WARNING - /var is 96% full", "CRITICAL - /var has used 100% of its inodes"]),
    ],
)
def test_space_and_inodes_each_have_a_line_and_a_level(disks, space, inodes, status, lines):
    assert disks([disk("/var")], {"/var": used(space, inodes)}) == (status, lines)


def test_no_finding_hides_another(disks, units):
    paths = {"/": "/", "/1": "/1", "/2": "/2", r"/a\0401": "/a 1", r"/a\0402": "/a 2", "/a|b": "/a|b", "/a|c": "/a|c"}
    mounts = [disk(target, f"9:{number}") for number, target in enumerate(paths)]
    lines = disks(mounts, dict.fromkeys(paths.values(), used("99%", "99%")))[1]
    lines += disks([], {"/": "exit 1"})[1] + disks(["8:1 / / rw - ext4 /dev/sda1 ro"], {})[1]
    lines += units("1.service", "2.service", "a@1.service", "a@2.service")[1]
    assert len(lines) == 2 * len(paths) + 2 + 4
    assert not any(one <= other for one, other in permutations((words_of(line.split("|")[0]) for line in lines), 2))


@pytest.mark.parametrize(
    ("target", "path"),
    [(r"/a\040-\040b", "/a - b"), (r"/a\012b\134c", "/a\nb\\c"), ("/$(false)*%s'\"", None), ("/größe", None)],
)
def test_an_odd_mount_point_is_examined_and_stays_one_word(disks, target, path):
    assert disks([disk(target)], {path or target: used("99%")}) == (2, [f"CRITICAL - {target} is 99% full"])


@pytest.mark.parametrize(
    "kind", ["xfs /dev/mapper/vg-a", "btrfs /dev/sdb", "vfat /dev/sdb", "zfs tank/a", "tmpfs none", "tmpfs "]
)
def test_local_file_systems_are_examined(disks, kind):
    assert disks([f"0:40 / /var/lib/docker rw - {kind} rw"], {"/var/lib/docker": used("99%", "-")})[0] == 2


def test_containers_snaps_read_only_and_remote_mounts_are_not_touched(disks):
    mounts = [
        "0:41 / /var/lib/docker/overlay2/a/merged rw - overlay overlay rw,lowerdir=/a",
        f"0:42 / /data/docker/containers/{ID}/mounts/shm rw - tmpfs shm rw",
        f"0:43 / /var/lib/containers/storage/overlay-containers/{ID}/userdata/shm rw - tmpfs shm rw",
        f"0:44 / /var/lib/docker/zfs/graph/{ID} rw - zfs tank/{ID} rw",
        "0:45 / /run/user/1000 rw - tmpfs tmpfs rw",
        "0:46 / /sys/firmware/efi/efivars rw - efivarfs efivarfs rw",
        "7:0 / /snap/core/1 ro,nodev - squashfs /dev/loop0 ro",
        "7:1 / /mnt/image rw - squashfs /dev/loop1 ro",
        "8:2 / /archive ro - ext4 /dev/sdb ro",
        "8:2 /a /srv/archive rw - ext4 /dev/sdb ro",  # It was bound before /archive was remounted.
        "8:3 / /view ro - xfs /dev/sdc rw",
        "0:47 / /home rw - nfs4 nas:/home rw",
        "0:48 / /share rw - cifs //nas/share rw",
        "0:49 / /remote rw - fuse.sshfs nas: rw",
        "0:50 / /etc/pve rw - fuse /dev/fuse rw",
        "0:51 / /auto rw - autofs systemd-1 rw",
        disk("/covered", "8:4"),
        "0:52 / /covered rw - nfs4 nas:/a rw",
    ]
    assert disks(mounts, {}) == (0, [])


def test_a_file_system_with_several_mounts_has_one_line(disks):
    mounts = [
        "8:2 /a /a rw - ext4 /dev/sdb rw",
        disk("/mnt/again"),
        disk("/srv/b"),
        "8:2 / /c ro - ext4 /dev/sdb rw",
    ]
    assert disks(mounts, {"/srv/b": used("99%")}) == (2, ["CRITICAL - /srv/b is 99% full"])


@pytest.mark.parametrize("options", ["ro,errors=remount-ro", "rw,errors=remount-ro,emergency_ro"])
def test_a_file_system_that_the_kernel_has_made_read_only_is_critical(disks, options):
    mounts = [f"8:2 / /var rw - ext4 /dev/sdb {options}", f"8:2 /a /a ro - ext4 /dev/sdb {options}"]
    assert disks(mounts, {}) == (2, ["CRITICAL - /var became read-only after an error"])


@pytest.mark.parametrize("script", ["echo 'df: /a: Input/output error' >&2; exit 1", "exit 127", "true"])
def test_a_failure_of_df_does_not_pass_or_hide_a_full_disk(disks, script):
    found = disks([disk("/a"), disk("/b", "8:3")], {"/a": script, "/b": used("91%")})
    assert found == (2, ["CRITICAL - /a cannot be examined", "WARNING - /b is 91% full"])


def test_a_mount_that_has_just_gone_is_no_failure(disks):
    assert disks([disk("/a")], {"/a": "echo 'df: /a: No such file or directory' >&2; exit 1"}) == (0, [])


def test_an_ignored_path_covers_only_itself_and_what_is_below(disks):
    mounts = [disk("/srv"), disk("/srv/a", "8:3"), disk("/srv2", "8:4")]
    found = disks(mounts, {"/srv2": used("99%")}, lambda run: run.replace("ignore='", "ignore='/srv|"))
    assert found == (2, ["CRITICAL - /srv2 is 99% full"])


def test_a_mistake_in_a_pattern_does_not_pass(disks, units):
    def edit(run):
        return run.replace("ignore='", "ignore='(")

    assert disks([], {}, edit) == units("a.service", edit=edit) == (3, [])


def test_each_failed_unit_has_a_line(units):
    names = ["backup.service", r"mnt-a\x2db.mount", "run-backup.service", "logrotate.timer"]
    assert units(*names) == (2, [f"CRITICAL - {name} has failed" for name in sorted(names)])


def test_sessions_and_containers_are_no_failed_units(units):
    sessions = ["session-4.scope", "user@1000.service", "run-u7.service", "run-p81-i381.service"]
    assert units() == units(*sessions, f"{ID}.service", f"{ID}-5f3a.service", f"docker-{ID}.scope") == (0, [])


def test_a_failure_of_systemctl_does_not_pass(units):
    assert units(status=1) == (3, [])


@pytest.mark.parametrize(
    ("shown", "lasts"),
    [
        ("TriggeredBy= ActiveState=activating SubState=start", True),
        ("TriggeredBy=a.timer ActiveState=active SubState=running", True),
        ("TriggeredBy=a.timer ActiveState=inactive SubState=dead", False),
        ("TriggeredBy=a.timer ActiveState=active SubState=exited", False),
        ("TriggeredBy=a.socket ActiveState=active SubState=running", False),
    ],
)
def test_a_unit_stays_failed_while_its_next_run_has_no_result(units, shown, lasts):
    assert units(shown=shown) == (0, [])
    failed = units("a.service")
    assert units(shown=shown) == units(shown=shown) == (failed if lasts else (0, []))
