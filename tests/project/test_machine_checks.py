"""The recipe machine-checks.toml, with a made-up table of mounts and stand-ins for the programs that it runs."""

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
NOW = 1_800_000_000
RUNNING = "ActiveState=active SubState=running Result=success NRestarts=9 RuntimeMaxUSec=infinity TriggeredBy="
WAITING = "ActiveState=activating SubState=auto-restart Result=exit-code NRestarts=9 RuntimeMaxUSec=infinity"
LOOPING = (2, ["CRITICAL - a.service keeps crashing"])
TIB = 2**40


def used(space, inodes="1%"):
    return f"echo 'Use% IUse%'; echo ' {space}  {inodes}'"


def disk(target, device="8:2"):
    return f"{device} / {target} rw - ext4 /dev/sdb rw"


def dataset(name, used, available, quota=0, referenced=1, refquota=0, mountpoint="none"):
    """Return a line of `zfs list -Hp`. The sizes are in TiB."""
    sizes = (str(int(size * TIB)) for size in (used, available, quota, referenced, refquota))
    return "\t".join([name, *sizes, mountpoint])


def crashes(ages_s, unit="a.service", result="exit-code"):
    """Return entries of `journalctl --output export`."""
    stamps = (f"__CURSOR=s=1;i=2\n__REALTIME_TIMESTAMP={NOW - age_s}000000" for age_s in sorted(ages_s, reverse=True))
    return "".join(f"{stamp}\nUNIT={unit}\nUNIT_RESULT={result}\n\n" for stamp in stamps)


def printing(text, status=0):
    return f"#!/bin/sh\ncat <<'END'\n{text}END\nexit {status}"


@pytest.fixture
def run(tmp_path):
    """Return a function that runs a check with stand-ins for some programs, and returns its status and lines."""

    def run(name, programs, edit):
        for program, script in programs.items():
            (tmp_path / program).write_text(script)
            (tmp_path / program).chmod(0o755)
        command = edit(CHECKS[name].run.replace("/proc/self/mountinfo", f"{tmp_path}/mountinfo"))
        environment = {"PATH": f"{tmp_path}:{os.defpath}", "XDG_RUNTIME_DIR": str(tmp_path)}
        done = subprocess.run(["/bin/sh", "-c", command], env=environment, capture_output=True, text=True)
        return done.returncode, done.stdout.splitlines()

    return run


@pytest.fixture
def disks(run, tmp_path):
    """`mounts` are lines of mountinfo without their two IDs. `answers` has what df does for each path.

    `datasets` are the lines that zfs prints. The machine has ZFS if they are given, except for the parts in `lacks`.
    """

    def disks(mounts, answers, edit=str, datasets=None, zfs_status=0, lacks=()):
        def with_zfs(run):
            for part in ("/sys/module/zfs", "/dev/zfs"):
                run = run.replace(part, "/nonexistent" if datasets is None or part in lacks else "/")
            return edit(run.replace("command -v zfs", "command -v no-zfs") if "zfs" in lacks else run)

        (tmp_path / "mountinfo").write_text("".join(f"30 1 {line}\n" for line in [ROOT_MOUNT, *mounts]))
        for path, script in ({"/": used("10%")} | answers).items():
            (tmp_path / f"df-{path.encode().hex()}").write_text(script)
        zfs = printing("".join(f"{line}\n" for line in datasets or []), zfs_status)
        return run("disks", {"df": DF, "zfs": zfs}, with_zfs)

    return disks


@pytest.fixture
def units(run):
    def units(*names, status=0, edit=str, shown="", journal="", journal_status=0):
        lines = "".join(f"{name}   loaded failed failed Some job\n" for name in names)
        show = f'[ "$1" = show ] && exec printf "%s\\n" {shown}'
        programs = {
            "systemctl": f"#!/bin/sh\n{show}\n{printing(lines, status)}",
            "journalctl": printing(journal, journal_status),
            "date": printing(f"{NOW}\n"),
        }
        return run("units", programs, edit)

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
    lines += units(journal=crashes(range(0, 400, 5), "1.service"), shown=RUNNING)[1]
    names = ["a", "a1", "a/1", "a/b 1", "a/b 2"]
    lines += disks([], {}, datasets=[dataset(name, 1, 0, 1, 1, 1) for name in names], zfs_status=1)[1]
    assert len(lines) == 2 * len(paths) + 2 + 4 + 1 + 2 * len(names) + 1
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


@pytest.mark.parametrize(
    ("size", "found"),
    [
        (89, (0, [])),
        (89.1, (1, ["WARNING - ZFS pool tank is 90% full"])),
        (98, (2, ["CRITICAL - ZFS pool tank is 98% full"])),
    ],
)
@pytest.mark.parametrize("mounted", [0, 50])
def test_a_zfs_pool_has_one_line_whatever_df_shows_and_whatever_is_mounted(disks, mounted, size, found):
    mounts = [f"0:{40 + n} / /tank/{n} rw - zfs tank/{n} rw" for n in range(mounted)]
    datasets = [dataset("other", 1, 99), dataset("tank", size, 100 - size)]
    datasets += [dataset(f"tank/{n}", 1, 100 - size) for n in range(50)]
    assert disks(mounts, {f"/tank/{n}": used(f"{2 * n}%") for n in range(mounted)}, datasets=datasets) == found


