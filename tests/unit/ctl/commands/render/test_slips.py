"""A generated file loses a member only because of that member."""

from __future__ import annotations

import pytest

from gossipd.ctl.commands.members.command import member_json
from gossipd.ctl.commands.render import selection
from gossipd.ctl.commands.render.empty_result_guard import TAG_LENGTH_MIN
from gossipd.model.rendering.left_out import TEXT_LENGTH_MAX, read_left_out
from tests.unit.daemon.rpc.fakes import a_member

pytestmark = [pytest.mark.slow, pytest.mark.library]

WEB = {"role": "web", "shard": "1", "city": "New York", "service:web": "80"}
ALL = "web1\nweb2\nweb3\n"


def each(line="", condition="m.tags.role == 'web'", server="{{ m.name }}"):
    return f"{{% for m in members %}}{{% if {condition} %}}\n{server}{line}{{{{ '' }}}}\n{{% endif %}}{{% endfor %}}"


@pytest.fixture(autouse=True)
def members(daemon):
    daemon.backend.member_list[:] = [
        a_member("web1", 1, tags=WEB | {"x": "1"}),
        a_member("web2", 2, tags=WEB | {"x": "2", "weight": "5", "backup": "true"}),
        a_member("web3", 3, tags=WEB | {"x": "3"}),
        a_member("lb", 9, tags={"role": "lb"}),
    ]
    return daemon.backend.member_list


@pytest.mark.parametrize("failures", [1, 2, 3, 4, 5, 6, 7])
def test_a_check_that_fails_for_a_while_costs_no_server(render, tmp_path, failures):
    render(each())
    code, _, text = render(each(";"), "--check", f"echo >>{tmp_path}/n; test $(wc -l <{tmp_path}/n) -gt {failures}")
    assert (code, text) in [(0, "web1;\nweb2;\nweb3;\n"), (1, ALL)] and (failures > 1 or code == 0)


@pytest.mark.parametrize(
    "line",
    [
        "{{ m.name | uper }}",
        "{{ 1 if m.tags.backup and m.name is strnig }}",
        "{% if m.tags.backup %}{% include 'absent' %}{% endif %}",
        "{{ m.tags.weight | default(1) + 1 }}",
        "{{ '%d' % m.tags.get('weight', 1) }}",
        "{{ 1 if m.tags.weight and m.tags.weight > 3 }}",
        "{{ m.tags.weight + 1 }}",
        "{{ ' backup' if m.tags.backup }}",
        "{{ m.tags.city | tojson }}{{ 'weight ' ~ m.tags.weight if m.tags.weight }}",
        "{{ m.tags.city | replace(' ', '_') }}{{ ' ' if m.tags.city == 'New York' and not m.tags.backup }}",
        "{% set end = ';' %}{{ end if loop.last }}",
        "{{ 1 if m.tags.shard == 1 }}",
        "{{ 1 if m.tags.get('shard') == 1 }}",
        "{{ members[9].name if not m.tags.backup }}",
        "{{ {'1': 1, '3': 3}[m.tags.x] }}",
        "{{ 1 if m.tags['x'] in [2, 7] }}",
        "{{ 1 if m.tags.backup == true }}",
    ],
)
def test_an_error_of_the_template_keeps_the_file_and_names_the_line(render, line):
    render(each())
    code, err, text = render(each(line))
    assert (code, text) == (1, ALL) and "(line 2)" in err and "left out" not in err


@pytest.mark.parametrize(
    "line",
    [
        "{{ '' if m.tags.shard in [1, '1'] }}",
        "{{ '' if m.tags.shard == 2 }}",
        "{{ '' if m.tags.x == 1 or m.tags.x | int == 1 }}",
        "{{ 1 | uper if m.tags.never }}",
    ],
)
def test_a_doubtful_template_that_gives_the_right_file_works(render, line):
    assert render(each(line)) == (0, "", ALL)


@pytest.mark.parametrize(
    ("expression", "value"),
    [
        *((use, None) for use in ("x", "x | upper", "x.upper()", "[x] | tojson", "x + 'a'", "x in 'ab'", "x[0]")),
        *(("m.tags.x | first", value) for value in (None, "")),
        ("6 // m.tags.x | int", None),
        ("{'1': 1, '3': 3}[m.tags.get('x')]", None),
        ("'%(x)s' % m.tags", None),
        ("m.tags.get('x') + 'a'", None),
        ("{'1': 1, '3': 3}[x]", None),
        *((use, " a b;c") for use in ("x", "x | trim", "x[:3]", "x | replace(' ', '_')", "m.name ~ x")),
        ("x if m.tags.city == 'New York'", "a b"),
        ("m.tags.city | replace(' ', '_') ~ x", "New York"),
        ("x | upper", "\u00e9"),
        ("x", "\U000f0000 \U000f0001"),
        ("'%d' % x | float", "nan"),
    ],
)
def test_a_member_is_left_out_for_its_own_value(render, members, expression, value):
    members[1] = a_member("web2", 2, tags=WEB | ({} if value is None else {"x": value}))
    code, err, text = render(each(f"{{% set x = m.tags.x %}} {{{{ {expression} }}}}"))
    assert (code, [line.split()[0] for line in text.splitlines()]) == (0, ["web1", "web3"])
    assert "web2 is left out" in err and "(line 2)" in err


