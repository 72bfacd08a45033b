"""`gossipctl render --block` replaces the lines between its markers, and no others."""

from __future__ import annotations

import errno
import os

import pytest

from tests.support.paths import ROOT
from tests.unit.ctl.commands.render.test_render import NAMES
from tests.unit.daemon.rpc.fakes import a_member

BEGIN, END = "# BEGIN gossipctl render\n", "# END gossipctl render\n"
BLOCK = f"{BEGIN}alpha,beta,gamma\n{END}"
OLD = f"{BEGIN}old\n{END}"
HOSTS = (ROOT / "packaging/render/hosts.j2").read_text()


@pytest.fixture
def file(render, tmp_path):
    return tmp_path / "etc/file"


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (None, BLOCK),
        ("{{ a }}", "{{ a }}\n" + BLOCK),
        (f"B\udcfcro\n\n{OLD}z", f"B\udcfcro\n\n{BLOCK}z"),
        (f"\ufeff{OLD}", f"\ufeff{BLOCK}"),
        ("a\r\n  " + OLD.replace("\n", " \r\n") + "z\r\n", f"a\r\n{BLOCK}z\r\n"),
    ],
)
def test_all_bytes_outside_the_block_are_kept(ctl, file, tmp_path, before, after):
    if before:
        file.write_bytes(os.fsencode(before))
    (tmp_path / "t").write_text(NAMES)
    for said in f"{file}: written\n", "":
        assert ctl("render", "--block", f"{tmp_path}/t", str(file))[:2] == (0, said)
        assert file.read_bytes() == os.fsencode(after)


@pytest.mark.parametrize("text", [BEGIN + "mine\n", "mine\n" + END, END + BEGIN, OLD + OLD, "\0\0"])
def test_a_file_whose_block_is_unclear_is_not_touched(render, file, text):
    file.write_text(text)
    assert render(NAMES, "--block")[::2] == (1, text)


@pytest.mark.parametrize(
    ("template", "options", "cause"),
    [
        (NAMES, [], "add --block"),
        (HOSTS, [], "only with the option --block"),
        ("", ["--block"], "is empty"),
        (NAMES, ["--block", "--tag", "rol=web"], "would lose"),
        (END + NAMES, ["--block"], "marker line"),
        (NAMES + " # by gossipctl render\n", ["--block"], "earlier hosts recipe"),
        (NAMES, ["--marker", "; members"], "{mark}"),
    ],
)
def test_a_slip_costs_neither_the_block_nor_the_other_lines(render, file, template, options, cause):
    file.write_text("alpha beta gamma\n" + BLOCK)
    code, err, text = render(template, *options)
    assert code and text == "alpha beta gamma\n" + BLOCK and cause in err


def test_blocks_with_different_markers_are_independent(render, daemon):
    options = "--marker", "; {mark} db", "--tag", "role=db"
    render(NAMES, *options)
    render(NAMES, "--block", "--tag", "role=web")
    daemon.backend.member_list[1] = a_member("beta", 12)
    assert render(NAMES, *options)[::2] == (0, f"; BEGIN db\n; END db\n{BEGIN}alpha\n{END}")


@pytest.mark.parametrize(
    ("option", "rest", "block"),
    [("--check", ": {}", BLOCK), ("--check", ":", BLOCK), ("--check", "false", OLD), ("--reload", "false", OLD)],
)
def test_a_line_that_is_added_during_a_run_is_kept(render, file, tmp_path, option, rest, block):
    file.write_text(OLD)
    assert (
        render(NAMES, "--block", option, f"mkdir {tmp_path}/once && echo mine >>{file}; {rest}")[2] == block + "mine\n"
    )


def test_the_copy_of_an_interrupted_run_does_not_undo_later_edits(render, file):
    file.with_name(".file.old").write_text(OLD)
    file.write_text("mine\n" + BLOCK)
    assert render(NAMES, "--block", "--reload", "false")[::2] == (1, "mine\n" + OLD)


def test_the_hosts_recipe_takes_over_the_lines_of_the_earlier_one(render, file):
    mark = "\t# by gossipctl render\n"
    own = "127.0.0.1 localhost Beta. # alpha\n"
    file.write_text(f"{own}192.0.2.11\talpha{mark}192.0.2.99\tgone{mark}192.0.2.8 printer\n")
    lines = "192.0.2.11\talpha\n# beta is left out: the name is reserved or already in this file\n192.0.2.13\tgamma\n"
    assert render(HOSTS, "--block")[::2] == (0, f"{own}{BEGIN}{lines}{END}192.0.2.8 printer\n")


@pytest.mark.parametrize("number", [errno.EROFS, errno.EACCES, errno.EPERM])
def test_a_directory_that_cannot_be_written_is_named_and_matters_only_for_a_change(render, file, monkeypatch, number):
    def open_without_creating(path, flags, *more, real=os.open, **options):
        if flags & os.O_CREAT:
            raise OSError(number, "")
        return real(path, flags, *more, **options)

    file.write_text(BLOCK)
    monkeypatch.setattr(os, "open", open_without_creating)
    assert render(NAMES, "--block")[0] == 0
    code, err, text = render(NAMES + ";", "--block")
    assert (code, text) == (1, BLOCK) and f"the directory {file.parent}" in err
