"""Certificates and revocation lists, with the real ssh-keygen."""

from __future__ import annotations

import logging
import shutil
from base64 import b64decode, b64encode
from pathlib import Path

import pytest

from gossipd.config.handlers import Handler
from gossipd.config_check.signers import SignersCheck
from gossipd.daemon.handlers.signatures.revocations import LIST_BYTES_MAX
from gossipd.model.signatures.ssh_keys import parse_certificate
from gossipd.model.signatures.ssh_signatures import parse_ssh_signature
from gossipd.model.signatures.statement import join_signature, split_signature
from tests.support.virtual import in_real_time
from tests.unit.daemon.handlers.signing import Key, a_key, handler_table, ssh_keygen

pytestmark = pytest.mark.slow

WHO = b"echo $GOSSIPD_SIGNER\n"
RAN = (0, "bob@corp\n")


def certify(machine, options="-n bob,admins", line="admins cert-authority", key_type="ed25519", by="ca") -> Key:
    """Trust alice and the authority ca, and return a certificate for bob."""
    machine.signers.write_text(f"{line} {a_key('ca').line}{a_key().line}")
    path = machine.directory / "bob"
    for suffix in ("", ".pub"):
        shutil.copy(a_key("bob", key_type).path + suffix, f"{path}{suffix}")
    ssh_keygen("-s", a_key(by).path, "-I", "bob@corp", "-z7", *options.split(), f"{path}.pub")
    return Key(f"{path}-cert.pub")


@pytest.mark.parametrize(
    ("line", "key_type"),
    [
        ("admins cert-authority", "ed25519"),
        ('"ops,adm*"\tcert-authority', "rsa"),
        ('*,!bob cert-authority,namespaces="git,gossipd-query"', "ecdsa"),
    ],
)
@in_real_time
async def test_a_certificate_signs_as_its_allowed_principal(machine, line, key_type, caplog):
    caplog.set_level(logging.INFO)
    certificate = certify(machine, line=line, key_type=key_type)
    async with machine.daemon(True) as daemon:
        assert await daemon.ask(WHO, certificate.sign(WHO)) == RAN
        for plain in (a_key("bob", key_type), a_key("ca")):
            assert "--key cert" in await daemon.refusal(WHO, plain.sign(WHO))
    fingerprint = a_key("bob", key_type).fingerprint
    assert f"key={fingerprint} principal='admins' serial=7 authority={a_key('ca').fingerprint} " in caplog.text


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"options": "-n admins -V-2h:-1h"}, "expired 1h"),
        ({"options": "-n admins -V+1h:+2h"}, "becomes valid in"),
        ({"options": "-n admins -Oforce-command=true"}, "critical options, which only sshd can enforce: 'force-c"),
        ({"options": "-n admins -Osource-address=127.0.0.1"}, "'source-address'"),
        ({"options": "-n admins -Ocritical:x@y"}, "'x@y'"),
        ({"options": "-n admins -h"}, "is for a host"),
        ({"options": ""}, "has no principals"),
        ({"options": "-n admin,Admins,*"}, "none of which"),
        ({"line": "[a]dmins cert-authority"}, "none of which"),
        ({"by": "alice"}, "has no line PRINCIPALS cert-authority KEY"),
        ({"line": "cert-authority"}, "not in the form"),
        ({"line": 'cert-authority,principals="admins"'}, "not in the form"),
        ({"line": 'admins cert-authority,from="::1"'}, "not in the form"),
        ({"line": 'admins cert-authority,namespaces="git"'}, "namespace"),
        ({"line": 'admins valid-before="20200101",cert-authority'}, "expired"),
    ],
)
@in_real_time
async def test_a_certificate_is_refused_with_the_reason(machine, changes, reason):
    certificate = certify(machine, **changes)
    async with machine.daemon(False) as daemon:
        assert reason in await daemon.refusal(WHO, certificate.sign(WHO))
        assert daemon.troubles() == []


