"""What the output of a plug-in becomes. The samples are made up, in the forms of the named programs."""

from __future__ import annotations

from time import process_time

import pytest

from gossipd.core.plug_ins.output import LINES_MAX, MESSAGE_LENGTH_MAX, excerpt, messages_of
from gossipd.core.verdicts.table import TEXT_BYTES_MAX
from gossipd.daemon.handlers.launch.plug_in import STDOUT_BYTES_MAX
from gossipd.model.health.checks import CheckState

OK, WARNING, CRITICAL, UNKNOWN = map(CheckState, ("ok", "warning", "critical", "unknown"))
REFUSED = "connect to address ::1 and port 25: Connection refused"
TREE = (
    "\t\\_[OK] - /boot (ext4)\n\t\t\\_[OK] - Free space percentage: 70%\n"
    "\t\\_[WARNING] - /home (xfs)\n\t\t\\_[OK] - Free space percentage: 70%\n\t\t\\_[WARNING] - Inodes free: 14%\n"
    "\t\\_[CRITICAL] - /var (ext4)\n\t\t\\_[CRITICAL] - Free space percentage: 3%|'/boot'=15B;@~:4.0;@~:2.0;0;21\n"
)


def read(output, state=CRITICAL):
    return [message[:2] for message in messages_of(output, state)]


@pytest.mark.parametrize(
    ("output", "text"),
    [
        # Monitoring Plugins 2
        ("PROCS CRITICAL: 0 processes | procs=0;;1:;0;\n", "PROCS: 0 processes"),
        (f"{REFUSED}\n", REFUSED),
        (f"{REFUSED}\nSMTP CRITICAL - 0.001 sec.|time=0.001s;;;0.0\n", f"{REFUSED}; SMTP: 0.001 sec."),
        ("Domain 'db.example' was not found by the server\n", "Domain 'db.example' was not found by the server"),
        ("Server answer: 421 closing\r\n", "Server answer: 421 closing"),
        ("CRITICAL - no connection (refused\n\tIs it running?\n", "no connection (refused; Is it running?"),
        ("HTTP CRITICAL: HTTP/1.1 200 OK - pattern not found |time=1s\n", "HTTP: HTTP/1.1 200 OK - pattern not found"),
        ("APT CRITICAL: 2 packages. |upgrades=2;;;0\nlibc6\ntzdata\n", "APT: 2 packages. libc6; tzdata"),
        ("(2) < ERROR worker | out of memory\n", "(2) < ERROR worker | out of memory"),
        ("DISK CRITICAL - /mnt is not accessible\n", "DISK: /mnt is not accessible"),
        ("PROCS OK: 1 process\n", "PROCS OK: 1 process"),  # negate
        # Monitoring Plugins 3
        ("[CRITICAL] - \n\t\\_[CRITICAL] - Load\n\t\t\\_[CRITICAL] - 1 Minute: 9\n", "Load; 1 Minute: 9"),
        ("[CRITICAL] - no backup\n\t\\_[OK] - tape\n\t\\_[CRITICAL] - lock held\n", "no backup; lock held"),
        ("[CRITICAL] - timeout\n", "timeout"),
        # Sensu
        ("CheckHTTP CRITICAL: 500\n", "CheckHTTP: 500"),
        (
            "disk-usage       OK: / 30%\ndisk-usage CRITICAL: /var 97%\n",
            "disk-usage: /var 97%",
        ),
        ("cpu Critical: 97% used | idle=3.0, user=97.0\n", "cpu Critical: 97% used"),
        # Scripts
        ("CRITICAL - a | x=1\nb\nc | y=2\n'z z'=3 w=4\n", "a; b; c"),
        ("errors=5\n", "errors=5"),
        ("3 CRITICAL updates\nsda OK - cool", "3 CRITICAL updates; sda OK - cool"),
        ("WARNING - a", "a"),
        ("CRITICAL - a\x1b[2J\tb", "a\\x1b[2J b"),
        ("CRITICAL", ""),
    ],
)
def test_the_message_has_the_cause_and_no_performance_data(output, text):
    assert read(output) == [(CRITICAL, text)]


@pytest.mark.parametrize("summary", ["ok=1, warning=1, critical=1, unknown=0", "Free space percentage: 3%", ""])
def test_each_failing_branch_of_a_tree_is_a_message(summary):
    assert read(f"[CRITICAL] - {summary}\n{TREE}") == [
        (WARNING, "/home (xfs); Inodes free: 14%"),
        (CRITICAL, "/var (ext4); Free space percentage: 3%"),
    ]


