"""Describes the public Python API that docs/compatibility.md promises.

After a release that adds to it, record it again:

    python -m tests.support.public_api > tests/vectors/earlier/python_api.txt
"""

from __future__ import annotations

import importlib
import inspect
from collections.abc import Iterator

MODULES = (
    "gossipd.client",
    "gossipd.client.blocking",
    "gossipd.client.trio",
    "gossipd.trioclient",
    "gossipd.client.commands",
    "gossipd.core.node",
    "gossipd.core.swim.config",
    "gossipd.core.serf.config",
    "gossipd.core.commands",
    "gossipd.core.effects",
    "gossipd.core.events",
    "gossipd.core.addresses",
    "gossipd.errors",
)
REEXPORTS = {"gossipd.client": "gossipd.client.blocking", "gossipd.trioclient": "gossipd.client.trio"}


def describe() -> dict[str, list[str]]:
    """Return the parameters of every public name, by its full name. A name that is not callable has none."""
    return dict(entry for module in MODULES for entry in _module_entries(module))


def _module_entries(module_name: str) -> Iterator[tuple[str, list[str]]]:
    module = importlib.import_module(module_name)
    if module_name in REEXPORTS:
        exported = importlib.import_module(REEXPORTS[module_name]).__all__
        yield from ((f"{module_name}.{name}", []) for name in exported if hasattr(module, name))
        return
    defined = [name for name, value in vars(module).items() if getattr(value, "__module__", "") == module_name]
    for name in sorted(getattr(module, "__all__", defined)):
        if not name.startswith("_"):
            yield from _entries(f"{module_name}.{name}", getattr(module, name))


def _entries(name: str, value: object) -> Iterator[tuple[str, list[str]]]:
    """Yield the entry of a function, or those of a class, its bases and its attributes."""
    yield name, _parameters(value)
    if not inspect.isclass(value):
        return
    own_classes = [base for base in value.__mro__ if base.__module__.startswith("gossipd")]
    for base in value.__mro__[1:-1]:
        yield f"{name}<{base.__name__}", []
    attributes = {key for base in own_classes for key in (*vars(base), *vars(base).get("__annotations__", ()))}
    for attribute in sorted(attributes):
        if not attribute.startswith("_"):
            member = inspect.getattr_static(value, attribute, None)
            is_method = inspect.isfunction(member) or isinstance(member, classmethod | staticmethod)
            yield f"{name}.{attribute}", _parameters(getattr(value, attribute)) if is_method else []


def _parameters(function: object) -> list[str]:
    """Return the parameter names. "=" marks one with a default, and "*" one that cannot be passed by position."""
    try:
        parameters = inspect.signature(function).parameters.values()
    except (TypeError, ValueError):
        return []
    names = []
    for parameter in parameters:
        is_positional = parameter.kind in (parameter.POSITIONAL_ONLY, parameter.POSITIONAL_OR_KEYWORD)
        is_variadic = parameter.kind in (parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD)
        is_optional = is_variadic or parameter.default is not parameter.empty
        if parameter.name != "self":
            names.append(f"{'' if is_positional else '*'}{parameter.name}{'=' if is_optional else ''}")
    return names


if __name__ == "__main__":
    for full_name, its_parameters in describe().items():
        print(full_name, *its_parameters)
