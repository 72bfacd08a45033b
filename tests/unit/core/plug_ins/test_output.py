"""What the output of a plug-in becomes. The samples are made up, in the forms of the named programs."""

from __future__ import annotations

from time import process_time

import pytest

from gossipd.core.plug_ins.output import LINES_MAX, MESSAGE_BYTES_MAX, excerpt, messages_of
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
        ("CRITICAL - a | x=1\nstatus=500 from b", "a; status=500 from b"),
        ("CRITICAL - disk\n  WARNING - disk is hot", "disk; disk is hot"),
        ("errors=5\n", "errors=5"),
        ("3 CRITICAL updates\nsda OK - cool", "3 CRITICAL updates; sda OK - cool"),
        ("WARNING - a", "a"),
        ("CRITICAL - a\x1b[2J\tb", "a\\x1b[2J b"),
        ("\x1b[1;31mCRITICAL\x1b[0m - a", "a"),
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


@pytest.mark.parametrize(
    ("first", "second", "is_news"),
    [
        ("CRITICAL - load 9\nnginx", "CRITICAL - load 8\npostgres", False),
        ("CRITICAL - 1 failed\n  a.service", "CRITICAL - 2 failed\n  a.service\n  b.service", True),
        ("CRITICAL - SDA: failed", "CRITICAL - SDB: failed", True),
        ("DB1 CRITICAL - down", "DB2 CRITICAL - down", True),
        ("/var is full", "/home is full", True),
    ],
)
def test_every_name_is_a_word_except_in_details_of_which_only_the_lines_count(first, second, is_news):
    [before], [after] = messages_of(first, CRITICAL), messages_of(second, CRITICAL)
    assert bool(after.words - before.words) == is_news


@pytest.mark.parametrize(
    ("url", "shown"),
    [
        ("https://wiki/runbooks/disk#full", "https://wiki/runbooks/disk#full"),
        ("https://wiki:8443/units/getty@tty1", "https://wiki:8443/units/getty@tty1"),
        ("https://[::1]/@ops", "https://[::1]/@ops"),
        ("pg://me:p@s/s?x@db/app", "pg://db/app"),
        ("pg://me:12345/x@db/app", "pg://db/app"),
        ("redis://cache:6379/0", "redis://cache:6379/0"),
        ("https://token@git/repo", "https://git/repo"),
        ("('http://[::1]:80/up?key=x&y='z''),", "('http://[::1]:80/up?...''),"),
        ("http://me:pw@host/?to=a@b&key=x#top", "http://host/?...#top"),
        ("http://host/?next=http://other/&key=x", "http://host/?..."),
        ("/v1/x?key=x", "/v1/x?..."),
        ('http://h/?filter={"a":1}&key=x', "http://h/?..."),
        ('{"url":"http://a:80","to":"ops@b"}', '{"url":"http://a:80","to":"ops@b"}'),
        ("amqp://a:pw@one,amqp://b:pw@two", "amqp://one,amqp://two"),
    ],
)
def test_a_url_loses_only_its_credentials_and_its_query(url, shown):
    assert read(f"see {url} now") == [(CRITICAL, f"see {shown} now")]


def check_disk(state, disks, *, listed=None):
    """Return the messages for disks with these free shares of space and inodes. Each has 5 % of reserved blocks."""
    items = "".join(f" {name} 9MiB ({disks[name][0]}% inode={disks[name][1]});" for name in listed or disks)
    values = [
        f"{name if ' ' not in name else repr(name)}={int(95 * (100 - free))}B;8000;9000;0;10000"
        for name, (free, _) in disks.items()
    ]
    found = read(f"DISK {state.upper()} - free space:{items}| {' '.join(values)}\n", state)
    return [(own, text.removeprefix("free space: ").partition(" 9MiB")[0]) for own, text in found]


HEALTHY = {f"/srv/data{n}": (60, "99%") for n in range(30)} | {"/efi": (21, "-")}


def test_check_disk_names_only_the_full_disks_each_with_its_state():
    assert check_disk(WARNING, HEALTHY | {"/var": (19, "99%")}) == [(WARNING, "/var")]
    disks = HEALTHY | {"/my disk": (19.5, "99%"), "/var": (9, "99%"), "/mail": (50, "2%")}
    assert check_disk(CRITICAL, disks) == [(WARNING, "/my disk"), (CRITICAL, "/var"), (WARNING, "/mail")]


def test_check_disk_names_the_disk_with_the_fewest_inodes_if_space_does_not_explain_its_status():
    disks = HEALTHY | {"/mail": (50, "30%")}
    assert check_disk(CRITICAL, disks | {"/": (15, "99%")}) == [(CRITICAL, "/mail"), (WARNING, "/")]
    assert check_disk(CRITICAL, disks | {"/": (10, "99%")}) == [(CRITICAL, "/")]


def test_check_disk_keeps_all_that_it_lists_with_errors_only():
    disks = HEALTHY | {"/var": (9, "99%"), "/mail": (50, "40%")}
    assert check_disk(CRITICAL, disks, listed=["/var", "/mail"]) == [(CRITICAL, "/var"), (WARNING, "/mail")]


def test_a_long_message_keeps_its_start_and_its_end():
    [(_, text)] = read("Traceback:\n" + "  File x\n" * 100 + "OSError: no space")
    short = excerpt(text)
    assert (short[:18], short[-17:], len(short)) == ("Traceback: File x;", "OSError: no space", TEXT_BYTES_MAX)


def test_lines_and_messages_are_limited():
    assert read("\n" * (LINES_MAX - 1) + "a\nb") == [(CRITICAL, "a")]
    [(_, text)] = read("a" * MESSAGE_BYTES_MAX + "z")
    assert (len(text), text[-2:]) == (MESSAGE_BYTES_MAX, "az")


@pytest.mark.parametrize("start", ["CRITICAL ", "", "DISK CRITICAL - free space: ", "DISK CRITICAL - free space:|"])
def test_no_output_takes_long(start):
    for piece in "1", "1.", "1,", "1a", " 1", "1:", "://", "a://b:", "A ", "|", "| ", "|'", " '", " ", "_", "OK\n":
        began = process_time()
        messages_of(start + piece * (STDOUT_BYTES_MAX // len(piece)) + "@_", CRITICAL)
        assert process_time() - began < 0.2, piece
