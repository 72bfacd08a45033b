"""Answers questions about the syntax tree of a template."""

from __future__ import annotations

from collections.abc import Iterator

from jinja2 import nodes

# The filters whose result consists of items of their input.
ITEM_PRESERVING = ("sort", "reverse", "selectattr", "rejectattr", "unique", "list")


def yields_members(expression: nodes.Node | None) -> bool:
    """Return True if `expression` is `members`, perhaps with filters that only select or order its items."""
    while isinstance(expression, nodes.Filter) and expression.name in ITEM_PRESERVING:
        expression = expression.node
    return isinstance(expression, nodes.Name) and expression.name == "members"


def strings_in(tree: nodes.Template) -> set[str]:
    return {node.value for node in tree.find_all(nodes.Const) if isinstance(node.value, str)}


def tag_name(expression: nodes.Node) -> str:
    """Return NAME if the expression is `x.tags.NAME`, `x.tags["NAME"]` or `x.tags.get("NAME")`, and otherwise ""."""
    match expression:
        case nodes.Getattr(node=nodes.Getattr(attr="tags"), attr=name):
            return name
        case nodes.Getitem(node=nodes.Getattr(attr="tags"), arg=nodes.Const(value=str(name))):
            return name
        case nodes.Call(
            node=nodes.Getattr(node=nodes.Getattr(attr="tags"), attr="get"), args=[nodes.Const(value=str(name))]
        ):
            return name
    return ""


def unquoted_values(tree: nodes.Template) -> Iterator[tuple[str, str, int]]:
    """Yield the tag, the value in lower case and the line wherever a tag must equal a number or a boolean."""
    converted = {
        (tag_name(node.node), node.lineno)
        for node in tree.find_all(nodes.Filter)
        if node.node and node.name in ("int", "float")
    }
    for comparison in tree.find_all(nodes.Compare):
        operand = comparison.ops[0]
        if (
            operand.op in ("eq", "in")
            and (tag := tag_name(comparison.expr))
            and (tag, comparison.lineno) not in converted
        ):
            for value in operand.expr.items if isinstance(operand.expr, (nodes.List, nodes.Tuple)) else [operand.expr]:
                if isinstance(value, nodes.Const) and isinstance(value.value, (int, float)):
                    yield tag, str(value.value).lower(), value.lineno


def tags_computed_with(node: nodes.Node, line: int) -> Iterator[str]:
    """Yield the names of the tags that the template reads in this line, except in conditions."""
    if node.lineno == line and (tag := tag_name(node)):
        yield tag
    for child in node.iter_child_nodes(exclude=("test",)):
        yield from tags_computed_with(child, line)
