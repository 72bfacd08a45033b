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
        "table": "".join(_noscript_table(data)),
        "data": encode_json(data, for_terminal=False).replace("<", "\\u003c"),  # a "</script>" would end the element
        "scripts": "\n".join(f"<script>{script}</script>" for script in scripts),
    }
    return re.sub(f"<!-- ({'|'.join(parts)}) -->", lambda placeholder: parts[placeholder[1]], _read("page.html"))


def _read(name: str) -> str:
    """Return the text of one of the page's files."""
    return Path(__file__).with_name(name).read_text("utf-8")


def _csp_hash(text: str) -> str:
    """Return the Content-Security-Policy source that allows an inline script or style with exactly this text."""
    return f"'sha256-{b64encode(sha256(text.encode()).digest()).decode()}'"


def _noscript_table(data: dict[str, Any]) -> Iterator[str]:
    """Yield the HTML of a plain member table, with healthy members last, for browsers without JavaScript."""
    moment = f"{datetime.fromtimestamp(data['now'] / 1000).astimezone():%Y-%m-%d %H:%M:%S %Z (UTC%z)}"
    if data.get("error"):
        yield f"<h1>The state of the cluster is unknown</h1><p>{moment}: {escape(data['error'])}</p>"
        return
    advice = "Reload the page to update it." if data["live"] else "It is not updated."
    yield f"<p>This is a snapshot from {moment}. {advice}</p>"
    yield f"<h1>{escape(data['headline'])}</h1><table>"
    for member in sorted(data["members"], key=lambda member: member["ranks"]["state"]):
        cells = (member["name"], member["address"], member["state"], member["reason"] or "")
        yield f"<tr>{''.join(f'<td>{escape(printable(cell))}</td>' for cell in cells)}</tr>"
    yield "</table>"
