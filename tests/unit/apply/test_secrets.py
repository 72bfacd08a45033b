"""Which files of an apply are private, although a checkout has given them the mode 644."""

from __future__ import annotations

import os
import tomllib
from pathlib import Path

import pytest

from gossipd.apply.request import needed_files
from gossipd.ctl.cli.arguments import UsageError
from gossipd.ctl.commands.apply.sources import WEBHOOK_FILE, read_directory
from tests.support.paths import ROOT
from tests.unit.apply.conftest import put

TOKEN = '[api]\nbind = ""\ntoken = "sesame"\n'
HANDLER = '[[handler]]\non = ["user:x"]\nrun = "true"\n'
LABELS = '[[service]]\nname = "web"\nport = 80\nlabels = ["traefik.http.middlewares.a.{}=ann:sesame"]\n'


def with_root(member, files):
    return {name: one.replace("ROOT", str(member.root)) if isinstance(one, str) else one for name, one in files.items()}


@pytest.mark.parametrize(
    "files",
    [
        {"a.toml": TOKEN},
        {"a.toml": "\ufeff" + TOKEN.replace("\n", "\r")},
        {"a.toml": 'rpc = { auth_key = "sesame" }'},
        {"a.toml.off": TOKEN},
        {"serf.json": '{"rpc_auth": "sesame"}'},
        {"a.toml": LABELS.format("basicauth.users")},
        {"id": "-----BEGIN OPENSSH PRIVATE KEY-----\nsesame"},
        {"a": ("sesame", 0o600)},
        {WEBHOOK_FILE: "https://sesame"},
        {WEBHOOK_FILE: ("https://sesame", 0o777)},
        {"d/token": "sesame", "a.toml": HANDLER + 'needs = ["curl", "ROOT/d/token"]'},
    ],
)
def test_a_secret_needs_consent_is_not_shown_and_is_not_world_readable(member, files):
    files = with_root(member, files)
    assert "sesame" not in str(member.apply(files, diff=True))
    with pytest.raises(UsageError, match="every member can read"):
        read_directory(member.source, str(member.root), allows_private=False)
    member.apply(files)
    assert [member.mode(name) & 0o004 for name in files] == [0, 4][: len(files)]
    assert member.apply(files, dry_run=True) == ["up to date"]


@pytest.mark.parametrize(
    "files",
    [
        {"a.toml": '[api]\nbind = ""\ntoken = ""\n'},
        {"a.toml": '[node]\ntags = { token = "a", key = "b" }\n'},
        {"a.toml": LABELS.format("headers.users")},
        {"home.url": "https://example.org", "a.key": "", "package.json": "[1]"},
        {"run": ("true", 0o755), "a.toml": HANDLER + 'needs = ["ROOT/run"]'},
        {"a.j2": "", "a.toml": HANDLER.replace("true", "gossipctl render ROOT/a.j2 /etc/a")},
    ],
)
def test_a_harmless_neighbour_stays_public(member, files):
    member.apply(with_root(member, files))
    assert read_directory(member.source, str(member.root), allows_private=False)
    assert all(member.mode(name) & 0o004 for name in files)


@pytest.mark.parametrize(
    "table", [HANDLER + 'needs = ["ROOT/a"]', '[[check]]\nname = "a"\nrun = "db --login=ROOT/a; :"']
)
def test_a_file_that_the_members_own_settings_use_is_private(member, table):
    put(member.root, with_root(member, {"own.toml": table}))
    assert "sesame" not in str(member.apply({"a": "sesame"}, diff=True))
    member.apply({"a": "sesame"})
    assert not member.mode("a") & 0o004


def test_a_file_that_is_private_on_the_member_stays_so(member):
    put(member.root, {"a": ("old", 0o600), "b": ("old", 0o640)})
    files = {"a": "sesame", "b": ("sesame", 0o755)}
    assert member.apply(files, diff=True)[::2] == ["replace a", "replace b", "differs"]
    member.apply(files)
    assert (member.mode("a"), member.mode("b")) == (0o600, 0o750)


def test_a_private_directory_on_either_side_protects_its_files(member):
    Path("d").mkdir(0o700)
    assert "sesame" not in str(member.apply({"d/a": "sesame"}, diff=True))
    (member.source / "d").chmod(0o700)
    assert read_directory(member.source, "/etc/gossipd", allows_private=True) == {"d/a": (b"sesame", 0o640)}
    for name in ("d/a", "d/b"):
        member.apply({name: "sesame", "kept": ""})
    assert member.mode("d") == 0o700


def test_a_file_is_closed_as_soon_as_another_directory_needs_it(member):
    common = {"a": "sesame", "b": ""}
    member.apply(common)
    role = with_root(member, {"a.toml": HANDLER + 'needs = ["ROOT/a"]'})
    assert member.apply(role, name="role") == ["create a.toml", "chmod a"]
    assert (member.mode("a") & 0o004, member.mode("b")) == (0, 0o644)
    assert member.apply(common, dry_run=True) == member.apply(role, name="role", dry_run=True) == ["up to date"]


@pytest.mark.parametrize("edited", [TOKEN, TOKEN + "[[broken", LABELS.format("basicAuth.users")])
def test_a_secret_that_was_added_on_a_member_is_not_shown(member, edited):
    put(member.root, {"a.toml": edited})
    report = member.apply({"a.toml": ""}, diff=True)
    assert report[0] == "replace a.toml" and "sesame" not in str(report)


def test_root_cannot_give_one_secret_to_two_other_users(member, monkeypatch):
    def handlers(*users):
        return "".join(f'{HANDLER}user = "{user}"\nneeds = ["{member.root}/a"]\n' for user in users)

    with monkeypatch.context() as patch:
        patch.setattr(os, "geteuid", lambda: 0)
        assert "several users" in member.refuses({"a": "", "a.toml": handlers("daemon", "nobody")})
    assert member.apply({"a": "", "a.toml": handlers("root", "nobody", "nobody")}, dry_run=True)[-1] == "differs"


def test_the_shipped_recipes_need_no_other_file_than_the_known_one():
    recipes = [tomllib.loads(path.read_text()) for path in (ROOT / "packaging/examples").glob("*.toml")]
    assert needed_files(recipes, "/etc/gossipd", searches_scripts=True).keys() == {Path(WEBHOOK_FILE)}
