"""Handlers with `signers`, from the query to its report, with and without the handler service."""

from __future__ import annotations

import json
import logging
import os
import random
import shutil
from base64 import b64encode, encodebytes
from hashlib import sha256

import pytest
import trio
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.asymmetric.utils import decode_dss_signature
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from gossipd.config.handlers import Handler
from gossipd.core.commands import Respond
from gossipd.daemon.engine import Engine
from gossipd.daemon.handlers.dispatch import service_launcher
from gossipd.daemon.handlers.dispatch.faults import RECHECK_S
from gossipd.daemon.handlers.launch.local_launcher import LocalLauncher
from gossipd.daemon.handlers.signatures import verifier
from gossipd.daemon.handlers.signatures.claim import CannotVerify, Claim, Refused
from gossipd.daemon.handlers.signatures.verifier import ARMORED_BYTES_MAX, Verifier
from gossipd.model.commands.exec_payload import LOGGED_COMMAND_BYTES_MAX
from tests.support.virtual import in_real_time, until
from tests.unit.daemon.handlers.signing import EVAL, a_key, handler_table, ssh_keygen, statement
from tests.unit.daemon.handlers.support import emit, query, until_exists

WHO = b"echo $GOSSIPD_SIGNER\n"
RAN = (0, "alice\n")


@pytest.mark.parametrize("key_type", ["ed25519", "ecdsa", "rsa"])
@in_real_time
async def test_a_signed_query_runs_once_and_is_logged_with_its_signer(machine, with_service, key_type, caplog):
    caplog.set_level(logging.INFO)
    key = a_key("alice", key_type)
    machine.signers.write_text(a_key("bob").line + key.line)
    signature = key.sign(WHO, nonce="ff0123456789abcdef")
    async with machine.daemon(with_service) as daemon:
        assert await daemon.ask(WHO.rstrip(), signature) == RAN  # The signature covers the added newline.
        assert await daemon.refusal(WHO, signature) == "this signature has been used before"
    async with machine.daemon(with_service) as daemon:
        assert await daemon.refusal(WHO, signature) == "this signature has been used before"
    assert [line for line in caplog.messages if line.startswith("signature accepted")] == [
        f"signature accepted signer='alice' command='echo $GOSSIPD_SIGNER' id=0123456789abcdef key={key.fingerprint} "
        f"input_sha256={sha256(WHO).hexdigest()} script={EVAL!r} event=query:exec"
    ]


@in_real_time
async def test_a_signature_that_is_missing_changed_or_for_something_else_is_refused_with_the_reason(
    machine, with_service
):
    touch = f"touch {machine.directory}/ran\n".encode()
    alice = a_key()
    line = json.dumps(statement(touch)).encode()
    incomplete = {key: value for key, value in statement(touch).items() if key != "tags"}
    cases = [
        (b"", "this handler needs a signature"),
        (line, "the signature is malformed"),
        (line + b"\n" + b"A" * (ARMORED_BYTES_MAX + 1), "more than 16384 bytes"),
        (a_key("mallory").sign(touch), f"the key {a_key('mallory').fingerprint} is not in {machine.signers}"),
        (alice.sign(touch, nodes=["bea"]).replace(b"bea", b"ann", 1), "the signature is not valid"),
        (alice.sign_line(line, "git"), "the signature is not valid"),
        (alice.sign(b"true\n"), "for another payload"),
        (alice.sign(touch, query="deploy"), "for another query, 'deploy'"),
        (alice.sign(touch, cluster="test"), "for the cluster 'test', but this is a cluster without a name"),
        (alice.sign(touch, nodes=["bea", "ann.example.com", "Ann"]), "for other members, not for ann"),
        (alice.sign(touch, nodes=[]), "for other members"),
        (alice.sign(touch, nodes="anna"), "no valid 'nodes'"),
        (alice.sign(touch, nodes=["ann", 1]), "not a string"),
        (alice.sign(touch, tags={"role": "^(?:db)$"}), "for members with other tags"),
        (alice.sign(touch, tags={"role": "("}), "invalid or too complex"),
        (alice.sign(touch, tags={"role": "\ud800"}), "not valid text"),
        (alice.sign(touch, valid_s=3601), "more than 60 minutes"),
        (alice.sign(touch, valid_s=-1), "invalid times"),
        (alice.sign(touch, signed=10**400, expires=10**400), "invalid times"),
        (alice.sign(touch, signed=True), "no valid 'signed'"),
        (alice.sign(touch, user="nobody"), "has the key 'user', which this version does not know"),
        (alice.sign_line(json.dumps(incomplete).encode()), "no valid 'tags'"),
        (alice.sign_line(b'{"nodes": ["bea"], ' + line[1:]), "repeats a key"),
        (alice.sign_line(b"[]"), "not a JSON object"),
        (alice.sign_line(b"[" * 100_000), "not valid JSON"),
    ]
    async with machine.daemon(with_service) as daemon:
        for signature, reason in cases:
            assert reason in await daemon.refusal(touch, signature)
        assert daemon.troubles() == []
        assert daemon.engine.counters["handler refusals"] == len(cases)
        assert daemon.dispatcher.failure_counts() == {"1 query:exec": "0"}
    assert os.listdir(machine.state / "signatures") == []
    assert not (machine.directory / "ran").exists()


