"""Extracts the files and commands that the pages in docs/ show, so that tests can run them."""

from __future__ import annotations

import re
from collections.abc import Iterator

from tests.support.require import ROOT

FILE = re.compile(r"^```\n# (/\S+)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
BLOCK = re.compile(r"^```\n(.*?)^```$", re.MULTILINE | re.DOTALL)
COMMAND = re.compile(r"^(\w+)# (.*<<'?END'?\n(?:.*\n)*?END|.*)\n((?:(?!\w+# ).*\n)*)", re.MULTILINE)


def text_of(name: str) -> str:
    """Return the text of the page docs/NAME."""
    return (ROOT / "docs" / name).read_text()


def files_of(name: str) -> dict[str, str]:
    """Return the files that a page shows, by path. A file is a code block whose first line is its path as a comment."""
    return dict(FILE.findall(text_of(name)))


def commands_in(text: str) -> Iterator[tuple[str, str, str]]:
    """Yield (machine, command, output) for each command in the code blocks. A prompt looks like "web1# "."""
    for block in BLOCK.findall(text):
        yield from COMMAND.findall(block)


def section_of(name: str, heading: str) -> str:
    """Return the text between a heading of the page docs/NAME and the next heading."""
    (section,) = re.findall(rf"^#+ {heading}\n(.*?)(?=^##+ |\Z)", text_of(name), re.MULTILINE | re.DOTALL)
    return str(section)


def block_of(name: str, heading: str, language: str) -> str:
    """Return the only code block in `language` under a heading of the page docs/NAME."""
    (block,) = re.findall(rf"^```{language}\n(.*?)^```$", section_of(name, heading), re.MULTILINE | re.DOTALL)
    return str(block)


def anchor_of(heading: str) -> str:
    """Return the fragment with which a link refers to a heading."""
    return re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")
