"""Jinja2 templates for `gossipctl render`, set up so that neither a typo nor a member can corrupt the file.

Errors fall into two classes. An unknown variable or field is a TemplateBug, which stops the update. A missing tag, or a
value that is not a plain word, depends on the members: it raises Rejected, and the caller tries again without the
members at fault.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterator
from functools import wraps
from traceback import extract_tb
from typing import Any, NamedTuple, NoReturn

import jinja2
from jinja2 import nodes
from jinja2.visitor import NodeTransformer

from gossipd.client.blocking import ClientError
from gossipd.render.managed_file import Rejected

# Text that needs no quoting in any common configuration format.
PLAIN_WORD = re.compile(r"[\w.:/@+,=~\[\]-]*", re.ASCII)

# The filters and tests whose purpose is to handle undefined values. All others reject unknown names.
UNDEFINED_AWARE = ("default", "d", "defined", "undefined")

# The filters whose result consists of items of their input.
ITEM_PRESERVING = ("sort", "reverse", "selectattr", "rejectattr", "unique", "list")

# The position of the argument `case_sensitive` of `groupby`, counting the environment and the items.
CASE_SENSITIVE_POSITION = 4

NEEDS_SERVICE = "the field 'service' exists only with the option --service NAME of gossipctl render"

# A member's JSON record, as docs/json.md describes it.
Record = dict[str, Any]


class TemplateBug(ClientError, jinja2.TemplateRuntimeError):
    """An error in the template that leaving out members cannot fix."""


class Fields(dict[str, Any]):
    """A member's record, or a nested object in it. Its keys are fixed, so reading any other raises TemplateBug."""

    def __init__(self, record: Record, member_name: str) -> None:
        super().__init__(record)
        for key, value in record.items():
            if isinstance(value, dict):
                self[key] = Tags(value, member_name) if key == "tags" else Fields(value, member_name)

    def __missing__(self, key: str) -> NoReturn:
        if key == "service" and "tags" in self:
            raise TemplateBug(f"{NEEDS_SERVICE}; for a tag, write tags.service")
        raise TemplateBug(f"there is no field {key!r}" + (f"; for a tag, write tags.{key}" if "tags" in self else ""))

    def get(self, key: str, default: Any = None) -> Any:
        """Return the field `key`. The default is ignored, so that it cannot hide a misspelled name."""
        return self[key]


class Tags(dict[str, str]):
    """The tags of a member. A tag may have any name, including that of a `dict` method."""

    def __init__(self, tags: dict[str, str], member_name: str) -> None:
        super().__init__(tags)
        self._member_name = member_name

    def describe_missing(self, key: object) -> str:
        """Return the error message for a template that uses the tag `key`, which this member lacks."""
        return f'{self._member_name} has no tag "{key}"'


class Missing(jinja2.Undefined):
    """Jinja2's undefined value, adapted to tell missing tags from unknown names.

    Printing it is always an error. Otherwise a missing tag is false, is empty, is not a number, and sorts like "". So
    do other values that depend on the members, such as `loop.previtem`. An unknown name raises TemplateBug however it
    is used.
    """

    __int__ = __float__ = None  # type: ignore[assignment]

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        if isinstance(self._undefined_obj, Tags) and not self._undefined_hint:
            self._undefined_hint = self._undefined_obj.describe_missing(self._undefined_name)
        is_key = type(self._undefined_obj) is dict or isinstance(self._undefined_name, int)
        if not (self._undefined_hint or is_key):
            self._undefined_exception = TemplateBug

    def validate(self) -> None:
        """Raise TemplateBug if this value stands for an unknown name."""
        if self._undefined_exception is TemplateBug:
            self._fail_with_undefined_error()

    def _as_empty_string(self) -> str:
        """Return "", the value that a missing tag behaves like. Raises TemplateBug for an unknown name."""
        self.validate()
        return ""

    def __str__(self) -> str:
        self._fail_with_undefined_error()

    def __len__(self) -> int:
        return len(self._as_empty_string())

    def __bool__(self) -> bool:
        return bool(self._as_empty_string())

    def __iter__(self) -> Iterator[str]:
        return iter(self._as_empty_string())

    def __hash__(self) -> int:
        return hash(self._as_empty_string())

    def __eq__(self, other: object) -> bool:
        _reject_unknown_names(self, other)
        return isinstance(other, Missing)

    def __lt__(self, other: Any) -> Any:
        return self._as_empty_string() < other

    def __gt__(self, other: Any) -> Any:
        return self._as_empty_string() > other


