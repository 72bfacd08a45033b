"""Recognizes the labels for Traefik that hold password hashes, and replaces them for those who may not read them.

The replacement is a valid list with one user who can never log in. Traefik thus keeps the middleware, and refuses every
request. Without the label, or with an invalid one, it would drop the router, and a broader one could take its requests.
"""

from __future__ import annotations

import re

# Traefik ignores the case of a name and the spaces around it, and its prefix is a setting. Traefik 1 has the last form.
_NAME = re.compile(r"(?i)\.(?:(basic|digest)auth\.users|auth\.(basic|digest)(?:\.users)?)(?:\[\d*\])?\Z")
_REASON = "the user of this client needs rpc.read"
_NO_USERS = {
    "basic": f"(hidden):{_REASON}",  # No password has this hash.
    "digest": f"(hidden):{_REASON}:0",  # Whoever knows a digest's hash can log in, but no middleware has this realm.
}


def without_hashes(label: str) -> str:
    """Return `label` itself, or its replacement if it lists users with their password hashes."""
    name, _, value = label.partition("=")
    match = _NAME.search(name.strip())
    if not match or not value.strip():
        return label
    return f"{name}={_NO_USERS['basic' if (match[1] or match[2]).casefold() == 'basic' else 'digest']}"
