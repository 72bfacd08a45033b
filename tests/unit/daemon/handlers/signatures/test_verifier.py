"""What the verifier refuses before it starts ssh-keygen. test_signatures.py covers real signatures."""

from __future__ import annotations

from base64 import b64encode

import pytest
import trio

from gossipd.daemon.handlers.signatures.claim import CannotVerify, Claim, Refused
from gossipd.daemon.handlers.signatures.verifier import ARMORED_BYTES_MAX, Verifier
from tests.support.virtual import in_real_time, in_virtual_time
from tests.unit.daemon.handlers.signing import a_key
from tests.unit.daemon.handlers.support import table


def armored(encoded: bytes) -> bytes:
    return b"{}\n-----BEGIN SSH SIGNATURE-----\n%b\n-----END SSH SIGNATURE-----\n" % encoded


@pytest.mark.parametrize(
    ("signature", "reason"),
    [
        pytest.param(b"", "needs a signature", id="missing"),
        pytest.param(b"{}\n" + bytes(ARMORED_BYTES_MAX + 1), "more than 16384 bytes", id="too long"),
        pytest.param(b"{}\n" + bytes(ARMORED_BYTES_MAX), "malformed", id="no armor"),
        pytest.param(armored(b"A"), "malformed", id="no base64"),
        pytest.param(armored(b64encode(b"SSHSIG\0\0\0\2\0\0\0\3key")), "malformed", id="another version"),
        pytest.param(armored(b64encode(b"SSHSIG\0\0\0\1\0\0\0\4key")), "malformed", id="incomplete key"),
    ],
)
@in_virtual_time
async def test_what_is_no_ssh_signature_is_refused_before_the_signers_are_read(tmp_path, signature, reason):
    handler = table("x", signers=str(tmp_path / "missing"))
    with pytest.raises(Refused, match=reason) as caught:
        await Verifier(trusts_only_root=True).admit(handler, {}, b"", Claim(signature, "ann", "", {}))
    assert caught.type is Refused


@pytest.mark.parametrize(
    ("name", "reason"), [("signers", "the signers cannot"), ("state", "the state directory cannot")]
)
def test_only_a_verifier_that_trusts_only_root_refuses_the_files_of_another_user(machine, name, reason):
    machine.not_roots.add(machine.directory / name)
    assert len(Verifier(trusts_only_root=False).verify_setup(str(machine.signers))[0].signers) == 1
    with pytest.raises(CannotVerify, match=reason):
        Verifier(trusts_only_root=True).verify_setup(str(machine.signers))


@pytest.mark.parametrize(("ltime", "passed_ltime"), [(b"17", b"17"), (b"1x", b"0")])
@in_real_time
async def test_an_admitted_query_keeps_the_variables_of_a_query_and_gains_its_signer(machine, ltime, passed_ltime):
    kept = {b"SERF_EVENT": b"query", b"SERF_QUERY_NAME": b"exec", b"SERF_SELF_ROLE": b"web", b"GOSSIPCTL_RPC": b"/rpc"}
    given = kept | {b"SERF_QUERY_LTIME": ltime, b"SERF_EVENTS": b"other"}
    handler, claim = table("x", signers=str(machine.signers)), Claim(a_key().sign(b""), "ann", "", {})
    assert await Verifier(trusts_only_root=True).admit(handler, given, b"", claim) == kept | {
        b"SERF_QUERY_LTIME": passed_ltime,
        b"SERF_SELF_NAME": b"ann",
        b"GOSSIPD_SIGNER": b"alice",
    }


@in_real_time
async def test_an_ssh_keygen_that_cannot_start_is_a_fault_of_this_machine(machine, monkeypatch):
    async def run_process(*arguments, **options):
        raise OSError(12, "Cannot allocate memory")

    monkeypatch.setattr(trio, "run_process", run_process)
    handler, claim = table("x", signers=str(machine.signers)), Claim(a_key().sign(b""), "ann", "", {})
    with pytest.raises(CannotVerify, match="cannot run ssh-keygen: Cannot allocate memory"):
        await Verifier(trusts_only_root=True).admit(handler, {}, b"", claim)
