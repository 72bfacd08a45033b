"""The warnings about settings that are valid but probably unintended, and `gossipd --check`."""

from __future__ import annotations

import os
import subprocess
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from gossipd.config.flags import Arguments
from gossipd.config.handlers import Handler
from gossipd.config.schema import Config
from gossipd.config.services import Service
from gossipd.config.source import ConfigSource
from gossipd.config_check import command
from gossipd.daemon.settings import warnings as check
from gossipd.daemon.settings.warnings import once_warnings
from gossipd.daemon.system import sandbox
from gossipd.errors import ConfigError
from tests.unit.config_check.support import validate_templates

KEY = "AAECAwQFBgcICQoLDA0ODw=="
WINDOWS = "cannot be executed: save it with Unix line endings and without a byte order mark"


@pytest.fixture(autouse=True)
def without_the_package(monkeypatch, tmp_path):
    """Keep the tests away from the user, the settings and the credentials of an installed service."""
    monkeypatch.setattr(check, "SERVICE_USER", "no-such-user")
    monkeypatch.setattr(command, "SERVICE_USER", "no-such-user")
    monkeypatch.setattr(command, "SERVICE_SETTINGS", str(tmp_path))
    monkeypatch.setattr(command, "CREDENTIAL_STORE", str(tmp_path / "credstore"))
    monkeypatch.delenv("CREDENTIALS_DIRECTORY", raising=False)


def write(path: Path, text: str, mode: int = 0o600) -> str:
    path.write_bytes(text.encode())
    path.chmod(mode)
    return str(path)


def warnings(tmp_path: Path, text: str, mode: int = 0o600) -> list[str]:
    return [*check.read_settings([write(tmp_path / "a.toml", text, mode)], ConfigSource({})).notices]


@pytest.mark.parametrize("user", ["", "ann"])
@pytest.mark.parametrize(
    ("text", "mode", "problem"),
    [
        ("#!/bin/sh\necho\r\n", 0o700, ""),
        ("#!/bin/sh\n", 0o600, "is not an executable file"),
        ("#!/bin/sh\r\n", 0o700, WINDOWS),
        ("\ufeff#!/bin/sh\n", 0o700, WINDOWS),
    ],
)
def test_a_program_that_the_kernel_would_not_execute_is_reported(tmp_path, user, text, mode, problem):
    path = write(tmp_path / "run", text, mode)
    assert check.check_program(f" {path} --now", user) == (problem and f"{path}: {problem}")


def test_a_directory_is_no_program_and_a_command_that_the_shell_resolves_is_not_checked(tmp_path):
    assert check.check_program(str(tmp_path)) == f"{tmp_path}: is not an executable file"
    assert check.check_program("missing") == check.check_program(f"{tmp_path}/missing$N") == ""


def test_a_redirection_that_the_shell_would_misread_is_reported_wherever_it_is(tmp_path):
    end = "\na &>"
    script = write(tmp_path / "run", "#!/bin/sh\n".ljust(check.SCRIPT_CHARACTERS_MAX - len(end)) + end, 0o700)
    longer = write(tmp_path / "long", "#!/bin/sh\n".ljust(check.SCRIPT_CHARACTERS_MAX) + end, 0o700)
    bash = write(tmp_path / "bash", "#!/bin/bash\na &>b", 0o700)
    text = '[join]\nseeds = ["exec:/bin/true &>b"]\n[[service]]\nname = "web"\nport = 80\nrun = "a &>b"\n'
    text += "".join(f'[[handler]]\nrun = "{run}"\n' for run in ("a &>b", "bash -c 'a &>b'", script, longer, bash))
    text += '[[check]]\nname = "bash"\nrun = "#!/bin/bash\\na &>b"\n'
    owners = [warning.partition(" has &>")[0].rpartition(": ")[::2] for warning in warnings(tmp_path, text)]
    assert [what if what == script else owner for owner, what in owners] == [
        "handler a &>b",
        script,
        "service web",
        "seeds",
    ]
    (warning,) = validate_templates("gossipctl render $A b --check 'a &>b' --reload a", "/").warnings
    assert warning.startswith("gossipctl render: --check has &>")


def test_handlers_with_the_same_script_and_user_are_reported_once(tmp_path):
    script = f"{tmp_path}/missing"
    handlers = [Handler(((kind, ""),), script, user="no-such-user") for kind in ("user", "query")]
    assert [*check.handler_warnings(handlers)] == [
        f"handler {script}: there is no user no-such-user",
        f"handler {script}: No such file or directory",
    ]


