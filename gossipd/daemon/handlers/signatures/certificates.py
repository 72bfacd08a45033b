"""Finds the authority and the principal under which ssh-keygen is to verify a certificate.

ssh-keygen ignores critical options and accepts an authority's SHA-1 signature, so both are refused here. It repeats the
other checks, but hardly says why one has failed.
"""

from __future__ import annotations

from fnmatch import fnmatchcase

from gossipd.base.text import format_duration
from gossipd.daemon.handlers.signatures.claim import Refused
from gossipd.daemon.handlers.signatures.signers_file import Signer, SignersFile, clean_comment
from gossipd.model.signatures.ssh_keys import Certificate, key_fingerprint, type_of
from gossipd.model.signatures.statement import quoted

_RSA_ALGORITHMS = ("rsa-sha2-256", "rsa-sha2-512")  # sshd's default CASignatureAlgorithms has only these for RSA.


def certified_signers(certificate: Certificate, file: SignersFile, wall_time: float) -> list[Signer]:
    """Return a signer for each line that may allow the certificate, if it is genuine. Raises Refused."""
    subject = f"the certificate {quoted(certificate.key_id)}"
    authorities = [authority for authority in file.authorities if authority.key == certificate.authority]
    if not authorities:
        raise Refused(f"{subject} {_explain_unknown_authority(certificate, file)}")
    if defect := _find_defect(certificate, wall_time):
        raise Refused(f"{subject} {defect}")
    signers = []
    for authority in authorities:
        matching = (
            name for name in certificate.principals if name.isprintable() and _matches(name, authority.principals)
        )
        if principal := next(matching, ""):
            signers.append(
                Signer(certificate.key, clean_comment(certificate.key_id or principal), principal, authority.line)
            )
    if signers:
        return signers
    principals = quoted(",".join(certificate.principals))
    raise Refused(f"{subject} has the principals {principals}, none of which {file.path} allows for its authority")


def _explain_unknown_authority(certificate: Certificate, file: SignersFile) -> str:
    origin = f"is from the authority {key_fingerprint(certificate.authority)}"
    if number := file.ignored_keys.get(certificate.authority):
        return f"{origin}, which does not count: line {number} of {file.path} {file.ignored_lines[number]}"
    advice = "; its plain key is listed, so select that with --key" if certificate.key in file.signers else ""
    return f"{origin}, for which {file.path} has no line PRINCIPALS cert-authority KEY{advice}"


def _find_defect(certificate: Certificate, wall_time: float) -> str:
    """Return why a certificate cannot sign for any principal, or ""."""
    if not certificate.is_for_user:
        return "is for a host, not for a user"
    if type_of(certificate.authority) == "ssh-rsa" and certificate.signature_algorithm not in _RSA_ALGORITHMS:
        return (
            "was signed by its authority with SHA-1 (ssh-rsa), which is insecure; "
            "have it issued again with ssh-keygen -s CA_KEY -t rsa-sha2-512"
        )
    if certificate.critical_options:
        return f"has critical options, which only sshd can enforce: {quoted(','.join(certificate.critical_options))}"
    if wall_time >= certificate.valid_before:
        return f"expired {format_duration(wall_time - certificate.valid_before)} ago, by this member's clock; renew it"
    if wall_time < certificate.valid_after:
        return f"becomes valid in {format_duration(certificate.valid_after - wall_time)}, by this member's clock"
    return "" if certificate.principals else "has no principals"


def _matches(principal: str, patterns: str) -> bool:
    """Return True if a list of patterns allows the principal, as ssh_config(5) describes under PATTERNS."""
    found = [each for each in patterns.replace("[", "[[]").split(",") if fnmatchcase(principal, each.removeprefix("!"))]
    return bool(found) and not any(pattern.startswith("!") for pattern in found)
