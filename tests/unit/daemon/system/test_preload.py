"""A running daemon imports nothing: what its functions import is loaded before, or belongs to the start."""

from __future__ import annotations

import ast
from collections.abc import Iterator

from gossipd.daemon.system import threads
from gossipd.daemon.system.threads import ALWAYS, TO_ENCRYPT, preload
from tests.project.test_layers import MODULES, within
from tests.support.virtual import in_virtual_time

OTHER_PROGRAMS = ("ctl", "client", "rpc.plain", "serfcli")
AT_THE_START = {
    ("gossipd.__main__", "signal"),
    ("gossipd.__main__", "gossipd.daemon.main"),
    ("gossipd.__main__", "gossipd.serfcli.main"),
    # the only version that needs it loads it with the ciphers
    ("gossipd.core.wire.secure", "cryptography.hazmat.primitives.serialization"),
    ("gossipd.config.source", "gossipd.config.syntax_errors"),  # loaded with the settings
    ("gossipd.daemon.gossip.seed_sources", "dns.exception"),
    ("gossipd.daemon.gossip.seed_sources", "dns.resolver"),
    ("gossipd.daemon.discovery.supervisor", "gossipd.daemon.discovery.mdns"),  # loaded in a thread, if it is configured
    ("gossipd.daemon.main", "gossipd.daemon"),
    ("gossipd.daemon.main", "gossipd.daemon.frontend"),
    ("gossipd.daemon.system.systemd", "sdnotify"),
    ("gossipd.serfcli.agent.main", "gossipd.daemon"),
    ("gossipd.serfcli.agent.main", "gossipd.serfcli.agent.frontend"),
}


def imported_in_functions() -> Iterator[tuple[str, str]]:
    """(module, what one of its functions imports), in all that a daemon consists of."""
    for name, path in MODULES.items():
        if within(name, OTHER_PROGRAMS) and not within(name, ("serfcli.agent",)):
            continue
        for function in ast.walk(ast.parse(path.read_text())):
            if isinstance(function, (ast.FunctionDef, ast.AsyncFunctionDef)):
                for node in ast.walk(function):
                    if isinstance(node, ast.Import):
                        yield from ((name, alias.name) for alias in node.names)
                    elif isinstance(node, ast.ImportFrom):
                        yield name, node.module or ""


def test_what_functions_import_is_loaded_before_it_is_needed():
    late = set(imported_in_functions())
    assert {one for one in late if one[1] not in (*ALWAYS, *TO_ENCRYPT)} == AT_THE_START


@in_virtual_time
async def test_modules_are_loaded_by_what_is_configured_and_again_after_a_failure(monkeypatch):
    loaded: list[str] = []
    failures = [OSError(24, "Too many open files")]

    async def in_thread(load, module):
        if module == "json" and failures:
            raise failures.pop()
        loaded.append(module)

    monkeypatch.setattr(threads, "in_thread", in_thread)
    await preload(False)
    assert loaded == list(ALWAYS)
    loaded.clear()
    await preload(True)
    assert loaded == [*ALWAYS, *TO_ENCRYPT]