@pytest.mark.parametrize(("count", "rest"), [(3, []), (5, ["invalid addresses not shown: 2"])])
def test_only_the_first_invalid_addresses_of_a_seed_file_are_shown(tmp_path, count, rest):
    path = write(tmp_path / "seeds", "10.0.0.1\n" + "a:b\n" * count)
    assert [*check.seed_warnings([f"file:{path}"])] == [
        *(f"seeds {path}:{line}: 'a:b' is not an address" for line in (2, 3, 4)),
        *(f"seeds {path}: {text}" for text in rest),
    ]


def test_seeds_that_are_empty_or_missing_are_warnings(tmp_path):
    path = write(tmp_path / "seeds", "")
    empty, no_file, no_program = warnings(tmp_path, f'join.seeds = ["file:{path}", "file:{path}2", "exec:{path}3"]')
    assert empty == f"seeds {path}: contains no addresses"
    assert no_file.startswith(f"seeds {path}2")
    assert no_program == f"seeds {path}3: No such file or directory"


def test_a_tag_or_an_interface_that_looks_like_a_list_gets_a_suggestion(tmp_path):
    tag, interface = warnings(
        tmp_path, 'node.tags = {A = "1", a = "1,b=2", z = "1"}\ndiscovery.interfaces = ["eth3", "eth0,eth1", "eth2"]'
    )
    assert 'a is one tag with the value "1,b=2"' in tag
    assert interface.endswith('"eth0,eth1" is treated as one name; for several, write ["eth0", "eth1"]')


def test_the_names_in_a_filter_with_commas_inherit_its_kind_unless_they_have_their_own():
    config = replace(
        Config(),
        handlers=(
            Handler((("user", "e"),), "y"),
            Handler((("query", "f"), ("user", "a, b,query:c,g"), ("user", "d")), "x"),
        ),
    )
    (warning,) = check.comma_warnings(config)
    assert warning.startswith("handler x: ") and warning.endswith('["user:a", "user:b", "query:c", "user:g"]')


@pytest.mark.parametrize(
    ("text", "mode", "count"),
    [
        (f'encryption.key = "{KEY}"', 0o604, 1),
        ('rpc.auth_key = "sesame"', 0o604, 1),
        (f'encryption.key = "{KEY}"\nrpc.auth_key = "sesame"', 0o644, 1),
        (f'encryption.key = "{KEY}"', 0o640, 0),
        ('rpc.auth_key = ""', 0o644, 0),
    ],
)
def test_a_file_with_a_key_that_everyone_can_read_is_reported_once(tmp_path, text, mode, count):
    assert sum("every user can read the key" in warning for warning in warnings(tmp_path, text, mode)) == count


@pytest.mark.parametrize("service_uid", [None, 50])
def test_the_advice_closes_a_readable_key_of_a_daemon_that_is_not_the_service(tmp_path, monkeypatch, service_uid):
    monkeypatch.setattr(check, "resolve_account", lambda name: service_uid)
    path = write(tmp_path / "my key.toml", f'encryption.key = "{KEY}"', 0o644)
    (warning,) = check.read_settings([path], ConfigSource({})).notices
    subprocess.run(warning.partition("run: ")[2], shell=True, check=True)
    assert os.stat(path).st_mode & 0o777 == 0o600


@pytest.mark.parametrize(("uid", "group"), [(50, "no-such-user"), (51, "61")])
def test_the_advice_for_a_key_in_a_foreign_file_keeps_it_readable_for_the_daemon(tmp_path, monkeypatch, uid, group):
    monkeypatch.setattr(check, "resolve_account", lambda name: 50)
    monkeypatch.setattr(check.os, "getuid", lambda: uid)
    monkeypatch.setattr(check.os, "getgid", lambda: 61)
    path = write(tmp_path / "a.toml", f'encryption.key = "{KEY}"', 0o644)
    (warning,) = check.readable_key_warnings(check.load([path]))
    assert warning.endswith(f"run: chgrp {group} {path} && chmod 640 {path}")


def test_only_the_service_warns_of_a_file_that_others_can_change_and_only_if_it_has_handlers(tmp_path, monkeypatch):
    text = '[[handler]]\non = ["user"]\nrun = "true"\n'
    assert warnings(tmp_path, text, 0o666) == []
    monkeypatch.setattr(check, "resolve_account", lambda name: os.getuid())
    assert warnings(tmp_path, "", 0o666) == []
    (warning,) = warnings(tmp_path, text, 0o666)
    assert warning.startswith("the handlers in this file will not run: ")


