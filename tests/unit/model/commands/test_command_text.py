"""What the log and the history say of a signed command."""

import pytest

from gossipd.model.commands import copy_script
from gossipd.model.commands.command_text import BRIEF_CHARACTERS_MAX, CommandText
from gossipd.model.commands.copy_script import PIECE_BYTES, RECOGNIZED_LENGTH_MAX, Copy, CopyStep
from gossipd.model.commands.exec_payload import compose_payload

SMALL = Copy("~/it's é", "a b", 0o644, b"secret", checks=("cat {}",))
LARGE = SMALL._replace(content=bytes(PIECE_BYTES + 1))
STEPS = [
    (CopyStep.WHOLE, copy_script.whole_payload(SMALL)),
    (CopyStep.DIFF, copy_script.diff_payload(SMALL, True)),
    (CopyStep.DIFF, copy_script.diff_payload(LARGE, False)),
    (CopyStep.OFFER, copy_script.offer_payload(LARGE)),
    (CopyStep.PIECE, copy_script.piece_payload(LARGE, "1f", 1)),
    (CopyStep.PIECE, copy_script.piece_payload(LARGE, "1f", 2)),
    (CopyStep.INSTALL, copy_script.install_payload(LARGE, "1f")),
]


@pytest.mark.parametrize(("step", "payload"), STEPS, ids=range(len(STEPS)))
def test_only_an_unchanged_step_of_a_copy_is_logged_in_brief(step, payload):
    text = CommandText(payload)
    assert text.copy_step is step and len(text.logged()) < 500
    for changed in (b"\nset -e\nreboot\n", b";reboot\nset -e\n", b"$(reboot)\nset -e\n", b" PATH=reboot\nset -e\n"):
        text = CommandText(payload.replace(b"\nset -e\n", changed))
        assert text.copy_step is None and "reboot" in text.logged()


def test_the_line_of_a_copy_has_its_checks():
    copy = SMALL._replace(destination="/etc/x")
    assert CommandText(copy_script.whole_payload(copy)).brief() == "copy 'a b' /etc/x --check 'cat {}' (6 bytes)"
    assert not CommandText(copy_script.whole_payload(copy._replace(checks=("x" * RECOGNIZED_LENGTH_MAX,)))).copy_step


def test_a_script_becomes_one_line_with_a_mark_if_it_is_cut():
    assert CommandText(b"cd /\n\n  ls\n").brief() == r"cd / \n ls"
    assert CommandText(b"x" * (BRIEF_CHARACTERS_MAX + 1)).brief() == "x" * BRIEF_CHARACTERS_MAX + " ..."


@pytest.mark.parametrize("payload", [copy_script.whole_payload(SMALL), compose_payload(b"cat", SMALL.content)], ids=len)
@pytest.mark.parametrize("code", [b"\nEND_OF_INPUT\nreboot\n", b"';reboot;'", b"\xffreboot"])
def test_code_among_the_input_is_not_taken_for_input(payload, code):
    text = CommandText(payload.replace(b"c2VjcmV0", b"c2Vj" + code + b"cmV0"))
    assert text.copy_step is None and not text.logged().startswith("input_bytes")
