"""Runs `gossipctl web`, and reads its page in a browser."""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from tests.support.browser import Browser
from tests.support.processes import GOSSIPCTL, ROOT, WAIT_S, die_with_parent, wait_until

# In a long table, the members far from the window are lines in a gap. See rows.js.
_ROWS = """
const names = new Map(latest?.members.map(member => [member.label, member.name]));
return [...document.querySelectorAll("tr[data-name], tr.gap")]
  .flatMap(row => row.dataset.name ?? row.textContent.split("\\n").map(label => names.get(label)));
"""
_SCROLL_TO_NAME = """
const {label} = latest.byName.get(arguments[0]), lines = cell => cell.textContent.split("\\n");
const cell = [...document.querySelectorAll("td.name")].find(cell => lines(cell).includes(label));
const {top, height} = cell.parentElement.getBoundingClientRect();
scrollBy(0, top + height * lines(cell).indexOf(label) / lines(cell).length - innerHeight / 2);
await new Promise(requestAnimationFrame);
"""


@contextmanager
def serving(environment: Mapping[str, str]) -> Iterator[tuple[subprocess.Popen[str], str]]:
    """Run `gossipctl web` with these variables, and yield its process and the URL that it prints."""
    process = subprocess.Popen(
        [*GOSSIPCTL, "web"],
        cwd=ROOT,
        env=os.environ | dict(environment),
        text=True,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        preexec_fn=die_with_parent,
    )
    try:
        assert process.stdout is not None
        yield process, process.stdout.readline().strip()
    finally:
        process.kill()
        process.communicate(timeout=WAIT_S)


class Page(Browser):
    """A browser with questions about the page. Selectors are those of CSS."""

    def texts(self, selector: str) -> list[str]:
        """Return the text of each matching element, with single spaces."""
        found = self.run("return [...document.querySelectorAll(arguments[0])].map(one => one.textContent)", selector)
        return [" ".join(text.split()) for text in found]

    def text_of(self, selector: str) -> str:
        return " ".join(self.texts(selector))

    def rows(self) -> list[str]:
        """Return the full names of the members in the table, in its order."""
        return list(self.run(_ROWS))

    def scroll_to_row(self, name: str) -> str:
        """Scroll to a member as the browser's search would, wait for its row, and return the row's selector."""
        self.run(_SCROLL_TO_NAME, name)
        return f'tr[data-name="{name}"]'

    def box(self, selector: str) -> dict[str, float]:
        """Return the position of an element in the window."""
        return dict(self.run("return document.querySelector(arguments[0]).getBoundingClientRect().toJSON()", selector))

    def is_in_window(self, selector: str) -> bool:
        box = self.box(selector)
        width, height = self.run("return [innerWidth, innerHeight]")
        return bool(0 <= box["left"] < box["right"] <= width and 0 <= box["top"] < box["bottom"] <= height)

    def has_focus(self, selector: str) -> bool:
        return bool(self.run("return document.activeElement.matches(arguments[0])", selector))

    def tab(self) -> tuple[str, str]:
        """Return the title and the icon's URL."""
        title, icon = self.run("return [document.title, document.querySelector('link[rel=icon]').href]")
        return title, icon

    def wait_for(self, selector: str, text: str) -> None:
        """Wait until the elements contain `text`."""
        wait_until(lambda: text in self.text_of(selector), lambda: f"{text!r} in {self.text_of(selector)!r}")

    def update(self, data: dict[str, Any]) -> None:
        """Draw `data` as if a poll had returned it."""
        self.run("accept(JSON.parse(arguments[0])); draw()", json.dumps(data))
