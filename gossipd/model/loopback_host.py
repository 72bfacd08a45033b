"""The Host headers that a server on a loopback address accepts.

Any other one means DNS rebinding: the name of another site resolves to the loopback address.
"""

from __future__ import annotations

import re

LOOPBACK_HOST = re.compile(r"(?:localhost|127(?:\.[0-9]{1,3}){3}|\[::1\])(?::(?P<port>[0-9]{1,5}))?", re.IGNORECASE)
