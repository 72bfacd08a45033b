"""Following, cancelling, copying, certificates and `run_command`, with real daemons and the example handler."""

from __future__ import annotations

import json
import re
import shlex
import signal
import subprocess
from functools import partial
from pathlib import Path

import pytest

from gossipd.client.commands import run_command
from tests.processes import test_rolling
from tests.processes.test_rolling import start_members
from tests.support.jsondocs import schema_problems
from tests.support.paths import ROOT
from tests.support.processes import GOSSIPCTL, WAIT_S, wait_until

pytestmark = pytest.mark.slow
ctl = test_rolling.ctl
example = test_rolling.example

UNTIL_GO = "for i in {1..1200}; do [ -e go ] && break; sleep 0.05; done"


def is_running(pid: str) -> bool:
    try:
        return bool(Path(f"/proc/{pid}/cmdline").read_bytes())
    except OSError:
        return False


def test_a_long_command_is_followed_cancelled_and_repeated(lab, ctl, example):
    _, web1, web2 = start_members(lab, example)
    script = f"(trap '' TERM; {UNTIL_GO}) & echo job $!; wait; echo end"

    def start(name):
        words = ["exec", f"--rpc-socket={web1.socket}", "--tag=role=web", "--follow", "--", script]
        process = lab.spawn(name, [*GOSSIPCTL, *words])
        output = (lab.directory / f"{name}.log").read_text
        wait_until(lambda: "web1: job" in output() and "web2: job" in output(), output)
        return process, output

    first, output = start("first")
    first.send_signal(signal.SIGTERM)
    assert first.wait(WAIT_S) == 130
    jobs = re.findall(r"job (\d+)", output())
    cancel = shlex.split(output().partition("To cancel: gossipctl ")[2])
    assert ctl(*cancel, f"--key={lab.directory}/two")[0] == 4 and all(map(is_running, jobs))
    status, out, _ = ctl("running", "--tag=role=web", "--json")
    assert status == 0 and schema_problems(json.loads(out), "RUNNING") == []
    listed = [(each["node"], each["id"], each["command"]) for each in json.loads(out)["commands"]]
    assert listed == [(name, cancel[-1], script) for name in ("web1", "web2")]
    status, out, _ = ctl("running", "--tag=role=web", f"--key={lab.directory}/two")
    assert status == 4 and out.startswith("unknown: web1, web2 (refused: ")
    second, output = start("second")
    rows = [line.split()[:2] for line in ctl("running", "--tag=role=web")[1].splitlines()]
    assert len(rows) == 3 and rows[1] == [cancel[-1], "web[1-2]"]
    assert ctl(*cancel) == (0, "web[1-2] (2)\n  cancelled\n\nok             2  web[1-2]\n", "")
    assert not any(map(is_running, jobs))
    assert ctl("cancel", cancel[-1])[0] == 3
    (lab.directory / "go").touch()
    assert second.wait(WAIT_S) == 0
    assert [re.findall(rf"{name}: (\w+)", output()) for name in ("web1", "web2")] == [["job", "end"]] * 2
    assert ctl("running", "--tag=role=web") == (0, "idle: web1, web2\n", "")
    logged = f"command={script!r} id={cancel[-1]}"
    assert [(lab.directory / f"{agent.name}.log").read_text().count(logged) for agent in (web1, web2)] == [2, 1]


def test_a_member_that_can_be_neither_followed_nor_cancelled_is_named(lab, ctl, example):
    lb, _ = start_members(lab, example.rpartition("\n")[0], ("web1",))
    words = ["exec", f"--rpc-socket={lb.socket}", "--node=web1", "-f", "--", f"echo begin; {UNTIL_GO}"]
    process = lab.spawn("ctl", [*GOSSIPCTL, *words])
    output = (lab.directory / "ctl.log").read_text
    wait_until(lambda: "web1 has a handler without signers" in output(), output)
    (lab.directory / "go").touch()
    assert process.wait(WAIT_S) == 0 and "web1: begin\n" in output()
    code, out, err = ctl("cancel", "0" * 16)
    assert code == 4 and "cannot cancel" in out and err.endswith("may still be running on web1\n")


def test_a_file_is_copied_to_all_but_one_member(lab, ctl, example):
    names = ("web1", "web2", "web3")
    start_members(lab, example.replace("cd ~", "HOME=~/$SERF_SELF_NAME.state; cd"), names)
    paths = [lab.directory / f"{name}.state/motd" for name in names]
    for path in paths[:2]:
        path.write_bytes(b"old")
        path.chmod(0o640)
    content = b"\0" * 300_000 + b"\xff\r\nno newline"
    (source := lab.directory / "motd").write_bytes(content)
    source.chmod(0o664)
    assert ctl("copy", "--tag=role=web", "--exclude=web2", "--batch=1", str(source), "~/")[::2] == (0, "")
    assert [path.read_bytes() for path in paths] == [content, b"old", content]
    assert [path.stat().st_mode & 0o777 for path in paths] == [0o640, 0o640, 0o644]
    for log in ((lab.directory / f"{name}.log").read_text() for name in ("lb", "web1")):
        assert f"input_bytes={len(content)} " in log and "name=motd" in log and "AAAAAAAA" not in log