@in_real_time
async def test_a_certificate_that_was_changed_is_refused(machine):
    line, begin, *encoded, end = certify(machine, "-n guests").sign(WHO).splitlines()
    changed = b64encode(b64decode(b"".join(encoded)).replace(b"guests", b"admins"))
    async with machine.daemon(False) as daemon:
        assert "is not valid" in await daemon.refusal(WHO, b"\n".join([line, begin, changed, end, b""]))


@pytest.mark.parametrize("with_service", [False, True])
@in_real_time
async def test_an_alternative_counts_unless_another_handler_accepts_the_first_identity(machine, with_service):
    certificate = b64decode(Path(certify(machine).path).read_text().split()[1])
    ran, others = machine.directory / "ran", machine.directory / "others"
    machine.write(others, a_key("bob").line)

    def sign():
        line, armored = split_signature(a_key("bob").sign(WHO))
        return join_signature(line, parse_ssh_signature(armored)._replace(alternatives=(certificate,)).armored())

    async with machine.daemon(with_service) as daemon:
        assert await daemon.ask(WHO, sign()) == RAN
        tables = (handler_table(f"echo {path.name} >>{ran}", signers=path) for path in (machine.signers, others))
        await daemon.reload(*tables)
        await daemon.ask(WHO, sign())
    assert ran.read_text() == "others\n"


def test_only_a_whole_certificate_is_parsed(machine):
    blob = b64decode(Path(certify(machine).path).read_text().split()[1])
    assert parse_certificate(blob).principals == ["bob", "admins"]
    assert not any(map(parse_certificate, [blob + b"\0", *(blob[:size] for size in range(len(blob)))]))


@pytest.mark.parametrize(
    "text",
    [
        "{bob}",
        "{ca}",
        "{cert}",
        "\ufeff# gone\r\n\r\n{eve}\r{bob}",
        "{eve}{bob}",
        "restrict {bob}",
        "serial: 7",
        "id: bob@corp",
    ],
)
@in_real_time
async def test_a_revocation_applies_at_once_and_spares_other_keys(machine, text):
    certificate = certify(machine)
    revoked = machine.directory / "signers.revoked"
    machine.write(revoked, "")
    async with machine.daemon(True) as daemon:
        assert await daemon.ask(WHO, certificate.sign(WHO)) == RAN
        if "{" in text:
            lines = {name: a_key(name).line.strip() for name in ("bob", "ca", "eve")}
            revoked.write_text(text.format(cert=Path(certificate.path).read_text(), **lines))
        else:
            ssh_keygen("-k", "-f", str(revoked), "-s", a_key("ca").path + ".pub", "-", stdin=text.encode())
        assert await daemon.refusal(WHO, certificate.sign(WHO)) == f"the certificate 'bob@corp' is revoked in {revoked}"
        assert await daemon.ask(WHO, a_key().sign(WHO)) == (0, "alice\n")
        revoked.write_text(a_key().line)
        assert await daemon.refusal(WHO, a_key().sign(WHO)) == f"the key {a_key().fingerprint} is revoked in {revoked}"


@pytest.mark.parametrize(
    ("damage", "reason"),
    [
        (lambda path: path.symlink_to("missing"), "signers.revoked: "),
        (lambda path: path.write_text("\nSHA256:abc"), "revoked:2: is not a complete public key"),
        (lambda path: path.write_text(a_key().line[:60]), "revoked:1: is not a complete public key"),
        (lambda path: path.write_text(a_key().line, "utf-16-be"), "UTF-16"),
        (lambda path: path.write_bytes(b"SSHKRL\n\0\0"), "is a damaged revocation list"),
        (lambda path: path.write_bytes(b"#" * (LIST_BYTES_MAX + 1)), "is larger than 4 MiB"),
        (lambda path: (path.touch(), path.chmod(0o666)), "writable by users other than root"),
    ],
)
@in_real_time
async def test_a_list_that_cannot_be_used_refuses_all_and_is_reported(machine, damage, reason):
    damage(machine.directory / "signers.revoked")
    async with machine.daemon(True) as daemon:
        assert reason in await daemon.refusal(WHO, a_key().sign(WHO))
        assert daemon.troubles()
    (warning,) = SignersCheck([Handler((), "x", signers=str(machine.signers))], True).warnings
    assert reason in warning


