"""What the core reads only once, when its objects are made, either needs a restart or is passed on by `configure`."""

from __future__ import annotations

import ast
from collections.abc import Iterator

from gossipd.config.schema import CORE, NEEDS_RESTART
from gossipd.core.serf.config import SerfConfig
from gossipd.core.swim.config import SwimConfig
from tests.support.paths import ROOT

CORE_FILES = ROOT / "gossipd" / "core"
FIELDS = {*SwimConfig.__dataclass_fields__, *SerfConfig.__dataclass_fields__}
HARMLESS = {"gossip_interval_s", "tags", "keys"}
"""The phase of gossip rounds; tags and keys have commands of their own."""


def functions() -> Iterator[ast.FunctionDef]:
    for path in CORE_FILES.rglob("*.py"):
        yield from (node for node in ast.walk(ast.parse(path.read_text())) if isinstance(node, ast.FunctionDef))


def read_in(names: tuple[str, ...]) -> set[str]:
    """Settings that functions with names like these read themselves, not in functions that they make."""
    found = set()
    for function in functions():
        if function.name.startswith(names):
            inner = {
                node
                for other in ast.walk(function)
                for node in ast.walk(other)
                if isinstance(other, ast.FunctionDef | ast.Lambda) and other is not function
            }
            found |= {
                node.attr
                for node in ast.walk(function)
                if isinstance(node, ast.Attribute)
                and node not in inner
                and node.attr in FIELDS
                and ast.unparse(node.value).endswith(("config", "swim", "serf"))
            }
    return found


def test_a_setting_that_is_read_once_needs_a_restart_or_is_passed_on():
    names = {
        about.target.partition(".")[2]: (section, key)
        for section, settings in CORE.items()
        for key, about in settings.items()
    }
    once = read_in(("__init__", "_build", "new_queue")) & names.keys()
    live = {field for field in once if names[field] not in NEEDS_RESTART}
    assert len(once) > 10 and live - HARMLESS == read_in(("configure",))
