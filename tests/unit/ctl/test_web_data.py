"""The data of the page of `gossipctl web`. tests/processes/test_web.py shows it in a browser."""

from __future__ import annotations

import os
from json import loads

from gossipd.ctl.journal import NO_ACCESS
from gossipd.ctl.output import encode_json, json_line


def test_the_page_gets_bytes_that_are_not_utf_8_as_gossipctl_prints_them():
    for text in ("é<b>", "x\udcff"):
        assert loads(encode_json({"note": text}, for_terminal=False)) == loads(json_line({"note": text}))


def test_a_failure_of_journalctl_is_an_error_only_if_a_time_was_given(ctl, machine, tmp_path):
    machine.journal(then="exit 1")
    error = "gossipctl: option --since: journalctl does not accept 'never'\n"
    assert ctl("web", f"--write={tmp_path}/page", "--since=never") == (1, "", error)
    assert not (tmp_path / "page").exists()
    assert ctl("web", f"--write={tmp_path}/page") == (0, "", "")
    assert "--since=-1h" in machine.calls("journalctl")[-1]


def test_a_user_without_access_to_the_journal_gets_the_page_and_a_warning(ctl, machine, monkeypatch, tmp_path):
    machine.journal()
    monkeypatch.setattr("os.getuid", lambda: os.geteuid() + 1)
    warning = f"gossipctl: the page shows no past events, because {NO_ACCESS}\n"
    assert ctl("web", f"--write={tmp_path}/page") == (0, "", warning)
