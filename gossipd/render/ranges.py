"""The `range` of templates, whose length costs nothing until the template steps through it.

The steps count against the limits in `limits.py`, like any other work. Those fail the whole file, however, which one
member must not be able to cause. So if a range has its length from a member's tag, only RANGE_ITEMS_MAX steps are
allowed, and beyond them that member is left out. The syntax shows which tags the length may come from. They are not
blamed if the same range is equally long when no tag is large.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from itertools import chain
from typing import Any

from jinja2 import nodes
from jinja2.visitor import NodeTransformer

from gossipd.render.limits import RANGE_ITEMS_MAX
from gossipd.render.syntax import tag_name

# Like a loop, these filters take all items. Some reserve the memory for them before the first step.
EXHAUSTING_FILTERS = ("list", "sort", "slice", "groupby", "join", "sum", "min", "max")
# These take items only as their own results are taken.
LAZY_FILTERS = ("reverse", "map", "select", "reject", "selectattr", "rejectattr", "unique", "batch")


class RangeTooLong(Exception):
    """A member's tag makes the template take too many steps through a range."""

    def __init__(self, member_name: str, key: str) -> None:
        super().__init__(f'the tag "{key}" is too large: a range exceeds the limit of {RANGE_ITEMS_MAX:,} items')
        self.member_name = member_name


class LongRange(Sequence[int]):
    """Behaves like the range `numbers`, but no operation on it keeps Python from handling signals.

    If the range may depend on a tag, `blame` is a function that raises RangeTooLong if it does.
    """

    def __init__(self, numbers: range, blame: Callable[[], None] | None) -> None:
        self.numbers = numbers
        self.start = numbers.start
        self.stop = numbers.stop
        self.step = numbers.step
        self._blame = blame

    def reject_if_from_tag(self) -> None:
        if self._blame:
            self._blame()
            self._blame = None

    def _pieces(self) -> Iterator[range]:
        rest = self.numbers
        yield rest[:RANGE_ITEMS_MAX]
        self.reject_if_from_tag()
        while rest := rest[RANGE_ITEMS_MAX:]:
            yield rest[:RANGE_ITEMS_MAX]

    def __iter__(self) -> Iterator[int]:
        return chain.from_iterable(self._pieces())

    def __reversed__(self) -> Iterator[int]:
        return iter(LongRange(self.numbers[::-1], self._blame))

    def __getitem__(self, index: Any) -> Any:
        part = self.numbers[index]
        return _interruptible(part, self._blame) if isinstance(part, range) else part

    def __contains__(self, value: object) -> bool:
        # For any other type than int, Python would compare the value with each item.
        if isinstance(value, int) or (isinstance(value, float) and value.is_integer()):
            return int(value) in self.numbers
        return value == self.start  # This is false, but raises the error for an unknown name.

    def count(self, value: Any) -> int:
        return int(value in self)

    def index(self, value: Any) -> int:  # type: ignore[override]
        if value not in self:
            raise ValueError(f"{value!r} is not in range")
        return self.numbers.index(int(value))

    def __len__(self) -> int:
        try:
            return len(self.numbers)
        except OverflowError:
            self.reject_if_from_tag()
            raise

    def __bool__(self) -> bool:
        return True

    def __eq__(self, other: object) -> bool:
        return other == self.numbers

    def __hash__(self) -> int:
        return hash(self.numbers)

    def __repr__(self) -> str:
        return repr(self.numbers)


def large_number(text: str) -> int | None:
    """Return the number in a tag if it reaches the limit by itself."""
    with suppress(ValueError, OverflowError):
        number = int(text) if text.isdecimal() else int(float(text))
        if abs(number) >= RANGE_ITEMS_MAX:
            return number
    return None


def template_range(*bounds: int) -> Sequence[int]:
    return _interruptible(range(*bounds), None)


def _interruptible(numbers: range, blame: Callable[[], None] | None) -> Sequence[int]:
    return LongRange(numbers, blame) if numbers[RANGE_ITEMS_MAX:] else numbers  # `len` can overflow.


def before_all_steps(items: object) -> object:
    """Return `items`, all of which the template is about to take. Raises RangeTooLong before that work is wasted."""
    if isinstance(items, LongRange):
        items.reject_if_from_tag()
    return items


