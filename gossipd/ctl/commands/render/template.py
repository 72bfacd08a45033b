"""Templates of gossipctl render: Jinja2, set up so that neither a typing mistake nor a member can spoil a file."""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterator
from functools import wraps
from traceback import extract_tb
from typing import Any, NoReturn

import jinja2
from jinja2 import nodes
from jinja2.visitor import NodeTransformer

from gossipd.client.blocking import ClientError
from gossipd.ctl.commands.render.managed_file import Refused

WORD = re.compile(r"[\w.:/@+,=~\[\]-]*", re.ASCII)  # means the same in every configuration file
ASK_WHETHER_DEFINED = ("default", "d", "defined", "undefined")
CASE_SENSITIVE_AT = 4  # the position of this argument of `groupby`, after the environment and the items

Record = dict[str, Any]
"""A member as in docs/json.md."""


class Mistake(ClientError, jinja2.TemplateRuntimeError):
    """The template is wrong, whatever the members are."""


class Fields(dict[str, Any]):
    """A member or a part of it. It has fixed keys, so asking for another one is a mistake."""

    def __init__(self, record: Record) -> None:
        super().__init__(record)
        for key, value in record.items():
            if isinstance(value, dict):
                self[key] = Tags(value) if key == "tags" else Fields(value)

    def __missing__(self, key: str) -> NoReturn:
        raise Mistake(f"there is no field {key!r}" + (f"; for a tag, write tags.{key}" if "tags" in self else ""))

    def get(self, key: str, default: Any = None) -> Any:
        return self[key]


class Tags(dict[str, str]):
    """The tags of a member. Any name may be one, also that of a method of `dict`."""


class Missing(jinja2.Undefined):
    """A value that is not there. It is an error when it is printed.

    A tag that a member does not have is also false, empty, no number, and sorted like "". So are other values that
    depend on the members, such as `loop.previtem`. An unknown name is a Mistake in every use.
    """

    __int__ = __float__ = None  # type: ignore[assignment]

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        is_key = type(self._undefined_obj) in (dict, Tags) or isinstance(self._undefined_name, int)
        if not (self._undefined_hint or is_key):
            self._undefined_exception = Mistake

    def check(self) -> None:
        """Raises Mistake if this is an unknown name."""
        if self._undefined_exception is Mistake:
            self._fail_with_undefined_error()

    def _text(self) -> str:
        self.check()
        return ""

    def __str__(self) -> str:
        self._fail_with_undefined_error()

    def __len__(self) -> int:
        return len(self._text())

    def __bool__(self) -> bool:
        return bool(self._text())

    def __iter__(self) -> Iterator[str]:
        return iter(self._text())

    def __hash__(self) -> int:
        return hash(self._text())

    def __eq__(self, other: object) -> bool:
        _check(self, other)
        return isinstance(other, Missing)

    def __lt__(self, other: Any) -> Any:
        return self._text() < other

    def __gt__(self, other: Any) -> Any:
        return self._text() > other


class Environment(jinja2.Environment):
    def __init__(self, directory: str) -> None:
        super().__init__(
            loader=Loader(directory, encoding="utf-8-sig"),
            undefined=Missing,
            finalize=one_word,
            trim_blocks=True,
            lstrip_blocks=True,
            keep_trailing_newline=True,
        )
        self.filters["groupby"] = _case_sensitive(self.filters["groupby"])
        tables: list[dict[str, Any]] = [self.filters, self.tests]
        for table in tables:
            table.update({name: _strict(call) for name, call in table.items() if name not in ASK_WHETHER_DEFINED})
        self.filters[_MethodCalls.FILTER] = _strict(super().getattr)

    def getattr(self, obj: Any, attribute: str) -> Any:
        return self._look_up(obj, attribute, super().getattr)

    def getitem(self, obj: Any, argument: Any) -> Any:
        return self._look_up(obj, argument, super().getitem)

    def _look_up(self, obj: Any, key: Any, otherwise: Callable[[Any, Any], Any]) -> Any:
        _check(obj, key)
        if isinstance(obj, Tags):
            return obj[key] if key in obj else Missing(f"the tag {key!r} is missing")
        return obj[key] if isinstance(obj, Fields) else otherwise(obj, key)

    def compile(self, source: Any, name: Any = None, filename: Any = None, *more: Any, **options: Any) -> Any:
        tree = _MethodCalls().visit(self.parse(source, name, filename))
        return super().compile(tree.set_environment(self), name, filename, *more, **options)


