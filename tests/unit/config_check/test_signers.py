"""What `gossipd --check` says about the files that handlers name in `signers`."""

from __future__ import annotations

import os

import pytest

from gossipd.config.handlers import Handler
from gossipd.config_check import signers as check_signers
from gossipd.config_check.signers import IGNORED_LINES_SHOWN_MAX, SignersCheck
from gossipd.daemon.handlers.signatures.claim import CannotVerify

NO_KEY = "has no usable key; its handlers will not run"


@pytest.fixture
def keys(tmp_path, monkeypatch):
    """Return an empty file of signers, as seen by a user other than root who has ssh-keygen."""
    monkeypatch.setattr(check_signers, "find_ssh_keygen", str)
    monkeypatch.setattr(os, "getuid", lambda: 1001)
    (tmp_path / "keys").touch(0o600)
    return tmp_path / "keys"


def examine(path, for_service: bool = False) -> SignersCheck:
    return SignersCheck([Handler((), "x", signers=str(path))], for_service)


@pytest.mark.parametrize("mode", [0o620, 0o602])
@pytest.mark.parametrize(
    ("uid", "for_service", "words"),
    [(1001, False, "other users can change"), (1001, True, "will not use it"), (0, False, "will not use it")],
)
def test_a_file_that_others_can_change_is_judged_as_its_reader_would(keys, monkeypatch, mode, uid, for_service, words):
    keys.chmod(mode)
    monkeypatch.setattr(os, "getuid", lambda: uid)
    assert words in examine(keys, for_service).warnings[0]


def test_a_link_is_judged_by_the_mode_of_its_target(keys):
    link = keys.with_name("link")
    link.symlink_to(keys)
    assert examine(link).warnings == [f"signers {link}: {NO_KEY}"]


@pytest.mark.parametrize(("further", "summary"), [(0, []), (2, ["further lines that do not count: 2"])])
def test_only_the_first_lines_that_do_not_count_are_shown(keys, further, summary):
    keys.write_text("nonsense\n" * (IGNORED_LINES_SHOWN_MAX + further))
    shown = examine(keys).warnings[:IGNORED_LINES_SHOWN_MAX]
    assert [line.partition(": ")[0] for line in shown] == [
        f"signers {keys}:{number + 1}" for number in range(len(shown))
    ]
    assert examine(keys).warnings[IGNORED_LINES_SHOWN_MAX:] == [
        f"signers {keys}: {text}" for text in (*summary, NO_KEY)
    ]


def test_only_an_unreadable_file_of_the_service_is_skipped(keys, monkeypatch):
    monkeypatch.setattr(os, "access", lambda path, mode: mode != os.R_OK)
    checks = examine(keys, True), examine(keys, False), examine(keys.with_name("missing"), True)
    assert [(len(check.skipped), len(check.warnings)) for check in checks] == [(1, 0), (0, 1), (0, 1)]


def test_ssh_keygen_is_missed_only_if_a_handler_has_signers(keys, monkeypatch):
    def find_ssh_keygen():
        raise CannotVerify("no ssh-keygen")

    monkeypatch.setattr(check_signers, "find_ssh_keygen", find_ssh_keygen)
    assert examine("").warnings == []
    assert examine(keys).warnings[0] == "handlers with signers will not run: no ssh-keygen"


def test_each_file_is_examined_once(keys):
    other = keys.with_name("other")
    other.touch(0o600)
    handlers = [Handler((), "x", signers=str(path)) for path in (keys, "", other, keys)]
    assert SignersCheck(handlers, False).warnings == [f"signers {path}: {NO_KEY}" for path in (keys, other)]


@pytest.mark.parametrize("name", ["authorized_keys", "authorized_keys2", "authorized_keys.d/root"])
def test_a_file_of_sshd_gets_a_warning_also_through_a_link(keys, name):
    path = keys.parent / name
    path.parent.mkdir(exist_ok=True)
    keys.rename(path)
    keys.symlink_to(path)
    assert all("sshd's restrictions, such as revoked keys" in examine(each).warnings[0] for each in (path, keys))
