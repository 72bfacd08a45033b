"""Decides, just before a script starts, whether a signer has allowed this run: on this machine, now, and once.

model/signatures/statement.py has the format of a signature, and expiry_and_scope.py compares its statement with the
query. All cryptography is done by ssh-keygen, and the statement is parsed only after ssh-keygen has accepted it. The
steps that cost least come first, and queries are verified one at a time in the order of their arrival, because any
member can send them. The daemon imports this module only if it starts the scripts of handlers with `signers` itself.

A signature may offer several identities of its key (model/signatures/ssh_signatures.py). The first one that any handler
for the query accepts counts for all of them, so that a command does not run once for each identity, as different users.
"""

from __future__ import annotations

import logging
import re
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress

import trio

from gossipd.base.memory_file import memory_file
from gossipd.base.text import to_bytes, to_text
from gossipd.config.handlers import Handler
from gossipd.core.event_filters import QUERY, matches_kind_and_name
from gossipd.daemon.handlers.launch.environment import RPC_VARIABLE, SIGNER_VARIABLE
from gossipd.daemon.handlers.launch.log_text import abbreviate
from gossipd.daemon.handlers.service.lookup import verify_owner
from gossipd.daemon.handlers.signatures.certificates import certified_signers
from gossipd.daemon.handlers.signatures.claim import (
    SSH_KEYGEN,
    CannotVerify,
    Claim,
    Refused,
    find_ssh_keygen,
    missing_signature,
)
from gossipd.daemon.handlers.signatures.expiry_and_scope import verify_statement
from gossipd.daemon.handlers.signatures.revocations import read_revocations, revocations_path
from gossipd.daemon.handlers.signatures.signers_file import Signer, SignersFile, read_signers
from gossipd.daemon.handlers.signatures.used_signatures import UsedSignatures
from gossipd.daemon.state.files import state_file
from gossipd.daemon.system.threads import in_thread
from gossipd.errors import ConfigError
from gossipd.model.commands.command_text import CommandText
from gossipd.model.commands.copy_script import CopyStep
from gossipd.model.commands.handlers import EXEC_QUERY
from gossipd.model.signatures.ssh_keys import key_fingerprint, parse_certificate, split_field, type_of
from gossipd.model.signatures.ssh_signatures import ARMORED_BYTES_MAX, SshSignature, parse_ssh_signature
from gossipd.model.signatures.statement import NAMESPACE, quoted, run_id_of, split_signature

VERIFY_TIMEOUT_S = 10.0  # This limits the verification of one query, including its work on the disk.
REASONS_MAX = 3  # A refusal gives the reasons for this many identities.
LOGGED_CHARACTERS_MAX = 200  # The log has this much of a query's name, and of an error of ssh-keygen.

_FIDO_PREFIX = "sk-"
_USER_PRESENT = 0x01
_ACCEPTED = f'Good "{NAMESPACE}" signature'.encode()
_REJECTED = b"Could not verify signature"
_PASSED_VARIABLES = re.compile(rb"SERF_(EVENT|QUERY_NAME|QUERY_LTIME|SELF_ROLE|TAG_.*)|" + RPC_VARIABLE)

log = logging.getLogger("gossipd.handlers")


