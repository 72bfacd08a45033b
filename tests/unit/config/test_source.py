"""Reading any kind of file returns promptly, and a failure is reported in one line."""

from __future__ import annotations

import os
import socket
from collections.abc import Callable
from pathlib import Path

import pytest

from gossipd.config.keyring import read_keyring
from gossipd.config.loader import load
from gossipd.config.serf_json import SerfFile
from gossipd.config.source import TEXT_BYTES_MAX, decode_text, read_text
from gossipd.config.tags_file import read_tags
from gossipd.errors import ConfigError

READERS: dict[str, tuple[str, Callable[[str], object]]] = {
    # description: (file name, function that reads it)
    "settings": ("x.toml", lambda path: load([path])),
    "Serf's settings": ("x.json", SerfFile),
    "keys": ("keyring", read_keyring),
    "tags": ("tags.json", read_tags),
}


def a_device(path: Path) -> None:
    path.symlink_to("/dev/zero")


def a_pipe(path: Path) -> None:
    os.mkfifo(path)


def a_socket(path: Path) -> None:
    with socket.socket(socket.AF_UNIX) as sock:
        sock.bind(str(path))


def a_huge_file(path: Path) -> None:
    with path.open("wb") as file:
        file.truncate(1 << 30)


def a_file_one_byte_too_large(path: Path) -> None:
    path.write_bytes(b" " * (TEXT_BYTES_MAX + 1))


def a_file_with_nuls(path: Path) -> None:
    path.write_bytes(b"\0{}\0[]\0x = 1\0")


def a_utf16_file(path: Path) -> None:
    path.write_bytes("[node]".encode("utf-16"))


def a_binary_file(path: Path) -> None:
    path.write_bytes(b"\xff\xfe\xfd\x80")


@pytest.mark.parametrize(
    "make",
    [a_device, a_pipe, a_socket, a_huge_file, a_file_one_byte_too_large, a_file_with_nuls, a_utf16_file, a_binary_file],
)
@pytest.mark.parametrize("reader", READERS)
def test_an_unusable_file_is_reported_in_one_line_with_its_path(tmp_path, reader, make):
    name, read = READERS[reader]
    path = tmp_path / name
    make(path)
    with pytest.raises(ConfigError) as error:
        read(str(path))
    assert str(error.value).startswith(f"{path}: ") and "\n" not in str(error.value)


CONTENTS = {
    "settings": "[node]\nname = 'x'\n",
    "Serf's settings": '{"node_name": "x"}',
    "tags": '{"a": "x"}',
    "keys": '["AAECAwQFBgcICQoLDA0ODw=="]',
}


@pytest.mark.parametrize("reader", READERS)
def test_a_byte_order_mark_does_not_matter(tmp_path, reader):
    name, read = READERS[reader]
    (tmp_path / name).write_text("\ufeff" + CONTENTS[reader])
    assert read(str(tmp_path / name))


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "utf-16-be"])
@pytest.mark.parametrize("reader", READERS)
def test_utf16_is_named(tmp_path, reader, encoding):
    name, read = READERS[reader]
    (tmp_path / name).write_bytes(CONTENTS[reader].encode(encoding))
    with pytest.raises(ConfigError, match="^[^:]*: is UTF-16 text: save it as UTF-8$"):
        read(str(tmp_path / name))


@pytest.mark.parametrize("reader", ["settings", "keys", "tags"])
def test_another_encoding_is_named_with_its_line(tmp_path, reader):
    name, read = READERS[reader]
    (tmp_path / name).write_bytes(b"\n\n # K\xf6ln")
    with pytest.raises(ConfigError, match="^[^:]*:3: is not UTF-8 text: save it as UTF-8$"):
        read(str(tmp_path / name))


def test_a_permission_error_is_reported(tmp_path, monkeypatch):
    def refused(path: str, flags: int) -> int:  # root may read everything
        raise PermissionError(13, "Permission denied")

    monkeypatch.setattr("gossipd.config.source.os.open", refused)
    with pytest.raises(ConfigError, match=r"^/etc/x: Permission denied$"):
        read_text("/etc/x")


def test_a_directory_is_no_file():
    with pytest.raises(ConfigError, match="^/: Is a directory$"):
        read_text("/")


def test_the_null_device_is_an_empty_file():
    assert read_text("/dev/null") == "" and load(["/dev/null"]).node.name == ""


def test_the_largest_file_is_read(tmp_path):
    (tmp_path / "x").write_bytes(b" " * TEXT_BYTES_MAX)
    assert len(read_text(str(tmp_path / "x"))) == TEXT_BYTES_MAX


def test_files_that_were_opened_are_closed(tmp_path):
    before = os.listdir("/proc/self/fd")
    for path in ("/", "/dev/zero", "/dev/null"):
        try:
            read_text(path)
        except ConfigError:
            pass
    assert os.listdir("/proc/self/fd") == before


@pytest.mark.parametrize("end", [b"\r\n", b"\r"])
def test_toml_lines_may_end_in_crlf_or_cr(tmp_path, end):
    (tmp_path / "x.toml").write_bytes(end.join([b"[node]", b'name = "x"', b"bogus = 1", b""]))
    with pytest.raises(ConfigError, match=r"x\.toml:3: node\.bogus"):
        load([str(tmp_path / "x.toml")])


def test_a_path_with_a_nul_is_an_error_and_no_traceback():
    with pytest.raises(ConfigError, match="is not a valid path"):
        read_text("a\0b")


@pytest.mark.parametrize("mark", [b"", b"\xef\xbb\xbf"], ids=["plain", "with a byte order mark"])
def test_invalid_utf8_is_reported_on_its_own_line(mark):
    with pytest.raises(ConfigError, match="^file:2: is not UTF-8"):
        decode_text(mark + b"a=1\n\xff\n", "file")
