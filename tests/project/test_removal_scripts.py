"""The scripts that run after the removal of a package, with their paths moved into a temporary directory."""

from __future__ import annotations

import re
import subprocess

import pytest

from tests.support.paths import ROOT

SCRIPTS = {
    "deb": (ROOT / "packaging/debian/gossipd.postrm").read_text(),
    "rpm": (ROOT / "packaging/rpm/gossipd.spec").read_text().partition("\n%postun\n")[2].partition("\n%")[0],
}
KEYS = ["etc/credstore/gossipd.key", "etc/credstore.encrypted/gossipd.sealed-key"]


def reported_paths(root, package, action, files):
    for name in files:
        (root / name).parent.mkdir(parents=True)
        (root / name).touch()
    script = "systemctl() { false; }\n" + re.sub(r" /(?!dev/null)", " ./", SCRIPTS[package])
    done = subprocess.run(["sh", "-c", script, "sh", action], cwd=root, capture_output=True, text=True, check=True)
    return [line.rpartition(" ./")[2] for line in done.stderr.splitlines()]


@pytest.mark.parametrize("keys", [[], KEYS[1:], KEYS])
@pytest.mark.parametrize(
    ("package", "action", "is_final"),
    [("deb", "purge", True), ("deb", "upgrade", False), ("rpm", "0", True), ("rpm", "1", False)],
)
def test_the_final_removal_names_the_keys_that_it_leaves(tmp_path, package, action, is_final, keys):
    assert reported_paths(tmp_path, package, action, keys) == (keys if is_final else [])
    assert all((tmp_path / key).exists() for key in keys)


def test_rpm_names_the_state_directory_if_it_has_a_keyring(tmp_path):
    assert reported_paths(tmp_path, "rpm", "0", ["var/lib/gossipd/keyring"]) == ["var/lib/gossipd"]