def test_a_member_is_left_out_for_the_name_of_a_tag(render, members):
    members[1] = a_member("web2", 2, tags=WEB | {"a b": ""})
    code, err, text = render(each("{{ m.tags | join }}"))
    assert (code, text.count("\n")) == (0, 2) and "web2 is left out" in err


@pytest.mark.parametrize("has_record", [True, False])
@pytest.mark.parametrize(
    ("template", "options"),
    [
        (each(), ["--tag", "rol=web"]),
        (each(), ["--service", "web", "--tag", "city=NY"]),
        (each(";"), ["--check", "! grep -q ';' {}"]),
        (each(condition="m.tags.role == 'Web'"), []),
        ("# {{ members | length }}\n" + each(condition="m.tags.rol"), []),
        (each("{{ m.tags.prot }}"), []),
        ("", []),
        ("\0" * 50, []),
        ("# cut o", []),
    ],
)
def test_a_slip_drops_all_servers_only_on_purpose(render, members, tmp_path, template, options, has_record):
    render(each())
    if not has_record:
        (tmp_path / "etc/.file.members").write_text("[1]")
    members[:2] = [a_member("web1", 1, "left", tags=WEB), a_member("web2", 2, tags=WEB | {"version": "2"})]
    for _ in range(2):
        code, err, text = render(template, *options)
        assert (code, text) == (1, ALL) and "--allow-empty" in err
    code, _, text = render(template, *options, "--allow-empty")
    assert code == 0 and "web" not in text and render(template, *options)[0] == 0


@pytest.mark.parametrize("server", ["{{ m.host }}:80", "{{ m.name }}db", "srv_{{ m.name | upper }}.example.org"])
def test_servers_are_recognized_however_they_are_written(render, server):
    before = render(each(server=server))[2]
    assert render(each(server=server), "--tag", "rol=web")[::2] == (1, before)
    assert "db" in server or render(each(server=server, condition="m.tags.rol"))[::2] == (1, before)


@pytest.mark.parametrize(("length", "code"), [(TAG_LENGTH_MIN, 1), (TAG_LENGTH_MIN - 1, 0)])
def test_only_a_long_tag_identifies_a_server(render, members, length, code):
    members[0] = a_member("web1", 1, tags=WEB | {"x": "7" * length})
    render(each(server="{{ m.tags.x }}"))
    assert render(each(condition="false"))[0] == code


@pytest.mark.parametrize("template", ["", " \n", "\0\0"])
def test_an_empty_template_does_not_empty_a_file_without_servers_either(render, template):
    render("settings")
    assert render(template)[::2] == (1, "settings")


@pytest.mark.parametrize("options", [[], ["--tag", "role=web"], ["--service", "web"]])
@pytest.mark.parametrize("last", [[], [a_member("web1", 1)], [a_member("web1", 1, "left", tags=WEB)]])
def test_the_last_server_can_go_even_while_the_template_is_edited(render, members, options, last):
    render(each(), *options)
    members[:3] = last
    assert render("new\n" + each(), *options)[::2] == (0, "new\n")


@pytest.mark.parametrize("tags", [{}, WEB | {"drain": "yes"}])
def test_the_last_instance_can_go_from_a_file_of_an_earlier_version(render, members, tmp_path, tags):
    (tmp_path / "etc/file").write_text(ALL)
    (tmp_path / "etc/.file.service-name").write_text("web\n")
    members[:3] = [a_member("web1", 1, tags=tags)]
    assert render(each(), "--service", "web")[::2] == (0, "")


def test_a_handler_reports_who_is_left_out_and_whether_to_try_again(render, members, monkeypatch):
    monkeypatch.setenv("SERF_EVENT", "members")
    assert read_left_out(render(each())[1].encode()) is None
    err = render(each(";"), "--check", "! grep -q web2 {}")[1]
    assert read_left_out(err.encode()) == ("web2", "the --check command exited with status 1", True)
    members[0] = a_member("web1", 1, tags=WEB | {"x": " " * 400})
    names, reason, may_pass_later = read_left_out(render(each(" {{ m.tags.x }}"))[1].encode())
    assert (names, len(reason), may_pass_later) == ("web1", TEXT_LENGTH_MAX, False)


def test_a_list_of_suspects_becomes_empty_again(render, monkeypatch):
    template = "# {{ members | length }} members\n" + each(condition="m.state == 'suspect'")
    for state, names in ("alive", ""), ("suspect", "lb\n" + ALL), ("alive", ""):
        monkeypatch.setattr(selection, "member_json", lambda one, state=state: member_json(one) | {"state": state})
        assert render(template) == (0, "", "# 4 members\n" + names)