class RangeUses(NodeTransformer):
    """Adds filters to a template where a range gets variable bounds, and where all items of a value are taken."""

    VARIABLE_FILTER = "_variable_range"  # Its arguments are the call, and the tags that the length is computed from.
    ALL_STEPS_FILTER = "_all_steps"

    def __init__(self, tree: nodes.Template) -> None:
        self._tags_by_variable: dict[str, set[str]] = {}
        self._bound_tags = self._tags_in(nodes.List(list(_bound_values(tree))))

    def visit_Assign(self, assignment: nodes.Assign) -> nodes.Node:
        self.generic_visit(assignment)
        if isinstance(assignment.target, nodes.Name):
            self._tags_by_variable[assignment.target.name] = self._tags_in(assignment.node)
        return assignment

    def visit_Call(self, call: nodes.Call) -> nodes.Node:
        self.generic_visit(call)
        if not (isinstance(call.node, nodes.Name) and call.node.name == "range"):
            return call
        length = nodes.List(_length_terms(call))
        if length.find(nodes.Name):
            tags = self._tags_in(length)
            if _variables(length) - self._tags_by_variable.keys():  # Its origin is unknown, as in a macro.
                tags.update(self._bound_tags)
            return _filtered(call, self.VARIABLE_FILTER, repr(call), *sorted(tags))
        return call

    def visit_For(self, loop: nodes.For) -> nodes.Node:
        self.generic_visit(loop)
        loop.iter = self._exhausted(loop.iter)
        return loop

    def visit_Filter(self, call: nodes.Filter) -> nodes.Node:
        self.generic_visit(call)
        if call.node and call.name in EXHAUSTING_FILTERS:
            call.node = self._exhausted(call.node)
        return call

    def _exhausted(self, items: nodes.Node) -> nodes.Filter:
        """Add ALL_STEPS_FILTER to the source of `items`, which may lie behind lazy filters."""
        if isinstance(items, nodes.Filter) and items.node and items.name in LAZY_FILTERS:
            items.node = self._exhausted(items.node)
            return items
        return _filtered(items, self.ALL_STEPS_FILTER)

    def _tags_in(self, expression: nodes.Node) -> set[str]:
        """Return the tags that an expression reads, directly or through variables, except in conditions."""
        if isinstance(expression, nodes.Name):
            return self._tags_by_variable.get(expression.name, set())
        if name := tag_name(expression):
            return {name}
        return {name for child in expression.iter_child_nodes(exclude=("test",)) for name in self._tags_in(child)}


def _bound_values(tree: nodes.Template) -> Iterator[nodes.Node]:
    """Yield the expressions that a variable or an argument can get its value from."""
    for node in tree.find_all((nodes.Assign, nodes.With, nodes.For, nodes.Macro, nodes.Call)):
        yield from node.iter_child_nodes(exclude=("body", "else_", "test"))
    yield from tree.find_all(nodes.AssignBlock)


def _variables(expression: nodes.Node) -> set[str]:
    """Return the variables in an expression, except the members whose tags it reads."""
    if isinstance(expression, nodes.Name):
        return {expression.name}
    return set() if tag_name(expression) else set().union(*map(_variables, expression.iter_child_nodes()))


def _length_terms(call: nodes.Call) -> list[nodes.Node]:
    """Return the expressions that the length of a range depends on. An offset that both bounds have cancels out."""
    arguments = list(call.iter_child_nodes(exclude=("node",)))
    balance: dict[str, int] = {}
    terms = [term for bound, sign in zip(arguments, (-1, 1), strict=False) for term in _signed_terms(bound, sign)]
    for term, sign in terms:
        balance[repr(term)] = balance.get(repr(term), 0) + sign
    return [term for term, _ in terms if balance[repr(term)]] + arguments[2:]


def _signed_terms(expression: nodes.Node, sign: int) -> list[tuple[nodes.Node, int]]:
    """Split a sum into its terms, each with 1 if it is added and -1 if it is subtracted."""
    if not isinstance(expression, nodes.Add | nodes.Sub):
        return [(expression, sign)]
    right_sign = sign if isinstance(expression, nodes.Add) else -sign
    return _signed_terms(expression.left, sign) + _signed_terms(expression.right, right_sign)


def _filtered(expression: nodes.Node, name: str, *arguments: str) -> nodes.Filter:
    return nodes.Filter(expression, name, list(map(nodes.Const, arguments)), [], None, None, lineno=expression.lineno)