def test_the_exit_status_decides_and_a_run_that_passes_shows_only_status_lines():
    output = "OK - a\nWARNING - b\ntoken\nCRITICAL: -5 c"
    assert read(output) == [(WARNING, "b; token"), (CRITICAL, "-5 c")]
    assert read(output, WARNING) == [(WARNING, "b; token"), (WARNING, "-5 c")]
    assert read(output, OK) == [(OK, "a"), (OK, "b"), (OK, "-5 c")]
    assert read("token", OK) == read(" \n") == []


def test_the_name_of_a_plug_in_is_no_word_so_that_a_failure_from_version_0_5_continues():
    [named], [bare] = (messages_of(f"{name}CRITICAL: 0 processes", CRITICAL) for name in ("PROCS ", ""))
    assert named.words == bare.words


@pytest.mark.parametrize(
    ("url", "shown"),
    [
        ("https://wiki/runbooks/disk#full", "https://wiki/runbooks/disk#full"),
        ("https://wiki:8443/units/getty@tty1", "https://wiki:8443/units/getty@tty1"),
        ("https://[::1]/@ops", "https://[::1]/@ops"),
        ("pg://me:p@s/s?x@db/app", "pg://db/app"),
        ("https://token@git/repo", "https://git/repo"),
        ("('http://[::1]:80/up?key=x&y='z''),", "('http://[::1]:80/up?...''),"),
        ("http://me:pw@host/?to=a@b&key=x#top", "http://host/?...#top"),
        ("http://host/?next=http://other/&key=x", "http://host/?..."),
        ("amqp://a:pw@one,amqp://b:pw@two", "amqp://one,amqp://two"),
    ],
)
def test_a_url_loses_only_its_credentials_and_its_query(url, shown):
    assert read(f"see {url} now") == [(CRITICAL, f"see {shown} now")]


def check_disk(state, disks, *, listed=None, limits=(80, 90)):
    """Return the messages for disks with these free shares of space and inodes. Each has 5 % of reserved blocks."""
    items = "".join(f" {name} 9MiB ({disks[name][0]}% inode={disks[name][1]});" for name in listed or disks)
    values = [
        f"{name if ' ' not in name else repr(name)}={int(95 * (100 - free))}B;{limits[0]}00;{limits[1]}00;0;10000"
        for name, (free, _) in disks.items()
    ]
    found = read(f"DISK {state.upper()} - free space:{items}| {' '.join(values)}\n", state)
    return [(own, text.removeprefix("free space: ").partition(" 9MiB")[0]) for own, text in found]


HEALTHY = {f"/srv/data{n}": (60, "99%") for n in range(30)} | {"/efi": (21, "-")}


def test_check_disk_names_only_the_full_disks_each_with_its_state():
    assert check_disk(WARNING, HEALTHY | {"/var": (19, "99%")}) == [(WARNING, "/var")]
    disks = HEALTHY | {"/my disk": (19.5, "99%"), "/var": (9, "99%"), "/mail": (50, "2%")}
    assert check_disk(CRITICAL, disks) == [(WARNING, "/my disk"), (CRITICAL, "/var"), (CRITICAL, "/mail")]


def test_check_disk_names_the_fullest_disk_if_no_limit_explains_its_status():
    assert check_disk(CRITICAL, HEALTHY | {"/mail": (50, "8%")}, limits=(99, 99)) == [(CRITICAL, "/mail")]


def test_check_disk_keeps_all_that_it_lists_with_errors_only():
    disks = HEALTHY | {"/var": (9, "99%"), "/mail": (50, "40%")}
    assert check_disk(CRITICAL, disks, listed=["/var", "/mail"]) == [(CRITICAL, "/var"), (WARNING, "/mail")]


def test_a_long_message_keeps_its_start_and_its_end():
    [(_, text)] = read("Traceback:\n" + "  File x\n" * 100 + "OSError: no space")
    short = excerpt(text)
    assert (short[:18], short[-17:], len(short)) == ("Traceback: File x;", "OSError: no space", TEXT_BYTES_MAX)


def test_lines_and_messages_are_limited():
    assert read("\n" * (LINES_MAX - 1) + "a\nb") == [(CRITICAL, "a")]
    assert read("a" * (MESSAGE_LENGTH_MAX + 1)) == [(CRITICAL, "a" * MESSAGE_LENGTH_MAX)]


@pytest.mark.parametrize("start", ["CRITICAL ", "", "DISK CRITICAL - free space: ", "DISK CRITICAL - free space:|"])
def test_no_output_takes_long(start):
    for piece in "1", "1.", "1,", "1a", " 1", "1:", "://", "a://b:", "A ", "|", "| ", "|'", " '", " ", "_", "OK\n":
        began = process_time()
        messages_of(start + piece * (STDOUT_BYTES_MAX // len(piece)) + "@_", CRITICAL)
        assert process_time() - began < 0.2, piece
