"""Writes the generated parts of the manual: `python -m tests.support.manual`.

Each page of the reference has one source, and exists both in man/ and in docs/reference/. The packages' changelogs get
the upgrade steps of CHANGELOG.md.
"""

from __future__ import annotations

import re
import textwrap
from pathlib import Path

from tests.support.markdown_to_mdoc import to_mdoc
from tests.support.mdoc_to_markdown import to_markdown
from tests.support.paths import ROOT
from tests.support.program_pages import PAGES

MAN = ROOT / "man"
REFERENCE = ROOT / "docs/reference"
WRITTEN_IN_MDOC = ("gossipd.8", "gossipd-from-serf.7", "gossipd-handlers.7", "gossipd-resume.8")
NOTICE = "Do not edit: python -m tests.support.manual generates this file."


def reference() -> dict[Path, str]:
    """Return the text of each generated page."""
    mdoc = {name: page() for name, page in PAGES.items()}
    files = {MAN / name: text for name, text in mdoc.items()}
    mdoc |= {name: (MAN / name).read_text() for name in WRITTEN_IN_MDOC}
    markdown = {path.stem: path.read_text() for path in REFERENCE.glob("*.md") if path.stem not in mdoc}
    for name, text in mdoc.items():
        files[REFERENCE / f"{name}.md"] = f"<!-- {NOTICE} -->\n\n{to_markdown(text, {*mdoc, *markdown})}"
    for name, text in markdown.items():
        files[MAN / name] = f'.\\" {NOTICE}\n{to_mdoc(text)}'
    return files


def package_changelogs() -> dict[Path, str]:
    """Return the files with the packages' changelogs, whose newest entries list the upgrade steps."""
    section = (ROOT / "CHANGELOG.md").read_text().partition("### Before you upgrade\n")[2].partition("\n#")[0]
    plain = re.sub(r"\[([^]]+)\]\(docs/([^)#]+)[^)]*\)", r"\1 (\2)", section).replace("**", "").replace("`", '"')
    items = [
        "CHANGELOG.md and the pages named below are in /usr/share/doc/gossipd. Before you upgrade, check these steps:",
        *(" ".join(step.split()) for step in plain.split("\n* ")[1:]),
    ]
    files = {}
    for name, bullet, entry in (
        ("debian/changelog", "  * ", r"(.*?\n\n).*?(\n\n -- .*)"),
        ("rpm/gossipd.spec", "- ", r"(.*\n%changelog\n.*?\n).*?(\n\n.*|\n\Z)"),
    ):
        path = ROOT / "packaging" / name
        ((head, tail),) = re.findall(entry, path.read_text(), re.DOTALL)
        wrapper = textwrap.TextWrapper(79, bullet, " " * len(bullet), break_on_hyphens=False)
        files[path] = head + "\n".join(map(wrapper.fill, items)) + tail
    return files


def generated() -> dict[Path, str]:
    return reference() | package_changelogs()


if __name__ == "__main__":
    for path, text in generated().items():
        path.write_text(text)
