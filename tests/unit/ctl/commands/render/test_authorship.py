"""The record of who wrote what: slips with markers, clashes between handlers, and changes by other programs."""

from __future__ import annotations

import os

import pytest
import trio

from gossipd.config_check.templates import HandlerTemplates
from gossipd.daemon.handlers.dispatch import file_watcher
from gossipd.daemon.handlers.dispatch.file_watcher import GRACE_S
from gossipd.daemon.state.files import SMALL_FILE_BYTES_MAX
from gossipd.daemon.state.write_faults import VERIFY_S
from gossipd.model.rendering.generated_files import parts_in_output
from tests.support.virtual import call_without_thread, in_virtual_time
from tests.unit.ctl.commands.render.test_block import BEGIN, BLOCK, END
from tests.unit.ctl.commands.render.test_render import LINES, NAMES
from tests.unit.daemon.handlers.dispatch.test_members_reconciler import JOIN, members_handler
from tests.unit.daemon.handlers.support import FakeLauncher, Script, an_engine, emit, running

WEB = ("--marker", "; {mark} web")
NOTICED_S = VERIFY_S + GRACE_S + 1


@pytest.fixture
def file(render, tmp_path):
    return tmp_path / "etc/file"


@pytest.mark.parametrize("record", [None, "", '{"a": 1}'], ids=["whole", "empty", "damaged"])
def test_a_forgotten_marker_deletes_nothing(render, file, record):
    file.write_text("own\n")
    text = render(NAMES, *WEB)[2]
    if record is not None:
        file.with_name(".file.written").write_text(record)
    code, err, after = render(NAMES)
    assert (code, after) == (1, text) and "--marker '; {mark} web'" in err
    file.write_text("# BEGIN another tool\n# END another tool\n")
    assert render(NAMES)[::2] == (0, "alpha,beta,gamma")
    assert file.with_name(".file.edited").exists() == (record is None)


def test_the_default_block_does_not_repeat_one_with_a_marker(render):
    text = render(NAMES, *WEB)[2]
    assert render(NAMES, "--block")[::2] == (1, text)
    assert render(NAMES, "--block", "--tag", "role=web") == (0, "", f"{text}{BEGIN}alpha\n{END}")
    assert "already has a block" in render(NAMES, "--marker", "; {mark} wbe")[1]


@pytest.mark.parametrize("has_record", [True, False])
def test_a_block_is_not_appended_to_a_file_that_was_rendered_whole(render, file, has_record):
    text = render("own\n" + LINES)[2]
    if not has_record:
        file.with_name(".file.written").unlink()
    code, err, after = render(LINES, "--block")
    assert (code, after) == (1, text) and BEGIN.strip() in err
    file.write_text("127.0.1.1 alpha\n")
    assert render(NAMES, "--block")[::2] == (0, "127.0.1.1 alpha\n" + BLOCK)


HOST_NAMES = "{% for m in members %}\nserver srv-{{ m.name }}.example.com\n{% endfor %}\n"


@pytest.mark.parametrize(
    ("whole", "selection", "block", "warns"),
    [
        ("# heading\n", "role=web", LINES, False),
        ("# heading\n" + LINES, "role=none", "# heading\n" + LINES, False),
        ("count {{ members | length }}\n", "role=web", LINES, False),
        ("master alpha\n", "role=web", "master alpha\n" + LINES, False),
        (LINES, "role=web", "# footer\n", True),
        (LINES, "role=db", LINES, True),
    ],
)
def test_a_block_that_repeats_no_member_is_appended_to_a_whole_file(render, whole, selection, block, warns):
    text = render(whole, "--tag", selection)[2]
    code, err, after = render(block, "--block", "--tag", "role=web")
    assert (code, "no longer updated" in err) == (0, warns) and after.startswith(text + BEGIN)
    assert render(block, "--block", "--tag", "role=web") == (0, "", after)


@pytest.mark.parametrize(("whole", "block"), [(HOST_NAMES, LINES), (LINES, HOST_NAMES)])
def test_a_member_is_not_listed_twice_in_different_forms(render, whole, block):
    text = render(whole)[2]
    assert render(block, *WEB, "--tag", "role=web")[::2] == (1, text)


def test_a_member_is_not_listed_twice_after_the_record_of_members_is_lost(render, file):
    text = render(LINES)[2]
    file.with_name(f".{file.name}.members").unlink()
    assert render("# new\n" + LINES, "--block")[::2] == (1, text)


def test_a_block_that_another_command_wrote_is_replaced_with_a_warning(render):
    render(NAMES, "--block")
    code, err, text = render(NAMES, "--block", "--tag", "role=web")
    assert (code, text) == (0, f"{BEGIN}alpha\n{END}") and "--marker" in err


def test_a_file_with_only_the_templates_output_becomes_the_block(render):
    render(NAMES)
    assert render(NAMES, "--block")[::2] == (0, BLOCK)


