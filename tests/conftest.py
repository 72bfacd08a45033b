"""Hooks for all tests. They order and limit the tests, report the versions of libraries, and list what was skipped."""

from __future__ import annotations

import gc
import signal
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from importlib import import_module
from importlib.metadata import PackageNotFoundError, version
from itertools import groupby
from typing import Any

import pytest
from hypothesis import HealthCheck, settings

from tests.support import require
from tests.support.alone import IN_BACKGROUND, pytest_runtest_protocol, runs_alone
from tests.support.paths import ROOT
from tests.support.require import MARK
from tests.support.slow import IS_SOAK
from tests.support.time_limit import pytest_timeout_cancel_timer, pytest_timeout_set_timer

__all__ = ["pytest_runtest_protocol", "pytest_timeout_cancel_timer", "pytest_timeout_set_timer"]

# Every run tries the same examples. Nothing depends on their speed, because the machine may be busy.
settings.register_profile(
    "gossipd", derandomize=True, max_examples=60, deadline=None, suppress_health_check=[HealthCheck.too_slow]
)
settings.load_profile("gossipd")

DEPENDENCIES = ("trio", "msgpack", "cryptography", "sdnotify", "tomli-w", "dnspython", "h11", "hypothesis")
SLOW_LIMIT_S = 900
"""The time limit of a test that is marked as slow. That of the others is in pyproject.toml."""
FOLDER_LIMITS_S = {"tests/packages/": 900, "tests/soak/": 3600, "tests/vm/": 1800}
"""All tests in these folders are slow, and have these limits instead. They have make targets of their own."""
FIRST = (
    "tests/interop/",
    "tests/packages/test_readme.py",
    "tests/packages/test_night.py",
    "tests/packages/test_commands.py",
    "tests/packages/test_container_crashes.py",
    "tests/packages/test_pages.py",
    "tests/packages/test_resolvers.py",
    "tests/packages/test_packages.py",
    "tests/processes/",
    "tests/sim/",
)
"""The long tests, which start early and in this order. They are spread over all workers unless they share a fixture."""
FILES_BETWEEN = 3
"""This many other files run between two of those, so that the workers do not all wait for processes at once."""
FORKING = ("tests/unit/daemon/handlers/", "tests/unit/daemon/settings/", "tests/unit/ctl/commands/test_destinations.py")
"""These come first among the other files. They fork their worker for each script, which gets slower as it grows."""


def pytest_configure(config: Any) -> None:
    """Stop pytest-xdist from reordering tests, and register its marker in case it is not installed.

    Also restore the default SIGINT handler if the signal is ignored, because some tests send it.
    """
    config.option.loadscopereorder = False
    config.addinivalue_line("markers", "xdist_group(name): tests of one group run in one process")
    if signal.getsignal(signal.SIGINT) == signal.SIG_IGN:  # A script's background jobs ignore it.
        signal.signal(signal.SIGINT, signal.default_int_handler)


@pytest.hookimpl(tryfirst=True)  # This must run before pytest-xdist reads the groups.
def pytest_collection_modifyitems(config: Any, items: list[Any]) -> None:
    """Move long tests to the front, group those that must run in one worker, and give slow ones more time."""
    _select_soak_tests(config, items)
    for item in items:
        if runs_alone(item):
            item.add_marker(pytest.mark.xdist_group("alone"))
        elif not item.nodeid.startswith(FIRST) or _shares_fixture(item):
            item.add_marker(pytest.mark.xdist_group(item.nodeid.partition("::")[0]))
        for folder, limit_s in FOLDER_LIMITS_S.items():
            if item.nodeid.startswith(folder):
                item.add_marker(pytest.mark.slow)
                item.add_marker(pytest.mark.timeout(limit_s))
        if item.get_closest_marker("slow") and not item.get_closest_marker("timeout"):
            item.add_marker(pytest.mark.timeout(0 if IN_BACKGROUND else SLOW_LIMIT_S))
    items.sort(key=lambda item: (not item.nodeid.startswith(FORKING), not _shares_fixture(item)))
    long = _positions([item for path in FIRST for item in items if item.nodeid.startswith(path)], FILES_BETWEEN)
    others = _positions([item for item in items if not item.nodeid.startswith(FIRST)], 1)
    items[:] = [item for _, item in sorted(long + others, key=lambda pair: pair[0])]
    items.sort(key=runs_alone)


