"""Advice as prose and commands."""

from __future__ import annotations

import subprocess

from gossipd.model.health.advice import AdvicePart, advice_text, advise, command, shell_word


def test_prose_is_joined_and_commands_stay_apart():
    advice = advise("look", "", *advise("run:", command("ls; df")), "then wait", "or run:", command("a"), command("b"))
    assert advice == (
        AdvicePart("look; run:", False),
        AdvicePart("ls; df", True),
        AdvicePart("then wait; or run:", False),
        AdvicePart("a", True),
        AdvicePart("b", True),
    )
    assert advice_text(advice) == "look; run: ls; df  # then wait; or run: a; b"


def test_a_shell_runs_only_the_command_if_the_rest_of_the_line_is_pasted():
    text = advice_text(advise("run:", command("echo one; echo two"), "if that's all (it may not be), wait"))
    shell = subprocess.run(["sh", "-c", text.removeprefix("run: ")], capture_output=True, text=True)
    assert (shell.returncode, shell.stdout, shell.stderr) == (0, "one\ntwo\n", "")


def test_no_advice_is_no_text():
    assert (advise(""), advice_text(())) == ((), "")


def test_a_name_cannot_become_a_command_or_an_option():
    assert [shell_word(name) for name in ("web1", "$(reboot)", "-f x")] == ["web1", "'$(reboot)'", "-- '-f x'"]
