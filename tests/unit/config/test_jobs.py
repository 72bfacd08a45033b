"""The [[job]] tables, their schedules as people type them, and the time zone of the machine."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import zoneinfo
from dataclasses import replace
from math import inf

import pytest

from gossipd.config import job_schedules
from gossipd.config.loader import handlers_in, load
from gossipd.core.serf.tags import sent_tags
from gossipd.daemon.settings.validation import resolve_permissions, validate
from gossipd.daemon.settings.warnings import settings_warnings
from gossipd.errors import ConfigError
from gossipd.model.services.tags import is_job_name
from tests.support.paths import ROOT

ZONES = "/usr/share/zoneinfo"
UNIQUE = '[[handler]]\nonce = "backup"\non = ["user:backup"]\nunique = true\nrun = "true"\n'


def job(schedule="30 4 * * *", zone="UTC", name="backup", more=""):
    return f'[[job]]\nname = "{name}"\nschedule = "{schedule}"\ntimezone = "{zone}"\nrun = "true"\n{more}\n'


@pytest.fixture
def read(tmp_path):
    def read(*texts):
        for name, text in zip("ab", texts, strict=False):
            (tmp_path / f"{name}.toml").write_text(text, "utf-8")
        return load([str(tmp_path)])

    return read


@pytest.fixture
def error(read, tmp_path):
    def error(*texts):
        with pytest.raises(ConfigError) as caught:
            validate(config := read(*texts))
            resolve_permissions(config)
        return str(caught.value).replace(f"{tmp_path}/", "")

    return error


@pytest.fixture
def etc(tmp_path, monkeypatch):
    """Return an empty directory that stands for /etc."""
    (etc := tmp_path / "etc").mkdir()
    monkeypatch.delenv("TZ", raising=False)
    monkeypatch.setattr(job_schedules, "LOCAL_ZONE_FILE", str(etc / "localtime"))
    monkeypatch.setattr(job_schedules, "LOCAL_ZONE_NAME_FILE", str(etc / "timezone"))
    return etc


def test_a_job_is_a_unique_handler_with_a_schedule(read):
    more = 'user = "ann"\nneeds = ["tar"]\n'
    (handler,) = read(UNIQUE + more).handlers
    assert read(job(more=more)).handlers == (replace(handler, schedule="30 4 * * * UTC", timeout_s=inf),)
    assert read(job(more="catch_up = true")).handlers[0].catch_up


@pytest.mark.parametrize(
    ("line", "expected"), [("", (inf, False)), ('timeout = "12h"', (43200, True)), ('timeout = "0s"', (inf, False))]
)
def test_a_job_has_no_time_limit_unless_it_sets_one(read, line, expected):
    (handler,) = read(job(more=line)).handlers
    assert (handler.timeout_s, handler.sets_timeout) == expected


@pytest.mark.parametrize(
    ("typed", "fields"),
    [
        (r" 30\t4  * *\tMON-FRI\n", "30 4 * * mon-fri"),
        ("0, 30 04 * Jan *", "0,30 04 * jan *"),
        ("0\N{NO-BREAK SPACE}4 * * Fri-Sun", "0 4 * * fri-7"),
        ("@Daily ", "0 0 * * *"),
        *job_schedules.NICKNAMES.items(),
    ],
)
def test_a_schedule_is_read_as_people_type_it(read, typed, fields):
    assert read(job(typed, " Europe/Berlin")).handlers[0].schedule == f"{fields} Europe/Berlin"


@pytest.mark.parametrize(
    ("typed", "cause"),
    [
        ("30 4 * * * root backup --password=hunter2 --at 04:30", "whole line of a crontab"),
        ("30 4 * * * /usr/bin/hunter2", "whole line of a crontab"),
        ("@daily hunter2", "whole line of a crontab"),
        ("0 30 4 * * MON-FRI", "has 6 fields"),
        ("0 30 4 * * ? 2027", "has 7 fields"),
        ("30 4 * *", "but has 4"),
        ("Mon..Fri *-*-* 04:30:00", "OnCalendar"),
        ("*:0/15", "OnCalendar"),
        ("04:30", "times of day"),
        ("daily", 'write "@daily"'),
        ("@reboot", "each boot"),
        ("@nightly", "nickname is unknown"),
        ("30 4 * * * Europe/Berlin", "key timezone"),
        ("CRON_TZ=UTC 30 4 * * *", "key timezone"),
        ("0 0 30 2 *", "never due"),
        ("0 0 */31 2 1#5", "never due"),
        ("4 30 * * *", 'hour "30" is invalid; use 0 to 23'),
        ("0 0 32 * *", 'day-of-month "32"'),
        ("0 0 * * monday", "sun to sat"),
        ("0 0 * * 1\N{EN DASH}5", "typographic dash"),
        (",".join(map(str, range(60))) + " 1,2,3,4,5,6,7,8,9,10,11 * * *", "longer than 200 bytes"),
        (" ", "five fields"),
    ],
)
def test_the_error_in_a_schedule_names_its_line_and_cause(error, typed, cause):
    (line,) = error(job(typed)).splitlines()
    assert line.startswith("a.toml:3: job.schedule: ") and cause in line and "hunter2" not in line


@pytest.mark.parametrize(
    ("zone", "advice"),
    [
        ("europe/berlin", "did you mean Europe/Berlin?"),
        ("Europe/Berln", "did you mean Europe/Berlin?"),
        ("New York", "did you mean America/New_York?"),
        ("utc", "did you mean UTC?"),
        *((zone, "a name such as") for zone in ("GMT+2", "UTC+2", "CEST", "localtime", "+02:00")),
    ],
)
def test_an_unknown_zone_is_blamed_on_its_own_line(error, zone, advice):
    (line,) = error(job(zone=zone)).splitlines()
    assert line.startswith("a.toml:4: job.timezone: ") and advice in line


def test_without_a_database_of_zones_only_utc_works(read, error, monkeypatch):
    monkeypatch.setitem(sys.modules, "tzdata", None)
    zoneinfo.reset_tzpath([])
    try:
        assert read(job(zone="Etc/UTC")).handlers[0].schedule == "30 4 * * * UTC"
        assert "install tzdata" in error(job(zone="Asia/Thimphu"))
    finally:
        zoneinfo.reset_tzpath()


def test_the_required_keys_are_named(error):
    assert re.findall(r'a.toml:1: job: missing key "(\w+)"', error("[[job]]")) == ["name", "schedule", "run"]


@pytest.mark.parametrize("line", ['overdue = "30h"', 'on = ["user:x"]', 'once = "x"', "unique = true"])
def test_a_key_that_a_job_implies_is_to_be_removed(error, line):
    assert re.fullmatch(r"a.toml:6: .*remove this key.*", error(job(more=line)))


def test_a_schedule_in_a_handler_leads_to_a_job(error):
    assert re.fullmatch(r"a.toml:6: .*write a \[\[job\]\].*", error(UNIQUE + 'schedule = "@daily"'))


@pytest.mark.parametrize("texts", [(job(), UNIQUE), (UNIQUE, job()), (job(), job())])
def test_two_jobs_cannot_share_a_name(error, texts):
    assert re.fullmatch(r"b.toml:2: .* another job has this name \(a.toml:2: .*", error(*texts))


def test_warnings_name_the_job_and_not_keys_that_it_lacks(read):
    config = read(job(name="off", more='needs = ["no-such-program"]').replace("true", "/no/such/file"))
    assert [warning.split()[:2] for warning in settings_warnings(config, [])] == [["job", "off:"], ["job", "off"]]


def test_jobs_keep_their_tags_while_those_fit_and_a_hundred_fit_beside_services_and_mail(read):
    jobs = [job(name=f"nightly_job-{number:02}") for number in range(100)]
    services = [f'[[service]]\nname = "shop-{number:03}"\nport = 80\nlabels = ["a"]\n' for number in range(25)]
    mail = '[[handler]]\non = ["trouble"]\nonce = "mail"\nrun = "true"\n'

    def once_tags(*tables):
        validate(config := read("".join(tables)))
        return {key: value for key, value in sent_tags({}, config.managed_tags()).items() if key.startswith("once:")}

    assert once_tags(*jobs[:21]) == {f"once:nightly_job-{number:02}": "yes" for number in range(21)}
    assert [*once_tags(*jobs[:22])] == ["once:"]
    assert {*once_tags(*jobs, *services, mail)} == {"once:", "once:mail"}
    assert once_tags(*jobs[:22]) == once_tags(*jobs[21::-1]) != once_tags(*jobs[1:23])


@pytest.mark.parametrize(("name", "is_valid"), [("db_dump", True), ("a__b-c", True), ("_a", False), ("a_", False)])
def test_a_name_may_have_inner_underscores(read, error, name, is_valid):
    assert is_job_name(name) == is_valid
    assert read(job(name=name)).handlers[0].once == name if is_valid else "underscores" in error(job(name=name))


@pytest.mark.parametrize(
    ("script", "words"),
    [
        (r"date +\%F", ["write %"]),
        ("date +%F", []),
        ("#!/usr/bin/perl\nf(\\%h)", []),
        ("backup &>log", []),
        ("#!/bin/sh\nbackup &>log", ["write >FILE 2>&1"]),
    ],
)
def test_a_job_gets_the_warnings_that_apply_to_its_interpreter(read, script, words):
    config = read(job().replace('"true"', f"'''{script}'''"))
    assert [warning.rpartition("; ")[2] for warning in settings_warnings(config, [])] == words


@pytest.mark.parametrize(
    ("line", "means"),
    [
        ("retries = 3", "sleep 60"),
        ("enabled = false", "jobs pause"),
        ("shell = 'x'", "#!"),
        ("Persistent = 1", "catch_up"),
    ],
)
def test_the_keys_of_other_schedulers_lead_to_their_replacements(error, line, means):
    assert means in error(job(more=line))


@pytest.mark.parametrize("value", ["1M", "1 M", "1Y6M", "1M2D", " 1.5M"])
def test_the_advice_does_not_turn_months_into_minutes(error, value):
    assert error(f'{UNIQUE}overdue = "{value}"').endswith("write min or month")


@pytest.mark.parametrize("value", ["1H30M", "1H 30M", "5MIN", "1MONTH", "30H"])
def test_other_capitals_in_a_duration_are_only_to_be_lowered(error, value):
    assert error(f'{UNIQUE}overdue = "{value}"').endswith("write it in lower case")


@pytest.mark.parametrize(
    ("variable", "zone"),
    [
        ("Asia/Tokyo", "Asia/Tokyo"),
        (":Asia/Tokyo", "Asia/Tokyo"),
        (f":{ZONES}/Asia/Tokyo", "Asia/Tokyo"),
        ("", "UTC"),
        ("UTC0", "UTC"),
    ],
)
def test_the_variable_tz_precedes_the_file(etc, monkeypatch, variable, zone):
    (etc / "localtime").symlink_to(f"{ZONES}/Europe/Berlin")
    monkeypatch.setenv("TZ", variable)
    assert job_schedules.read_zone("") == zone


def test_each_reading_follows_the_link_as_it_is_then(etc, read):
    assert read(job(zone="")).handlers[0].schedule.endswith(" UTC")
    (etc / "timezone").write_text("Europe/Paris\n")
    (etc / "indirect").symlink_to(f"{ZONES}/Asia/Tokyo")
    for target, zone in [
        (f"{ZONES}/Etc/UTC", "UTC"),
        (os.path.relpath(f"{ZONES}/Europe/Bratislava", etc), "Europe/Bratislava"),
        ("indirect", "Asia/Tokyo"),
    ]:
        (etc / "localtime").unlink(missing_ok=True)
        (etc / "localtime").symlink_to(target)
        assert read(job(zone="")).handlers[0].schedule == f"30 4 * * * {zone}"


@pytest.mark.parametrize(
    ("zone", "noted"), [("Europe/Oslo", "Europe/Oslo\n"), ("Asia/Tokyo", "Etc/UTC\n"), ("Asia/Tokyo", ""), ("UTC", "")]
)
def test_a_copy_of_a_zone_is_recognized(etc, zone, noted):
    shutil.copy(f"{ZONES}/{zone}", etc / "localtime")
    if noted:
        (etc / "timezone").write_text(noted)
    assert job_schedules.read_zone("") == zone


def test_a_zone_that_is_mounted_over_the_target_of_the_link_is_recognized(etc):
    (etc / "zoneinfo").mkdir()
    shutil.copy(f"{ZONES}/Asia/Tokyo", etc / "zoneinfo/UTC")
    (etc / "localtime").symlink_to("zoneinfo/UTC")
    assert job_schedules.read_zone("") == "Asia/Tokyo"


@pytest.mark.parametrize("content", [b"", b"Europe/Berlin\n", b"TZif2"])
def test_a_zone_without_a_name_must_be_set(etc, error, content):
    (etc / "localtime").write_bytes(content)
    assert re.fullmatch(r"a.toml:3: .* set the key timezone.*", error(job(zone="")))


def test_the_handler_service_sees_the_same_job_whatever_its_schedule(read, tmp_path, monkeypatch):
    (handler,) = read(job()).handlers
    monkeypatch.setitem(sys.modules, "cronsim", None)
    monkeypatch.setitem(sys.modules, "zoneinfo", None)
    (tmp_path / "a.toml").write_text(job("never", "Nowhere"))
    assert handlers_in(str(tmp_path / "a.toml")) == [replace(handler, schedule="")]


def test_without_cronsim_only_a_job_is_refused_with_the_commands_of_the_guide(read, error, monkeypatch):
    monkeypatch.setitem(sys.modules, "cronsim", None)
    monkeypatch.setattr(sys, "prefix", sys.base_prefix)
    validate(read(UNIQUE))
    text = re.sub(r"python3\.\d+", "python3.11", error(job()))
    commands = text.partition("run as root: ")[2].replace(" && ", "\n")
    assert text.startswith("a.toml:3: ") and f"```\n{commands}\n```" in (ROOT / "docs/install.md").read_text()


@pytest.mark.slow
@pytest.mark.library
@pytest.mark.parametrize(("text", "imported"), [(UNIQUE, []), (job(zone="Asia/Tokyo"), ["cronsim", "zoneinfo"])])
def test_the_calendar_is_imported_only_for_a_schedule(tmp_path, text, imported):
    (tmp_path / "a.toml").write_text(text)
    script = (
        "import sys, gossipd.main, gossipd.daemon.app, gossipd.daemon.handlers.service.server\n"
        "gossipd.config.loader.load(sys.argv[1:])\n"
        "print(*sorted({'cronsim', 'zoneinfo'} & {*sys.modules}))"
    )
    assert subprocess.check_output([sys.executable, "-c", script, tmp_path], cwd=ROOT, text=True).split() == imported
