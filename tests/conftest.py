"""Shared by all tests: their order, the versions that they ran with, and a last line for what was not tested."""

from __future__ import annotations

import signal
from collections import Counter
from collections.abc import Iterator
from importlib.metadata import PackageNotFoundError, version
from typing import Any

import pytest

from tests.support.require import MARK

DEPENDENCIES = ("trio", "msgpack", "cryptography", "sdnotify", "tomli-w", "dnspython", "hypothesis")


SLOW = ("tests/interop/", "tests/processes/", "tests/sim/")
"""Directories whose tests run first, and in any process unless they share a fixture."""


def pytest_configure(config: Any) -> None:
    """Keep pytest-xdist from changing the order of the tests, and know its marker where it is not installed. React to
    Ctrl-C in any case: tests press it."""
    config.option.loadscopereorder = False
    config.addinivalue_line("markers", "xdist_group(name): tests of one group run in one process")
    if signal.getsignal(signal.SIGINT) == signal.SIG_IGN:  # as in background jobs of a script
        signal.signal(signal.SIGINT, signal.default_int_handler)


@pytest.hookimpl(tryfirst=True)  # before pytest-xdist reads the groups
def pytest_collection_modifyitems(items: list[Any]) -> None:
    """Start with the slow tests. Tests of one group run in one process, one after the other."""
    for item in items:
        if not item.nodeid.startswith(SLOW) or _shares_fixture(item):
            item.add_marker(pytest.mark.xdist_group(item.nodeid.partition("::")[0]))
    items.sort(key=lambda item: (not item.nodeid.startswith(SLOW), not _shares_fixture(item)))


def _shares_fixture(item: Any) -> bool:
    definitions = item._fixtureinfo.name2fixturedefs.values()
    return any(found[-1].scope == "module" for found in definitions)


@pytest.fixture(autouse=True)
def signals_as_before() -> Iterator[None]:
    """Fail a test that leaves an alarm: it would end a later one, and the whole run.

    Two daemons in one process may leave a handler for SIGINT, as they restore the one before in any order.
    """
    before = signal.getsignal(signal.SIGINT)
    yield
    signal.signal(signal.SIGINT, before)
    assert signal.setitimer(signal.ITIMER_REAL, 0.0) == (0.0, 0.0), "the test left an alarm"


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_logreport(report: Any) -> None:
    """Without the group in a test's name, which Debian's pytest-xdist adds: --last-failed would not find the test."""
    if hasattr(report, "node"):  # in the process that collects the results
        report.nodeid = report.nodeid.removesuffix("@" + report.nodeid.partition("::")[0])


def pytest_report_header() -> str:
    return "with: " + ", ".join(f"{name} {_version(name)}" for name in DEPENDENCIES)


def pytest_terminal_summary(terminalreporter: Any) -> None:
    untested = Counter(_reason(report) for report in terminalreporter.stats.get("skipped", []))
    if not untested:
        return
    listed = "; ".join(f"{what} ({count} skipped)" for what, count in untested.items())
    terminalreporter.write_line(f"{MARK}{listed}", yellow=True, bold=True)


def _reason(report: Any) -> str:
    text = report.longrepr[2] if isinstance(report.longrepr, tuple) else str(report.longrepr)
    return str(text).removeprefix("Skipped: ").removeprefix(MARK)


def _version(name: str) -> str:
    try:
        return version(name)
    except PackageNotFoundError:
        return "missing"