@in_real_time
async def test_the_cluster_and_the_tags_of_the_node_must_match(machine, with_service, monkeypatch):
    async with machine.daemon(with_service) as daemon:
        daemon.engine.node.config.swim.cluster = "prod"
        monkeypatch.setattr(Engine, "tags", {"role": "web"})
        assert "without a name, but this is the cluster 'prod'" in await daemon.refusal(WHO, a_key().sign(WHO))
        assert await daemon.ask(WHO, a_key().sign(WHO, cluster="prod", tags={"role": "^(?:web)$"})) == RAN


@in_real_time
async def test_clocks_may_differ_by_four_minutes_but_not_by_ten(machine, with_service):
    async with machine.daemon(with_service) as daemon:
        assert await daemon.ask(WHO, a_key().sign(WHO, age_s=240)) == RAN
        assert await daemon.ask(WHO, a_key().sign(WHO, age_s=-240)) == RAN
        assert "expired: it was made 10 minutes ago" in await daemon.refusal(WHO, a_key().sign(WHO, age_s=600))
        assert "10 minutes in the future" in await daemon.refusal(WHO, a_key().sign(WHO, age_s=-600))
        assert await daemon.ask(WHO, a_key().sign(WHO, age_s=3000, valid_s=3600)) == RAN


@in_real_time
async def test_a_statement_is_used_up_whichever_valid_signature_comes_with_it(machine):
    key = a_key("alice", "ecdsa")
    machine.signers.write_text(key.line)
    line = json.dumps(statement(WHO)).encode()
    signatures = {key.sign_line(line) for _ in range(5)}
    assert len(signatures) == 5
    async with machine.daemon(True) as daemon:
        results = [await daemon.result(token) for token in [daemon.send(WHO, each) for each in signatures]]
    assert sorted(results) == [RAN, *[(127, "refused: this signature has been used before")] * 4]


@in_real_time
async def test_a_plain_query_of_serf_gets_no_response_from_a_signed_handler(machine, with_service):
    machine.configure(handler_table("echo ran", signers=machine.signers))
    async with machine.daemon(with_service) as daemon:
        emit(daemon.engine, query(1, "exec"))
        await until(lambda: daemon.engine.counters.get("handler refusals"))
    assert not any(isinstance(command, Respond) for command in daemon.commands)


@in_real_time
async def test_no_launcher_starts_a_signed_handler_without_a_claim(machine):
    handler = Handler((("query", "exec"),), EVAL, signers=str(machine.signers))
    async with machine.service() as remote:
        for launcher in (LocalLauncher(), remote):
            with pytest.raises(Refused):
                await launcher.start(handler, {}, WHO)


# --- the signers


