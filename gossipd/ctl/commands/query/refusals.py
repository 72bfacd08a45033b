"""Shows which key has signed a query that members have refused, and which others the user has."""

from __future__ import annotations

import os
from shlex import quote

from gossipd.base.text import printable
from gossipd.client.operations.signing_key import AgentKey, SigningKey, certificate_beside
from gossipd.ctl.text.output import INDENT, warn, write_error


def list_keys(key: SigningKey) -> None:
    """Write the values that --key could have instead, if there are any."""
    used = key.identity or AgentKey(key.public).blob
    lines = [each.describe("  # ") + (" (used)" if each.blob == used else "") for each in key.agent_keys]
    if os.path.isfile(certificate := certificate_beside(key.name)):
        lines.append(quote(certificate))
    if lines:
        warn(f"signed with {key.name}; you have these keys:")
        write_error("".join(f"{INDENT}--key {printable(line)}\n" for line in lines))
