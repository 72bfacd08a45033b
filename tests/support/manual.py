"""Writes the generated parts of the manual: `python -m tests.support.manual`.

Each page of the reference has one source, and exists both in man/ and in docs/reference/. The packages' changelogs get
the upgrade steps of CHANGELOG.md.
"""

from __future__ import annotations

import re
import textwrap
from datetime import date
from pathlib import Path

from tests.support.markdown_to_mdoc import to_mdoc
from tests.support.mdoc_to_markdown import to_markdown
from tests.support.paths import ROOT
from tests.support.program_pages import PAGES

MAN = ROOT / "man"
REFERENCE = ROOT / "docs/reference"
WRITTEN_IN_MDOC = ("gossipd.8", "gossipd-from-serf.7", "gossipd-resume.8")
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


def upgrade_steps(release: str, bullet: str) -> str:
    """Return the upgrade steps in a section of CHANGELOG.md as a list in plain text."""
    section = release.partition("### Before you upgrade\n")[2].partition("\n#")[0]
    unlinked = re.sub(r"\[((?:`[^`]*`|[^][`])+)\]\(docs/([^)#]+)[^)]*\)", r"\1 (\2)", section)
    plain = unlinked.replace("**", "").replace("`", '"')
    items = f"CHANGELOG.md and the pages that it names are in /usr/share/doc/gossipd. {plain}".split("\n* ")
    wrapper = textwrap.TextWrapper(79, bullet, " " * len(bullet), break_on_hyphens=False)
    return "\n".join(wrapper.fill(" ".join(item.split())) for item in items)


def package_changelogs() -> dict[Path, str]:
    """Return the files with the packages' changelogs, which have an entry for each release."""
    (maintainer,) = re.findall(r"^Maintainer: (.+)", (ROOT / "packaging/debian/control").read_text(), re.MULTILINE)
    deb, rpm = [], []
    releases = (ROOT / "CHANGELOG.md").read_text().split("\n## ")[1:]
    for position, release in enumerate(releases, 1):
        heading = re.match(r"(\d+\.\d+) \((.+)\)\n", release)
        assert heading, "a section of CHANGELOG.md begins like this: ## 0.2 (2027-01-01)"
        version, day = f"{heading[1]}.0", date.fromisoformat(heading[2])
        second = sum(f"({day})\n" in earlier for earlier in releases[position:])  # Debian wants increasing times.
        deb.append(
            f"gossipd ({version}) unstable; urgency=medium\n\n{upgrade_steps(release, '  * ')}\n\n"
            f" -- {maintainer}  {day:%a, %d %b %Y} 00:00:{second:02} +0000\n"
        )
        rpm.append(f"* {day:%a %b %d %Y} {maintainer} - {version}-1\n{upgrade_steps(release, '- ')}\n")
    spec = ROOT / "packaging/rpm/gossipd.spec"
    head, marker, _ = spec.read_text().partition("\n%changelog\n")
    return {ROOT / "packaging/debian/changelog": "\n".join(deb), spec: head + marker + "\n".join(rpm)}


def generated() -> dict[Path, str]:
    return reference() | package_changelogs()


if __name__ == "__main__":
    for path, text in generated().items():
        path.write_text(text)
