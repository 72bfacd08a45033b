"""The README links to every document, and every link between the project's files has a target."""

from __future__ import annotations

import re
from pathlib import Path

from tests.support.paths import ROOT

PAGES = [*ROOT.glob("*.md"), *ROOT.glob("docs/*.md")]


def linked(page: Path) -> set[Path]:
    """Return the files that a page links to or embeds."""
    targets = re.findall(r"\]\(([^)#]+)", page.read_text())
    return {(page.parent / target).resolve() for target in targets if "://" not in target}


def test_every_link_leads_to_a_file():
    assert [(page.name, path) for page in PAGES for path in linked(page) if not path.exists()] == []


def test_readme_links_every_document():
    documents = {path for folder in ("docs", "man") for path in (ROOT / folder).rglob("*") if path.is_file()}
    documents -= {path for path in documents if "__pycache__" in path.parts}
    assert documents - linked(ROOT / "README.md") == set()