def test_only_an_edit_of_the_generated_text_is_saved_and_a_private_file_has_private_records(render, file):
    file.touch(0o600)
    render("old", "--block")
    file.write_text("own\n" + file.read_text())
    assert ".file.edited" not in render(NAMES, "--block")[1]
    file.write_text(edit := BLOCK.replace("beta", "emergency"))
    assert ".file.edited" in render(NAMES, "--block")[1] and file.with_name(".file.edited").read_text() == edit
    assert {path.stat().st_mode & 0o777 for path in file.parent.iterdir()} == {0o600}


@pytest.mark.parametrize(
    ("second", "clashes"),
    [
        ("--block b.j2 /etc/./f", True),
        ("--marker '#{mark}  gossipctl render' b.j2 etc/f", True),
        ("--block --service db a.j2 /etc/f", True),
        ("b.j2 /etc/f", True),
        ("--block --reload true a.j2 /etc/f", False),
        ("--marker '# {mark} b' b.j2 /etc/f", False),
        ("--block b.j2 /etc/g", False),
    ],
)
def test_the_check_of_the_settings_finds_a_clash(second, clashes):
    found = HandlerTemplates("/")
    found.check(members_handler(f"gossipctl render {words}") for words in ("--block a.j2 /etc/f", second))
    assert sum("--marker" in warning for warning in found.warnings) == clashes


@pytest.fixture
def script(render, monkeypatch):
    """Return a function that renders as a handler does, and returns a fake script with the same output."""
    monkeypatch.setenv("SERF_EVENT", "members")
    monkeypatch.setattr(file_watcher, "in_thread", call_without_thread)
    return lambda *options: Script(output=render(NAMES, *options)[1].encode())


async def reasons(engine):
    await trio.sleep(NOTICED_S)
    return [trouble.reason for trouble in engine.faults.troubles()]


@pytest.mark.parametrize(
    ("content", "is_reported"),
    [
        (None, True),
        ("", True),
        ("127.0.0.1 localhost\n", True),
        (BLOCK.replace("beta", "zeta"), True),
        (BLOCK * 2, True),
        (BLOCK + "own\n", False),
        ("\ufeff" + BLOCK.replace("\n", "\r\n"), False),
    ],
)
@in_virtual_time
async def test_a_changed_block_is_reported_without_a_run_until_it_is_repaired(script, file, content, is_reported):
    engine, launcher = an_engine(), FakeLauncher(render=script("--block"))
    async with running(engine, members_handler(), launcher=launcher):
        assert await reasons(engine) == []
        file.rename(file.with_name("saved"))
        if content is not None:
            file.write_text(content)
        assert [str(file) in reason for reason in await reasons(engine)] == [True] * is_reported
        file.with_name("saved").rename(file)
        assert (await reasons(engine), launcher.starts()) == ([], [0])


@pytest.mark.parametrize("size", [0, SMALL_FILE_BYTES_MAX], ids=["by digest", "by time"])
@in_virtual_time
async def test_a_run_by_hand_ends_the_trouble_and_a_lost_record_causes_none(script, render, file, size):
    own = "#" * size + "\n"
    file.write_text(own)
    engine = an_engine()
    async with running(engine, members_handler(), launcher=FakeLauncher(render=script("--block"))):
        assert await reasons(engine) == []
        file.write_text(own)
        os.utime(file, (1, 1))
        assert len(await reasons(engine)) == 1
        render(LINES, "--block")
        assert await reasons(engine) == []
        file.with_name(".file.written").unlink()
        assert await reasons(engine) == []


@in_virtual_time
async def test_a_script_that_changes_its_file_afterwards_is_no_trouble(script, file):
    engine, launcher = an_engine(), FakeLauncher(render=script())
    file.write_text("sorted")
    async with running(engine, members_handler(), launcher=launcher):
        assert (await reasons(engine), await reasons(engine), launcher.starts()) == ([], [], [0])


@in_virtual_time
async def test_a_change_during_a_later_run_is_reported(script, file):
    engine = an_engine()
    async with running(engine, members_handler(), launcher=FakeLauncher(render=script())):
        assert await reasons(engine) == []
        emit(engine, JOIN)
        await trio.sleep(0.5)
        file.write_text("emergency")
        assert len(await reasons(engine)) == 1


@in_virtual_time
async def test_two_handlers_with_one_block_are_reported_until_one_gets_a_marker(script):
    launcher = FakeLauncher(a=script("--block"), b=script("--block", "--failed"), c=script(*WEB, "--failed"))
    engine = an_engine()
    async with running(engine, *map(members_handler, "ab"), launcher=launcher) as dispatcher:
        assert ["--marker" in reason for reason in await reasons(engine)] == [True, True]
        dispatcher.replace([*map(members_handler, "ac")])
        assert await reasons(engine) == []


@pytest.mark.parametrize("text", ["[1, 2, 3]", '["a"]', '["\\u0000", "", ""]', '["\\ud800", "", ""]', "[" * 5000 + "]"])
def test_an_invalid_line_in_a_scripts_output_names_no_file(text):
    assert parts_in_output(f"gossipctl: maintains {text}\n".encode()) == []
