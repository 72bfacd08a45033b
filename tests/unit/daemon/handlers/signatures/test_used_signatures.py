"""The record of used signatures."""

from __future__ import annotations

import errno
import os
import random
from contextlib import nullcontext

import pytest

from gossipd.config.handlers import Handler
from gossipd.daemon.handlers.signatures import used_signatures
from gossipd.daemon.handlers.signatures.claim import CannotVerify, Refused
from gossipd.daemon.handlers.signatures.used_signatures import KEPT_S, UsedSignatures

HANDLER = Handler((), "x")
NOW = 1_800_000_000


@pytest.fixture
def used(tmp_path):
    store = UsedSignatures(str(tmp_path / "signatures"))
    store.verify_storage()
    return store


def test_a_statement_is_used_once_for_each_script_and_user(used):
    handlers = [HANDLER, Handler((), "y"), Handler((), "x", user="ann"), Handler((), "xa", user="nn")]
    for handler in handlers:
        used.use(b"line", NOW, handler)
    for handler in handlers:
        with pytest.raises(Refused, match="used before"):
            UsedSignatures(used.directory).use(b"line", NOW, handler)


def test_entries_a_day_older_than_the_newest_are_removed_and_their_statements_stay_refused(used, tmp_path):
    (tmp_path / "signatures" / "²-notes").touch()
    used.use(b"old", NOW, HANDLER)
    used.use(b"kept", NOW + 1, HANDLER)
    used.use(b"new", NOW + 1 + KEPT_S, HANDLER)
    assert len(os.listdir(used.directory)) == 3
    with pytest.raises(Refused, match="more than a day newer"):
        used.use(b"old", NOW, HANDLER)
    used.use(b"as old as the kept one", NOW + 1, HANDLER)


@pytest.mark.parametrize("seed", range(1, 6))
def test_the_record_is_bounded_and_no_order_of_times_repeats_a_statement(used, monkeypatch, seed):
    monkeypatch.setattr(used_signatures, "ENTRIES_MAX", 5)
    monkeypatch.setattr(os, "fsync", lambda descriptor: None)
    rng = random.Random(seed)
    sent: list[tuple[bytes, int]] = []
    accepted = []
    for number in range(400):
        sent.append((b"%d" % number, NOW + (number // 8 + rng.randrange(8)) * KEPT_S // rng.choice((4, 4, 5))))
        for line, signed in (sent[-1], rng.choice(sent[-30:])):
            try:
                used.use(line, signed, HANDLER)
                accepted.append(line)
            except Refused:
                pass
        assert len(os.listdir(used.directory)) <= 5
    assert len(accepted) == len(set(accepted)) > 20


def test_a_full_record_accepts_only_what_is_newer_than_its_oldest_entry_and_then_drops_that(used, monkeypatch):
    monkeypatch.setattr(used_signatures, "ENTRIES_MAX", 2)
    monkeypatch.setattr(os, "fsync", lambda descriptor: None)
    for offset in (0, 10, 5):
        used.use(b"line", NOW + offset, HANDLER)
    with pytest.raises(Refused, match="2 newer signatures"):
        used.use(b"another", NOW + 5, HANDLER)
    assert sorted(int(name.partition("-")[0]) for name in os.listdir(used.directory)) == [NOW + 5, NOW + 10]


def test_an_entry_and_its_directories_are_flushed_and_a_failure_to_flush_is_a_refusal(used, tmp_path, monkeypatch):
    flushed = []
    monkeypatch.setattr(os, "fsync", lambda descriptor: flushed.append(os.readlink(f"/proc/self/fd/{descriptor}")))
    used.use(b"line", NOW, HANDLER)
    [entry] = (tmp_path / "signatures").iterdir()
    assert flushed == [str(path) for path in (entry, entry.parent, tmp_path, tmp_path.parent)]

    def fail(descriptor):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    monkeypatch.setattr(os, "fsync", fail)
    with pytest.raises(CannotVerify, match="No space left"):
        used.use(b"another", NOW, HANDLER)


@pytest.mark.parametrize("code", [errno.EACCES, errno.EROFS, errno.EINVAL, errno.EIO])
def test_the_directory_above_the_state_directory_may_refuse_a_flush_but_not_fail(used, tmp_path, monkeypatch, code):
    def fsync(descriptor):
        if os.readlink(f"/proc/self/fd/{descriptor}") == str(tmp_path.parent):
            raise OSError(code, os.strerror(code))
        descriptors.add(descriptor)

    descriptors: set[int] = set()
    monkeypatch.setattr(os, "fsync", fsync)
    with pytest.raises(CannotVerify, match=os.strerror(code)) if code == errno.EIO else nullcontext():
        used.use(b"line", NOW, HANDLER)
    assert not any(os.path.exists(f"/proc/self/fd/{descriptor}") for descriptor in descriptors)


@pytest.mark.parametrize("denied", [os.R_OK, os.W_OK, os.X_OK])
def test_a_directory_that_is_not_writable_is_a_broken_setup(used, monkeypatch, denied):
    monkeypatch.setattr(os, "access", lambda path, mode: not mode & denied)
    with pytest.raises(CannotVerify, match="the directory is not writable"):
        used.verify_storage()


def test_the_record_is_private_and_reaches_back_exactly_one_day(used, tmp_path):
    used.use(b"line", NOW, HANDLER)
    [entry] = (tmp_path / "signatures").iterdir()
    assert [path.stat().st_mode & 0o777 for path in (entry.parent, entry)] == [0o700, 0o600]
    used.use(b"a day older", NOW - 24 * 3600, HANDLER)
    with pytest.raises(Refused, match="more than a day newer"):
        used.use(b"older still", NOW - 24 * 3600 - 1, HANDLER)


def test_an_old_entry_that_cannot_be_removed_refuses_nothing_and_goes_with_the_next_use(used, monkeypatch):
    def unlink(path):
        raise PermissionError

    with monkeypatch.context() as patch:
        patch.setattr(os, "unlink", unlink)
        used.use(b"old", NOW - 1, HANDLER)
        used.use(b"new", NOW + KEPT_S, HANDLER)
    used.use(b"late", NOW, HANDLER)
    assert sorted(int(name.partition("-")[0]) for name in os.listdir(used.directory)) == [NOW, NOW + KEPT_S]
