"""What the verifier refuses before it starts ssh-keygen. test_signatures.py covers real signatures."""

from __future__ import annotations

from base64 import b64encode

import pytest

from gossipd.daemon.handlers.signatures.claim import CannotVerify, Claim, Refused
from gossipd.daemon.handlers.signatures.verifier import ARMORED_BYTES_MAX, Verifier
from tests.support.virtual import in_virtual_time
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
    assert len(Verifier(trusts_only_root=False).verify_setup(str(machine.signers)).signers) == 1
    with pytest.raises(CannotVerify, match=reason):
        Verifier(trusts_only_root=True).verify_setup(str(machine.signers))
