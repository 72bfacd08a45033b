"""Describes the public Python API that docs/compatibility.md promises.

`python -m tests.support.public_api` rewrites the record.
"""

from __future__ import annotations

import importlib
import inspect
import re
from collections.abc import Iterator

from tests.support.paths import ROOT, VECTORS

RECORD = VECTORS / "earlier/python_api.txt"
MODULES = (
    "gossipd.client",
    "gossipd.client.blocking",
    "gossipd.client.trio",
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
REEXPORTS = {"gossipd.client": "gossipd.client.blocking"}
PAGES = ("docs/compatibility.md", "docs/python-client.md", "docs/examples/minimal_agent.py")


def recorded() -> dict[str, list[str]]:
    """Return the record in the form of `describe`."""
    return {name: parameters for name, *parameters in map(str.split, RECORD.read_text().splitlines())}


def accepts_the_same_calls(old: list[str], new: list[str]) -> bool:
    """Return True if every call that fits the `old` parameters also fits the `new` ones."""
    old_positions = [name.rstrip("=") for name in old if not name.startswith("*")]
    new_positions = [name.rstrip("=") for name in new if not name.startswith("*")]
    old_required = {name.lstrip("*") for name in old if not name.endswith("=")}
    new_required = {name.lstrip("*") for name in new if not name.endswith("=")}
    return (
        new_positions[: len(old_positions)] == old_positions
        and new_required <= old_required
        and {name.strip("*=") for name in old} <= {name.strip("*=") for name in new}
    )


def describe() -> dict[str, list[str]]:
    """Return the parameters of every name that the manual shows, by its full name. One that is not callable has none.

    The manual refers to `help()` for the clients, so all their names count.
    """
    shown = {word for page in PAGES for word in _code_words(page)}
    entries = {}
    for module in MODULES:
        for name, parameters in _module_entries(module):
            words = set(name.removeprefix(f"{module}.").partition("<")[0].split("."))
            if words <= shown or not module.startswith("gossipd.core"):
                entries[name] = parameters
    return entries


def _code_words(page: str) -> list[str]:
    text = (ROOT / page).read_text().partition("## For contributors")[0]
    code = text if page.endswith(".py") else " ".join(re.findall(r"```.*?```|`[^`\n]+`", text, re.DOTALL))
    return re.findall(r"\w+", code)


def _module_entries(module_name: str) -> Iterator[tuple[str, list[str]]]:
    module = importlib.import_module(module_name)
    if module_name in REEXPORTS:
        exported = importlib.import_module(REEXPORTS[module_name]).__all__
        yield from ((f"{module_name}.{name}", []) for name in exported if hasattr(module, name))
        return
    defined = [name for name, value in vars(module).items() if getattr(value, "__module__", "") == module_name]
    assigned = re.findall(r"^(\w+)(?:: .+)? = ", inspect.getsource(module), re.MULTILINE)  # constants and aliases
    for name in sorted(getattr(module, "__all__", {*defined, *assigned} - {"TYPE_CHECKING"})):
        if name.startswith("_"):
            continue
        if name in assigned and name not in defined and not hasattr(module, "__all__"):
            yield f"{module_name}.{name}", []
        else:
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
    RECORD.write_text("".join(" ".join([name, *words]) + "\n" for name, words in sorted(describe().items())))
