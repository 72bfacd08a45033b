"""Says how to install Jinja2, which is an optional dependency."""

from __future__ import annotations

import os
import sys


def jinja2_install_command() -> str:
    """Return the command that installs Jinja2 for this Python: with pipx, with apt, or with pip in a venv."""
    if os.path.exists(os.path.join(sys.prefix, "pipx_metadata.json")) or "/pipx/venvs/" in sys.prefix:
        return f"pipx inject {os.path.basename(sys.prefix)} jinja2"
    return "apt install python3-jinja2" if sys.prefix == sys.base_prefix else f"{sys.prefix}/bin/pip install jinja2"
