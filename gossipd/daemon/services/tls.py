"""Creates the TLS settings of HTTPS checks. They take time and memory, so they are created on first use and shared."""

from __future__ import annotations

import os
import ssl
import stat
from functools import lru_cache

from gossipd.errors import ConfigError

CONTEXTS_MAX = 24  # Each version of a file has one. A node's tags have room for fewer services than this.
CA_FILE_BYTES_MAX = 4 << 20  # Debian's bundle of all public authorities has about 200 KB.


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