def test_a_check_without_arguments_reads_the_files_of_the_service_and_counts_the_warnings(tmp_path, capsys):
    write(tmp_path / "a.toml", f'join.seeds = ["exec:{tmp_path}/missing"]')
    write(tmp_path / "b.toml", "")
    command.run_check(Arguments([], True, ConfigSource({})))
    assert capsys.readouterr() == (
        "2 settings files read: no errors, 1 warning\n",
        f"gossipd: warning: seeds {tmp_path}/missing: No such file or directory\n",
    )
    command.run_check(Arguments([], True, ConfigSource({"node": {"name": "ann"}})))
    assert capsys.readouterr().out == "no settings files read: no errors, no warnings\n"


def test_a_check_fails_for_an_unknown_rpc_user():
    with pytest.raises(ConfigError, match="stranger-here"):
        command.run_check(Arguments([], True, ConfigSource({"rpc": {"read": ["stranger-here"]}})))


def test_an_invalid_credential_fails_the_check_only_for_root_and_only_if_no_key_replaces_it(monkeypatch):
    def invalid(directory):
        raise ConfigError("not a key")

    monkeypatch.setattr(command, "credential_key", invalid)
    keyless = Arguments([], True, ConfigSource({"node": {"name": "ann"}}))
    monkeypatch.setattr(os, "getuid", lambda: 1001)
    command.run_check(keyless)
    monkeypatch.setattr(os, "getuid", lambda: 0)
    command.run_check(Arguments([], True, ConfigSource({"encryption": {"key": KEY}})))
    with pytest.raises(ConfigError, match="credstore: not a key"):
        command.run_check(keyless)


@pytest.mark.parametrize("user", ["", 'user = "root"'])
def test_a_check_compiles_each_template_once_runs_nothing_and_fails_if_one_is_invalid(tmp_path, capsys, user):
    template = write(tmp_path / "t.j2", "{{ members | length }}")
    handler = f'[[handler]]\non = ["members"]\n{user}\nrun = "gossipctl render {template} a; touch {tmp_path}/ran'
    write(tmp_path / "a.toml", f'{handler}"\n{handler}; gossipctl render $T b"\n')
    command.run_check(Arguments([], True, ConfigSource({})))
    assert capsys.readouterr().out.splitlines() == [
        "not checked: template $T, because the shell computes its path",
        "1 settings file read, 1 template compiled: no errors, no warnings",
    ]
    write(tmp_path / "t.j2", "\n{% if %}")
    with pytest.raises(ConfigError, match=f"^{template}:2: [^\n]*$"):
        command.run_check(Arguments([], True, ConfigSource({})))
    assert not (tmp_path / "ran").exists()


def test_a_template_that_the_handlers_user_cannot_read_is_a_warning(tmp_path, capsys):
    template = write(tmp_path / "t.j2", "")
    write(tmp_path / "a.toml", f'[[handler]]\nuser = "nobody"\nrun = "gossipctl render {template} a"')
    command.run_check(Arguments([], True, ConfigSource({})))
    assert "does not let the handler's user, nobody, read it" in capsys.readouterr().err


def test_a_link_is_judged_by_the_file_that_it_leads_to(tmp_path):
    link = tmp_path / "link.toml"
    link.symlink_to(write(tmp_path / "target", 'rpc.auth_key = "sesame"', 0o700))
    assert check.check_program(str(link)) == ""
    assert check.read_settings([str(link)], ConfigSource({})).notices == ()


def test_the_permissions_of_this_user_say_nothing_about_another_users_program(tmp_path, monkeypatch):
    def denied(path):
        raise PermissionError(13, "Permission denied")

    path = write(tmp_path / "run", "", 0o610)
    monkeypatch.setattr(
        check, "os", SimpleNamespace(stat=os.stat, access=lambda path, mode: mode != os.X_OK, X_OK=os.X_OK)
    )
    assert [check.check_program(path, user) for user in ("", "ann")] == [f"{path}: is not an executable file", ""]
    check.os.stat = denied
    assert [check.check_program(path, user) for user in ("", "ann")] == [f"{path}: Permission denied", ""]