def _select_soak_tests(config: Any, items: list[Any]) -> None:
    """Make the tests that are marked `soak` slow tests in `make soak`, and deselect them otherwise."""
    marked = [item for item in items if item.get_closest_marker("soak")]
    for item in marked:
        item.add_marker(pytest.mark.slow)
    if not IS_SOAK:
        config.hook.pytest_deselected(items=marked)
        items[:] = [item for item in items if item not in marked]


def _positions(items: list[Any], step: int) -> list[tuple[int, Any]]:
    """Pair each item with the position of its file. The positions are `step` apart."""
    files = groupby(items, key=lambda item: item.path)
    return [(number * step, item) for number, (_, file) in enumerate(files) for item in file]


@pytest.hookimpl(hookwrapper=True)
def pytest_collection(session: Any) -> Iterator[None]:
    """Keep the garbage collector from examining all modules and collected tests again and again."""
    gc.disable()
    if hasattr(session.config, "workerinput") and session.config.args == session.config.getini("testpaths"):
        _compile_share(session.config.workerinput)
    yield
    gc.freeze()
    gc.enable()


def _compile_share(worker: dict[str, Any]) -> None:
    """Import this worker's share of the unit tests. The other workers then find their bytecode in the cache.

    In a fresh checkout, all workers would otherwise compile all files, in the same order and at the same time.
    """
    number = int(worker["workerid"].removeprefix("gw"))
    for path in sorted((ROOT / "tests/unit").rglob("test_*.py"))[number :: worker["workercount"]]:
        with suppress(Exception):  # The collection reports the error.
            import_module(".".join(path.relative_to(ROOT).with_suffix("").parts))


@pytest.hookimpl(tryfirst=True)  # This must run before the fixtures.
def pytest_runtest_setup(item: Any) -> None:
    require.in_quick_test = item.get_closest_marker("slow") is None


def _shares_fixture(item: Any) -> bool:
    """Return True if the test uses a fixture with module scope."""
    definitions = item._fixtureinfo.name2fixturedefs.values()
    return any(overrides[-1].scope == "module" for overrides in definitions)


@pytest.fixture(autouse=True)
def system_log(monkeypatch: Any) -> list[str]:
    """Keep what gossipctl logs in this process out of the machine's journal, and return those messages."""
    messages: list[str] = []
    monkeypatch.setattr("syslog.syslog", lambda priority, message: messages.append(message))
    return messages


@pytest.fixture(autouse=True)
def free_rebuilds(monkeypatch: Any) -> None:
    """Keep real CPU time out of virtual time. The daemon paces these rebuilds by what the last one has cost."""
    for module in ("services.catalog", "dns.current_zones"):
        monkeypatch.setattr(f"gossipd.daemon.{module}.thread_time", float)


@pytest.fixture
def central_europe() -> Iterator[None]:
    """Set the local time zone."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
        time.tzset()
        yield
    time.tzset()


@pytest.fixture(autouse=True)
def restore_signals() -> Iterator[None]:
    """Restore the SIGINT handler after each test, and fail a test that leaves an alarm set.

    Two daemons in one process can leave a SIGINT handler behind, because they restore handlers in any order. A leftover
    alarm would kill the worker during a later test.
    """
    before = signal.getsignal(signal.SIGINT)
    yield
    signal.signal(signal.SIGINT, before)
    assert signal.setitimer(signal.ITIMER_REAL, 0.0) == (0.0, 0.0), "the test left an alarm"


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_logreport(report: Any) -> None:
    """Remove the group that Debian's pytest-xdist appends to a test's ID, so that --last-failed finds the test."""
    if hasattr(report, "node"):  # Only the controlling process has this attribute.
        report.nodeid = report.nodeid.removesuffix("@" + report.nodeid.partition("::")[0]).removesuffix("@alone")


def pytest_report_header() -> str:
    return "with: " + ", ".join(f"{name} {_version(name)}" for name in DEPENDENCIES)


def pytest_terminal_summary(terminalreporter: Any) -> None:
    """Print one line that lists what was skipped, and why."""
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