def test_an_authority_alone_passes_the_check(machine):
    machine.signers.write_text(f"admins cert-authority {a_key('ca').line}")
    assert SignersCheck([Handler((), "x", signers=str(machine.signers))], True).warnings == []


@in_real_time
async def test_a_line_for_another_namespace_does_not_hide_a_later_one(machine):
    certificate = certify(machine, line=f'bob cert-authority,namespaces="git" {a_key("ca").line}admins cert-authority')
    async with machine.daemon(False) as daemon:
        assert await daemon.ask(WHO, certificate.sign(WHO)) == RAN


@in_real_time
async def test_an_rsa_authority_must_sign_with_sha2(machine):
    certificate = certify(machine)
    authority = a_key("ca", "rsa")
    machine.signers.write_text(f"admins cert-authority {authority.line}")

    def signature(algorithm):
        ssh_keygen("-s", authority.path, "-t", algorithm, "-Ibob@corp", "-nadmins", f"{machine.directory}/bob.pub")
        return certificate.sign(WHO)

    async with machine.daemon(True) as daemon:
        refusal = await daemon.refusal(WHO, signature("ssh-rsa"))
        assert "SHA-1" in refusal and "-t rsa-sha2-512" in refusal
        for algorithm in ("rsa-sha2-256", "rsa-sha2-512"):
            assert await daemon.ask(WHO, signature(algorithm)) == RAN


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("# gone{bob}\n", "{fingerprint} is NOT revoked"),
        ("# gone: {cert}\n", "{fingerprint} is NOT revoked"),
        ("# ssh-keys{bob}\n", "{fingerprint} is NOT revoked"),
        ("########{bob}\n", "{fingerprint} is NOT revoked"),
        ("# {eve}{bob}\n", "{fingerprint} is NOT revoked"),
        ("# {bare}{bob}\n", "{fingerprint} is NOT revoked"),
        ("{bare}{bob}\n", "is not a complete public key"),
        ("{eve}\n# gone", ":2: this comment has no line break"),
        ("# {bob}\n#{eve}\r\n ## {cert}\n", ""),
        ("# gone{bob}\n{bob}", ""),
        ("{eve} # gone{bob}\n", ""),
        ("# such as ssh-ed25519 AAAAC3...\n", ""),
    ],
)
def test_the_check_warns_of_a_comment_that_swallows_a_revocation(machine, text, expected):
    keys = {name: a_key(name).line.strip() for name in ("bob", "eve")}
    keys |= {"bare": keys["eve"].removesuffix(" eve"), "cert": Path(certify(machine).path).read_text().strip()}
    machine.write(machine.directory / "signers.revoked", text.format(**keys))
    warnings = SignersCheck([Handler((), "x", signers=str(machine.signers))], True).warnings
    assert len(warnings) == bool(expected)
    assert expected.format(fingerprint=a_key("bob").fingerprint) in "".join(warnings)


@pytest.mark.parametrize("with_service", [False, True])
@in_real_time
async def test_a_swallowed_revocation_is_logged_once_and_refuses_nothing(machine, with_service, caplog):
    async with machine.daemon(with_service) as daemon:
        machine.write(machine.directory / "signers.revoked", f"# gone{a_key().line}")
        for _ in range(2):
            assert await daemon.ask(WHO, a_key().sign(WHO)) == (0, "alice\n")
    assert caplog.text.count(f"{a_key().fingerprint} is NOT revoked") == 1
