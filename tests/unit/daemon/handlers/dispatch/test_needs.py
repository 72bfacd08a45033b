"""Which programs and files of a handler are reported as unusable, and for how long."""

import os
import pwd

import pytest

from gossipd.config.handlers import Handler
from gossipd.daemon.handlers.dispatch.faults import NEEDS_RECHECK_S, RECHECK_S
from gossipd.daemon.handlers.dispatch.needs import CONTENT_BYTES_MAX, unmet_needs
from gossipd.daemon.handlers.launch.user import User
from tests.support.virtual import in_virtual_time
from tests.unit.daemon.handlers.dispatch.test_faults import after, following, reasons


def needing(*needs, script="true", user=""):
    return Handler((("trouble", ""),), script, user=user, needs=tuple(map(str, needs)))


@pytest.mark.parametrize(
    ("name", "content", "defect"),
    [
        ("key", b"", "is empty"),
        ("key", b"\xef\xbb\xbf \r\n", "is empty"),
        pytest.param("key", b" " * CONTENT_BYTES_MAX + b"x", "is empty", id="beyond the limit"),
        pytest.param("key", b" " * (CONTENT_BYTES_MAX - 1) + b"x", "", id="at the limit"),
        ("a.url", b"# https://old\nchat.example/KEY", "has no URL that begins with https:// or http://"),
        ("a.url", "# note\rhttps://chat.example".encode("utf-16"), ""),
    ],
)
def test_a_file_needs_content(tmp_path, name, content, defect):
    path = tmp_path / name
    path.write_bytes(content)
    assert unmet_needs(needing(path)) == ([f"{path} {defect}"] if defect else [])


def test_each_defect_is_reported_and_a_pipe_is_not_opened(tmp_path):
    os.mkfifo(tmp_path / "pipe")
    assert len(unmet_needs(needing(tmp_path / "pipe", tmp_path / "absent", "sh", "no-such-program"))) == 3


@pytest.mark.parametrize(
    ("script", "mode", "is_met"),
    [
        ("PATH={}:$PATH\nPATH=$PATH:/usr/sbin", 0o755, True),
        ('export PATH="$PATH:{}"', 0o755, True),
        ('export PATH="$PATH:{}"', 0o644, False),
        ("# PATH={}", 0o755, False),
        ("PYTHONPATH={}", 0o755, False),
        ("PATH=$HOME/bin", 0o644, True),
    ],
)
def test_a_program_is_also_looked_up_where_the_script_searches(tmp_path, script, mode, is_met):
    (tmp_path / "own-mailer").touch(mode)
    assert (unmet_needs(needing("own-mailer", script=script.format(tmp_path))) == []) == is_met


def test_a_private_directory_keeps_another_user_out(tmp_path):
    path = tmp_path / "key"
    path.write_text("x")
    tmp_path.chmod(0o700)
    handler = needing(path, "sh", "/etc/passwd", user="daemon")
    assert unmet_needs(handler) == [f"{path} is not readable by the user daemon"]
    assert unmet_needs(needing(path, user="root")) == unmet_needs(needing(path, user="no-such-user")) == []


@pytest.mark.parametrize(
    ("is_owner", "in_group", "bit"), [(True, True, 0o400), (False, True, 0o40), (False, False, 0o4)]
)
def test_only_the_closest_class_of_a_mode_counts(is_owner, in_group, bit):
    entry = pwd.getpwnam("daemon")
    owners = (entry.pw_uid if is_owner else 54321, entry.pw_gid if in_group else 54321)
    for mode in (bit, 0o777 ^ bit):
        status = os.stat_result((mode, 0, 0, 1, *owners, 0, 0, 0, 0))
        assert User("daemon").mode_allows(status, os.R_OK) == (mode == bit)


def test_what_the_sandbox_hides_is_not_reported(monkeypatch):
    handler = needing("/home/no-such-file", "/etc/no-such-file")
    assert len(unmet_needs(handler)) == 2
    monkeypatch.setenv("GOSSIPD_HANDLERS", "handlers.sock")
    assert unmet_needs(handler) == ["/etc/no-such-file does not exist"]


@in_virtual_time
async def test_an_unmet_need_is_a_fault_while_it_lasts_but_the_script_can_run(tmp_path):
    path = tmp_path / "secret"
    handler = needing(path)
    engine, _, faults = following(handler)
    assert reasons(engine) and not faults.of(handler).verify_can_run()
    path.write_text("x")
    assert not await after(engine, RECHECK_S + 0.1)
    path.unlink()
    assert not await after(engine, NEEDS_RECHECK_S - 1)
    assert await after(engine, 1.1)
    faults.replace([])
    assert not reasons(engine)


@in_virtual_time
async def test_a_reload_checks_the_needs_at_once(tmp_path):
    handler = needing(tmp_path / "key")
    engine, _, faults = following(handler)
    assert reasons(engine)
    (tmp_path / "key").write_text("x")
    faults.replace([handler])
    assert not reasons(engine)
