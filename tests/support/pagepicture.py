"""Draws docs/web.png, the page of `gossipctl web` for a fleet in which a rack has failed. Run by `make picture`."""

from __future__ import annotations

import sys
from pathlib import Path

from tests.support.fleet import Fleet
from tests.support.processes import wait_until
from tests.support.web_page import Page, serving


def draw(path: Path) -> None:
    """Open the page for 300 members in a browser, and save a screenshot at `path`."""
    with Fleet(300) as fleet, serving(fleet.environment) as (_, url), Page() as page:
        fleet.fail_rack(ago_s=120)
        page.resize(1200, 690)
        page.open(url)
        page.wait_for("#troubles", "rack=r7")
        wait_until(lambda: "No journal" not in page.text_of("#timeline"), "the journal has been read")
        page.picture(path)


if __name__ == "__main__":
    draw(Path(sys.argv[1]))