@in_real_time
async def test_removing_a_line_or_adding_options_revokes_a_key_without_a_reload(machine, with_service):
    async with machine.daemon(with_service) as daemon:
        machine.signers.write_text(a_key("bob").line)
        assert "is not in" in await daemon.refusal(WHO, a_key().sign(WHO))
        machine.signers.write_text(a_key("bob").line + "restrict " + a_key().line)
        reason = await daemon.refusal(WHO, a_key().sign(WHO))
        assert reason.endswith(f"does not count: line 2 of {machine.signers} has options or other text before the key")
        assert daemon.troubles() == []


@in_real_time
async def test_a_certificate_counts_only_by_an_authority_with_principals(machine):
    authority = a_key("authority")
    holder = a_key("holder")
    ssh_keygen("-s", authority.path, "-I", "holder", "-n", "signer", holder.path + ".pub")
    certificate = type(holder)(holder.path + "-cert.pub")
    with open(certificate.path) as file:
        machine.signers.write_text(f"cert-authority {authority.line}{authority.line}{holder.line}{file.read()}")
    async with machine.daemon(False) as daemon:
        assert "certificate" in await daemon.refusal(WHO, certificate.sign(WHO))


@in_real_time
async def test_the_signer_of_a_key_without_a_comment_is_its_fingerprint(machine):
    machine.signers.write_text(a_key().line.removesuffix(" alice\n"))
    async with machine.daemon(False) as daemon:
        assert await daemon.ask(WHO, a_key().sign(WHO)) == (0, a_key().fingerprint + "\n")


@in_real_time
async def test_neither_the_environment_nor_a_tag_sets_the_signer(machine, with_service, monkeypatch):
    monkeypatch.setenv("GOSSIPD_SIGNER", "inherited")
    machine.configure(
        handler_table(signers=machine.signers), handler_table("echo ${GOSSIPD_SIGNER-unset}", "query:who")
    )
    async with machine.daemon(with_service) as daemon:
        monkeypatch.setattr(Engine, "tags", {"GOSSIPD_SIGNER": "tag", "x": "y\0GOSSIPD_SIGNER=tag"})
        assert await daemon.ask(WHO, a_key().sign(WHO)) == RAN
        assert await daemon.ask(WHO, a_key().sign(WHO, query="who"), "who") == (0, "unset\n")


@in_real_time
async def test_only_the_start_of_a_command_is_logged_and_no_other_payload(machine, caplog):
    caplog.set_level(logging.INFO)
    machine.configure(*(handler_table("true", on, signers=machine.signers) for on in ("query:exec", "query:deploy")))
    shown = "x" * (LOGGED_COMMAND_BYTES_MAX - len("''"))
    payload = f"{shown}secret\n".encode()
    async with machine.daemon(False) as daemon:
        for name in ("exec", "deploy"):
            assert await daemon.ask(payload, a_key().sign(payload, query=name), name) == (0, "")
    assert f" command='{shown}' (cut: 6 more bytes) " in caplog.messages[0] and "secret" not in caplog.text
    assert sha256(payload).hexdigest() in caplog.messages[3] and "xxxxxx" not in "".join(caplog.messages[3:])


# --- several handlers


@in_real_time
async def test_one_signature_runs_each_script_of_the_query_once(machine, with_service):
    log = machine.directory / "log"
    machine.configure(*(handler_table(f"echo {word} >>{log}", signers=machine.signers) for word in "aab"))
    async with machine.daemon(with_service) as daemon:
        assert await daemon.ask(b"", a_key().sign(b"")) == (0, "")
    assert sorted(log.read_text().split()) == ["a", "b"]


@in_real_time
async def test_a_script_with_two_files_of_signers_runs_for_a_key_in_either(machine, with_service):
    others = machine.directory / "others"
    machine.write(others, a_key("bob").line)
    machine.configure(handler_table(signers=machine.signers), handler_table(signers=others))
    async with machine.daemon(with_service) as daemon:
        assert await daemon.ask(WHO, a_key().sign(WHO)) == RAN
        assert await daemon.ask(WHO, a_key("bob").sign(WHO)) == (0, "bob\n")
        assert "is not in" in await daemon.refusal(WHO, a_key("mallory").sign(WHO))


