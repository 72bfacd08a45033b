"""Converts a page of docs/reference to a manual page. Tables become tagged lists, which fit any terminal."""

from __future__ import annotations

import posixpath
import re
import textwrap

DATE = "December 30, 2026"
BLOCK = re.compile(r"^```.*?^```$|^\S.*?(?=\n\n|\n\Z)", re.MULTILINE | re.DOTALL)
INLINE = re.compile(r"`(?P<code>[^`]+)`|\*\*(?P<bold>.+?)\*\*|\*(?P<italic>\w[^*]*)\*")


def to_mdoc(source: str) -> str:
    """Convert a page whose title looks like "# NAME(7): summary"."""
    title, *blocks = BLOCK.findall(source)
    ((name, section, summary),) = re.findall(r"^# (\S+)\((\d)\): (.*)", title)
    page = f".Dd {DATE}\n.Dt {name.upper()} {section}\n.Os\n.Sh NAME\n.Nm {name}\n.Nd {summary}\n.Sh DESCRIPTION\n"
    return re.sub(r"^(\.S[hs] .*\n)\.Pp\n", r"\1", page + "".join(map(_block, blocks)), flags=re.MULTILINE)


def escaped(text: str) -> str:
    """Escape backslashes, quotes and a leading period, which roff would interpret."""
    safe = text.replace("\\", "\\e").replace('"', "\\(dq").replace("'", "\\(aq")
    safe = re.sub(r"(?<!\S)--(?= \w)", r"\\-\\-", safe)  # mandoc would take it for a dash between words
    return _without_request(safe)


def filled(roff: str) -> str:
    """Break escaped text into lines within mandoc's 80 bytes, with each sentence starting on a new one."""
    sentences = roff.replace(". ", ".\n").split("\n")
    lines = [line for sentence in sentences for line in textwrap.wrap(sentence, 78, break_on_hyphens=False)]
    return "".join(f"{_without_request(line)}\n" for line in lines)


def _without_request(line: str) -> str:
    """Keep roff from reading a line that begins with a period as a request."""
    return "\\&" + line if line.startswith(".") else line


def _block(block: str) -> str:
    if block.startswith("## "):
        return f".Sh {block[3:].upper()}\n"
    if block.startswith("### "):
        return f".Ss {block[4:]}\n"
    if block.startswith("```"):
        return "\n".join([".Bd -literal -offset indent", *map(escaped, block.splitlines()[1:-1]), ".Ed\n"])
    if block.startswith("* "):
        items = "".join(f".It\n{filled(_inline(item))}" for item in block[2:].split("\n* "))
        return f".Bl -bullet\n{items}.El\n"
    if block.startswith("|"):
        return _table(block)
    return f".Pp\n{filled(_inline(block))}"


def _table(block: str) -> str:
    """Return an item for each row. With several columns after the term, each cell is labeled with its heading."""
    (_, *headings), _, *rows = ([cell.strip() for cell in line[1:-1].split("|")] for line in block.splitlines())
    items = []
    for term, *cells in rows:
        if len(headings) > 1:
            cells = [f"{heading}: {cell}" for heading, cell in zip(headings, cells, strict=True) if cell]
        items.append(f'.It "{_inline(term)}\\&"\n' + ".br\n".join(filled(_inline(cell)) for cell in cells))
    return f".Bl -tag -width Ds\n{''.join(items)}.El\n"


def _inline(text: str) -> str:
    def font(found: re.Match[str]) -> str:
        if found["italic"]:
            return f"\\fI{found['italic']}\\fR"
        return f"\\fB{found['code'] or found['bold'].replace('`', '')}\\fR"

    linked = re.sub(r"\[([^][]+)\]\(([^)#]*)[^)]*\)", _link, " ".join(text.split()))
    return INLINE.sub(font, escaped(linked))


def _link(found: re.Match[str]) -> str:
    """Return the text of a link, and say where its target is installed unless that is obvious."""
    text, target = found.groups()
    if target.startswith("../"):
        target = posixpath.join("/usr/share/doc/gossipd", target.removeprefix("../"))
    target = re.sub(r"\.(\d)\.md$", r"(\1)", target)
    return text if target in text else f"{text} (see {target})"
