"""One signature for a key and all its certificates, from the real ssh-agent and ssh-keygen to a member's verifier."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import pytest
import trio

from gossipd.client.calls import BODY_BYTES_MAX
from gossipd.client.operations import signing
from gossipd.client.operations.signing_errors import KeygenFailed
from gossipd.config.loader import load
from gossipd.daemon.handlers.signatures.claim import Claim, Refused
from gossipd.daemon.handlers.signatures.verifier import REASONS_MAX, Verifier
from gossipd.model.signatures.ssh_keys import decode_key
from gossipd.model.signatures.ssh_signatures import ALTERNATIVES_MAX, ARMORED_BYTES_MAX, parse_ssh_signature
from gossipd.model.signatures.statement import join_signature, split_signature
from tests.support.ssh_keys import signed_by
from tests.unit.client.operations import test_signing
from tests.unit.daemon.handlers.signing import a_key, handler_table, ssh_keygen

pytestmark = pytest.mark.slow

home = test_signing.home
cluster = test_signing.cluster
caller = test_signing.caller
ssh_add = test_signing.ssh_add


def trusting(principal="admins", by="ca"):
    return f"{principal} cert-authority {a_key(by).line}"


def fields_of(signature):
    return parse_ssh_signature(split_signature(signature)[1])


def relabel(signature, *identities):
    return join_signature(split_signature(signature)[0], fields_of(signature).under(*identities).armored())


class User:
    """Has the key ~/.ssh/id_ed25519, which a member can list as `plain`."""

    def __init__(self, home, caller, cluster):
        self.key = home / "id_ed25519"
        self.public = home / "id_ed25519.pub"
        self.plain = b" ".join(ssh_keygen("-yf", str(self.key)).split()[:2]).decode() + " plain\n"
        self.public.write_text(self.plain)
        self._caller = caller
        self._cluster = cluster

    def certify(self, name, *options, by="ca"):
        ssh_keygen("-s", a_key(by).path, "-I", name, "-nadmins", *options, str(self.public))
        return Path(f"{self.key}-cert.pub")

    def encrypt(self):
        ssh_keygen("-p", "-a1", "-Nsesame", "-f", str(self.key))

    def sign(self, name="", payload=b""):
        self._caller.run(is_signed=True, key_file=str(name), payload=payload)
        return self._cluster.sent[-1].signature


@pytest.fixture
def user(home, caller, cluster, monkeypatch):
    monkeypatch.setattr(signing, "time", lambda: home.stat().st_mtime)  # the real time, as for the certificates
    monkeypatch.setenv("SSH_ASKPASS", "false")
    monkeypatch.setenv("SSH_ASKPASS_REQUIRE", "force")
    return User(home, caller, cluster)


@pytest.fixture
def ask(tmp_path, monkeypatch):
    """Return a function that gives the signer or the refusal for each handler, one for each text of signers."""

    def run(signature, *texts, member=None, first_only=False):
        monkeypatch.setenv("STATE_DIRECTORY", str(tmp_path / (member or os.urandom(8).hex())))
        tables = ""
        for number, text in enumerate(texts):
            (path := tmp_path / f"signers{number}").write_text(text)
            tables += handler_table(f"echo {number}", "query:other" if "#other" in text else "query", signers=path)
        (tmp_path / "handlers.toml").write_text(tables)
        handlers = tuple(load([str(tmp_path / "handlers.toml")]).handlers)
        claim = Claim(signature, "web1", "shop", {}, () if first_only else handlers)
        admit = Verifier(trusts_only_root=False).admit
        results = []
        for handler in handlers:
            try:
                variables = trio.run(admit, handler, {b"SERF_QUERY_NAME": b"deploy"}, b"", claim)
                results.append(variables[b"GOSSIPD_SIGNER"].decode())
            except Refused as refusal:
                results.append(str(refusal))
        return results if len(results) > 1 else results[0]

    return run


@pytest.mark.parametrize("name", ["", "cert"])
@pytest.mark.parametrize("order", [1, -1])
def test_each_member_finds_the_identity_that_it_trusts(user, ask, ssh_add, name, order):
    issued = [("old", "-V-2h:-1h", "ca"), ("admin", "-q", "ca"), ("guest", "-nguests", "ca"), ("far", "-q", "eve")]
    for key_id, option, by in issued[::order]:
        path = user.certify(key_id, option, by=by)
        ssh_add(user.key)
        path.unlink()
    user.key.unlink()
    signature = user.sign(name)
    texts = [trusting(), trusting("guests"), trusting(by="eve"), user.plain]
    assert [ask(signature, text) for text in texts] == ["admin", "guest", "far", "plain"]
    assert ask(signature, trusting("ops")).startswith("refused: the certificate")


@pytest.mark.parametrize("suffix", [None, "cert", "", ".pub", "-cert.pub"])
@pytest.mark.parametrize("is_absent", [False, True])
def test_the_key_is_in_the_agent_and_its_certificate_in_a_file(user, ask, ssh_add, suffix, is_absent):
    ssh_add(user.key)
    user.certify("admin")
    user.key.unlink() if is_absent else user.encrypt()
    signature = user.sign({None: "", "cert": "cert"}.get(suffix, f"{user.key}{suffix}"))
    assert (ask(signature, trusting()), ask(signature, user.plain)) == ("admin", "plain")
    assert ask(signature, trusting() + user.plain, first_only=True) == ("admin" if "cert" in str(suffix) else "plain")


@pytest.mark.parametrize("name", ["", "~/.ssh/id_ed25519"])
def test_the_certificate_is_in_the_agent_and_its_encrypted_key_in_a_file(user, ask, ssh_add, keys, name):
    path = user.certify("admin")
    ssh_add(user.key)
    ssh_add("-dk", user.public)
    path.unlink()
    user.public.unlink()
    user.encrypt()
    signature = user.sign(name)
    assert (ask(signature, trusting()), signed_by(signature, keys)) == ("admin", "one")


def test_the_file_signs_if_the_agent_keeps_the_key_for_logins(user, ask, ssh_add, home):
    (home / "hosts").write_text(f"host {a_key().line}")
    ssh_add("-H", home / "hosts", "-h", "host", user.key)
    path = user.certify("admin")
    assert ask(user.sign(path), trusting()) == "admin"
    user.key.unlink()
    with pytest.raises(KeygenFailed):
        user.sign(path)


@pytest.mark.parametrize("key_type", ["ed25519", "ecdsa", "rsa"])
def test_a_certificate_beside_a_key_elsewhere_is_offered_and_unrelated_files_are_not(user, ask, home, key_type):
    user.certify("of another key")
    os.mkfifo(home / "pipe-cert.pub")
    (home / "damaged-cert.pub").write_bytes(b"\xff \xff")
    for suffix in ("", ".pub"):
        shutil.copy(a_key("bob", key_type).path + suffix, home.parent / f"bob{suffix}")
    ssh_keygen("-s", a_key("ca").path, "-Ibob", "-nadmins", str(home.parent / "bob.pub"))
    signature = user.sign("~/bob")
    assert (ask(signature, trusting()), len(fields_of(signature).alternatives)) == ("bob", 1)


def test_a_named_certificate_is_not_replaced_by_another(user, ask, tmp_path):
    path = user.certify("guest", "-nguests").rename(tmp_path / "guest")
    user.certify("admin")
    assert ask(user.sign(path), trusting("guests")) == "guest"
    assert "none of which" in ask(user.sign(path), trusting())


@pytest.mark.parametrize("defect", ["-V+1h:+2h", "-Oforce-command=true", "-V-2h:-1h"])
def test_a_certificate_that_no_member_accepts_does_not_come_first(user, ask, ssh_add, home, defect):
    user.certify("admin").rename(home / "work-cert.pub")
    user.certify("bad", defect)
    ssh_add(user.key)
    assert ask(user.sign("cert"), trusting(), first_only=True) == "admin"


def test_revocation_applies_to_each_identity(user, ask, home, tmp_path):
    paths = [str(user.certify(f"c{n}", f"-z{n}").rename(home / f"{n}-cert.pub")) for n in (2, 1)]
    revoked = str(tmp_path / "signers0.revoked")
    signature = user.sign("cert")
    ssh_keygen("-kf", revoked, paths[1])
    assert ask(signature, trusting()) == "c2"
    for subjects in (paths, [a_key("ca").path + ".pub"], [str(user.public)]):
        ssh_keygen("-kf", revoked, *subjects)
        assert ask(signature, trusting()).count("is revoked") == 2
    assert ask(signature, trusting() + user.plain).count("is revoked") == 3


def test_a_statement_is_used_up_for_all_identities(user, ask):
    user.certify("admin")
    signature = user.sign()
    assert ask(signature, user.plain, member="a") == "plain"
    for again in (signature, relabel(signature, *fields_of(signature).alternatives)):
        assert "used before" in ask(again, trusting(), member="a")


def test_an_alternative_of_another_key_does_not_count(user, ask):
    signature = user.sign()
    changed = relabel(signature, fields_of(signature).identity, b"", b"junk", decode_key(a_key().line.split()[1]))
    assert "is not valid" in ask(changed, a_key().line)


@pytest.mark.parametrize("order", [1, -1])
def test_handlers_for_different_identities_do_not_both_run(user, ask, order):
    user.certify("admin")
    signature = user.sign()

    def beside(text, **options):
        return ask(signature, *[text, trusting()][::order], **options)[::order]

    first, second = beside(user.plain, member="a")
    assert first == "plain" and "counts for the handler" in second
    assert "counts for the handler" in beside(a_key().line, member="a")[1]  # the command has changed the signers
    assert beside(a_key().line, member="b")[1] == "admin"
    assert "counts for the handler" in beside(user.plain, member="b")[0]
    assert "may be meant for another handler" in beside("damaged")[1]
    for text in (a_key().line, trusting(), f"#other\n{user.plain}"):
        assert beside(text)[1] == "admin"


def test_the_numbers_of_alternatives_and_of_reasons_are_limited(user, ask, home):
    for number in range(ALTERNATIVES_MAX + 1):
        user.certify(f"c{number}", f"-z{number}", f"-np{number}").rename(home / f"{number}-cert.pub")
    signature = user.sign()
    fields = fields_of(signature)
    assert (ask(signature, trusting("p1")), fields.armored()) == ("c1", split_signature(signature)[1])
    oldest = decode_key((home / "0-cert.pub").read_text().split()[1])
    longer = relabel(signature, fields.identity, *fields.alternatives, oldest)
    assert ask(longer, trusting("p0")).count("none of which") == REASONS_MAX


def test_alternatives_never_make_a_signature_or_a_query_too_large(user, ask, home):
    room = BODY_BYTES_MAX - len(user.sign())
    user.certify("x" * (ARMORED_BYTES_MAX * 3 // 4), "-z9").rename(home / "large-cert.pub")
    user.certify("admin")
    assert ask(user.sign(), trusting()) == "admin"
    assert fields_of(user.sign(payload=bytes(room))).alternatives == ()
