"""Creates certificates for the tests of TLS."""

from __future__ import annotations

import ssl
from datetime import UTC, datetime, timedelta

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

ECDSA_WITH_SHA256 = bytes.fromhex("300a06082a8648ce3d040302")


class Authority:
    """A certificate authority, whose own certificate is in `pem`.

    `edits` replace bytes in all that it signs, which gives certificates that the library refuses to build.
    """

    def __init__(self, name="Test CA", days=1, *, parent=None, key=None, lifetime=None, host="ca.test", edits=None):
        self.key = key or ec.generate_private_key(ec.SECP256R1())
        self._name = name
        self._edits = edits or {}
        extensions = [x509.BasicConstraints(ca=True, path_length=None), _alternative_name(host)]
        self.pem = (parent or self)._sign(name, self.key, extensions, lifetime or _lifetime(days))

    def issue(self, host, days=1):
        """Return a certificate that expires in so many days, followed by its key, in PEM format."""
        key = ec.generate_private_key(ec.SECP256R1())
        certificate = self._sign(host, key, [_alternative_name(host)], _lifetime(days))
        return certificate + key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()

    def _sign(self, name, key, extensions, lifetime):
        builder = (
            x509.CertificateBuilder()
            .issuer_name(x509.Name.from_rfc4514_string(f"CN={self._name}"))
            .subject_name(x509.Name.from_rfc4514_string(f"CN={name}"))
            .public_key(key.public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(lifetime[0])
            .not_valid_after(lifetime[1])
        )
        for extension in extensions:
            builder = builder.add_extension(extension, critical=False)
        signed = builder.sign(self.key, SHA256()).tbs_certificate_bytes
        fields = signed[2 + (signed[1] & 0x7F) :]  # without the tag and the length, which is in the long form
        for old, new in self._edits.items():
            fields = fields.replace(old, new)
        signed = _der(0x30, fields)
        signature = _der(0x03, b"\0" + self.key.sign(signed, ec.ECDSA(SHA256())))
        return ssl.DER_cert_to_PEM_cert(_der(0x30, signed + ECDSA_WITH_SHA256 + signature))


def _alternative_name(host):
    return x509.SubjectAlternativeName([x509.DNSName(host)])


def _lifetime(days):
    now = datetime.now(UTC)
    return now - timedelta(days=10), now + timedelta(days=days)


def _der(tag, content):
    length = len(content).to_bytes(2).lstrip(b"\0")
    return bytes([tag] if len(content) < 0x80 else [tag, 0x80 + len(length)]) + length + content
