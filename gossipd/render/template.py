"""Jinja2 templates for `gossipctl render`.

Errors fall into two classes. A member's own value that is missing or unsafe raises BadValues, and the caller tries
again without that member. Every other error is a TemplateBug, which stops the update.
"""

from __future__ import annotations

import os
from traceback import extract_tb
from typing import NamedTuple

import jinja2
from jinja2 import nodes

from gossipd.render.blame import blame_for_error, blame_for_unsafe, with_small_tags
from gossipd.render.jinja_environment import (
    Environment,
    Fields,
    LimitExceeded,
    Missing,
    Record,
    Tags,
    TemplateBug,
    Trace,
)
from gossipd.render.limits import Overrun, join_output, run_limited
from gossipd.render.managed_file import Rejected
from gossipd.render.ranges import RangeTooLong
from gossipd.render.syntax import strings_in, tags_computed_with, unquoted_values, yields_members

NEEDS_BLOCK = "'own_words' exists only with the option --block of gossipctl render"


class BadValues(Rejected):
    """The template needs values that are missing or unsafe. `reasons` has a message for each member at fault."""

    def __init__(self, reasons: dict[str, str]) -> None:
        super().__init__(next(iter(reasons.values())))
        self.reasons = reasons


class Reference(NamedTuple):
    """A place where one template includes, imports or extends another."""

    name: str
    line: int
    is_optional: bool  # True if the other template may be missing


