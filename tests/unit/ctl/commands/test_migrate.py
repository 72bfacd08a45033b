"""`gossipctl migrate` writes TOML that configures the daemon in the same way as Serf's original file."""

from __future__ import annotations

import io
import json
import os
from dataclasses import fields
from pathlib import Path

import pytest

from gossipd.config.loader import load
from gossipd.config.schema import Config
from gossipd.config.serf_json import SETTING_BY_SERF_KEY
from gossipd.ctl.main import main
from tests.support.pages import block_of
from tests.support.screens import assert_screen

KEY = "AAECAwQFBgcICQoLDA0ODw=="
NO_KEY = (
    "gossipctl: there is no key, so encryption is off. If you add one, remove verify_incoming and verify_outgoing\n"
)
EVERYTHING = {
    "node_name": 'n"1',
    "bind": "192.0.2.1:7000",
    "advertise": "192.0.2.2",
    "profile": "wan",
    "protocol": 4,
    "tags": {"role": "web", "with space": "a\nb", "ümlaut": "\\"},
    "discover": "app",
    "mdns": {"interface": "eth0"},
    "encrypt_key": KEY,
    "start_join": ["192.0.2.9"],
    "retry_join": ["a.example:7946"],
    "retry_interval": "45s",
    "retry_max_attempts": 3,
    "replay_on_join": True,
    "snapshot_path": "/var/lib/serf/snap",
    "rejoin_after_leave": True,
    "rpc_addr": "127.0.0.1:7400",
    "rpc_auth": "s3cret",
    "log_level": "WARN",
    "leave_on_terminate": True,
    "skip_leave_on_interrupt": True,
    "broadcast_timeout": "7s",
    "reconnect_interval": "20s",
    "reconnect_timeout": "48h",
    "tombstone_timeout": "12h",
    "disable_name_resolution": True,
    "query_response_size_limit": 2048,
    "query_size_limit": 2049,
    "user_event_size_limit": 600,
    "event_handlers": ["/bin/all.sh", "user:deploy,query=deploy.sh 'a b' \"c\"", "member-join=multi\nline"],
}


@pytest.fixture
def migrate(tmp_path: Path, capsys: pytest.CaptureFixture[str]):
    """Run `gossipctl migrate`, and return its exit status, the TOML and standard error."""

    def run(values: object, *words: str) -> tuple[int, str, str]:
        path = tmp_path / "serf.json"
        path.write_text(json.dumps(values))
        code = main(["migrate", str(path), *words])
        out, err = capsys.readouterr()
        return code, out, err.replace(f"{tmp_path}/", "")

    return run


def loaded(path: Path, text: str) -> dict[str, object]:
    path.write_text(text)
    return plain(load([str(path)]))


def without_encryption(path: Path) -> dict[str, object]:
    """Return Serf's settings in `path`, together with those of the guide for an unencrypted cluster."""
    own = path.with_name("encryption.toml")
    own.write_text(block_of("encryption.md", "An unencrypted cluster", "toml"))
    return plain(load([str(path), str(own)]))


def plain(config: Config) -> dict[str, object]:
    """Return the settings as comparable dictionaries, without the notices about their files."""
    ignored = ("notices", "has_serf_files")
    sections = {field.name: getattr(config, field.name) for field in fields(config) if field.name not in ignored}
    return {
        name: {field.name: getattr(section, field.name) for field in fields(section)}
        if hasattr(section, "__dataclass_fields__")
        else section
        for name, section in sections.items()
    }


@pytest.mark.parametrize(
    "values",
    [
        {},
        EVERYTHING,
        *({name: EVERYTHING[name]} for name in EVERYTHING),
        {"role": "db"},
        {"Node_Name": "x"},
        {"mdns": {"disable_ipv4": True, "Disable_IPv6": False}, "discover": "x"},
        {"retry_interval": "10ms"},
        {"rpc_addr": "", "tags": {}, "event_handlers": []},
        {"keyring_file": "/etc/keyring"},
        {"retry_join": ["::1"]},
        {"interface": "eth1"},
        {"trusted": ["203.0.113.0/24"]},
        {"tags_file": "/var/lib/gossipd/tags.json"},
        {"tags": {"": "x"}},
    ],
    ids=lambda values: ",".join(values) if len(values) < 4 else "everything",
)
def test_the_converted_file_gives_the_same_settings(migrate, tmp_path, values):
    code, text, said = migrate(values)
    serf = tmp_path / "serf.json"
    if values.keys() & {"encrypt_key", "keyring_file"}:
        assert (code, said, loaded(tmp_path / "new.toml", text)) == (0, "", plain(load([str(serf)])))
    else:
        assert (code, said, loaded(tmp_path / "new.toml", text)) == (0, NO_KEY, without_encryption(serf))


def test_every_serf_key_that_has_an_effect_is_covered():
    tried = {
        *EVERYTHING,
        "role",
        "keyring_file",
        "mdns.interface",
        "mdns.disable_ipv4",
        "mdns.disable_ipv6",
        "interface",
        "tags_file",
        "trusted",
    }
    assert set(SETTING_BY_SERF_KEY) - tried == set()