class _MethodCalls(NodeTransformer):
    """Lets `m.tags.items()` call the method, while `m.tags.items` is a tag."""

    FILTER = "_method"

    def visit_Call(self, call: nodes.Call) -> nodes.Node:
        self.generic_visit(call)
        if isinstance(call.node, nodes.Getattr):
            call.node = nodes.Filter(call.node.node, self.FILTER, [nodes.Const(call.node.attr)], [], None, None)
            call.node.set_lineno(call.lineno)
        return call


def _check(*values: object) -> None:
    for value in values:
        if isinstance(value, Missing):
            value.check()


def _strict(function: Callable[..., Any]) -> Callable[..., Any]:
    """A filter or test that refuses unknown names."""

    @wraps(function)
    def call(*arguments: Any, **options: Any) -> Any:
        _check(*arguments, *options.values())
        return function(*arguments, **options)

    return call


def _case_sensitive(function: Callable[..., Any]) -> Callable[..., Any]:
    """`groupby`, but it keeps `web` and `Web` apart unless it is told otherwise, as tags do everywhere else."""

    @wraps(function)
    def call(*arguments: Any, **options: Any) -> Any:
        if len(arguments) <= CASE_SENSITIVE_AT:
            options.setdefault("case_sensitive", True)
        return function(*arguments, **options)

    return call


def one_word(value: object) -> object:
    """What a `{{ }}` prints. Members choose their names and tags: none may add a line or a word. `|safe` and `|tojson`
    are for templates that quote."""
    if not hasattr(value, "__html__") and not WORD.fullmatch(str(value)):
        raise ValueError(f"{str(value)!r} is not one plain word; for text of your own, add | safe")
    return value


class Loader(jinja2.FileSystemLoader):
    """Names the file that is not UTF-8, which may be an included one."""

    def get_source(self, environment: jinja2.Environment, template: str) -> tuple[str, str, Callable[[], bool]]:
        try:
            return super().get_source(environment, template)
        except UnicodeDecodeError as error:
            path, number = os.path.join(self.searchpath[0], template), error.object.count(b"\n", 0, error.start) + 1
            raise jinja2.TemplateSyntaxError("is not UTF-8 text: save it as UTF-8", number, template, path) from None


class Template:
    def __init__(self, path: str) -> None:
        self._path, self._environment = path, Environment(os.path.dirname(path) or ".")

    def fill_in(self, members: list[Record]) -> str:
        """Raises Mistake, or Refused if other members might do."""
        try:
            return self._environment.get_template(os.path.basename(self._path)).render(members=[*map(Fields, members)])
        except jinja2.TemplateSyntaxError as error:
            raise Mistake(f"{error.filename or self._path}:{error.lineno}: {error.message}") from None
        except Mistake as error:
            raise Mistake(self._describe(error)) from None
        except Exception as error:  # a template can raise anything
            raise Refused(self._describe(error)) from None

    def _describe(self, error: Exception) -> str:
        """Jinja2 puts the lines of templates into the traceback."""
        places = [frame for frame in extract_tb(error.__traceback__) if not frame.filename.endswith(".py")]
        text = f"no key {error}" if isinstance(error, KeyError) else str(error) or type(error).__name__
        if isinstance(error, jinja2.TemplateNotFound):
            text = f"there is no template {error.name}"
        return f"{places[-1].filename}: {text} (line {places[-1].lineno})" if places else f"{self._path}: {text}"
