"""The [[check]] tables and a service's expiry_warning."""

from __future__ import annotations

import pytest

from gossipd.config.checks import CHECKS_MAX, Check
from gossipd.config.loader import TomlFile, handlers_in, merge
from gossipd.errors import ConfigError

CHECK = '[[check]]\nname = "disks"\nrun = "true"\n'
OTHER = CHECK.replace("disks", "load")
SERVICE = '[[service]]\nname = "disks"\nport = 443\n'
HTTPS = SERVICE + 'http = "https://shop.example/"\n'


def read(*texts):
    return merge([TomlFile(f"{name}.toml", text) for name, text in zip("ab", texts, strict=False)])


def error(*texts):
    with pytest.raises(ConfigError) as caught:
        read(*texts)
    return str(caught.value)


def test_the_checks_of_all_files_add_up_and_announce_nothing():
    config = read(CHECK, OTHER + 'user = "root"\ninterval = "1h"\ntimeout = 5\nfall = 1')
    assert config.checks == (Check("disks", "true", "", 60.0, 30.0, 2), Check("load", "true", "root", 3600.0, 5.0, 1))
    assert config.managed_tags() == {}


@pytest.mark.parametrize(
    ("lines", "start"),
    [
        ('run = "true"', 'a.toml:4: check: missing key "name"'),
        ('name = "a"', 'a.toml:4: check: missing key "run"'),
        ('name = "a"\nrun = " "', "a.toml:6: check.run: expected "),
        ('name = "a"\nrun = ["check_load", "-w", "5"]', "a.toml:6: check.run: expected "),
        *(
            (f'run = "true"\nname = "{name}"', "a.toml:6: check.name: expected ")
            for name in ("", "Disks", "disk space", "certificate:web", "a" * 33)
        ),
        ('name = "a"\nrun = "true"\ninterval = "999ms"', "a.toml:7: check.interval: expected "),
        ('name = "a"\nrun = "true"\ntimeout = 0', "a.toml:7: check.timeout: expected "),
        ('name = "a"\nrun = "true"\nfall = 0', "a.toml:7: check.fall: expected "),
        ('name = "a"\nrun = "true"\nuser = 0', "a.toml:7: check.user: expected "),
    ],
)
def test_a_bad_table_gets_one_error_with_its_line(lines, start):
    (message,) = error(f"{CHECK}[[check]]\n{lines}\n").splitlines()
    assert message.startswith(start)


def test_single_brackets_get_the_right_spelling():
    assert error("\n" + CHECK.replace("[[check]]", "[check]")) == (
        "a.toml:2: check: expected tables, each written as [[check]]"
    )
    assert error(CHECK.replace("check", "checks")).endswith("did you mean check?")


def test_a_repeated_name_is_an_error_with_both_places():
    assert error(CHECK, OTHER + CHECK).startswith("b.toml:5: check.name: another check has this name (a.toml:2")


def test_a_service_and_a_job_may_have_the_name_of_a_check():
    job = '[[handler]]\nonce = "disks"\non = ["user:disks"]\nunique = true\nrun = "true"\n'
    assert len(read(CHECK + SERVICE + job).checks) == 1


def test_the_first_check_beyond_the_limit_is_an_error():
    most = "".join(CHECK.replace("disks", f"c{number}") for number in range(CHECKS_MAX))
    assert len(read(most).checks) == CHECKS_MAX
    assert error(most, CHECK + OTHER) == f"b.toml:1: check: a member can have at most {CHECKS_MAX} checks"


@pytest.mark.parametrize(
    ("keys", "advice"),
    [
        ("command args check_command program path", "did you mean run?"),
        ("every check_interval intervall", "did you mean interval?"),
        ("retries max_check_attempts failures_before_critical", "did you mean fall?"),
        ("http port tcp expiry_warning", "write a [[service]]"),
        ("warning critical", "into run"),
        ("retry_interval rise", "remove this key"),
    ],
)
def test_a_key_of_monit_nagios_or_consul_leads_to_its_equivalent(keys, advice):
    for key in keys.split():
        message = error(f"{CHECK}{key} = 1")
        assert message.startswith(f"a.toml:4: check.{key}: unknown setting") and message.endswith(advice)


def test_an_error_does_not_quote_the_command():
    assert "hunter2" not in error('[[check]]\nname = "a"\nrun = ["check_db", "-phunter2"]\ncommand = "db -phunter2"')


def test_the_handler_service_finds_the_script_with_its_user_and_timeout(tmp_path):
    text = CHECK + 'user = "nobody"\ntimeout = "7s"'
    (tmp_path / "a.toml").write_text(text)
    (script,) = handlers_in(str(tmp_path / "a.toml"))
    assert (script, script.user, script.timeout_s) == (read(text).checks[0].script, "nobody", 7.0)


def test_expiry_warning_is_a_duration_that_follows_the_lifetime_by_default():
    texts = HTTPS, HTTPS + 'expiry_warning = "14d"\ntls_verify = "/etc/ssl/ca.pem"'
    assert [read(text).services[0].expiry_warning_s for text in texts] == [0, 14 * 86400]


@pytest.mark.parametrize(
    ("text", "start"),
    [
        (SERVICE + 'expiry_warning = "9d"', "a.toml:4: service.expiry_warning: is only for services whose http is "),
        (SERVICE + 'http = "/"\nexpiry_warning = "9d"', "a.toml:5: service.expiry_warning: is only for services "),
        (HTTPS + 'tls_verify = false\nexpiry_warning = "9d"', "a.toml:6: service.expiry_warning: cannot be combined"),
        (HTTPS + "expiry_warning = false", "a.toml:5: service.expiry_warning: expected "),
        (HTTPS + 'expiry_warning = "-1d"', "a.toml:5: service.expiry_warning: expected "),
    ],
)
def test_an_expiry_warning_that_could_not_work_is_an_error_with_its_line(text, start):
    (message,) = error(text).splitlines()
    assert message.startswith(start)


def test_an_expiry_warning_that_looks_like_days_gets_a_warning():
    assert read(HTTPS + "expiry_warning = 14").notices == (
        'a.toml:5: service.expiry_warning: 14 means 14 seconds; write "14d" for days',
    )
    assert not any(read(f"{HTTPS}expiry_warning = {value}").notices for value in (0, 3600, '"14s"'))
