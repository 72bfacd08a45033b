"""Says how to install Jinja2, which is an optional dependency."""

from __future__ import annotations

import json
import shlex
import sys
from contextlib import suppress
from pathlib import Path
from shutil import which
from urllib.parse import unquote, urlsplit

SYSTEM_PREFIX = "/usr"  # The distribution's package manager owns the Python that is installed here.


def jinja2_install_command() -> str:
    """Return the command that adds Jinja2 to this Python, with the tool that manages its packages."""
    prefix = Path(sys.prefix)
    python = shlex.quote(sys.executable)
    if sys.prefix == SYSTEM_PREFIX:
        return f"{'dnf' if which('dnf') and not which('apt') else 'apt'} install python3-jinja2"
    if (prefix / "pipx_metadata.json").exists() or "/pipx/venvs/" in sys.prefix:
        return f"pipx inject {shlex.quote(prefix.name)} jinja2"
    if (prefix / "uv-receipt.toml").exists() and (source := _source_arguments(prefix)):
        # `uv tool upgrade` would remove a package that `uv pip` has added.
        return f"uv tool install --with jinja2 {shlex.join(source)}"
    with suppress(OSError):
        if b"\nuv = " in (prefix / "pyvenv.cfg").read_bytes():  # Such an environment has no pip.
            return f"uv pip install --python {python} jinja2"
    return f"{python} -m pip install jinja2"


def _source_arguments(prefix: Path) -> list[str]:
    """Return the arguments that install gossipd from where it came (PEP 610), or [] if that is unknown or gone."""
    for record in prefix.glob("lib/*/site-packages/gossipd-*.dist-info/direct_url.json"):
        with suppress(OSError, ValueError, LookupError):
            origin = json.loads(record.read_bytes())
            url = origin["url"]
            if url.startswith("file:") and not Path(unquote(urlsplit(url).path)).exists():
                return []
            if repository := origin.get("vcs_info"):
                revision = repository.get("requested_revision")
                return [f"git+{url}@{revision}" if revision else f"git+{url}"]
            return ["--editable", url] if origin.get("dir_info", {}).get("editable") else [url]
    return []
