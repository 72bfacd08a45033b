"""Creates the TLS settings of HTTPS checks on first use, because they take time and memory, and reads certificates.

Python's decoder fails on some certificates that OpenSSL accepts, so their dates are taken from the encoded form.
"""

from __future__ import annotations

import os
import re
import ssl
import stat
from contextlib import suppress
from datetime import datetime
from functools import lru_cache

import trio

from gossipd.daemon.checks.certificates import Validity
from gossipd.errors import ConfigError

CONTEXTS_MAX = 24  # Each version of a file has one. A node's tags have room for fewer services than this.
CA_FILE_BYTES_MAX = 4 << 20  # Debian's bundle of all public authorities has about 200 KB.

_TIME = re.compile(rb"(?:\x17\x0d|\x18\x0f)(\d{12,14})Z")  # A certificate's first two are its lifetime (RFC 5280 §4.1).


def tls_context(verify: bool | str) -> ssl.SSLContext:
    """Return the context for a value of `tls_verify`, with the certificates that are on the disk now.

    This blocks. Raises ConfigError if the CA file cannot be used.
    """
    path = ssl.get_default_verify_paths().cafile if verify is True else verify
    try:
        if not path:
            return _create_context(verify, ())
        status = os.stat(path)
        if not stat.S_ISREG(status.st_mode) or status.st_size > CA_FILE_BYTES_MAX:
            raise ConfigError(f"{path}: is not a regular file of at most {CA_FILE_BYTES_MAX >> 20} MiB")
        return _create_context(verify, (status.st_ino, status.st_size, status.st_ctime_ns))
    except ssl.SSLError:
        raise ConfigError(f"{path}: is not a file of certificates in PEM format") from None
    except OSError as error:
        raise ConfigError(f"{path}: {error.strerror}") from None


@lru_cache(maxsize=CONTEXTS_MAX)
def _create_context(verify: bool | str, file_version: tuple[int, ...]) -> ssl.SSLContext:
    # The rules of `create_default_context` depend on the version of Python.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # The file may hold an intermediate, or the server's own.
    if isinstance(verify, str):
        context.load_verify_locations(verify)
    elif verify:
        context.load_default_certs()
    else:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    return context


def verified_chain(stream: trio.SSLStream[trio.abc.Stream]) -> tuple[Validity, ...]:
    """Return the certificates that verification has used, from the server's own to the trusted one."""
    chain = []
    # The public method needs Python 3.13 and gives no names, and trio 0.22 does not forward it.
    for depth, certificate in enumerate(stream._ssl_object._sslobj.get_verified_chain()):  # type: ignore[attr-defined]
        name = f"at depth {depth}"
        with suppress(KeyError, ValueError, ssl.SSLError):
            name = dict(pair for part in certificate.get_info()["subject"] for pair in part)["commonName"] or name
        with suppress(ValueError):
            start, end = _TIME.findall(ssl.PEM_cert_to_DER_cert(certificate.public_bytes()))[:2]
            chain.append(Validity(_seconds(start.decode()), _seconds(end.decode()), name if depth else ""))
    return tuple(chain)


def _seconds(digits: str) -> float:
    """Convert [YY]YYMMDDhhmmss to Unix seconds. Earlier times count as 1970, because `datetime` has no year 0."""
    if len(digits) == len("YYMMDDhhmmss"):
        digits = ("19" if digits >= "50" else "20") + digits
    return datetime.fromisoformat(f"{digits[:8]}T{digits[8:]}Z").timestamp() if digits >= "1970" else 0