def test_an_expired_and_a_revoked_certificate_are_refused(lab, ctl, example):
    keygen = partial(subprocess.run, cwd=lab.directory, check=True)
    (lab.directory / "signers").write_text("admins cert-authority " + (lab.directory / "one.pub").read_text())
    start_members(lab, example.replace("one.pub", "signers"), ("web1",))

    def run_with(serial, validity):
        keygen(["ssh-keygen", "-qs", "one", "-Iann", "-nann,admins", f"-z{serial}", f"-V{validity}", "two.pub"])
        code, out, _ = ctl("exec", "--node=web1", "--key=~/two-cert.pub", "--", "echo $GOSSIPD_SIGNER")
        return code, out.splitlines()[1].split()[:6]

    assert run_with(1, "+1h") == (0, ["ann"])
    keygen(["ssh-keygen", "-kqf", "signers.revoked", "two-cert.pub"])
    assert run_with(1, "+1h") == (4, "refused: the certificate 'ann' is revoked".split())
    assert run_with(2, "-49h:-25h") == (4, "refused: the certificate 'ann' expired 1d1h".split())
    assert run_with(3, "+1h") == (0, ["ann"])
    assert ctl("exec", "--key=~/two", "--node=web1", "--", "true")[::2] == (0, "")
    keygen(["ssh-keygen", "-kqf", "signers.revoked", "two.pub"])
    assert ctl("exec", "--key=~/two", "--node=web1", "--", "true")[2].endswith(f"--key {lab.directory}/two-cert.pub\n")


def test_a_program_gets_each_members_result_at_once_and_in_batches(lab, example, monkeypatch):
    lb, *_ = start_members(lab, example, ("web1", "web2", "web3"))
    data = b"\xff" * 50_000
    run = partial(run_command, "cat; [ $SERF_SELF_NAME != web2 ]", input=data)
    monkeypatch.setenv("GOSSIPCTL_RPC", lb.client_address)
    assert [result.state for result in run().values()] == ["no_handler", "ok", "failed", "ok"]
    assert {name: (each.state, each.status, each.output) for name, each in run(exclude=["lb"], batch=1).items()} == {
        "web1": ("ok", 0, data),
        "web2": ("failed", 1, data),
        "web3": ("not_asked", None, b""),
    }


@pytest.mark.parametrize(
    "line", ["sh deploy <hosts", "cat hosts | sh deploy", 'bash -c "$(cat deploy)" <hosts; exit $?']
)
def test_inherited_input_stops_only_a_command_that_would_store_it(lab, example, line):
    lb, _ = start_members(lab, example, ("web1",))
    (hosts := lab.directory / "hosts").write_text("web1\n")

    def deploy(script):
        words = [*GOSSIPCTL, "exec", f"--rpc-socket={lb.socket}", "--node=web1", "--", script]
        (lab.directory / "deploy").write_text(shlex.join(["env", f"PYTHONPATH={ROOT}", *words]))
        return subprocess.call(["bash", "-c", line], cwd=lab.directory, timeout=WAIT_S)

    assert (deploy("cat >hosts"), deploy("echo ran >>hosts"), hosts.read_text()) == (2, 0, "web1\nran\n")


def test_a_job_is_listed_and_holds_up_the_batch_of_its_member(lab, ctl, example):
    work = f"for i in $(seq 1200); do [ -e {lab.directory}/go ] && break; sleep 0.05; done"
    job = f'[[handler]]\non = ["user:backup"]\nonce = "backup"\nunique = true\nrun = "{work}"'
    start_members(lab, f"{example}\n{job}")
    assert ctl("event", "backup", "today")[0] == 0
    wait_until(lambda: json.loads(ctl("running", "--tag=role=web", "--json")[1])["jobs"], "the job has started")
    rows = [line.split()[:2] for line in ctl("running", "--tag=role=web")[1].splitlines()]
    assert rows == [["JOB", "MEMBER"], ["backup", "web1"], ["idle:", "web2"]]
    words = ["exec", "--node=web2,web1", "--keep-order", "--batch=1", "--json"]
    status, out, _ = ctl(*words, "--wait=1s", "--", "true")
    document = json.loads(out)
    assert (status, document["not_asked"], document["not_back"][0]["jobs"]) == (4, ["web1"], ["backup"])
    words = ["exec", f"--rpc-socket={lab.agents['lb'].socket}", "--node=web1", "--batch=1", "--wait=1m"]
    process = lab.spawn("roll", [*GOSSIPCTL, *words, "--", f"test -e {lab.directory}/go"])
    output = (lab.directory / "roll.log").read_text
    wait_until(lambda: "web1: its job backup has been running" in output(), output)
    (lab.directory / "go").touch()
    assert process.wait(WAIT_S) == 0, output()
