"""Finding the templates in a handler's script, and compiling them."""

from __future__ import annotations

import os
import sys
import tomllib

import pytest

from gossipd.config_check.render_commands import NESTING_MAX, render_commands
from gossipd.config_check.templates import FILES_MAX
from tests.support.paths import ROOT
from tests.unit.config_check.support import validate_templates

BROKEN = "fine\n{% for m in members %}\n{{ m.name }\n"


@pytest.mark.parametrize(
    "script",
    [
        "gossipctl render 'my dir/t.j2' out",
        '/usr/bin/gossipctl --rpc-socket=/a render --tag role=web --check="test -s {}; true" "my dir"/t.j2 out',
        "set -e # don't stop\ngossipctl render --reload ';' \\\n  my\\ dir/t.j2 out >>log 2>&1 </dev/null",
        "true && gossipctl render -- 'my dir/t.j2' out||exit 1",
        "cd 'my dir'; gossipctl render t.j2 \"$HOME/out\"",
        "(cd /; true); if cd 'my dir'; then A=b timeout 5 gossipctl render t.j2 $(dirname a)/out; fi",
        """sudo -u ann sh -ec 'cd "my dir" && gossipctl render t.j2 out'""",
        "result=$(gossipctl render 'my dir/t.j2' out)",
        "cat >x <<'END'\nit's gossipctl render a b\nEND\ngossipctl render 'my dir/t.j2' out",
    ],
)
def test_the_template_is_found_however_the_command_is_written(tmp_path, script):
    (tmp_path / "my dir").mkdir()
    (tmp_path / "my dir/t.j2").write_text(BROKEN)
    findings = validate_templates(script, str(tmp_path))
    assert findings.errors == [f"{tmp_path}/my dir/t.j2:3: unexpected '}}'"]
    assert findings.warnings == findings.skipped == findings.compiled == []


@pytest.mark.parametrize(
    "script",
    [
        "# gossipctl render a b",
        "echo gossipctl render a b",
        "echo '$(gossipctl render a b)'",
        "ssh lb gossipctl render a b",
        "gossipctl event render a",
        "gossipctl render --help",
        "gossipctl render --help t.j2",
        "gossipctl members 'unclosed",
    ],
)
def test_other_uses_of_the_words_are_ignored(tmp_path, script):
    findings = validate_templates(script, str(tmp_path))
    assert findings.errors == findings.warnings == findings.skipped == findings.compiled == []


@pytest.mark.parametrize(
    "script",
    [
        'gossipctl render "$T" out',
        "cd $D && gossipctl render t.j2 out",
        "cd; gossipctl render t.j2 out",
        "gossipctl render $BOTH",
        "gossipctl render ~/t.j2 out",
        "make t.j2 && gossipctl render t.j2 out",
    ],
)
def test_a_template_that_only_running_the_script_would_reveal_is_reported_as_not_checked(tmp_path, script):
    findings = validate_templates(script, str(tmp_path))
    assert len(findings.skipped) == 1 and findings.errors == findings.warnings == []


@pytest.mark.parametrize(
    ("arguments", "warning"),
    [
        ("missing.j2 out", "missing.j2: No such file or directory"),
        ("pipe out", "pipe: is not a regular file"),
        ("--tags a=b t.j2 out", "did you mean --tag?"),
    ],
)
def test_a_template_that_cannot_be_read_and_a_wrong_option_are_warnings(tmp_path, arguments, warning):
    os.mkfifo(tmp_path / "pipe")
    (found,) = validate_templates(f"gossipctl render {arguments}", str(tmp_path)).warnings
    assert found.endswith(warning)


def test_included_files_are_compiled_once_and_only_required_ones_must_exist(tmp_path):
    (tmp_path / "t.j2").write_text(
        '{% include "t.j2" %}{% include "a" ignore missing %}{% include ["b", "filter"] %}{% include members %}\n'
        '{% import "gone" as g %}{% from "latin" import x %}'
    )
    (tmp_path / "filter").write_text("\n{{ members | nosuch }}")
    (tmp_path / "latin").write_bytes(b"\n\n\xe9")
    findings = validate_templates("gossipctl render t.j2 out", str(tmp_path))
    assert findings.compiled == [f"{tmp_path}/t.j2"]
    assert findings.warnings == [f"{tmp_path}/t.j2:2: {tmp_path}/gone: No such file or directory"]
    assert [error.partition(": ")[0] for error in findings.errors] == [f"{tmp_path}/filter:2", f"{tmp_path}/latin:3"]


