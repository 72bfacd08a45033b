"""What a template can read of a member, and which of its errors are bugs rather than a member's fault."""

from __future__ import annotations

import string
from pathlib import Path

import pytest

from gossipd.render.jinja_environment import NEEDS_SERVICE, PLAIN_WORD, TemplateBug
from gossipd.render.managed_file import Rejected
from gossipd.render.template import Reference, Template

MEMBER = {"name": "web1", "tags": {"role": "web", "items": "3"}, "coordinate": {"height": 1}}


@pytest.fixture(autouse=True)
def in_an_empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def template(text: str) -> Template:
    Path("t.j2").write_text(text)
    return Template("t.j2")


def render(expression: str) -> str:
    return template("{% set m = members[0] %}\n{{ " + expression + " }}").render([MEMBER])


@pytest.mark.parametrize(
    ("expression", "text"),
    [
        ("m.tags.items", "3"),
        ("m.tags.keys is defined", "False"),
        ("m.tags.get('rack', m.tags.get('role')).upper()", "WEB"),
        ("nothing | default('x')", "x"),
        ("nothing | d(nothing is undefined)", "True"),
        ("m.tags['items'] ~ m.get('name')", "3web1"),
        ("(m.tags.rack | length, m.tags.rack | list, not m.tags.rack) == (0, [], true)", "True"),
        ("m.tags.rack == m.tags.row and m.tags.rack != '' and m.tags.rack < 'a'", "True"),
        ("m.tags.rack | int(7)", "7"),
        ("m.tags.rack | float(1.5)", "1.5"),
        ("'a b' | safe", "a b"),
        ("m.tags.rack < '' or m.tags.rack > ''", "False"),
        ("[{'k': 'a'}, {'k': 'A'}] | groupby('k', none) | length", "2"),
        ("[{'k': 'a'}, {'k': 'A'}] | groupby('k', none, false) | length", "1"),
    ],
)
def test_an_expression_has_its_value(expression, text):
    assert render(expression) == text


@pytest.mark.parametrize(
    ("expression", "kind", "cause"),
    [
        ("m.coordinate.service", TemplateBug, "there is no field 'service'"),
        ("m.service", TemplateBug, f"{NEEDS_SERVICE}; for a tag, write tags.service"),
        ("m.role", TemplateBug, "there is no field 'role'; for a tag, write tags.role"),
        ("nothing is none", TemplateBug, "'nothing' is undefined"),
        ("m.name | int(default=nothing)", TemplateBug, "'nothing' is undefined"),
        ("[1][nothing] is defined", TemplateBug, "'nothing' is undefined"),
        ("m.tags.rack", Rejected, 'web1 has no tag "rack"'),
        ("{'db': 1}[m.tags.role]", TemplateBug, "'dict object' has no attribute 'web'; web1 has role='web'"),
        ("m.get('role', 1)", TemplateBug, "there is no field 'role'; for a tag, write tags.role"),
        ("m.tags.rack == nothing", TemplateBug, "'nothing' is undefined"),
        ("not nothing", TemplateBug, "'nothing' is undefined"),
        ("nothing.upper()", TemplateBug, "'nothing' is undefined"),
        ("members[1]", TemplateBug, "list object has no element 1"),
        ("{}.pop(m.name)", TemplateBug, "no key 'web1'"),
        ("m.name.index('x')", TemplateBug, "substring not found"),
    ],
)
def test_every_error_but_a_members_own_value_is_a_bug(expression, kind, cause):
    with pytest.raises(kind) as caught:
        render(expression)
    assert str(caught.value) == f"t.j2: {cause} (line 2)"


def test_an_error_outside_any_line_names_the_file():
    with pytest.raises(TemplateBug) as caught:
        Template("absent.j2").render([])
    assert str(caught.value) == "absent.j2: there is no template absent.j2"


def test_only_references_that_may_be_missing_are_optional():
    text = "{% include 'a' %}\n{% include 'b' ignore missing %}\n{% include ['c', name] %}\n{% import 'd' as d %}"
    assert template(text).compile("t.j2") == [
        Reference("a", 1, False),
        Reference("b", 2, True),
        Reference("c", 3, True),
        Reference("d", 4, False),
    ]


def test_the_first_line_that_reads_the_service_of_a_member_is_found():
    lines = [
        "{% for m in others %}{{ m.service }}{% endfor %}",
        "{% for m in members | sort %}{{ other.service }}{{ m.tags.service }}{{ m.name }}",
        "{{ m.service.port }}",
        "{{ m.service.state }}{% endfor %}",
    ]
    assert template("\n".join(lines)).line_with_service("t.j2") == 3


def test_a_plain_word_has_only_ascii_characters_that_need_no_quoting():
    assert "".join(filter(PLAIN_WORD.fullmatch, string.punctuation + string.whitespace + "éa1")) == "+,-./:=@[]_~a1"
    with pytest.raises(TemplateBug, match="is not one plain word"):
        render("'a b'")


def test_lines_with_only_a_block_vanish_and_a_byte_order_mark_too_but_the_last_newline_stays():
    assert template("\ufeff  {% if true %}\na\n  {% endif %}\nb\n").render([]) == "a\nb\n"


def test_an_error_in_an_included_file_names_that_file():
    Path("part").write_text("\n\n{{ nothing }}")
    with pytest.raises(TemplateBug, match=r"part: 'nothing' is undefined \(line 3\)$"):
        template("{% include 'part' %}").render([])
    Path("part").write_text("\n{{ }")
    with pytest.raises(TemplateBug, match="part:2: "):
        template("{% include 'part' %}").render([])


def test_a_parent_and_a_tuple_of_choices_are_references_too():
    references = template("{% extends 'a' %}{% include ('b', 1) %}").compile("t.j2")
    assert references == [Reference("a", 1, False), Reference("b", 1, True)]


def test_members_are_recognized_behind_filters_that_only_select_or_order_them():
    loop = "members | reverse | selectattr('name') | rejectattr('name') | unique | list"
    assert template(f"{{% for m in {loop} %}}{{{{ m.service }}}}{{% endfor %}}").line_with_service("t.j2") == 1
