"""Fixtures that give a test the daemon's logger, and a console that it can read."""

from __future__ import annotations

import logging
import os
import re
from collections.abc import Callable, Iterator

import pytest

from gossipd.serfcli.agent.console import Console
from gossipd.serfcli.agent.frontend import replace_line

STAMP = re.compile(r"\d{4}/\d\d/\d\d \d\d:\d\d:\d\d ")


@pytest.fixture
def logger() -> Iterator[logging.Logger]:
    logger = logging.getLogger("gossipd")
    before = logger.handlers[:], logger.level, logger.propagate
    logger.setLevel(logging.DEBUG)
    logger.propagate = False
    logger.handlers[:] = []
    yield logger
    logger.handlers[:], level, logger.propagate = before
    logger.setLevel(level)
    for name in ("gossipd.gossiper", "gossipd.handlers"):  # A SerfFrontend adds this filter.
        logging.getLogger(name).removeFilter(replace_line)


@pytest.fixture
def console(logger: logging.Logger) -> Iterator[tuple[Console, Callable[[], list[str]]]]:
    read_end, write_end = os.pipe()
    os.set_blocking(read_end, False)
    handler = Console(write_end)
    logger.addHandler(handler)

    def written() -> list[str]:
        try:
            return STAMP.sub("", os.read(read_end, 65536).decode()).split("\n")[:-1]
        except BlockingIOError:
            return []

    yield handler, written
    os.close(read_end)
    os.close(write_end)
