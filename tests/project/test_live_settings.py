"""A setting that the core reads only in a constructor must either need a restart or be reapplied by `configure`."""

from __future__ import annotations

import ast
from collections.abc import Iterator

from gossipd.config.core_settings import CORE_SETTINGS
from gossipd.config.schema import NEEDS_RESTART
from gossipd.core.serf.config import SerfConfig
from gossipd.core.swim.config import SwimConfig
from tests.support.paths import ROOT

CORE_FILES = ROOT / "gossipd" / "core"
FIELDS = {*SwimConfig.__dataclass_fields__, *SerfConfig.__dataclass_fields__}
EXEMPT_FIELDS = {"gossip_interval_s", "tags", "keys"}
"""The constructor uses the gossip interval only for the phase of the rounds. Tags and keys have their own commands."""


def core_functions() -> Iterator[ast.FunctionDef]:
    """Yield every function definition in the core."""
    for path in CORE_FILES.rglob("*.py"):
        yield from (node for node in ast.walk(ast.parse(path.read_text())) if isinstance(node, ast.FunctionDef))


def fields_read_in(names: tuple[str, ...]) -> set[str]:
    """Return the config fields that are read by functions whose names start with one of `names`.

    Reads in nested functions and lambdas do not count, because they happen later.
    """
    fields = set()
    for function in core_functions():
        if function.name.startswith(names):
            nested = {
                node
                for other in ast.walk(function)
                for node in ast.walk(other)
                if isinstance(other, ast.FunctionDef | ast.Lambda) and other is not function
            }
            fields |= {
                node.attr
                for node in ast.walk(function)
                if isinstance(node, ast.Attribute)
                and node not in nested
                and node.attr in FIELDS
                and ast.unparse(node.value).endswith(("config", "swim", "serf"))
            }
    return fields


def test_a_setting_that_is_read_once_needs_a_restart_or_is_passed_on():
    names = {
        setting.target.partition(".")[2]: (section, key)
        for section, settings in CORE_SETTINGS.items()
        for key, setting in settings.items()
    }
    read_once = fields_read_in(("__init__", "_build", "new_queue")) & names.keys()
    live = {field for field in read_once if names[field] not in NEEDS_RESTART}
    assert len(read_once) > 10 and live - EXEMPT_FIELDS == fields_read_in(("configure",))
