"""Imports, when the daemon starts, the modules that other code imports only on first use.

A running daemon must not import anything on its event loop: an import blocks, it fails when no file descriptor is free,
and after a package upgrade the files may be gone. Code that gossipctl shares with the daemon imports some modules
inside functions, so that gossipctl starts faster. Those imports find the modules already loaded because of this one.

The slow modules (cryptography, dnspython and mDNS) are instead imported in threads, and only if they are needed.
tests/unit/daemon/system/test_preload.py fails if a module is missing here.
"""

# ruff: noqa: F401

import difflib
import encodings.idna  # The socket module loads this codec when it first resolves a name.
import hashlib
import ipaddress
import json
import tomllib

import tomli_w

import gossipd.re2.unicode_tables
