"""Imports, before a query is sent, the modules that other code would import only on first use.

The script of a query may upgrade or remove gossipd on this machine, so gossipctl must not need its files afterwards.
tests/project/test_query_imports.py fails if a module is missing here.
"""

# ruff: noqa: F401

from __future__ import annotations


def preload(*, is_rolling: bool, is_signed: bool) -> None:
    """Import what any outcome of such a query needs. A plain query is spared the slow modules."""
    import gossipd.client.serf_errors
    import gossipd.ctl.text.wrapping

    if is_signed:
        import gossipd.ctl.commands.query.refusals
        import gossipd.ctl.commands.query.signing_advice
    if is_rolling or is_signed:
        # An upgrade of the whole system may remove this version of Python too.
        import atexit
        import binascii
        import errno
        import grp
        import hashlib
        import json
        import pwd
        import unicodedata

        import gossipd.ctl.commands.query.resume
        import gossipd.ctl.commands.query.step_messages