@pytest.mark.parametrize("on", ["*", "query", "query:deploy"])
@in_real_time
async def test_an_unsigned_handler_with_the_same_script_is_no_way_around_the_signature(machine, with_service, on):
    log = machine.directory / "log"
    script = f"echo $SERF_QUERY_NAME:$GOSSIPD_SIGNER >>{log}"
    machine.configure(handler_table(script, on), handler_table(script, "query:deploy", signers=machine.signers))
    async with machine.daemon(with_service) as daemon:
        assert "needs a signature" in await daemon.refusal(b"", name="deploy")
        if on != "query:deploy":
            assert "needs a signature" in await daemon.refusal(b"", name="dep\0loy")
        assert await daemon.ask(b"", a_key().sign(b"", query="deploy"), "deploy") == (0, "")
    assert log.read_text() == "deploy:alice\n"


@in_real_time
async def test_a_reload_that_adds_signers_applies_to_the_queued_queries(machine, with_service):
    machine.configure(handler_table())
    started, go = machine.directory / "started", machine.directory / "go"
    async with machine.daemon(with_service) as daemon:
        first = daemon.send(f"touch {started}; {until_exists(go)}".encode())
        unsigned = daemon.send(WHO)
        signed = daemon.send(WHO, a_key().sign(WHO))
        await until(started.exists)
        await daemon.reload(handler_table(signers=machine.signers))
        go.touch()
        assert await daemon.result(first) == (0, "")
        assert (await daemon.result(unsigned))[1].startswith("refused: this handler needs a signature;")
        assert await daemon.result(signed) == RAN


@in_real_time
async def test_a_reload_that_names_other_signers_applies_to_the_queued_queries(machine, with_service):
    machine.configure(handler_table(on="query:deploy", signers=machine.signers))
    started, go, others = machine.directory / "started", machine.directory / "go", machine.signers.with_name("others")
    others.write_text(a_key("bob").line)
    wait = f"touch {started}; {until_exists(go)}\n".encode()
    async with machine.daemon(with_service) as daemon:
        tokens = [daemon.send(payload, a_key().sign(payload, query="deploy"), "deploy") for payload in (wait, WHO)]
        await until(started.exists)
        await daemon.reload(handler_table(on="query:deploy", signers=others))
        go.touch()
        assert [(await daemon.result(token))[0] for token in tokens] == [0, 127]


@in_real_time
async def test_a_key_that_is_revoked_while_its_query_waits_is_refused(machine, with_service):
    machine.configure(handler_table(on="query:deploy", signers=machine.signers))
    started, go = machine.directory / "started", machine.directory / "go"
    wait = f"touch {started}; {until_exists(go)}\n".encode()
    async with machine.daemon(with_service) as daemon:
        tokens = [daemon.send(payload, a_key().sign(payload, query="deploy"), "deploy") for payload in (wait, WHO)]
        await until(started.exists)
        machine.signers.write_text(a_key("bob").line)
        go.touch()
        assert [(await daemon.result(token))[0] for token in tokens] == [0, 127]


@in_real_time
async def test_a_command_that_hangs_does_not_keep_out_the_next(machine, with_service):
    go = machine.directory / "go"
    commands = [f"{until_exists(go)}\n".encode(), f"touch {go}\n".encode()]
    async with machine.daemon(with_service) as daemon:
        tokens = [daemon.send(command, a_key().sign(command)) for command in commands]
        assert [await daemon.result(token) for token in tokens] == [(0, "")] * 2


# --- the status and the log


@in_real_time
async def test_mistyped_commands_are_no_fault(machine):
    async with machine.daemon(False) as daemon:
        for command in (b"no-such-program\n", b"no-such-program\n", b"kill -9 $$\n"):
            assert (await daemon.ask(command, a_key().sign(command)))[0] in (127, -9)
        assert daemon.troubles() == []


@pytest.mark.slow
@in_real_time
async def test_forged_queries_are_logged_rarely_and_later_ones_do_not_overtake_a_valid_one(
    machine, with_service, caplog
):
    caplog.set_level(logging.INFO)
    forged = a_key().sign(WHO, nodes=["bea"]).replace(b"bea", b"ann", 1)
    async with machine.daemon(with_service) as daemon:
        tokens = [daemon.send(WHO, forged) for _ in range(20)]
        valid = daemon.send(WHO, a_key().sign(WHO))
        tokens += [daemon.send(WHO) for _ in range(500)]
        assert await daemon.result(valid) == RAN
        assert {(await daemon.result(token))[0] for token in tokens} == {127}
        assert daemon.troubles() == []
    assert len(caplog.messages) < 12
    assert any(line.startswith("signature refused script=") for line in caplog.messages)


