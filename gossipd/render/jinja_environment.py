"""Sets Jinja2 up so that neither a typo nor a member can corrupt a file unnoticed.

An unknown variable or field raises TemplateBug. Printing a missing tag, or more than a plain word, is noted in a
`Trace` instead, so that one pass finds all such members. The text of such a pass must not be used.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from functools import partial, wraps
from inspect import currentframe
from traceback import walk_stack
from typing import Any, NoReturn

import jinja2
from jinja2 import nodes
from jinja2.visitor import NodeTransformer

from gossipd.client.blocking import ClientError
from gossipd.render.ranges import LongRange, RangeTooLong, RangeUses, before_all_steps, large_number, template_range

# Text that needs no quoting in any common configuration format.
PLAIN_WORD = re.compile(r"[\w.:/@+,=~\[\]-]*", re.ASCII)

RESERVED_HOST = re.compile(
    r"(localhost[46]?|ip6-(localhost|loopback|localnet|mcastprefix|allnodes|allrouters|allhosts)"
    r"|_(gateway|outbound|localdnsstub|localdnsproxy))(\..*)?|.*\.localhost(\.localdomain)?"
)

# The filters and tests whose purpose is to handle undefined values. All others reject unknown names.
UNDEFINED_AWARE = ("default", "d", "defined", "undefined")

# The position of the argument `case_sensitive` of `groupby`, counting the environment and the items.
CASE_SENSITIVE_POSITION = 4

QUOTED_CHARACTERS_MAX = 1024  # A message quotes this much of a printed text, which is more than any name or tag.

NEEDS_SERVICE = "the fields 'service' and 'instances' exist only with the option --service NAME of gossipctl render"

# A member's JSON record, as docs/json.md describes it.
Record = dict[str, Any]


class TemplateBug(ClientError, jinja2.TemplateRuntimeError):
    """An error in the template that leaving out members cannot fix."""


class LimitExceeded(TemplateBug):
    """The template has used too much time, memory or output. Each further attempt could cost as much."""


class MissingTagError(jinja2.UndefinedError):
    """The template computes with a tag that a member lacks."""

    def __init__(self, member_name: str, message: str) -> None:
        super().__init__(message)
        self.member_name = member_name


@dataclass(slots=True)
class Trace:
    """What has happened while a template was rendered once."""

    text: str = ""
    error: Exception | None = None
    missing: dict[str, str] = field(default_factory=dict)  # A message for each member whose missing tag was printed.
    unsafe: dict[str, str] = field(default_factory=dict)  # A message for each printed text that is no plain word.
    # The call and the length of each long range that no tag has caused.
    own_ranges: set[tuple[str, int]] = field(default_factory=set)
    _reads: dict[tuple[str, str], Tags] = field(default_factory=dict)

    def note_read(self, tags: Tags, key: str) -> None:
        entry = tags.member_name, key
        self._reads.pop(entry, None)
        self._reads[entry] = tags

    def reads(self) -> list[tuple[Tags, str]]:
        """Return the tags that were looked up, in the order of their latest use."""
        return [(tags, key) for (_, key), tags in self._reads.items()]

    def blame_for_range(self, numbers: range, call: str, keys: tuple[str, ...]) -> None:
        """Raise RangeTooLong for a tag that reaches the limit by itself, and is a bound or else one of the `keys`."""
        length = (numbers.stop - numbers.start) // numbers.step  # `len` can overflow.
        if (call, length) in self.own_ranges:
            return
        suspects = []
        for tags, key in reversed(self.reads()):
            if number := large_number(dict.get(tags, key, "")):
                if number in (numbers.start, numbers.stop):
                    raise RangeTooLong(tags.member_name, key)
                if key in keys:
                    suspects.append(RangeTooLong(tags.member_name, key))
        if suspects:
            raise suspects[0]
        self.own_ranges.add((call, length))


class Fields(dict[str, Any]):
    """A member's record, or a nested object in it. Its keys are fixed, so reading any other raises TemplateBug."""

    def __init__(self, record: Record, member_name: str, trace: Trace) -> None:
        super().__init__(record)
        for key, value in record.items():
            if isinstance(value, dict):
                self[key] = (Tags if key == "tags" else Fields)(value, member_name, trace)
            elif key == "instances":
                self[key] = [Fields(one, member_name, trace) for one in value]

    def __missing__(self, key: str) -> NoReturn:
        is_member = isinstance(super().get("tags"), Tags)
        if key in ("service", "instances") and is_member:
            raise TemplateBug(f"{NEEDS_SERVICE}; for a tag, write tags.{key}")
        raise TemplateBug(f"there is no field {key!r}" + (f"; for a tag, write tags.{key}" if is_member else ""))

    def get(self, key: str, default: Any = None) -> Any:
        """Return the field `key`. The default is ignored, so that it cannot hide a misspelled name."""
        return self[key]


class Tags(dict[str, str]):
    """The tags of a member. A tag may have any name, including that of a `dict` method."""

    def __init__(self, tags: dict[str, str], member_name: str, trace: Trace) -> None:
        super().__init__(tags)
        self.member_name = member_name
        self.trace = trace

    def __missing__(self, key: str) -> MissingTag:
        return MissingTag(self, key)

    def __getitem__(self, key: str) -> str:
        self.trace.note_read(self, key)
        return super().__getitem__(key)

    def get(self, key: str, default: Any = None) -> Any:
        if key in self or default is None:
            self.trace.note_read(self, key)
        return super().get(key, default)

    def describe_missing(self, key: object) -> str:
        """Return the error message for a template that uses the tag `key`, which this member lacks."""
        return f'{self.member_name} has no tag "{key}"'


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