class Template:
    """A template file, which may include other templates from its directory."""

    def __init__(self, path: str, own_words: frozenset[str] | None = None) -> None:
        """`own_words` is the variable of that name, which only the template of a block has."""
        self.path = path
        self._environment = Environment(os.path.dirname(path) or ".")
        self._environment.auto_reload = False  # All passes must use the same version of a file that is being saved.
        self._own_words = Missing(NEEDS_BLOCK, exc=TemplateBug) if own_words is None else own_words
        self._has_trial_overrun = False

    def render(self, members: list[Record]) -> str:
        """Render the template for `members`. Raises TemplateBug or BadValues."""
        trace = self._trace(members)
        if trace.missing:
            raise BadValues(trace.missing)
        if trace.unsafe:
            reasons = blame_for_unsafe(trace.unsafe, members, self._trace)
            raise BadValues(reasons) if reasons else TemplateBug(next(iter(trace.unsafe.values())))
        if trace.error:
            raise self._classify(trace.error, trace.reads())
        self._reject_unquoted_values(members)
        return trace.text

    def _classify(self, error: Exception, reads: list[tuple[Tags, str]]) -> BadValues | TemplateBug:
        """Return the error to report for an exception in the template. `reads` is as in `Trace`."""
        trees = self._environment.trees
        frames = [frame for frame in extract_tb(error.__traceback__) if frame.filename in trees]
        keys_in_line = set(tags_computed_with(trees[frames[-1].filename], frames[-1].lineno or 0)) if frames else set()
        name, reason = blame_for_error(error, reads, keys_in_line)
        message = self._describe_error(error, reason)
        return BadValues({name: message}) if name else TemplateBug(message)

    def _trace(self, members: list[Record]) -> Trace:
        """Render the template, and return what has happened. Raises LimitExceeded."""
        trace = self._run(members, Trace())
        if isinstance(trace.error, RangeTooLong) and not self._has_trial_overrun:
            try:
                trial = self._run(list(map(with_small_tags, members)), Trace())
                if trial.own_ranges - trace.own_ranges:
                    return self._run(members, Trace(own_ranges=trial.own_ranges))
            except LimitExceeded:
                self._has_trial_overrun = True  # The blame stands, and a trial for each further member costs too much.
        return trace

    def _run(self, members: list[Record], trace: Trace) -> Trace:
        """Render the template once, and return `trace` with what has happened. Raises LimitExceeded."""
        self._environment.trace = trace
        records = [Fields(member, member["name"], trace) for member in members]
        try:
            template = run_limited(lambda: self._environment.get_template(os.path.basename(self.path)))
            pieces = template.generate(members=records, own_words=self._own_words)
            trace.text = run_limited(lambda: join_output(pieces), len(members))
        except Overrun as error:
            raise LimitExceeded(f"{self.path}: {error}") from None
        except Exception as error:  # a template can raise anything
            trace.error = error
        return trace

    def _reject_unquoted_values(self, members: list[Record]) -> None:
        """Raise TemplateBug if a member fails a comparison only because tags are text, as in `m.tags.shard == 1`."""
        for path, tree in self._environment.trees.items():
            for tag, value, line in unquoted_values(tree):
                spellings = {text for member in members if (text := member["tags"].get(tag, "")).lower() == value}
                if spellings and spellings.isdisjoint(strings_in(tree)):  # A template may allow for both types.
                    advice = f'write "{min(spellings)}"'
                    raise TemplateBug(f"{path}: the tag {tag} is text and never equals {value}; {advice} (line {line})")

    def is_blank(self) -> bool:
        """Return True if the file that was rendered has nothing but comments, white space and NULs."""
        tree = next(iter(self._environment.trees.values()))
        return all(
            isinstance(node, nodes.Output) or (isinstance(node, nodes.TemplateData) and not node.data.strip("\0 \t\n"))
            for node in tree.find_all(nodes.Node)
        )

    def compile(self, name: str) -> list[Reference]:
        """Compile the file `name` in the template's directory, and return its references with constant names.

        Raises TemplateBug.
        """
        environment = self._environment
        assert environment.loader is not None
        try:
            source, path, _ = environment.loader.get_source(environment, name)
            run_limited(lambda: environment.compile(source, name, path))
            tree = environment.trees[str(path)]
        except Overrun as error:
            raise LimitExceeded(f"{path}: {error}") from None
        except Exception as error:  # invalid syntax, a name that leads out of the directory, or too deep nesting
            raise TemplateBug(self._describe_error(error)) from None
        self._reject_unknown_filters(tree, path or name)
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

    def _reject_unknown_filters(self, tree: nodes.Template, path: str) -> None:
        """Raise TemplateBug for an unknown filter or test. Inside a condition, Jinja2 finds one only by running it."""
        optional = strings_in(tree)  # A template can ask whether one exists, as in `"name" is filter`.
        for kind, known in (nodes.Filter, self._environment.filters), (nodes.Test, self._environment.tests):
            for node in tree.find_all(kind):
                if node.name not in known and node.name not in optional:
                    raise TemplateBug(f"{path}:{node.lineno}: No {kind.__name__.lower()} named {node.name!r}.")

    def line_with_service(self, name: str) -> int:
        """Return the first line of the compiled file `name` that reads `service` in a loop over `members`, or 0."""
        environment = self._environment
        assert environment.loader is not None
        lines = [
            field.lineno
            for loop in environment.parse(environment.loader.get_source(environment, name)[0]).find_all(nodes.For)
            if yields_members(loop.iter) and isinstance(loop.target, nodes.Name) and not _tests_for_service(loop)
            for field in loop.find_all(nodes.Getattr)
            if field.attr in ("service", "instances")
            and isinstance(field.node, nodes.Name)
            and field.node.name == loop.target.name
        ]
        return min(lines, default=0)

    def _describe_error(self, error: Exception, reason: str = "") -> str:
        """Return the `reason` or else the message of `error`, with the template's file and, if known, the line."""
        if isinstance(error, jinja2.TemplateSyntaxError):
            return f"{error.filename or self.path}:{error.lineno}: {error.message}"
        # Jinja2 adds a frame to the traceback for each template line involved.
        frames = [frame for frame in extract_tb(error.__traceback__) if not frame.filename.endswith(".py")]
        if isinstance(error, jinja2.TemplateNotFound):
            text = f"there is no template {error.name}"
        elif isinstance(error, KeyError):
            text = f"no key {error}"
        else:
            text = reason or str(error) or type(error).__name__
        return f"{frames[-1].filename}: {text} (line {frames[-1].lineno})" if frames else f"{self.path}: {text}"


def _tests_for_service(loop: nodes.For) -> bool:
    """Return True if a loop has a condition such as `"service" in m`, and so also works without that field."""
    return any(test.expr == nodes.Const("service") for test in loop.find_all(nodes.Compare))
