"""The warnings about files in the settings directory that are not read."""

from __future__ import annotations

import pytest

from gossipd.config.ignored_files import FILES_MAX
from gossipd.config.loader import load

SHOP = '[[service]]\nname = "shop"\nport = 80\n'


def named(directory, files):
    """Create the files, and return the names of those that cause a warning."""
    for name, text in ({"gossipd.toml": ""} | files).items():
        (directory / name).parent.mkdir(exist_ok=True)
        (directory / name).write_text(text)
    return {notice.partition(": ignored")[0].removeprefix(f"{directory}/") for notice in load([str(directory)]).notices}


def test_files_that_look_like_settings_are_named(tmp_path):
    files = dict.fromkeys(["shop.conf", "shop", "shop.TOML", "shop.toml.txt", "shop.tmol", "conf.d/a.toml"], SHOP) | {
        "shop.json": '{"service": {"name": "shop", "port": 80}}',
        "shop.hcl": 'service {\n name = "shop"\n}',
        "shop.yml": "service: shop",
        "flat.json": '{"datacenter": "east"}',
        "broken.json": "{",
        "serf.conf": '{"node_name": "a"}',
        "gossipd.toml": '[[handler]]\nrun = "cat /etc/nginx/shop.conf"',
    }
    assert named(tmp_path, files) == files.keys() - {"gossipd.toml"}


def test_backups_and_files_with_another_purpose_are_not(tmp_path):
    suffixes = "~ .bak .bak2 .orig .save.1 .dpkg-old .dpkg-dist .ucf-new .rpmnew .rpmsave .disabled .2026-12-01"
    backups = ["#shop.toml#", ".shop.toml.swp", *(f"shop.toml{suffix}" for suffix in suffixes.split())]
    others = {
        "gossipd.toml": f'[[handler]]\nrun = "curl -K {tmp_path}/curl.conf"',
        "curl.conf": "silent",
        "nginx.conf.j2": "{{ members }}",
        "deploy.sh": "#!/bin/sh\nservice=1\nlog='x'\n",
        "signers": "ssh-ed25519 AAAA",
        "keyring.json": '["AAAA"]',
        "tags.json": '{"dc": "east"}',
    }
    assert named(tmp_path, dict.fromkeys(backups, SHOP) | others) == set()


@pytest.mark.parametrize("count", [FILES_MAX, FILES_MAX + 1])
def test_the_number_of_examined_files_is_limited(tmp_path, count):
    assert len(named(tmp_path, {f"{number}.conf": "" for number in range(count)})) == FILES_MAX


def test_a_tags_file_that_is_named_through_a_link_is_in_use(tmp_path):
    (tmp_path / "link").symlink_to(tmp_path)
    settings = f'[node]\ntags_file = "{tmp_path}/link/a.json"'
    assert named(tmp_path, {"gossipd.toml": settings, "a.json": '{"role": "web"}'}) == set()


def test_the_advice_for_a_directory_of_serfs_files_does_not_disable_them(tmp_path):
    for name in ("a.json", "b.conf"):
        (tmp_path / name).write_text('{"node_name": "a"}')
    (notice,) = load([str(tmp_path)]).notices
    assert f"only from {tmp_path}/*.json" in notice


def test_a_file_that_has_only_a_check_is_named_unless_a_check_uses_it(tmp_path):
    check = f'[[check]]\nname = "a"\nrun = "check_x --extra-opts=@{tmp_path}/plugins.ini"\n'
    files = dict.fromkeys(["gossipd.toml", "disks", "checks/disks.toml"], check) | {"plugins.ini": ""}
    assert named(tmp_path, files) == {"disks", "checks/disks.toml"}