class Environment(jinja2.Environment):
    """A Jinja2 environment that rejects unknown names everywhere, and prints only plain words."""

    def __init__(self, directory: str) -> None:
        super().__init__(
            loader=Loader(directory, encoding="utf-8-sig"),
            undefined=Missing,
            finalize=_require_plain_word,
            trim_blocks=True,
            lstrip_blocks=True,
            keep_trailing_newline=True,
        )
        self.filters["groupby"] = _case_sensitive(self.filters["groupby"])
        tables: list[dict[str, Any]] = [self.filters, self.tests]
        for table in tables:
            table.update({name: _strict(call) for name, call in table.items() if name not in UNDEFINED_AWARE})
        self.filters[_MethodCalls.FILTER] = _strict(super().getattr)

    def getattr(self, obj: Any, attribute: str) -> Any:
        return self._look_up(obj, attribute, super().getattr)

    def getitem(self, obj: Any, argument: Any) -> Any:
        return self._look_up(obj, argument, super().getitem)

    def _look_up(self, obj: Any, key: Any, fallback: Callable[[Any, Any], Any]) -> Any:
        """Evaluate `obj.key` or `obj[key]`. On Tags and Fields, both look up a key. Other objects use `fallback`."""
        _reject_unknown_names(obj, key)
        if isinstance(obj, Tags):
            return obj[key] if key in obj else Missing(obj.describe_missing(key))
        return obj[key] if isinstance(obj, Fields) else fallback(obj, key)

    def compile(self, source: Any, name: Any = None, filename: Any = None, *more: Any, **options: Any) -> Any:
        """Compile a template as Jinja2 does, after rewriting its method calls with `_MethodCalls`."""
        tree = _MethodCalls().visit(self.parse(source, name, filename))
        return super().compile(tree.set_environment(self), name, filename, *more, **options)


class _MethodCalls(NodeTransformer):
    """Rewrites method calls in a template, so that `m.tags.items()` calls the method while `m.tags.items` is a tag."""

    FILTER = "_method"

    def visit_Call(self, call: nodes.Call) -> nodes.Node:
        self.generic_visit(call)
        if isinstance(call.node, nodes.Getattr):
            call.node = nodes.Filter(call.node.node, self.FILTER, [nodes.Const(call.node.attr)], [], None, None)
            call.node.set_lineno(call.lineno)
        return call


def _reject_unknown_names(*values: object) -> None:
    """Raise TemplateBug if any of the values stands for an unknown name."""
    for value in values:
        if isinstance(value, Missing):
            value.validate()