class MissingTag(Missing):
    """The value of a tag that a member lacks."""

    def __init__(self, tags: Tags, key: str) -> None:
        super().__init__(tags.describe_missing(key), exc=partial(MissingTagError, tags.member_name))
        self._tags = tags

    def __str__(self) -> str:
        self._tags.trace.missing.setdefault(self._tags.member_name, _at_current_line(self._undefined_message))
        return ""


class Environment(jinja2.Environment):
    """A Jinja2 environment that rejects unknown names everywhere, and notes in `trace` what it must not print."""

    def __init__(self, directory: str) -> None:
        super().__init__(
            loader=Loader(directory, encoding="utf-8-sig"),
            undefined=Missing,
            finalize=self._examine_output,
            trim_blocks=True,
            lstrip_blocks=True,
            keep_trailing_newline=True,
        )
        self.trace = Trace()
        self.trees: dict[str, nodes.Template] = {}  # The syntax of each compiled file, by its path.
        self.policies["json.dumps_kwargs"] = {"sort_keys": True, "default": _missing_as_json}
        self.globals["range"] = template_range
        self.tests["reserved_host"] = _is_reserved_host
        self.filters["groupby"] = _case_sensitive(self.filters["groupby"])
        tables: list[dict[str, Any]] = [self.filters, self.tests]
        for table in tables:
            table.update({name: _strict(call) for name, call in table.items() if name not in UNDEFINED_AWARE})
        self.filters[_MethodCalls.FILTER] = _strict(super().getattr)
        self.filters[RangeUses.VARIABLE_FILTER] = self._with_blame
        self.filters[RangeUses.ALL_STEPS_FILTER] = before_all_steps

    def _with_blame(self, value: object, call: str, *keys: str) -> object:
        """Let a long range find the member that has caused its length, with `Trace.blame_for_range`."""
        if isinstance(value, LongRange):
            return LongRange(value.numbers, partial(self.trace.blame_for_range, value.numbers, call, keys))
        return value

    @jinja2.pass_context  # Without this, Jinja2 would evaluate constants only once, when it compiles them.
    def _examine_output(self, context: object, value: object) -> object:
        """Return the value of a `{{ }}` unchanged, and note it unless it is a single plain word.

        Members choose their own names and tags, so they must not be able to inject a line or a word. A template that
        does its own quoting can bypass this with `| safe` or `| tojson`.
        """
        if not hasattr(value, "__html__") and not PLAIN_WORD.fullmatch(text := str(value)):
            message = f"{text[:QUOTED_CHARACTERS_MAX]!r} is not one plain word; if the text is trusted, add | safe"
            self.trace.unsafe.setdefault(text, _at_current_line(message))
        return value

    def getattr(self, obj: Any, attribute: str) -> Any:
        return self._look_up(obj, attribute, super().getattr)

    def getitem(self, obj: Any, argument: Any) -> Any:
        return self._look_up(obj, argument, super().getitem)

    def _look_up(self, obj: Any, key: Any, fallback: Callable[[Any, Any], Any]) -> Any:
        """Evaluate `obj.key` or `obj[key]`. On Tags and Fields, both look up a key. Other objects use `fallback`."""
        _reject_unknown_names(obj, key)
        value = obj[key] if isinstance(obj, (Tags, Fields)) else fallback(obj, key)
        return key if isinstance(key, MissingTag) and isinstance(value, Missing) else value

    def compile(self, source: Any, name: Any = None, filename: Any = None, *more: Any, **options: Any) -> Any:
        """Compile a template as Jinja2 does, after rewriting it with `RangeUses` and `_MethodCalls`."""
        self.trees[filename] = self.parse(source, name, filename)  # Compiling changes a tree, so this one is separate.
        parsed = self.parse(source, name, filename)
        tree = _MethodCalls().visit(RangeUses(parsed).visit(parsed))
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


def _missing_as_json(value: object) -> str:
    """Print an undefined value for the filter `tojson`. Raises TypeError for anything else that JSON lacks."""
    if not isinstance(value, Missing):
        raise TypeError(f"a {type(value).__name__} cannot be written as JSON")
    return str(value)


def _is_reserved_host(name: str) -> bool:
    """Return True if resolvers give this host name a meaning of their own, so that no member may have it."""
    return bool(RESERVED_HOST.fullmatch(name.lower().strip(".")))


def _at_current_line(text: str) -> str:
    """Add the file and the line of the template that is being rendered to a message."""
    for frame, line in walk_stack(currentframe()):
        if template := frame.f_globals.get("__jinja_template__"):
            return f"{template.filename}: {text} (line {template.get_corresponding_lineno(line)})"
    return text


class Loader(jinja2.FileSystemLoader):
    """A template loader that reports the file and line of text that is not UTF-8, even in an included file."""

    def get_source(self, environment: jinja2.Environment, template: str) -> tuple[str, str, Callable[[], bool]]:
        try:
            return super().get_source(environment, template)
        except UnicodeDecodeError as error:
            path = os.path.join(self.searchpath[0], template)
            line = error.object.count(b"\n", 0, error.start) + 1
            raise jinja2.TemplateSyntaxError("is not UTF-8 text: save it as UTF-8", line, template, path) from None
