"""Converts a manual page to Markdown. It knows the macros that the pages in man/ use, and raises on any other.

`mandoc -T markdown` is not used, because its output has no links or tables, and puts markup into code blocks.
"""

from __future__ import annotations

import re
import textwrap
from collections.abc import Container, Iterable, Iterator
from itertools import takewhile

from tests.support.pages import anchor_of

WIDTH = 120
CODE_MACROS = {"Ar", "Cm", "Dv", "Ev", "Fl", "Ic", "Li", "Nm", "Oo", "Op", "Pa", "Ql", "Sy"}
CALLABLE = {*CODE_MACROS, "Em", "No", "Ns", "Oc", "Sx"}
CLOSING = {".", ",", ":", ";", ")"}
ESCAPES = {r"\&": "", r"\(aq": "'", r"\(dq": '"', r"\-": "-", r"\e": "\\"}


def to_markdown(source: str, pages: Container[str]) -> str:
    """Convert mdoc. A reference to one of `pages`, which have names like "gossipd.8", becomes a link."""
    head, _, rest = source.partition("\n.Nd ")
    summary, *lines = rest.splitlines()
    ((section, name),) = re.findall(r"^\.Dt \S+ (\d).*^\.Nm (\S+)", head, re.MULTILINE | re.DOTALL)
    body = _Converter(name, pages).blocks(iter(lines), WIDTH)
    return "\n\n".join([f"# {name}({section}): {summary}", *body]) + "\n"


class _Converter:
    def __init__(self, name: str, pages: Container[str]) -> None:
        self._name = name
        self._pages = pages

    def blocks(self, lines: Iterator[str], width: int) -> Iterator[str]:
        """Yield the headings, paragraphs, lists and code blocks."""
        paragraph: list[str] = []
        is_synopsis = False
        for line in lines:
            macro, _, arguments = line.partition(" ")
            is_block = macro in (".Sh", ".Ss", ".Pp", ".Bd", ".Dl", ".Bl")
            if paragraph and (is_block or (is_synopsis and macro == ".Nm")):
                yield self._paragraph(paragraph, width)
                paragraph = []
            if macro == ".Sh":
                is_synopsis = arguments == "SYNOPSIS"
                yield f"## {arguments.capitalize()}"
            elif macro == ".Ss":
                yield f"### {_prose(arguments)}"
            elif macro == ".Bd":
                yield "\n".join(["```", *map(_unescaped, takewhile(".Ed".__ne__, lines)), "```"])
            elif macro == ".Dl":
                yield f"```\n{self._plain(arguments.split())}\n```"
            elif macro == ".Bl":
                yield self._list(arguments.split()[0], _items(lines), width)
            elif not is_block:
                paragraph.append(line)
        if paragraph:
            yield self._paragraph(paragraph, width)

    def _list(self, kind: str, items: list[list[str]], width: int) -> str:
        if kind == "-column":
            header, *rows = ([self._plain(cell.split()) for cell in row.split(" Ta ")] for (row,) in items)
            return "\n".join(f"| {' | '.join(cells)} |" for cells in (header, ["---"] * len(header), *rows))
        entries = []
        for number, (term, *body) in enumerate(items, 1):
            marker = f"{number}. " if kind == "-enum" else "* "
            title = [f"**{self._inline(term.split())}**"] if term else []
            text = "\n\n".join([*title, *self.blocks(iter(body), width - len(marker))])
            entries.append(marker + textwrap.indent(text, " " * len(marker)).lstrip())
        return "\n\n".join(entries)

    def _paragraph(self, lines: list[str], width: int) -> str:
        parts = re.split(r"^\.(.*)$", "\n".join(lines), flags=re.MULTILINE)  # Text and macro lines alternate.
        text = " ".join(self._macro(part.split()) if index % 2 else _prose(part) for index, part in enumerate(parts))
        # A link stays on one line, and no line begins with a word that would start a list, a heading or a quotation.
        text = re.sub(r" (?=([-+*>=]+|#+|\d+[.)])( |$)|[^][]*\]\()", "\0", " ".join(text.split()))
        return textwrap.fill(text, width, break_long_words=False, break_on_hyphens=False).replace("\0", " ")

    def _macro(self, words: list[str]) -> str:
        if words[0] not in {*CALLABLE, "Dq", "Pq", "Xr"}:
            raise ValueError(f"unknown macro: .{words[0]}")
        return self._inline(words)

    def _inline(self, words: list[str]) -> str:
        """Convert the words of a macro line."""
        macro, *rest = words
        if rest and rest[-1] in CLOSING:
            return self._inline(words[:-1]) + rest[-1]
        if macro == "Xr":
            name, section = rest
            is_ours = f"{name}.{section}" in self._pages
            return f"[{name}({section})]({name}.{section}.md)" if is_ours else f"{name}({section})"
        if macro == "Pq":
            return f"({self._inline(rest)})"
        if macro == "Dq":
            return f'"{self._inline(rest)}"'
        text = self._plain(words)
        if macro == "Sx":
            return f"[{text.capitalize()}](#{anchor_of(text)})"
        if macro in CODE_MACROS:
            return f"`` {text} ``" if "`" in text else f"`{text}`"
        return f"{_prose(macro)} {self._inline(rest)}" if rest and macro not in CALLABLE else _prose(text)

    def _plain(self, words: list[str]) -> str:
        """Return the text that the words of a macro line print."""
        if words == ["Nm"]:
            return self._name
        text = space = macro = ""
        for word in ["Oo", *words[1:], "Oc"] if words[0] == "Op" else words:
            if word == "Ns":
                space = ""
            elif word == "Oo":
                text, space = f"{text}{space}[", ""
            elif word == "Oc" or word in CLOSING:
                text, space = text + word.replace("Oc", "]"), " "
            elif word in CALLABLE:
                macro = word
            else:
                dash = "-" if macro == "Fl" and word != "|" else ""
                text, space = f"{text}{space}{dash}{_unescaped(word)}", " "
        return text


def _items(lines: Iterable[str]) -> list[list[str]]:
    """Consume a list up to its end. Each item is its term, followed by its lines."""
    items: list[list[str]] = []
    depth = 0
    for line in lines:
        depth += line.startswith(".Bl") - (line == ".El")
        if depth < 0:
            break
        if depth == 0 and line.startswith(".It"):
            items.append([line[4:]])
        else:
            items[-1].append(line)
    return items


def _unescaped(text: str) -> str:
    return re.sub(r"\\(\(..|.)", lambda found: ESCAPES[found[0]], text)


def _prose(text: str) -> str:
    """Escape what Markdown would interpret. Backticks in pairs already mark code in the programs' help texts."""
    markup = r"(`\w[^`]*`)|[\\*<`$~]|\b_|_\b"
    return re.sub(markup, lambda found: found[1] or "\\" + found[0], _unescaped(text))