def _strict(function: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a filter or test so that it raises TemplateBug if an argument is an unknown name."""

    @wraps(function)
    def call(*arguments: Any, **options: Any) -> Any:
        _reject_unknown_names(*arguments, *options.values())
        return function(*arguments, **options)

    return call


def _case_sensitive(function: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap the `groupby` filter so that it distinguishes `web` from `Web` by default, as tag filters do."""

    @wraps(function)
    def call(*arguments: Any, **options: Any) -> Any:
        if len(arguments) <= CASE_SENSITIVE_POSITION:
            options.setdefault("case_sensitive", True)
        return function(*arguments, **options)

    return call


def _require_plain_word(value: object) -> object:
    """Return the value of a `{{ }}` unchanged, or raise ValueError if it is not a single plain word.

    Members choose their own names and tags, so they must not be able to inject a line or a word. A template that does
    its own quoting can bypass this with `| safe` or `| tojson`.
    """
    if not hasattr(value, "__html__") and not PLAIN_WORD.fullmatch(str(value)):
        raise ValueError(f"{str(value)!r} is not one plain word; if the text is trusted, add | safe")
    return value


def _yields_members(expression: nodes.Node | None) -> bool:
    """Return True if `expression` is `members`, perhaps with filters that only select or order its items."""
    while isinstance(expression, nodes.Filter) and expression.name in ITEM_PRESERVING:
        expression = expression.node
    return isinstance(expression, nodes.Name) and expression.name == "members"


class Loader(jinja2.FileSystemLoader):
    """A template loader that reports the file and line of text that is not UTF-8, even in an included file."""

    def get_source(self, environment: jinja2.Environment, template: str) -> tuple[str, str, Callable[[], bool]]:
        try:
            return super().get_source(environment, template)
        except UnicodeDecodeError as error:
            path = os.path.join(self.searchpath[0], template)
            line = error.object.count(b"\n", 0, error.start) + 1
            raise jinja2.TemplateSyntaxError("is not UTF-8 text: save it as UTF-8", line, template, path) from None


class Reference(NamedTuple):
    """A place where one template includes, imports or extends another."""

    name: str
    line: int
    is_optional: bool  # True if the other template may be missing


class Template:
    """A template file, which may include other templates from its directory."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._environment = Environment(os.path.dirname(path) or ".")

    def render(self, members: list[Record]) -> str:
        """Render the template for `members`.

        Raises TemplateBug if the template is wrong, and Rejected if it might work with other members.
        """
        records = [Fields(member, member["name"]) for member in members]
        try:
            return self._environment.get_template(os.path.basename(self._path)).render(members=records)
        except jinja2.TemplateSyntaxError as error:
            raise self._syntax_bug(error) from None
        except TemplateBug as error:
            raise TemplateBug(self._describe_error(error)) from None
        except Exception as error:  # a template can raise anything
            raise Rejected(self._describe_error(error)) from None

    def compile(self, name: str) -> list[Reference]:
        """Compile the file `name` in the template's directory, and return its references with constant names.

        Raises TemplateBug.
        """
        environment = self._environment
        assert environment.loader is not None
        try:
            source, path, _ = environment.loader.get_source(environment, name)
            environment.compile(source, name, path)
            tree = environment.parse(source, name, path)
        except jinja2.TemplateSyntaxError as error:
            raise self._syntax_bug(error) from None
        except Exception as error:  # for example, the name leads out of the directory, or the nesting is too deep
            raise TemplateBug(self._describe_error(error)) from None
        references = []
        for node in tree.find_all((nodes.Include, nodes.Import, nodes.FromImport, nodes.Extends)):
            target = node.template  # type: ignore[attr-defined]
            has_choices = isinstance(target, (nodes.List, nodes.Tuple))
            is_optional = has_choices or (isinstance(node, nodes.Include) and node.ignore_missing)
            references += [
                Reference(choice.value, node.lineno, is_optional)
                for choice in (target.items if has_choices else [target])
                if isinstance(choice, nodes.Const) and isinstance(choice.value, str)
            ]
        return references

    def line_with_service(self, name: str) -> int:
        """Return the first line of the compiled file `name` that reads `service` in a loop over `members`, or 0."""
        environment = self._environment
        assert environment.loader is not None
        lines = [
            field.lineno
            for loop in environment.parse(environment.loader.get_source(environment, name)[0]).find_all(nodes.For)
            if _yields_members(loop.iter) and isinstance(loop.target, nodes.Name)
            for field in loop.find_all(nodes.Getattr)
            if field.attr == "service" and isinstance(field.node, nodes.Name) and field.node.name == loop.target.name
        ]
        return min(lines, default=0)

    def _syntax_bug(self, error: jinja2.TemplateSyntaxError) -> TemplateBug:
        """Return the error to report for invalid syntax, which names the file and the line."""
        return TemplateBug(f"{error.filename or self._path}:{error.lineno}: {error.message}")

    def _describe_error(self, error: Exception) -> str:
        """Return the message for `error`, with the template's file name and, if known, the line number."""
        # Jinja2 adds a frame to the traceback for each template line involved.
        frames = [frame for frame in extract_tb(error.__traceback__) if not frame.filename.endswith(".py")]
        if isinstance(error, jinja2.TemplateNotFound):
            text = f"there is no template {error.name}"
        elif isinstance(error, KeyError):
            text = f"no key {error}"
        else:
            text = str(error) or type(error).__name__
        return f"{frames[-1].filename}: {text} (line {frames[-1].lineno})" if frames else f"{self._path}: {text}"