class Verifier:
    """Verifies the queries for handlers with `signers`."""

    def __init__(self, *, trusts_only_root: bool, wall_clock: Callable[[], float] = time.time) -> None:
        """If `trusts_only_root` is True, files that another user can change are not used."""
        self._trusts_only_root = trusts_only_root
        self._wall_clock = wall_clock
        self._used = UsedSignatures(state_file("signatures"))
        self._turn = trio.Lock()
        self._warnings: dict[str, list[str]] = {}  # By file of signers, so that each is logged once while it applies.

    def verify_setup(self, path: str) -> tuple[SignersFile, bytes]:
        """Return the signers in the file `path`, and their revocation list. This blocks.

        Raises CannotVerify if no signature could be accepted.
        """
        ssh_keygen = find_ssh_keygen()
        revocations = b""
        warnings: list[str] = []
        try:
            if self._trusts_only_root:
                verify_owner(path)
            file = read_signers(path)
            file.require_signers()
            if list_path := revocations_path(path):
                if self._trusts_only_root:
                    verify_owner(list_path)
                revocations = read_revocations(list_path, ssh_keygen, warnings.append)
        except ConfigError as error:
            raise CannotVerify(f"the signers cannot be used: {error}") from None
        for warning in warnings:
            if warning not in self._warnings.get(path, ()):
                log.warning("signers %s", warning)
        self._warnings[path] = warnings
        self._used.verify_storage()
        if self._trusts_only_root:
            try:
                verify_owner(self._used.directory)
            except ConfigError as error:
                raise CannotVerify(f"the state directory cannot be used: {error}") from None
        return file, revocations

    async def admit(
        self, handler: Handler, variables: Mapping[bytes, bytes], stdin: bytes, claim: Claim
    ) -> dict[bytes, bytes]:
        """Verify a query, use up its signature for this handler, and return the variables for the script.

        The name of the query is taken from `variables`, so that the script sees the name that was signed. Raises
        Refused.
        """
        if not claim.signature:
            raise missing_signature()
        query_name = to_text(variables.get(b"SERF_QUERY_NAME", b""))
        async with self._turn:
            try:
                with trio.fail_after(VERIFY_TIMEOUT_S):
                    signer = await self._verify(handler, query_name, stdin, claim)
            except trio.TooSlowError:
                raise CannotVerify(f"{SSH_KEYGEN} or the disk took more than {VERIFY_TIMEOUT_S:g} s") from None
            except OSError as error:
                raise CannotVerify(f"cannot run {SSH_KEYGEN}: {error.strerror}") from None
        passed = {key: value for key, value in variables.items() if _PASSED_VARIABLES.fullmatch(key)}
        if not passed.get(b"SERF_QUERY_LTIME", b"").isdigit():
            passed[b"SERF_QUERY_LTIME"] = b"0"
        return passed | {b"SERF_SELF_NAME": to_bytes(claim.node), SIGNER_VARIABLE: to_bytes(signer.name)}

    async def other_exec_handlers(self, handler: Handler, claim: Claim) -> list[Handler]:
        """Return the further handlers for commands that accept the signer of a query which `handler` has admitted."""
        line, armored = split_signature(claim.signature)
        signature = _parse_signature(armored)
        found = []
        for other in _with_other_signers(handler, EXEC_QUERY, claim):
            async with self._turn:
                with trio.move_on_after(VERIFY_TIMEOUT_S), suppress(Refused, OSError):
                    await self._identify(other, line, signature, [signature.identity, *signature.alternatives])
                    found.append(other)
        return found

    async def _verify(self, handler: Handler, query_name: str, stdin: bytes, claim: Claim) -> Signer:
        """Make all checks, log the acceptance, and return the signer. Raises Refused or OSError."""
        line, armored = split_signature(claim.signature)
        signature = _parse_signature(armored)
        identities = [signature.identity, *(signature.alternatives if claim.handlers else ())]
        identity, signer = await self._identify(handler, line, signature, identities)
        statement = verify_statement(line, query_name, stdin, claim, self._wall_clock())
        if len(identities) > 1:
            tried = identities[: identities.index(identity) + 1]
            for other in _with_other_signers(handler, query_name, claim):
                await self._yield_to(other, line, statement.signed, signature, tried)
        await in_thread(self._used.use, line, statement.signed, handler)

        fields = f"key={key_fingerprint(signer.key)}"
        if certificate := parse_certificate(identity):
            fields += f" principal={quoted(signer.principal)} serial={certificate.serial}"
            fields += f" authority={key_fingerprint(certificate.authority)}"
        fields += f" input_sha256={statement.input_sha256}"
        fields += f" script={abbreviate(handler.script)!r} event=query:{query_name[:LOGGED_CHARACTERS_MAX]}"
        if query_name != EXEC_QUERY:
            log.info("signature accepted signer=%r %s", signer.name, fields)
        elif (command := CommandText(stdin)).copy_step is not CopyStep.PIECE:
            log.info("signature accepted signer=%r %s id=%s %s", signer.name, command.logged(), run_id_of(line), fields)
        return signer

    async def _identify(
        self, handler: Handler, line: bytes, signature: SshSignature, identities: Sequence[bytes]
    ) -> tuple[bytes, Signer]:
        """Return the first of the `identities` that the handler accepts, and its signer. Raises Refused or OSError."""
        file, revocations = await in_thread(self.verify_setup, handler.signers)
        reasons = {}
        for identity in dict.fromkeys(identities):
            try:
                return identity, await self._find_signer(line, signature.under(identity), file, revocations)
            except CannotVerify:
                raise
            except Refused as refusal:
                reasons[identity] = refusal.reason
        relevant = list(dict.fromkeys(reasons[identity] for identity in _worth_explaining(identities, file)))
        raise Refused("; ".join(relevant[:REASONS_MAX]))

    async def _find_signer(self, line: bytes, signature: SshSignature, file: SignersFile, revocations: bytes) -> Signer:
        """Verify a signature with one identity, and return its signer. Raises Refused or OSError."""
        key = signature.identity
        armored = signature.armored()
        certificate = parse_certificate(key)
        if certificate:
            candidates = certified_signers(certificate, file, self._wall_clock())
        elif key in file.signers:
            candidates = [file.signers[key]]
        else:
            raise Refused(file.explain_absence(key))
        for signer in candidates:
            if (rejection := await _run_ssh_keygen(signer, line, armored)) is None:
                break
        else:
            raise Refused(f"the signature is not valid; {SSH_KEYGEN} reports {rejection!a}")
        # ssh-keygen gives no reason for a revoked key, so a second run tells that from an invalid signature.
        if revocations and await _run_ssh_keygen(signer, line, armored, revocations) is not None:
            subject = f"the certificate {quoted(signer.name)}" if certificate else f"the key {key_fingerprint(key)}"
            raise Refused(f"{subject} is revoked in {revocations_path(file.path)}")
        if type_of(key).startswith(_FIDO_PREFIX):
            _require_touch(signature.bare)
        return signer

    async def _yield_to(
        self, other: Handler, line: bytes, signed: int, signature: SshSignature, identities: Sequence[bytes]
    ) -> None:
        """Raise Refused if the `other` handler may take the query under any but the last of the `identities`."""
        has_started = await in_thread(self._used.has_started, line, signed, other)
        if len(identities) == 1 and not has_started:
            return
        try:
            identity, _ = await self._identify(other, line, signature, identities)
            is_taken = identity != identities[-1]
        except CannotVerify as error:  # This is no fault of the handler that is asking.
            raise Refused(f"the signature may be meant for another handler, for which {error.reason}") from None
        except Refused:  # A certificate may have expired since that handler ran, or its signers may have changed.
            is_taken = has_started
        if is_taken:
            raise Refused(f"the signature counts for the handler with {other.signers}; --key selects a certificate")


