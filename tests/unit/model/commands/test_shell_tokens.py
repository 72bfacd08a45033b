"""How a shell script is divided into tokens, and how their quotes are removed."""

from __future__ import annotations

import subprocess

import pytest

from gossipd.model.commands.shell_tokens import substitutions, tokens, unquote


@pytest.mark.parametrize(
    ("script", "words"),
    [
        ("a ';' b#c # d\ne \\\n f", ["a", "';'", "b#c", "e", "f"]),
        ("a 10>f &>g 2>&1 <<<h\nb", ["a", "b"]),
        ("a $(b $(c); d) <(e f)", ["a", "$(b $(c); d)", "<(e f)"]),
        ("a <<X <<-'Y Z' | b\nit's\nX\nc\n\tY Z\nd", ["a", "b", "d"]),
        ("a # <<X\nb <<X\nc\nX", ["a", "b"]),
        ("a '<<X'\n((2 * (1<<X)))\nb", ["a", "'<<X'", "2", "*", "b"]),
        ("a $(b <<X\n1) it's\nX\n) 'c'", ["a", "$(b <<X\n)", "'c'"]),
        ('a "$(b "c d" "(")" e', ["a", '"$(b "c d" "(")"', "e"]),
        ("a $(b ')' $(c $(d))) e", ["a", "$(b ')' $(c $(d)))", "e"]),
        (r"a $'it\'s' `# it's` b", ["a", r"$'it\'s'", "`# it's`", "b"]),
        (r"a `b \`c\`` d", ["a", r"`b \`c\``", "d"]),
    ],
)
def test_comments_redirections_and_here_documents_have_no_words(script, words):
    assert [token.word for token in tokens(script) if token.word] == words


@pytest.mark.parametrize("word", [r"a\ b", r"'a\'b", r'"a\"\$\\\b"', "a\\\nb", '"a\\\nb"', "'a\\\nb'", "''", '"it\'s"'])
def test_quotes_are_removed_as_the_shell_removes_them(word):
    assert unquote(word) == subprocess.check_output(["sh", "-c", f"printf %s {word}"], text=True)


def test_the_outermost_substitutions_are_found():
    assert list(substitutions("$(a $(b)) `c` <(d) (e) $()")) == ["a $(b)", "c", "d", ""]


def test_substitutions_count_in_double_quotes_and_here_documents_but_not_in_single_quotes_or_comments():
    assert list(substitutions("""a "$(b)" '$(c)' <<X # $(d)\nit's "$(e)\nX""")) == ["b", "e"]
