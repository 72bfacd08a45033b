"""An apply locks out neither its signer nor the member, and allows other changes to the same files."""

from __future__ import annotations

import shutil
import subprocess

import pytest

from tests.unit.apply.conftest import put

LOCKED_OUT = "you could be locked out"
CERTIFICATE = ("two-cert", "two")


@pytest.fixture(scope="module")
def keys(keys, tmp_path_factory):
    """Return the keys, in which one has certified two as ann."""
    directory = shutil.copytree(keys, tmp_path_factory.mktemp("certified") / "keys")
    subprocess.run(["ssh-keygen", "-qs", "one", "-Iann", "-nann", "-z7", "two.pub"], cwd=directory, check=True)
    return directory


def krl(member, serial):
    argv = ["ssh-keygen", "-qkf", member.root.parent / "krl", "-s", member.keys / "one.pub", "-"]
    subprocess.run(argv, input=f"serial: {serial}\n".encode(), check=True)
    return (member.root.parent / "krl").read_bytes()


def test_the_signer_cannot_remove_or_revoke_the_own_key(member):
    one, two = member.line("one"), member.line("two")
    same_comment = " ".join([*two.split()[:2], *one.split()[2:]])
    for files in (
        {"signers": same_comment},
        {"signers": f"# {one}{two}"},
        {"signers": f'from="10.0.0.1" {one}{two}'},
        {"signers": f"-----BEGIN X\n{one}"},
        {"signers": one.encode("utf-16")},
        {"signers.revoked": two + one},
        {"signers.revoked": "damaged"},
    ):
        assert member.refuses(files).startswith(LOCKED_OUT), files
    member.apply({"signers": f"\ufeff{' '.join(one.split()[:2])} renamed\r\n{two}", "signers.revoked": f"# {one}"})
    assert member.refuses({"signers.revoked": ""}).startswith(LOCKED_OUT)
    assert member.apply({"signers": two, "signers.revoked": one}, keys=["two"])[0] == "replace signers"


def test_the_holder_of_a_certificate_cannot_revoke_it_or_lose_its_authority(member):
    authority = f"cert-authority {member.line('one')}"
    put(member.root, {"signers": f"ann {authority}"})
    for files in (
        *({"signers.revoked": member.line(key)} for key in ("two", "two-cert", "one")),
        {"signers.revoked": krl(member, 7)},
        {"signers": f"bob {authority}"},
        {"signers": f"*,!ann {authority}"},
        {"signers": f'ann namespaces="git",{authority}'},
        {"signers": member.line("one")},
    ):
        assert member.refuses(files, keys=CERTIFICATE).startswith(LOCKED_OUT), files
    for revoked in (krl(member, 8), member.line("locked"), ""):
        assert member.apply({"signers": f"bob,a* {authority}", "signers.revoked": revoked}, keys=CERTIFICATE)


def test_a_plain_key_is_given_up_only_for_a_certificate_that_has_worked(member):
    for principal, is_allowed in ("bob", False), ("ann", True):
        authority = f"{principal} cert-authority {member.line('one')}"
        put(member.root, {"signers": authority + member.line("two")})
        assert member.refuses({"signers": authority}, keys=CERTIFICATE[::-1]).startswith(LOCKED_OUT)
        if is_allowed:
            assert member.apply({"signers": authority}, keys=CERTIFICATE) == ["replace signers"]
        else:
            assert member.refuses({"signers": authority}, keys=CERTIFICATE).startswith(LOCKED_OUT)


def test_the_handler_may_move_and_change_its_timeout_but_nothing_else(member):
    handler = member.exec_toml
    member.apply({"exec.toml": handler, "kept": ""})
    for text in ("", handler + 'user = "nobody"', handler.replace('"sh"', '"true"'), handler.replace("exec", "run", 1)):
        assert "must stay as it is" in member.refuses({"exec.toml": text, "kept": ""}), text
    moved = {"moved.toml": f'# Commands\n{handler}timeout = "1h"', "kept": ""}
    assert member.apply(moved) == ["remove exec.toml", "create moved.toml"]


def test_a_second_handler_may_serve_only_other_keys(member):
    second = member.exec_toml.replace('"sh"', '"bash"')
    for text in (second, second.partition("signers =")[0]):
        assert "the only one" in member.refuses({"second.toml": text})
    assert member.apply({"second.toml": second.replace("/signers", "/others"), "others": member.line("two")})


def test_a_destination_that_the_daemon_does_not_read_is_refused(member):
    (member.root / "exec.toml").unlink()
    assert "is it the settings directory?" in member.refuses({"exec.toml": member.exec_toml})


def test_the_name_and_the_encryption_stay(member):
    put(member.root, {"own.toml": 'node.name = "web1"'})
    for text in ('node.name = "web2"', 'encryption.label = "x"', 'encryption.key = "AAAAAAAAAAAAAAAAAAAAAA=="'):
        assert "cut this member off" in member.refuses({"z.toml": text})
    for text in ('node.name = "web1"', 'node.tags = { name = "x" }', "[encryption]"):
        assert member.apply({"z.toml": text})[0].endswith(" z.toml")
