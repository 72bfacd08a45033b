"""Assembles the page of `gossipctl web` into one HTML document that loads nothing from elsewhere."""

from __future__ import annotations

import re
from base64 import b64encode
from collections.abc import Iterator
from datetime import datetime
from hashlib import sha256
from html import escape
from pathlib import Path
from typing import Any

from gossipd.base.text import printable
from gossipd.ctl.text.output import encode_json

# The files that are inlined, in this order. Each becomes an element of its own.
STYLES = ("page.css", "members.css")
SCRIPTS = (
    "format.js",
    "dom.js",
    "keyboard.js",
    "cluster.js",
    "view.js",
    "widgets.js",
    "header.js",
    "troubles.js",
    "jobs.js",
    "timeline.js",
    "history.js",
    "rows.js",
    "table.js",
    "map.js",
    "members.js",
    "details.js",
    "connection.js",
    "page.js",
)
# Only a script can pass the fragment on. The new navigation replaces the forwarding page in the browser's history.
FORWARDING_SCRIPT = (
    "const link = document.links[0]; link.hash = location.hash; "
    "if (link.hasAttribute('data-automatic')) location.replace(link.href)"
)


def render_page(data: dict[str, Any]) -> str:
    """Return `page.html` with its placeholders, such as `<!-- data -->`, filled in."""
    styles = [_read(name) for name in STYLES]
    scripts = [_read(name) for name in SCRIPTS]
    policy = (
        f"default-src 'none'; connect-src 'self'; script-src {' '.join(map(_csp_hash, scripts))}; "
        f"style-src {' '.join(map(_csp_hash, styles))}; img-src data:; base-uri 'none'; form-action 'none'"
    )
    parts = {
        "policy": f'<meta http-equiv="Content-Security-Policy" content="{policy}">',
        "styles": "\n".join(f"<style>{style}</style>" for style in styles),
        "table": "".join(_noscript_page(data)),
        "data": encode_json(data, for_terminal=False).replace("<", "\\u003c"),  # a "</script>" would end the element
        "scripts": "\n".join(f"<script>{script}</script>" for script in scripts),
    }
    return re.sub(f"<!-- ({'|'.join(parts)}) -->", lambda placeholder: parts[placeholder[1]], _read("page.html"))


def render_forwarding_page(path: str, *, is_automatic: bool) -> str:
    """Return a page without data that leads to `path` with its own fragment, at once or after a click."""
    policy = f"default-src 'none'; script-src {_csp_hash(FORWARDING_SCRIPT)}; img-src data:; base-uri 'none'"
    refresh = f'<noscript><meta http-equiv="refresh" content="0; url={path}"></noscript>' if is_automatic else ""
    return (
        f'<!doctype html><meta http-equiv="Content-Security-Policy" content="{policy}">{refresh}'
        '<meta name="color-scheme" content="light dark"><link rel="icon" href="data:,"><title>gossipd</title>'
        f'<a href="{path}"{" data-automatic" if is_automatic else ""}>Show the cluster</a>'
        f"<script>{FORWARDING_SCRIPT}</script>"
    )


def _read(name: str) -> str:
    """Return the text of one of the page's files."""
    return Path(__file__).with_name(name).read_text("utf-8")


def _csp_hash(text: str) -> str:
    """Return the Content-Security-Policy source that allows an inline script or style with exactly this text."""
    return f"'sha256-{b64encode(sha256(text.encode()).digest()).decode()}'"


def _noscript_page(data: dict[str, Any]) -> Iterator[str]:
    """Yield the HTML for browsers without JavaScript: the troubles, and a member table with healthy members last."""
    moment = f"{_local_time(data['now']):%Y-%m-%d %H:%M:%S %Z (UTC%z)}"
    if data.get("error"):
        yield f"<h1>The state of the cluster is unknown</h1><p>{moment}: {escape(data['error'])}</p>"
        return
    advice = "Reload the page to update it." if data["live"] else "It is not updated."
    yield f"<p>This is a snapshot from {moment}. {advice}</p>"
    yield f"<h1>{escape(data['headline'])}</h1>"
    if data["groups"]:
        yield f"<h2>Troubles</h2><ul>{''.join(map(_noscript_trouble, data['groups']))}</ul>"
    yield "<h2>Members</h2><table>"
    for member in sorted(data["members"], key=lambda member: member["ranks"]["state"]):
        cells = (member["name"], member["address"], member["state"], member["reason"] or "")
        yield f"<tr>{''.join(f'<td>{_html(cell)}</td>' for cell in cells)}</tr>"
    yield "</table>"


def _noscript_trouble(group: dict[str, Any]) -> str:
    """Return the list item for a group of troubles, with all its members."""
    since = f"{'harmless, ' if group['harmless'] else ''}since {_local_time(group['since']):%Y-%m-%d %H:%M:%S %Z}"
    names = ", ".join(group["members"])
    outages = f"; {group['outages']}" if group["outages"] else ""
    return f"<li><b>{_html(group['reason'])}</b> ({since}): {_html(names + outages)}</li>"


def _html(text: str) -> str:
    return escape(printable(text))


def _local_time(time_ms: int) -> datetime:
    return datetime.fromtimestamp(time_ms / 1000).astimezone()