def test_the_user_and_the_program_of_a_service_check_are_examined(tmp_path):
    config = Config(services=(Service("web", 80), Service("db", 5432, run=f"{tmp_path}/missing", user="no-such-user")))
    assert [*check.settings_warnings(config, [])] == [
        "service db: there is no user no-such-user",
        f"service db: {tmp_path}/missing: No such file or directory",
    ]


@pytest.mark.parametrize(
    ("uid", "switches"), [(0, [("groups", "no-such-user", 60), ("gid", 60), ("uid", 50)]), (1001, [])]
)
def test_root_gives_up_its_groups_before_its_user_and_others_stay_who_they_are(monkeypatch, uid, switches):
    made = []
    fake_os = SimpleNamespace(
        getuid=lambda: uid,
        initgroups=lambda name, gid: made.append(("groups", name, gid)),
        setgid=lambda gid: made.append(("gid", gid)),
        setuid=lambda uid: made.append(("uid", uid)),
    )
    monkeypatch.setattr(command, "os", fake_os)
    monkeypatch.setattr(check, "os", fake_os)
    monkeypatch.setattr(check, "resolve_account", lambda name: 50)
    monkeypatch.setattr(command, "getpwnam", lambda name: SimpleNamespace(pw_uid=50, pw_gid=60))
    command.become_service_user()
    assert made == switches and not check.is_service_user()


@pytest.mark.parametrize("missing", ["", "user", "settings", "systemd"])
def test_the_sandbox_matters_only_for_the_service_on_a_machine_with_systemd(tmp_path, monkeypatch, capsys, missing):
    users = ["root"]
    monkeypatch.setattr(command, "become_service_user", lambda: missing == "user" or users.append("service"))
    monkeypatch.setattr(check, "is_service_user", lambda: users[-1] == "service")
    monkeypatch.setattr(command, "is_service_user", lambda: users[-1] == "service")
    monkeypatch.setattr(command, "SYSTEMD_RUNTIME_DIRECTORY", str(tmp_path / ("none" if missing == "systemd" else "")))
    monkeypatch.setattr(sandbox, "HIDDEN", {"ProtectHome": (str(tmp_path),)})
    path = write(tmp_path / "a.toml", "")
    command.run_check(Arguments([path] if missing == "settings" else [], True, ConfigSource({})))
    out, err = capsys.readouterr()
    assert (f"{path}: the service cannot use this path" in err) == (not missing)
    assert out.startswith("checking as the service's user") == (missing != "user")


@pytest.mark.parametrize(("path", "is_found"), [("service", False), ("service/a.toml", False), ("other", True)])
def test_a_relative_template_is_in_the_working_directory_except_for_the_service(
    tmp_path, monkeypatch, capsys, path, is_found
):
    monkeypatch.setattr(command, "SERVICE_SETTINGS", str(tmp_path / "service"))
    monkeypatch.chdir(tmp_path)
    write(tmp_path / "relative.j2", "")
    for name in ("service", "other"):
        (tmp_path / name).mkdir()
        write(tmp_path / name / "a.toml", '[[handler]]\nrun = "gossipctl render relative.j2 a"')
    with suppress(ConfigError):
        command.run_check(Arguments([str(tmp_path / path), write(tmp_path / "b.toml", "")], True, ConfigSource({})))
    assert ("1 template compiled" in capsys.readouterr().out) == is_found


def test_one_script_is_examined_for_each_of_its_users():
    handlers = [Handler((("user", ""),), "true", user=user) for user in ("no-such-ann", "", "no-such-bea")]
    assert [*check.handler_warnings(handlers)] == [
        f"handler true: there is no user no-such-{name}" for name in ("ann", "bea")
    ]


def test_each_file_with_a_readable_key_is_reported(tmp_path):
    texts = {"a.toml": f'encryption.key = "{KEY}"', "b.toml": "", "c.toml": 'rpc.auth_key = "sesame"'}
    paths = [write(tmp_path / name, text, 0o644) for name, text in texts.items()]
    notices = check.read_settings(paths, ConfigSource({})).notices
    assert [notice.partition(": every user can read")[0] for notice in notices] == [paths[0], paths[2]]


@pytest.mark.parametrize(("once", "advice"), [("no", "remove the line"), ("yes", "one of its own"), ("notify", "")])
def test_a_once_that_looks_like_a_switch_gets_a_warning(once, advice):
    warnings = list(once_warnings([Handler((("trouble", ""),), "true", once=once)]))
    assert [advice in warning for warning in warnings] == ([True] if advice else [])
