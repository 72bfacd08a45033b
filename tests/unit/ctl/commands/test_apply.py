"""What `gossipctl apply` reads and refuses before anything is sent."""

from __future__ import annotations

import os
import subprocess
import sys
from random import Random

import pytest

from gossipd.apply.request import Request
from gossipd.ctl.cli.arguments import UsageError
from gossipd.ctl.commands.apply.command import payload_of
from gossipd.ctl.commands.apply.sources import DIRECTORY_BYTES_MAX, read_directory
from gossipd.ctl.main import main
from tests.unit.apply.conftest import put


def request_for(files, root="/etc/gossipd"):
    return Request("it's $(x)", root, files, [], b"", False, False)


def test_backups_and_hidden_files_are_skipped_and_a_link_counts_as_its_file(tmp_path):
    skipped = [".git/config", ".#a.toml", "#a.toml#", "a.toml~", "a.toml.bak", "a.toml.dpkg-old", "d/__pycache__/a"]
    put(tmp_path / "common", dict.fromkeys([*skipped, "backup", "d/b"], "1"))
    put(tmp_path, {"recipe": ("2", 0o775)})
    (tmp_path / "common/linked").symlink_to("../recipe")
    files = read_directory(tmp_path / "common", "/etc/gossipd", allows_private=False)
    assert files == {"backup": (b"1", 0o644), "d/b": (b"1", 0o644), "linked": (b"2", 0o755)}


@pytest.mark.parametrize(
    "files", [{"d/a.toml": "[[job]]", "a.toml": ""}, {"d/other.toml": "[tool]"}, {"d/a": "[[job]]"}]
)
def test_other_files_may_be_in_a_subdirectory(tmp_path, files):
    put(tmp_path, files)
    assert read_directory(tmp_path, "/etc/gossipd", allows_private=False).keys() == files.keys()


@pytest.mark.parametrize(
    ("create", "words", "message"),
    [
        (lambda: os.symlink("missing", "d/a"), ["d"], "d/a is neither a file"),
        (lambda: os.symlink("..", "d/a"), ["d"], "d/a is neither a file"),
        (lambda: os.mkfifo("d/a"), ["d"], "d/a is neither a file"),
        ({"gossipd.toml": ""}, ["d"], "the file of the package"),
        ({"a\nb": ""}, ["d"], "invisible character"),
        ({"a.toml": '[api]\ntoken = "sesame\n'}, ["d"], "d/a.toml:2"),
        ({"README.md": "", "web/a.toml": "[[job]]"}, ["d"], "apply d/web itself"),
        ({"a": ""}, ["d/a"], "cannot read d/a: Not a directory"),
        ({}, ["missing"], "cannot read missing"),
        ({}, [""], "must have a name"),
        ({}, ["/"], "must have a name"),
        ({}, ["d", "web"], "one directory at a time"),
    ],
)
def test_an_unusable_directory_is_a_usage_error(tmp_path, monkeypatch, capsys, create, words, message):
    monkeypatch.chdir(tmp_path)
    os.mkdir("d")
    create() if callable(create) else put(tmp_path / "d", create)
    assert main(["apply", "--rpc-socket=none", *words]) == 2
    error = capsys.readouterr().err
    assert message in error and "sesame" not in error


def test_text_up_to_the_limit_fits_one_command_and_more_is_refused(tmp_path):
    text = Random(1).randbytes(DIRECTORY_BYTES_MAX // 2).hex()
    put(tmp_path, {"a": text[3:], "b": "1"})
    assert payload_of(request_for(read_directory(tmp_path, "/etc/gossipd", allows_private=False)))
    put(tmp_path, {"b": "12"})
    with pytest.raises(UsageError, match="which is the limit"):
        read_directory(tmp_path, "/etc/gossipd", allows_private=False)
    with pytest.raises(UsageError, match="which is the limit"):
        payload_of(request_for({"a": (Random(1).randbytes(DIRECTORY_BYTES_MAX), 0o644)}))


def test_the_payload_has_every_module_that_its_program_imports(tmp_path):
    (tmp_path / "python3").symlink_to(os.path.realpath(sys.executable))
    payload = payload_of(request_for({}, f"{tmp_path}/missing"))
    environment = {"PATH": f"{tmp_path}:{os.defpath}"}
    result = subprocess.run(["sh", "-c", 'eval "$(cat)"'], input=payload, env=environment, capture_output=True)
    assert result.stderr.decode() == f"not applied: {tmp_path}/missing: No such file or directory\n"
