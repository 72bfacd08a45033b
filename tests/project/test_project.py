"""Project-wide conventions: a single version number, test packages, and no silently skipped tests."""

from __future__ import annotations

import re
import shutil
import subprocess
import tomllib
from collections import Counter
from functools import cache
from pathlib import Path

import gossipd
from tests.support.paths import ROOT

PYPROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())


@cache
def tracked_files() -> list[Path]:
    """Return the text files that git tracks. Without git, return all that are not generated."""
    if (ROOT / ".git").exists() and shutil.which("git"):
        listed = subprocess.check_output(["git", "-c", "safe.directory=*", "ls-files", "-z"], cwd=ROOT, text=True)
        paths = [ROOT / name for name in listed.split("\0") if name]
    else:
        generated = {".venv", "build", "dist", "__pycache__", ".git"}
        paths = [path for path in ROOT.rglob("*") if not generated & set(path.relative_to(ROOT).parts)]
    return [path for path in paths if path.is_file() and b"\0" not in path.read_bytes()[:8000]]


def python_files(directory: str) -> list[Path]:
    return [path for path in tracked_files() if path.suffix == ".py" and path.is_relative_to(ROOT / directory)]


def test_the_version_is_defined_in_one_place():
    assert re.fullmatch(r"\d+\.\d+\.0", gossipd.__version__), "packaging/version has the last number"
    assert "version" in PYPROJECT["project"]["dynamic"] and "version" not in PYPROJECT["project"]
    quoted = [path for path in python_files("gossipd") if f'"{gossipd.__version__}"' in path.read_text()]
    assert quoted == [ROOT / "gossipd/__init__.py"]


def test_the_changelog_begins_with_this_version():
    versions = re.findall(r"^## (\S+)", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)
    assert f"{versions[0]}.0" == gossipd.__version__


def test_no_module_defines_a_constant_twice():
    """The second value would silently replace the first, and neither ruff nor mypy objects."""
    for path in python_files("gossipd"):
        names = Counter(re.findall(r"^([A-Z_][A-Z0-9_]*)(?::| =)", path.read_text(), re.MULTILINE))
        assert [name for name, count in names.items() if count > 1] == [], path


def test_every_source_file_that_a_comment_names_exists():
    existing = "\n".join(map(str, python_files("."))) + "\n"
    for path in python_files("gossipd"):
        named = re.findall(r"\b[\w/]+\.py\b", path.read_text())
        assert [name for name in named if f"/{name}\n" not in existing] == [], path


def test_every_directory_with_tests_is_a_package():
    """Otherwise two test files of one name in different directories collide."""
    wanted = {path.parent for path in python_files("tests")}
    assert sorted(path for path in wanted if not (path / "__init__.py").exists()) == []


def test_no_test_is_skipped_silently():
    """Only `need` may skip: it says what was not tested, and fails where everything is required."""
    silent = re.compile(r"pytest\.(skip|importorskip|xfail)\(|mark\.(skip|skipif|xfail)\b|unittest\.skip")
    here = Path(__file__).resolve()
    allowed = {here, ROOT / "tests/support/require.py"}
    assert [
        str(path) for path in python_files("tests") if path not in allowed and silent.search(path.read_text())
    ] == []
