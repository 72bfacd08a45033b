"""The arguments and the directory of each render command in a script."""

from __future__ import annotations

import shlex

import pytest

from gossipd.config_check.render_commands import (
    NESTING_MAX,
    UNKNOWN_DIRECTORY,
    RenderCommand,
    needs_expansion,
    render_commands,
)

RENDER = "gossipctl render a b"


@pytest.mark.parametrize(
    ("script", "directory"),
    [
        (f"result=`{RENDER}`", "/etc"),
        (f"diff c <({RENDER})", "/etc"),
        (f"read -r line < <({RENDER})", "/etc"),
        (f"result=$(test $(id -u) = 0 && {RENDER})", "/etc"),
        (f"cat <<END && {RENDER}\ntext\nEND", "/etc"),
        (f"update() {{ {RENDER} || exit; }}", "/etc"),
        (f"nothing=$(); {RENDER}", "/etc"),
        *((f"{word} cd sub; {RENDER}", "/etc/sub") for word in "if then else elif while until do { !".split()),
        *((f"/bin/{program} {RENDER}; {RENDER}", "/etc") for program in "printf logger chroot docker podman".split()),
        (f"cd -P sub; {RENDER}", "/etc/sub"),
        (f"su --command '{RENDER}'", "/etc"),
        (f"cat <<-END\n{RENDER}\n\tEND\n{RENDER} 2>|log", "/etc"),
        (f"cd -; {RENDER}", UNKNOWN_DIRECTORY),
        (f"cd; {RENDER}", UNKNOWN_DIRECTORY),
        (f"(cd sub; true; {RENDER})", "/etc/sub"),
        (f"case $1 in start) {RENDER};; esac", "/etc"),
        (f"cat <<END\ntext\nEND\n{RENDER}", "/etc"),
        (f"gossipctl members; wc -c; {RENDER}", "/etc"),
        (f"grep '{RENDER} c' log; {RENDER}", "/etc"),
        (f"env 'HINT=see /bin/gossipctl' {RENDER}", "/etc"),
    ],
)
def test_only_the_render_command_is_found_with_its_directory(script, directory):
    assert list(render_commands(script, "/etc")) == [RenderCommand(["render", "a", "b"], directory)]


@pytest.mark.parametrize("innermost", [f"sh -c '{RENDER}'", f"result=$({RENDER})"])
def test_scripts_inside_scripts_are_followed_to_a_limited_depth(innermost):
    script, found = innermost, []
    for _ in range(NESTING_MAX + 1):
        found.append(len(list(render_commands(script, "/"))))
        script = f"sh -c {shlex.quote(script)}"
    assert found == [1] * NESTING_MAX + [0]


def test_variables_substitutions_patterns_and_home_directories_need_expansion():
    expanded = ["$a", "`a`", "a*", "a?", "~a", "/etc/~", "<(a)"]
    assert list(filter(needs_expansion, [*expanded, "a~", "a-b.j2"])) == expanded