def test_the_number_of_files_and_the_nesting_of_scripts_are_limited(tmp_path):
    for number in range(FILES_MAX + 1):
        (tmp_path / f"{number}").write_text(f'{{% include "{number + 1}" %}}')
    assert len(validate_templates("gossipctl render 0 out", str(tmp_path)).compiled) == FILES_MAX
    assert [len([*render_commands("sh -c 'gossipctl render a b'", "/", NESTING_MAX - n)]) for n in (1, 0)] == [1, 0]


def test_without_jinja2_the_warning_says_how_to_install_it(tmp_path, monkeypatch):
    monkeypatch.setitem(sys.modules, "jinja2", None)
    monkeypatch.delitem(sys.modules, "gossipd.render.template", raising=False)
    (warning,) = validate_templates("gossipctl render t.j2 out", str(tmp_path)).warnings
    assert "render needs Jinja2: " in warning


@pytest.mark.parametrize("template", sorted((ROOT / "packaging/render").glob("*.j2")), ids=lambda path: path.stem)
def test_the_template_of_each_recipe_is_found_and_compiles(template):
    recipe = template.with_suffix(".toml")
    script = tomllib.loads(recipe.read_text())["handler"][0]["run"].replace("/etc/gossipd", str(recipe.parent))
    findings = validate_templates(script, "/")
    assert findings.compiled == [str(template)] and findings.errors == findings.warnings == []


@pytest.mark.parametrize(
    ("options", "loop", "warning"),
    [
        ("--service web", "members", ""),
        ('--service "$NAME"', "members", ""),
        ("--service Web", "members", "gossipctl render: option --service: 'Web' is not the name of a service"),
        (
            "--tag role=web",
            "members",
            "t.j2:2: the fields 'service' and 'instances' exist only with the option --service",
        ),
        (
            "",
            "members | sort(attribute='name')",
            "t.j2:2: the fields 'service' and 'instances' exist only with the option --service",
        ),
        ("", "members | map(attribute='tags')", ""),
    ],
)
def test_the_option_for_a_service_must_be_valid_and_present_if_the_template_needs_it(tmp_path, options, loop, warning):
    (tmp_path / "t.j2").write_text(
        f"{{% for m in {loop} %}}{{{{ m.tags.service }}}}\n{{{{ m.service }}}}{{% endfor %}}"
    )
    findings = validate_templates(f"gossipctl render {options} t.j2 out", str(tmp_path))
    assert findings.compiled == [f"{tmp_path}/t.j2"] and findings.errors == findings.skipped == []
    assert [warning in found for found in findings.warnings] == ([True] if warning else [])


def test_a_symbolic_link_to_a_template_is_followed_and_a_dangling_one_is_a_warning(tmp_path):
    (tmp_path / "real").write_text('{% include "/part" %}')
    (tmp_path / "part").write_text("")
    (tmp_path / "t.j2").symlink_to("real")
    findings = validate_templates("gossipctl render t.j2 out", str(tmp_path))
    assert (findings.compiled, findings.warnings) == ([f"{tmp_path}/t.j2", f"{tmp_path}/part"], [])
    (tmp_path / "real").unlink()
    findings = validate_templates("echo t.j2; gossipctl render t.j2 out", str(tmp_path))
    assert (findings.warnings, findings.skipped) == ([f"template {tmp_path}/t.j2: No such file or directory"], [])


def test_an_included_file_that_the_script_names_may_be_missing_and_an_impossible_name_is_a_warning(tmp_path):
    (tmp_path / "t.j2").write_text('{% include "sub/made" %}{% include "a\\x00" %}')
    findings = validate_templates("touch made; gossipctl render t.j2 out", str(tmp_path))
    assert findings.skipped == [f"template {tmp_path}/sub/made, because the script seems to create it"]
    (warning,) = findings.warnings  # Its end is Python's message, which differs between versions.
    assert warning.startswith(f"{tmp_path}/t.j2:1: {tmp_path}/a\0: ") and "embedded null" in warning


@pytest.mark.parametrize(
    ("line", "errors"),
    [
        ("{{ a | uper }}", 1),
        ("{{ a is strnig }}", 1),
        ("{% filter uper %}{% endfilter %}", 1),
        ("{{ a | new if 'new' is filter }}", 0),
    ],
)
def test_an_unknown_filter_or_test_is_found_inside_a_condition(tmp_path, line, errors):
    (tmp_path / "t.j2").write_text(f"{{% if a %}}\n{line}{{% endif %}}")
    assert [
        "t.j2:2: No " in error for error in validate_templates("gossipctl render t.j2 out", str(tmp_path)).errors
    ] == [True] * errors