def remove_signers(machine, monkeypatch):
    machine.signers.unlink()


def make_signers_a_pipe(machine, monkeypatch):
    machine.signers.unlink()
    os.mkfifo(machine.signers, 0o600)


def use_the_private_key(machine, monkeypatch):
    shutil.copyfile(a_key().path, machine.signers)


def hide_ssh_keygen(machine, monkeypatch):
    monkeypatch.setenv("PATH", str(machine.state))


def unset_the_state_directory(machine, monkeypatch):
    monkeypatch.delenv("STATE_DIRECTORY")


def block_the_state_directory(machine, monkeypatch):
    (machine.state / "signatures").touch()


@pytest.mark.parametrize(
    ("damage", "cause"),
    [
        (remove_signers, "signers: No such file or directory"),
        (make_signers_a_pipe, "signers: is not a regular file"),
        (use_the_private_key, "has no usable key: line 1 is a private key"),
        (hide_ssh_keygen, "ssh-keygen is not installed"),
        (unset_the_state_directory, "there is no state directory"),
        (block_the_state_directory, "cannot record used signatures"),
    ],
)
@in_real_time
async def test_a_broken_setup_is_a_trouble_from_the_start_and_the_reason_for_refusals(
    machine, with_service, damage, cause, monkeypatch, caplog
):
    signature = a_key().sign(WHO)
    damage(machine, monkeypatch)
    async with machine.daemon(with_service) as daemon:
        [trouble] = daemon.troubles()
        assert trouble.startswith("handler 1 (query:exec) cannot be started") and cause in trouble
        assert caplog.messages[0].startswith("handler cannot run") and cause in caplog.messages[0]
        assert cause in await daemon.refusal(WHO, signature)


@in_real_time
async def test_the_trouble_ends_by_itself_when_the_setup_is_repaired(machine, with_service, monkeypatch):
    monkeypatch.setattr(service_launcher, "SIGNERS_RETRY_S", 0.01)
    monkeypatch.setattr("gossipd.daemon.handlers.dispatch.faults.RECHECK_S", RECHECK_S / 1000)
    async with machine.daemon(with_service) as daemon:
        machine.signers.unlink()
        await daemon.refusal(WHO, a_key().sign(WHO))
        assert len(daemon.troubles()) == 1
        machine.write(machine.signers, a_key().line)
        await until(lambda: not daemon.troubles())


@pytest.mark.parametrize(
    ("program", "reason"),
    [("exit 0", "does not work: it ended with status 0"), ("exec sleep 60", "took more than 0.3 s")],
)
@in_real_time
async def test_an_ssh_keygen_that_does_not_confirm_the_signature_accepts_nothing(machine, monkeypatch, program, reason):
    signature = a_key().sign(WHO)
    fake = machine.directory / "ssh-keygen"
    fake.write_text(f"#!/bin/sh\n{program}\n")
    fake.chmod(0o755)
    monkeypatch.setattr(verifier, "find_ssh_keygen", lambda: str(fake))
    if "sleep" in program:
        monkeypatch.setattr(verifier, "VERIFY_TIMEOUT_S", 0.3)
    async with machine.daemon(False) as daemon:
        for _ in range(2):
            assert reason in await daemon.refusal(WHO, signature)
        assert "keeps failing" in daemon.troubles()[0]


# --- mutations


def mutate(data: bytes, rng: random.Random) -> bytes:
    """Return `data` with a changed, removed, inserted or repeated part."""
    at = rng.randrange(len(data))
    end = at + rng.choice((1, 1, 4, 70, len(data)))
    middle = rng.choice((bytes([data[at] ^ 1 << rng.randrange(7)]), b"", b"\n", rng.randbytes(2), data[at:end] * 2))
    return data[:at] + middle + data[end:]