def test_a_zfs_dataset_is_judged_by_its_own_quotas(disks):
    datasets = [
        dataset("tank", 400, 600),
        dataset("tank/home", 98, 2, quota=100),
        dataset("tank/home/a", 97, 2),
        dataset("tank/my db", 200, 9, referenced=91, refquota=100),
        dataset("tank/roomy", 89, 11, quota=100, referenced=8, refquota=10),
    ]
    assert disks([], {}, datasets=datasets) == (
        2,
        [
            "CRITICAL - ZFS dataset tank/home has used 98% of its quota",
            r"WARNING - ZFS dataset tank/my\040db has used 91% of its refquota",
        ],
    )


def test_zfs_datasets_are_ignored_by_name_or_mount_point(disks):
    datasets = [dataset(name, 1, 0, quota=1) for name in ("old", "old/a", f"tank/{ID}", "older")]
    datasets += [dataset("tank/a", 1, 0, quota=1, mountpoint="/srv")]
    found = disks([], {}, lambda run: run.replace("ignore='", "ignore='old|/srv|"), datasets)
    assert found == (2, ["CRITICAL - ZFS pool older is 100% full"])


@pytest.mark.parametrize("part", ["/sys/module/zfs", "/dev/zfs", "zfs"])
@pytest.mark.parametrize(("space", "found"), [("10%", (0, [])), ("99%", (2, ["CRITICAL - /a is 99% full"]))])
def test_df_examines_datasets_where_zfs_cannot_be_asked(disks, part, space, found):
    mounts = ["0:40 / /a rw - zfs tank/a rw"]
    assert disks(mounts, {"/a": used(space)}, datasets=[], zfs_status=1, lacks=[part]) == found


@pytest.mark.parametrize("datasets", [[], [dataset("tank2", 1, 9)]])
def test_df_examines_the_datasets_of_a_pool_that_zfs_does_not_list(disks, datasets):
    found = disks(["0:40 / /a rw - zfs tank/a rw"], {"/a": used("99%")}, datasets=datasets)
    assert found == (2, ["CRITICAL - /a is 99% full"])


def test_a_failure_of_zfs_does_not_pass_or_hide_a_full_disk(disks):
    found = disks([], {"/": used("91%")}, datasets=[], zfs_status=1)
    assert found == (2, ["CRITICAL - ZFS cannot be examined", "WARNING - / is 91% full"])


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


def test_a_failure_of_systemctl_or_journalctl_does_not_pass(units):
    assert units(status=1) == units(journal_status=1) == (3, [])


@pytest.mark.parametrize(
    ("shown", "lasts"),
    [
        ("TriggeredBy= ActiveState=activating SubState=start", True),
        (WAITING, True),
        (WAITING.replace("exit-code", "success"), False),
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


@pytest.mark.parametrize(
    ("ages_s", "is_looping"),
    [
        (range(0, 301, 5), True),
        (range(0, 300, 5), False),  # It has retried for a while at boot.
        (range(60, 400, 65), True),
        (range(0, 2401, 600), True),
        (range(0, 1801, 600), False),
        (range(0, 3300, 601), False),
        (range(600, 2000, 5), True),
        (range(601, 2000, 5), False),  # It runs stably again.
        ([0, *range(601, 2000, 5)], False),
        ([0], False),
        ([], False),  # It exits with 0, or its restarts are old.
    ],
)
def test_a_unit_keeps_crashing_after_five_crashes_over_five_minutes_until_it_is_stable(units, ages_s, is_looping):
    assert units(journal=crashes(ages_s), shown=RUNNING) == (LOOPING if is_looping else (0, []))


@pytest.mark.parametrize(
    ("shown", "result", "is_looping"),
    [
        (WAITING, "signal", True),
        (RUNNING, "timeout", True),
        (RUNNING.replace("infinity", "1min"), "timeout", False),
        (RUNNING.replace("infinity", "1min"), "core-dump", True),
        (RUNNING.replace("NRestarts=9", "NRestarts=0"), "exit-code", False),  # It fails at each manual restart.
        ("ActiveState=inactive SubState=dead NRestarts=9", "exit-code", False),
    ],
)
def test_only_a_unit_that_systemd_still_restarts_after_crashes_is_looping(units, shown, result, is_looping):
    found = units(journal=crashes(range(0, 400, 5), result=result), shown=shown)
    assert found == (LOOPING if is_looping else (0, []))


def test_a_crash_loop_keeps_its_one_line_until_the_unit_gives_up(units):
    journal = crashes(range(0, 400, 5))
    for shown in (WAITING, RUNNING, WAITING, WAITING):
        assert units(journal=journal, shown=shown) == LOOPING
    assert units(shown=WAITING) == LOOPING  # The delay before a restart has grown.
    found = units("a.service", journal=journal, shown="ActiveState=failed SubState=failed NRestarts=9")
    assert found == (2, ["CRITICAL - a.service has failed"])


def test_crashes_are_counted_for_each_unit_that_is_not_ignored(units):
    often = [r"a@b\x2dc.service", "b.service", "user@1000.service"]
    journal = "".join(crashes([age_s], unit) for age_s in range(400, 0, -5) for unit in [*often, f"{age_s}.service"])
    assert units(journal=journal, shown=RUNNING) == (2, [f"CRITICAL - {unit} keeps crashing" for unit in often[:2]])