@pytest.mark.parametrize(
    ("name", "values"),
    [
        ("handler", {"node_name": "ann", "retry_join": ["192.0.2.8"], "event_handlers": ["query:load=uptime"]}),
        ("start-join", {"encrypt_key": KEY, "start_join": ["192.0.2.9"], "retry_join": ["192.0.2.8"]}),
        ("no-equivalent", {"enable_syslog": True, "statsd_addr": "h:1", "rpc_auth": "s3cret"}),
        ("invalid", {"protocol": "5", "tags": 1}),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_screen_of_a_conversion(transcript, tmp_path, monkeypatch, name, values):
    monkeypatch.chdir(tmp_path)
    Path("serf.json").write_text(json.dumps(values))
    assert_screen(f"migrate/{name}", transcript("migrate serf.json"))


def test_settings_without_an_equivalent_do_not_prevent_the_conversion(migrate, tmp_path):
    code, text, said = migrate({"enable_syslog": True, "statsd_addr": "h:1", "node_name": "ann", "encrypt_key": KEY})
    assert (code, len(said.splitlines()), loaded(tmp_path / "new.toml", text)["node"]["name"]) == (4, 2, "ann")


def test_a_tags_file_remains_a_tags_file(migrate, tmp_path):
    path = tmp_path / "tags.json"
    path.write_text('{"role": "web"}')
    code, text, said = migrate({"tags_file": str(path), "encrypt_key": KEY})
    assert (code, said) == (0, "") and f'tags_file = "{path}"' in text and "web" not in text
    assert loaded(tmp_path / "new.toml", text)["core"] == {"serf.tags": {"role": "web"}}
    assert migrate({"tags_file": str(path), "role": "db"})[::2] == (
        1,
        "gossipctl: serf.json:1: tags_file: cannot be combined with tags\n",
    )


def test_screen_of_files_that_cannot_be_used(transcript, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("empty").mkdir()
    os.mkfifo("pipe")
    Path("serf.json").write_text("{}")
    lines = ["empty", "pipe", "serf.json pipe", "serf.json empty", "serf.json absent"]
    assert_screen("migrate/unreadable", transcript(*(f"migrate {words}" for words in lines)))


def test_a_directory_is_merged_as_serf_merges_it(tmp_path, capsys):
    serf = tmp_path / "serf"
    serf.mkdir()
    files = {
        "10.json": {"rpc_addr": "127.0.0.1:7400", "retry_join": ["192.0.2.8"], "role": "db", "node_name": "one"},
        "20.json": {"tags": {"role": "web", "zone": "x"}, "start_join": ["192.0.2.9"], "event_handlers": ["a.sh"]},
        "25.json": {"retry_join": ["192.0.2.10"], "encrypt_key": KEY},
        "30.json": {"event_handlers": ["b.sh"], "node_name": "two", "statsd_addr": "x", "tags": {"zone": "y"}},
        "40.conf": {"node_name": "not read"},
    }
    for name, values in files.items():
        (serf / name).write_text(json.dumps(values))
    assert main(["migrate", str(serf)]) == 4
    text, said = capsys.readouterr()
    assert said == f"gossipctl: {serf}/30.json:1: statsd_addr: ignored, gossipd sends nothing to statsd\n"
    assert loaded(tmp_path / "new.toml", text) == plain(load([str(serf)]))
    assert "gossipd retries all of these" in text


def test_an_existing_snapshot_is_checked_and_reused(migrate, tmp_path):
    snapshot = tmp_path / "snap"
    snapshot.write_bytes(
        b"alive: ann 192.0.2.1:7946\nclock: 7\nevent-clock: 2\nnot-alive: ann\n#comment\nleave\n"
        b"\nfailed: bea\nquery-clock: 3\ncoordinate: {}\n"
    )
    code, text, said = migrate({"snapshot_path": "/old"}, str(snapshot))
    assert (code, said) == (0, NO_KEY)
    assert loaded(tmp_path / "new.toml", text)["snapshot"] == {"path": str(snapshot)}
    snapshot.write_bytes(b"{}\nclock: 7\n[]\n")
    assert migrate({}, str(snapshot))[::2] == (
        4,
        f"{NO_KEY}gossipctl: snap: 2 unknown lines, which gossipd will ignore\n",
    )
    assert len(migrate({"statsd_addr": "h:1", "encrypt_key": KEY}, str(snapshot))[2].splitlines()) == 2


@pytest.mark.parametrize(("size", "status"), [(2**16, 0), (2**16 + 1, 4)])
def test_a_line_of_a_snapshot_is_read_only_up_to_a_limit(migrate, tmp_path, size, status):
    (tmp_path / "snap").write_bytes(b"#".ljust(size, b"x"))
    assert migrate({}, str(tmp_path / "snap"))[0] == status


def test_unusual_file_names_do_not_break_the_toml(tmp_path, capsys):
    odd = tmp_path / "a\x01\x7f\n[node]\udcff"
    odd.write_text('{"node_name": "x", "statsd_addr": "y"}')
    assert main(["migrate", str(odd)]) == 4
    assert loaded(tmp_path / "new.toml", capsys.readouterr().out)
    assert main(["migrate", str(odd), str(odd)]) == 1
    assert capsys.readouterr().err.endswith("TOML cannot hold a path that is not UTF-8\n")


@pytest.mark.parametrize("encoding", ["ascii", "latin-1"])
def test_the_output_is_utf_8_in_any_locale(tmp_path, monkeypatch, encoding):
    (tmp_path / "serf.json").write_bytes('{"node_name": "Zoë"}'.encode())
    output = io.TextIOWrapper(io.BytesIO(), encoding)
    monkeypatch.setattr("sys.stdout", output)
    assert main(["migrate", str(tmp_path / "serf.json")]) == 0
    output.flush()
    assert 'name = "Zoë"'.encode() in output.buffer.getvalue()