@pytest.mark.slow
@pytest.mark.parametrize("key_type", ["ed25519", "ecdsa", "rsa"])
def test_a_mutated_signature_is_refused_and_never_counts_as_a_broken_setup(machine, key_type):
    key = a_key("alice", key_type)
    machine.signers.write_text(key.line)
    handler = Handler((("query", "exec"),), EVAL, signers=str(machine.signers))
    signature = key.sign(WHO)
    line, _, armored = signature.partition(b"\n")

    async def admit(candidate: bytes) -> None:
        claim = Claim(candidate, "ann", "", {})
        await Verifier(trusts_only_root=True).admit(handler, {b"SERF_QUERY_NAME": b"exec"}, WHO, claim)

    for seed in range(1, 121):
        mutated = mutate(signature, random.Random(seed))
        other_line, _, other_armored = mutated.partition(b"\n")
        if other_line == line and other_armored.replace(b"\n", b"") == armored.replace(b"\n", b""):
            continue  # The signature is only wrapped differently.
        with pytest.raises(Refused) as refusal:
            trio.run(admit, mutated)
        assert not isinstance(refusal.value, CannotVerify), seed
    trio.run(admit, signature)


def sign_as_fido_token(key_type: str, line: bytes, flags: int) -> tuple[str, bytes]:
    """Return the public key of a new token, and its signature for `line` (OpenSSH, PROTOCOL.u2f and .sshsig)."""

    def fields(*values: bytes) -> bytes:
        return b"".join(len(value).to_bytes(4, "big") + value for value in values)

    name = f"sk-{key_type}@openssh.com".encode()
    scope = fields(b"gossipd-query", b"", b"sha256")
    state = bytes([flags, 0, 0, 0, 1])  # The counter follows the flags.
    signed = sha256(b"ssh:").digest() + state + sha256(b"SSHSIG" + scope + fields(sha256(line).digest())).digest()
    if key_type == "ssh-ed25519":
        edwards = Ed25519PrivateKey.generate()
        key = fields(name, edwards.public_key().public_bytes(Encoding.Raw, PublicFormat.Raw), b"ssh:")
        value = edwards.sign(signed)
    else:
        nist = ec.generate_private_key(ec.SECP256R1())
        point = nist.public_key().public_bytes(Encoding.X962, PublicFormat.UncompressedPoint)
        key = fields(name, b"nistp256", point, b"ssh:")
        numbers = decode_dss_signature(nist.sign(signed, ec.ECDSA(SHA256())))
        value = fields(*(number.to_bytes(number.bit_length() // 8 + 1, "big") for number in numbers))
    blob = b"SSHSIG\0\0\0\1" + fields(key) + scope + fields(fields(name, value) + state)
    armored = b"-----BEGIN SSH SIGNATURE-----\n%b-----END SSH SIGNATURE-----\n" % encodebytes(blob)
    return f"{name.decode()} {b64encode(key).decode()} alice\n", line + b"\n" + armored


@pytest.mark.parametrize("key_type", ["ssh-ed25519", "ecdsa-sha2-nistp256"])
@pytest.mark.parametrize(("flags", "touched"), [(0, False), (1, True), (4, False), (5, True)])
@in_real_time
async def test_a_fido_key_counts_only_if_it_was_touched(machine, key_type, flags, touched):
    public_key, signature = sign_as_fido_token(key_type, json.dumps(statement(WHO)).encode(), flags)
    machine.signers.write_text(public_key)
    async with machine.daemon(with_service=False) as daemon:
        if touched:
            assert await daemon.ask(WHO, signature) == RAN
        else:
            assert "without being touched" in await daemon.refusal(WHO, signature)


@in_real_time
async def test_a_file_of_signers_that_is_removed_shows_before_any_command(machine, with_service, monkeypatch):
    monkeypatch.setattr("gossipd.daemon.handlers.dispatch.faults.RECHECK_S", RECHECK_S / 1000)
    async with machine.daemon(with_service) as daemon:
        assert not daemon.troubles()
        machine.signers.unlink()
        await until(daemon.troubles)
        machine.write(machine.signers, a_key().line)
        await until(lambda: not daemon.troubles())
