"""One table of --check commands, which `render` and `copy` must treat alike."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from gossipd.model.commands.copy_script import Copy, whole_payload
from gossipd.model.commands.file_checks import NAME_END_LENGTH_MAX
from tests.support.require import need_program

pytestmark = pytest.mark.slow


@pytest.fixture(params=["render", "sh", "bash", "busybox"])
def install(request, ctl, tmp_path, monkeypatch):
    """Return a function that writes a file into the working directory, and returns the exit status and the output."""
    (directory := tmp_path / "etc").mkdir()
    monkeypatch.chdir(directory)
    shell, path = request.param, os.environ["PATH"]
    if shell == "busybox":
        subprocess.run([need_program("busybox", "copy with busybox"), "--install", "-s", tmp_path], check=True)
        shell, path = "sh", f"{tmp_path}:{path}"

    def run(name, text, *checks):
        if shell == "render":
            (tmp_path / "t.j2").write_text(text)
            status, _, err = ctl("render", "../t.j2", f"./{name}", *(f"--check={check}" for check in checks))
            return status, err
        payload = whole_payload(Copy(f"{directory}/", name, 0o644, text.encode(), checks=checks))
        done = subprocess.run([shell, "-uc", 'eval "$(cat)"'], input=payload, env={"PATH": path}, capture_output=True)
        return done.returncode, done.stdout.decode()

    yield run
    assert not list(directory.glob(".gossipd-*"))


@pytest.mark.parametrize(
    "checks",
    [
        ["grep good {}", "true {}"],
        ["true {} # comment", "grep good {}"],
        ["exit 0", "grep good {}", "true"],
        ["true {}", "grep good a.conf"],
        ["! grep bad"],
        ["cat", "! grep bad /dev/stdin"],
        ["cat; : {}", "cmp - {} && grep good {}"],
        ["grep good {} &>/dev/null"],
        ["grep good &>>/dev/null", "true"],
    ],
    ids=str,
)
def test_only_a_file_that_passes_every_check_is_installed(install, checks):
    assert (install("a.conf", "bad", *checks)[0], Path("a.conf").exists()) == (1, False)
    assert [install("a.conf", text, *checks)[0] for text in ("good", "good", "bad")] == [0, 0, 1]
    assert Path("a.conf").read_text() == "good"


def test_checks_run_in_order_until_one_fails(install):
    status, output = install("a.conf", "x", "touch first {}", "test -e first && exit 3", "touch third")
    assert (status, Path("third").exists()) == (1, False)
    assert "command 2 of 3 exited with status 3" in output


@pytest.mark.parametrize("name", ["a.conf", "-it's $(x) \u00e9.conf", "a" * (NAME_END_LENGTH_MAX + 37) + ".conf"])
def test_the_checked_file_has_the_suffix_and_the_neighbors_but_no_pattern_finds_it(install, name):
    Path(name).write_text("old")
    checks = ["case {} in *.conf) grep new '{}';; *) false;; esac", 'test "$(cat $(dirname {})/*.conf)" = old']
    assert (install(name, "new", *checks)[0], Path(name).read_text()) == (0, "new")


def test_systemd_verifies_a_unit_with_its_partner_and_its_drop_ins(install):
    check = f"{need_program('systemd-analyze', 'a check of a unit')} verify {{}}"
    assert install("true.service", "[Service]\nExecStart=/bin/%p\n", check)[0] == 0
    assert install("true.socket", "[Socket]\nListenStream=/run/true\n", check)[0] == 0
    Path("true.service.d").mkdir()
    Path("true.service.d/a.conf").write_text(second_command := "[Service]\nExecStart=/bin/true\n")
    assert install("true.service", second_command, check)[0] == 1
    assert install("true.service", "[Service]\n", check)[0] == 0


@pytest.mark.parametrize("command", [["render"], ["copy", "--dry-run"]])
@pytest.mark.parametrize(("check", "warns"), [(": &>/dev/null", 1), ("sh -c ': &>/dev/null'", 1), (": '&>'", 0)])
def test_a_redirection_of_bash_gets_a_warning(ctl, tmp_path, command, check, warns):
    (source := tmp_path / "t.j2").write_text("text")
    source.chmod(0o644)
    status, _, err = ctl(*command, str(source), f"{tmp_path}/file", "--check", check, "--check", "true")
    assert (status, err.count("--check has &>")) == (0, warns)
