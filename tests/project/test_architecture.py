"""docs/architecture.md lists every package, and none that is not there; every module says what it is."""

from __future__ import annotations

import ast

from tests.support.paths import ROOT

PACKAGE = ROOT / "gossipd"


def listed_packages() -> set[str]:
    """Paths below gossipd/ that the listing under "Packages" names."""
    listing = (ROOT / "docs/architecture.md").read_text().split("## Packages\n")[1].split("```")[1]
    found, parent = set(), ""
    for line in listing.splitlines()[2:]:
        name = line.split()[0].rstrip("/")
        parent = name if line.startswith("  " + name) else parent
        found.add(name if parent == name else f"{parent}/{name}")
    return found


def test_the_listing_names_exactly_the_packages_that_exist():
    exist = {str(path.parent.relative_to(PACKAGE)) for path in PACKAGE.rglob("*/__init__.py")}
    assert listed_packages() == exist


def test_every_module_begins_with_a_sentence_that_says_what_it_is():
    modules = [path for path in PACKAGE.rglob("*.py") if path.name != "__init__.py"]
    assert [str(path) for path in modules if not ast.get_docstring(ast.parse(path.read_text()))] == []
