"""The handler service notices that its libraries have been replaced."""

from __future__ import annotations

import mmap
import sys
from types import SimpleNamespace

import pytest

from gossipd.daemon.handlers.service.libraries import LIBRARY_CHECK_S, Libraries


def test_a_replaced_python_package_is_noticed_at_the_next_check(tmp_path, monkeypatch):
    old, new = tmp_path / "old", tmp_path / "new"
    old.touch()
    new.touch()
    monkeypatch.setitem(sys.modules, "package", SimpleNamespace(__file__=str(old)))
    libraries = Libraries()
    assert not libraries.have_changed(0)
    new.replace(old)
    assert [libraries.have_changed(now) for now in (LIBRARY_CHECK_S - 0.1, LIBRARY_CHECK_S)] == [False, True]


@pytest.mark.parametrize("is_code", [True, False])
def test_a_deleted_file_that_was_mapped_after_the_start_counts_if_it_is_code(tmp_path, is_code):
    libraries = Libraries()
    (path := tmp_path / "library").write_text("x")
    access = mmap.PROT_READ | (mmap.PROT_EXEC if is_code else 0)
    with path.open() as file, mmap.mmap(file.fileno(), 0, mmap.MAP_PRIVATE, access):
        assert not libraries.have_changed(0)
        path.unlink()
        assert libraries.have_changed(LIBRARY_CHECK_S) == is_code