def _with_other_signers(handler: Handler, query_name: str, claim: Claim) -> list[Handler]:
    return [
        other
        for other in claim.handlers
        if other.signers != handler.signers and matches_kind_and_name(other.filters, QUERY, query_name)
    ]


def _parse_signature(armored: bytes) -> SshSignature:
    """Return the fields in the output of ssh-keygen. Raises Refused if it is malformed."""
    if len(armored) > ARMORED_BYTES_MAX:
        raise Refused(f"the SSH signature has more than {ARMORED_BYTES_MAX} bytes, which is the limit")
    if signature := parse_ssh_signature(armored):
        return signature
    raise Refused("the signature is malformed: it is not a statement followed by an SSH signature")


def _worth_explaining(identities: Sequence[bytes], file: SignersFile) -> Sequence[bytes]:
    """Return the refused identities that the file has a line for, or else those of the kind that it expects."""
    listed = {*file.signers, *file.ignored_keys, *(authority.key for authority in file.authorities)}
    authorities = {each: certificate.authority for each in identities if (certificate := parse_certificate(each))}
    if known := [each for each in identities if authorities.get(each, each) in listed]:
        return known
    return list(authorities) if authorities and file.authorities else identities[:1]


def _require_touch(signature: bytes) -> None:
    """Raise Refused unless the valid signature of a FIDO key says that the user was present (OpenSSH, PROTOCOL.u2f).

    sshd requires that of a key without options, but ssh-keygen does not. Any program that can reach a token can have
    it sign without a touch.
    """
    _key_type, rest = split_field(signature)
    _value, flags_and_counter = split_field(rest)
    if not (flags_and_counter and flags_and_counter[0] & _USER_PRESENT):
        raise Refused("the FIDO key has signed without being touched; use a key that requires a touch")


async def _run_ssh_keygen(signer: Signer, line: bytes, armored: bytes, revocations: bytes = b"") -> str | None:
    """Return None if ssh-keygen confirms that `signer` has signed `line`, and otherwise its reason, which may be "".

    Raises CannotVerify, or OSError if ssh-keygen cannot start.
    """
    with (
        memory_file(to_bytes(f"{signer.allowed_signers}\n")) as allowed,
        memory_file(armored) as signature,
        memory_file(revocations) as revoked,  # ssh-keygen opens a list of text twice, so a pipe would revoke nothing.
    ):
        files = ["-f", f"/proc/self/fd/{allowed}", "-s", f"/proc/self/fd/{signature}"]
        if revocations:
            files += ["-r", f"/proc/self/fd/{revoked}"]
        ended = await trio.run_process(
            [find_ssh_keygen(), "-Y", "verify", "-n", NAMESPACE, "-I", signer.principal, *files],
            stdin=line,
            capture_stdout=True,
            capture_stderr=True,
            check=False,
            deliver_cancel=_kill,
            pass_fds=(allowed, signature, revoked),
        )
    if ended.returncode == 0 and ended.stdout.startswith(_ACCEPTED):
        return None
    # The first line is the most specific one. It may quote the signature.
    detail = to_text(ended.stderr).strip().partition("\n")[0].strip()[:LOGGED_CHARACTERS_MAX]
    detail = detail.removeprefix(f"/proc/self/fd/{allowed}:1: ")
    if _REJECTED in ended.stdout:
        return detail
    raise CannotVerify(f"{SSH_KEYGEN} -Y verify does not work: it ended with status {ended.returncode} and {detail!a}")


async def _kill(process: trio.Process) -> None:
    process.kill()
