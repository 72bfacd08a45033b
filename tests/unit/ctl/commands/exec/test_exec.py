"""`gossipctl exec` and `query --sign`, with the real ssh-keygen and keys that the tests create."""

from __future__ import annotations

import io
import json
import os
import pty
import select
import shlex
import signal
import subprocess
import sys
import time
from types import SimpleNamespace

import pytest

from gossipd.client.calls import BODY_BYTES_MAX
from gossipd.client.operations.signing_errors import (
    KeygenFailed,
    KeygenMissing,
    KeyNotInAgent,
    NoKey,
    SignedQueryTooLarge,
)
from gossipd.ctl.commands.completion import candidates
from gossipd.ctl.commands.exec.stray_input import StrayInput
from gossipd.ctl.commands.query import plain
from gossipd.ctl.commands.query.output import fold_view
from gossipd.ctl.commands.query.resume import PAYLOAD_SHOWN_BYTES_MAX
from gossipd.ctl.commands.query.signing_advice import signing_failure
from gossipd.model.commands.copy_script import FILE_BYTES_MAX
from gossipd.model.commands.exec_payload import INPUT_BYTES_MAX
from tests.support.paths import ROOT
from tests.support.processes import WAIT_S, wait_until
from tests.support.screens import assert_screen
from tests.support.ssh_keys import make_home, signed_by, statement_of
from tests.support.virtual_cluster import install_cluster


@pytest.fixture(autouse=True)
def home(tmp_path, monkeypatch, keys):
    return make_home(tmp_path, monkeypatch, keys)


@pytest.fixture
def cluster(monkeypatch):
    return install_cluster(monkeypatch)


def give_stdin(monkeypatch, data):
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(data)))


def test_exec_sends_the_words_as_a_signed_query(ctl, cluster, keys):
    assert ctl("exec", "--tag", "role=web", "--", "ls", "-l", "--json")[::2] == (0, "")
    (sent,) = cluster.sent
    assert (sent.name, sent.payload, signed_by(sent.signature, keys)) == ("exec", b"ls -l --json", "one")
    assert statement_of(sent.signature)["tags"] == {"role": "^(?:web)$"}


@pytest.mark.parametrize("outcome", ["ok", "failed", "no handler", "unsupported", "unknown", "running"])
def test_a_member_that_sends_no_list_of_commands_is_unknown_and_not_idle(ctl, cluster, outcome):
    cluster.machines["web2"].outcome = outcome
    status, out, _ = ctl("running", "--node=web2", "--json")
    document = json.loads(out)
    assert (status, document["idle"], [member["node"] for member in document["unknown"]]) == (4, [], ["web2"])


def test_signing_does_without_memfd_create(ctl, cluster, keys, monkeypatch):
    monkeypatch.delattr(os, "memfd_create", raising=False)
    assert (ctl("exec", "--", "true")[0], signed_by(cluster.sent[0].signature, keys)) == (0, "one")


def test_the_screen_of_exec_with_every_kind_of_result(ctl, cluster):
    for name, outcome in {"db1": "failed", "db2": "running", "serf1": "unsupported", "serf2": "unknown"}.items():
        cluster.add(name, {})
        cluster.machines[name].outcome = outcome
    cluster.machines["lb"].outcome = "no handler"
    cluster.machines["web3"].is_running = False
    code, out, err = ctl("exec", "--batch=100%", "--", "systemctl", "restart", "app")
    assert_screen("exec/results", f"{out}--- standard error\n{err}--- exit status {code}\n")


def test_the_option_names_the_key_or_else_the_variable(ctl, cluster, keys, monkeypatch):
    monkeypatch.setenv("GOSSIPCTL_KEY", str(keys / "two"))
    ctl("exec", "--", "true")
    ctl("query", "--key", str(keys / "one"), "deploy")
    ctl("query", "deploy")
    assert [sent.signature and signed_by(sent.signature, keys) for sent in cluster.sent] == ["two", "one", b""]


def test_an_unusable_key_is_named_with_its_source(ctl, cluster, monkeypatch):
    monkeypatch.setenv("GOSSIPCTL_KEY", "/missing")
    error = "gossipctl: cannot sign: {} /missing: No such file or directory, and there is no ssh-agent"
    error += " (SSH_AUTH_SOCK is not set)\n"
    assert ctl("exec", "--", "true") == (1, "", error.format("GOSSIPCTL_KEY"))
    assert ctl("exec", "--key=/missing", "--", "true") == (1, "", error.format("--key"))


def test_the_screen_with_the_advice_for_each_reason_why_there_is_no_signature(home, monkeypatch):
    monkeypatch.chdir(home)
    key = (home / "id_ed25519").read_bytes()
    files = {"good": key, "crlf": key.replace(b"\n", b"\r\n"), "cut": key.rstrip(), "bom": b"\xef\xbb\xbf" + key}
    files |= {"a key.pem": b"PEM", "paired.pem": b"PEM", "paired.pem.pub": b""}
    for name, content in files.items():
        (home / name).write_bytes(content)
    errors = [NoKey("~/.ssh", "the ssh-agent has no keys"), KeyNotInAgent("key.pub", "")]
    errors.append(KeygenFailed("good", "incorrect passphrase", key_file="good", needs_terminal=True))
    others = [KeygenMissing(), SignedQueryTooLarge(9, 2, 10)]
    for name in ("", "gone", "good", "crlf", "cut", "bom", "a key.pem", "paired.pem"):
        others.append(KeygenFailed(name or "the agent's key", "error", key_file=name, needs_terminal=False))

    def advice(errors):
        failures = [signing_failure(error, "--key") for error in errors]
        assert {failure.code for failure in failures} == {1}
        return "".join(f"{failure.text}\n    {failure.command}".rstrip() + "\n" for failure in failures)

    text = advice(errors + others)
    monkeypatch.setenv("SUDO_USER", "alice")
    text += "--- under sudo\n" + advice(errors)
    monkeypatch.setenv("SSH_AUTH_SOCK", str(home / "agent"))
    assert_screen("exec/signing-advice", text + "--- under sudo, with the agent\n" + advice(errors[:1]))


def test_a_serf_agent_is_sent_nothing(ctl, cluster):
    cluster.runs_serf = True
    assert (ctl("exec", "--", "true")[0], cluster.sent) == (1, [])


PROMPT_SCRIPT = """
import fcntl, sys, termios, time
from gossipd.client.operations import signing
from gossipd.ctl.commands.query.reporter import Reporter
from gossipd.ctl.commands.query.step_messages import StepMessages
from gossipd.ctl.text.progress import Progress
from gossipd.ctl.text import progress

fcntl.ioctl(0, termios.TIOCSCTTY, 0)
progress.FIRST_UPDATE_S = progress.UPDATE_INTERVAL_S = 0.001
with Progress(lambda: "busy"):
    time.sleep(0.02)
    signature = signing._run_ssh_keygen(signing.SigningKey(sys.argv[1]), b"{}", StepMessages(Reporter()))
    time.sleep(0.02)
sys.exit(b"SSH SIGNATURE" not in signature)
"""


def test_the_progress_message_gives_way_to_a_passphrase_prompt(keys):
    ours, theirs = pty.openpty()
    argv = [sys.executable, "-c", PROMPT_SCRIPT, keys / "locked"]
    environment = {**os.environ, "TERM": "xterm", "DISPLAY": "none", "SSH_ASKPASS": "/bin/false"}
    streams = dict.fromkeys(("stdin", "stdout", "stderr"), theirs)
    process = subprocess.Popen(argv, cwd=ROOT, env=environment, start_new_session=True, **streams)
    screen = SimpleNamespace(text=b"")

    def shows(text):
        while select.select([ours], [], [], 0)[0]:
            screen.text += os.read(ours, 65536)
        return text in screen.text

    try:
        wait_until(lambda: shows(b"passphrase"), "the prompt appears")
        time.sleep(0.02)  # time for twenty updates of the progress message
        os.write(ours, b"sesame\n")
        wait_until(lambda: shows(b"") and process.poll() is not None, "the signature is made", WAIT_S)
        shows(b"")
    finally:
        process.kill()
        os.close(ours)
        os.close(theirs)
    before, _, rest = screen.text.partition(b"Enter passphrase")
    prompt, _, after = rest.partition(b"\n")
    assert process.wait() == 0 and before.rstrip(b"\r").endswith(b"\x1b[K")
    assert (b"busy" in before, b"busy" in prompt, b"busy" in after) == (True, False, True)


@pytest.mark.parametrize(
    ("line", "why"),
    [
        ("exec reboot --node web1", "write -- before the command"),
        ("exec df -h", "write -- before the command"),
        ("exec sudo -- reboot", "write -- before the command"),
        ("exec \u2014 reboot", "'\\u2014'"),
        ("exec --node -- reboot", "write -- before the command"),
        ("exec - -- reboot", "not both"),
        ("exec --", "exec needs"),
        ("exec --input - -", "cannot both come from standard input"),
        ("exec --input /dev/fd/0 -", "cannot both come from standard input"),
        ("exec --input /missing -- cat", "cannot read /missing"),
        ("exec --input / -- cat", "Is a directory"),
        ("exec --input /dev/zero -- cat", "which is the limit"),
        ("exec -- '' ' '", "the command is empty"),
        ("exec -- 'uptime\r'", "CRLF"),
        ("exec --tag role= -- reboot", "the value of role is empty"),
        ("exec --tag 'role=(' -- reboot", "cannot determine which members match"),
        ("exec --batch 1 --tag 'role=(' -- reboot", "option --batch: cannot determine which members match"),
        ("exec --batch 0 -", "option --batch"),
        ("exec --wait 1m -", "needs --batch"),
        ("exec --timeout soon -- true", "option --timeout"),
        ("exec --output-dir out -o text -- true", "cannot be combined"),
        ("exec --key '' -- true", "empty value"),
        ("exec --batch 0 -- check --nagios --json", "gossipctl: option --batch"),
        ("query --sign --no-ack x", "cannot be combined"),
    ],
    ids=ascii,
)
def test_a_usage_error_is_reported_before_anything_is_read_signed_or_sent(ctl, cluster, machine, line, why):
    code, _, err = ctl(*shlex.split(line))
    assert (code, cluster.sent) == (2, []) and why in err


@pytest.mark.parametrize(
    ("script", "why"),
    [
        (b"", "empty"),
        (b"\n\n", "empty"),
        (b"-\n", "empty"),
        (b"cd /\nuptime\r\n", "line 2 of the script has a Windows line ending (CRLF)"),
        (b"cd /\n\nuptime\r\nls\r\n", "line 3 of the script"),
        (b"\xef\xbb\xbfuptime\n", "UTF-8 byte order mark (BOM)"),
        ("uptime".encode("utf-16"), "UTF-16 byte order mark (BOM)"),
        ("\ufeffuptime".encode("utf-16-be"), "UTF-16 byte order mark (BOM)"),
        (b"echo a\0b", "NUL"),
    ],
)
def test_a_script_that_a_shell_would_misread_is_refused(ctl, cluster, monkeypatch, script, why):
    give_stdin(monkeypatch, script)
    code, _, err = ctl("exec", "-")
    assert (code, cluster.sent) == (2, []) and why in err


def test_a_script_is_sent_byte_for_byte(ctl, cluster, monkeypatch):
    give_stdin(monkeypatch, script := b"echo '\xff\xfe\xc3\xa4'\n#!/usr/bin/perl\nprintf 'a\rb'\n")
    assert (ctl("exec", "-")[0], cluster.sent[0].payload) == (0, script)


@pytest.mark.parametrize("line", ["exec -", "query x -"])
def test_endless_input_is_refused_with_the_limit(ctl, cluster, monkeypatch, line):
    with open("/dev/zero") as endless:
        monkeypatch.setattr(sys, "stdin", endless)
        code, _, err = ctl(*line.split())
    assert (code, cluster.sent) == (2, []) and f"more than {BODY_BYTES_MAX} bytes" in err


@pytest.mark.parametrize(
    ("line", "size", "code"),
    [
        ("query x", BODY_BYTES_MAX, 0),
        ("query x", BODY_BYTES_MAX + 1, 2),
        ("exec --", BODY_BYTES_MAX, 1),
        ("exec --", BODY_BYTES_MAX + 1, 2),
    ],
)
def test_the_limit_is_exact_and_includes_the_signature(ctl, cluster, line, size, code):
    status, _, err = ctl(*line.split(), "x" * size)
    assert (status, bool(cluster.sent), str(BODY_BYTES_MAX) in err) == (code, code == 0, code != 0)


@pytest.mark.parametrize("outcome", ["no handler", "unsupported", "unknown", "running", "failed"])
@pytest.mark.parametrize("batch", [[], ["--batch=1"]], ids=["at once", "batches"])
def test_exec_succeeds_only_if_the_command_has_run_everywhere(ctl, cluster, outcome, batch):
    cluster.machines["web2"].outcome = outcome
    code, _, err = ctl("exec", "--tag=role=web", *batch, "--", "true")
    assert code == 4 and ["web3"] not in cluster.batches()
    may_have_run = bool(batch) and outcome not in ("no handler", "unsupported")
    assert ("web2 may already have run the script" in err) == may_have_run


def test_exec_without_any_handler_is_no_match(ctl, cluster):
    cluster.machines["web1"].outcome = "no handler"
    assert ctl("exec", "--node=web1", "--", "true")[0] == 3


@pytest.mark.parametrize("selection", ["--node=db1", "--tag=role=db"])
def test_without_a_live_member_nothing_is_signed_or_sent(ctl, cluster, machine, selection):
    assert (ctl("exec", selection, "--", "true")[0], cluster.sent) == (3, [])


def test_a_signed_query_skips_members_without_a_handler_as_an_unsigned_one_does(ctl, cluster):
    cluster.machines["web2"].outcome = "no handler"
    assert ctl("query", "--sign", "deploy")[::2] == (0, "")


def test_a_key_that_is_gone_at_the_renewal_stops_the_run_with_a_summary(ctl, cluster, home):
    cluster.after(1, (home / "id_ed25519").unlink)
    code, out, err = ctl("exec", "--tag=role=web", "--batch=1", "--pause=1h", "--", "true")
    assert code == 4 and "not asked      2  web[2-3]" in out and "cannot sign" in err and "To resume" in err


def test_the_command_that_resumes_keeps_the_key_and_the_pace_and_is_logged(ctl, cluster, keys, system_log):
    cluster.machines["web2"].outcome = "failed"
    options = ["--batch", "1", "--pause", "1s", "--wait", "1m", "--key", str(keys / "two"), "--force"]
    command = ctl("exec", *options, "--tag=role=web", "--", "echo", "it's", "|", "wc")[2].partition("To resume: ")[2]
    assert shlex.split(command) == ["gossipctl", "exec", *options, "--node=web[2-3]", "--", "echo it's | wc"]
    assert system_log == [f"stopped: web2 failed. To resume: {command.strip()}"]
    assert " --sign '--node=web[2-3]' " in ctl("query", "--sign", "--batch=1", "--tag=role=web", "deploy")[2]


@pytest.mark.parametrize("extra", [0, 1])
def test_the_command_that_resumes_reads_a_long_script_from_standard_input(ctl, cluster, monkeypatch, extra):
    cluster.machines["lb"].outcome = "failed"
    give_stdin(monkeypatch, b"x" * (PAYLOAD_SHOWN_BYTES_MAX + extra))
    err = ctl("exec", "--batch=1", "-")[2]
    assert err.endswith(" -- -\n") == ("the same script on its standard input" in err) == bool(extra)


def test_completion_offers_the_options_of_exec_only_before_the_command():
    assert "--pause" in candidates(["gossipctl", "exec", "--p"])
    assert candidates(["gossipctl", "exec", "--", "ls", "-"]) == {}


@pytest.mark.parametrize("word", ["run", "ssh"])
def test_other_names_for_exec_get_a_suggestion_that_cannot_run_everywhere(ctl, word):
    assert "run: gossipctl exec --node NAME -- COMMAND" in ctl(word, "web1", "reboot")[2]


@pytest.mark.parametrize("state", ["missing", "closed", "device"])
def test_input_that_cannot_be_examined_gets_no_warning(ctl, cluster, monkeypatch, state):
    with open(os.devnull) as stdin:
        if state == "closed":
            stdin.close()
        monkeypatch.setattr(sys, "stdin", None if state == "missing" else stdin)
        assert ctl("exec", "--", "true")[::2] == (0, "")


@pytest.mark.parametrize("found", [StrayInput.POSSIBLE, StrayInput.CERTAIN])
@pytest.mark.parametrize(
    ("script", "refused"),
    [("uptime", []), ("psql", [StrayInput.CERTAIN]), ("grep x a >f", [StrayInput.CERTAIN]), ("cat >f", StrayInput)],
)
def test_stray_input_is_refused_or_pointed_out_once_and_left_unread(ctl, cluster, monkeypatch, found, script, refused):
    reader, writer = os.pipe()
    os.write(writer, b"new")
    os.close(writer)
    monkeypatch.setattr("gossipd.ctl.commands.exec.command.find_stray_input", lambda: found)
    with open(reader) as stdin:
        monkeypatch.setattr(sys, "stdin", stdin)
        code, _, err = ctl("exec", "--", script)
        assert (err.count("add --input -"), stdin.read()) == (1, "new")
    assert (code, len(cluster.sent)) == ((2, 0) if found in refused else (0, 1))


@pytest.mark.parametrize(
    ("script", "code", "messages"), [("cut -d '-' -f 2 FILE >OUT", 0, 0), ("./deploy >log", 0, 0), ("cat >f", 2, 1)]
)
def test_an_empty_open_pipe_stops_only_a_command_that_plainly_stores_it(
    ctl, cluster, monkeypatch, script, code, messages
):
    reader, writer = os.pipe()
    monkeypatch.setattr("gossipd.ctl.commands.exec.command.find_stray_input", lambda: StrayInput.UNLIKELY)
    with open(reader) as stdin, open(writer, "w"):
        monkeypatch.setattr(sys, "stdin", stdin)
        status, _, err = ctl("exec", "--", script)
    assert (status, bool(cluster.sent), err.count("add --input -")) == (code, code == 0, messages)


@pytest.mark.parametrize(
    ("size", "script_size", "code"),
    [(0, 1, 0), (INPUT_BYTES_MAX, 30_000, 0), (INPUT_BYTES_MAX + 1, 1, 2), (INPUT_BYTES_MAX, 40_000, 2)],
)
def test_the_limit_of_the_input(ctl, cluster, home, size, script_size, code):
    (home / "data").write_bytes(bytes(size))
    status, _, err = ctl("exec", f"--input={home}/data", "--", "x" * script_size)
    assert (status, bool(cluster.sent), "the limit" in err) == (code, code == 0, code != 0)


def test_input_from_a_command_that_has_written_nothing_is_refused(ctl, cluster):
    reader, writer = os.pipe()
    os.close(writer)
    with open(reader):
        code, _, err = ctl("exec", f"--input=/dev/fd/{reader}", "--", "cat >file")
    assert (code, cluster.sent) == (2, []) and "is empty" in err


def test_the_command_that_resumes_names_the_input_and_does_not_contain_it(ctl, cluster, home, system_log):
    (home / "data").write_text("content")
    cluster.machines["web3"].outcome = "failed"
    ctl("exec", "--batch=1", f"--input={home}/data", "--", "cat")
    assert system_log[0].endswith(f" --input {home}/data --node=web3 -- cat")


@pytest.mark.parametrize(("line", "warns"), [("#!/bin/sh -e", True), ("#!/bin/bash", False), ("", False)])
def test_a_redirection_that_the_interpreter_would_misread_gets_a_warning(ctl, cluster, line, warns):
    code, _, err = ctl("exec", "--", f"{line}\nfalse &>/dev/null")
    assert (code, "write >FILE 2>&1" in err) == (0, warns)


@pytest.mark.parametrize(("timeout_s", "code", "is_said"), [(0.05, 4, True), (9, 130, True), (9, 4, False)])
def test_ctrl_c_and_a_timeout_say_that_the_command_is_still_running(
    ctl, cluster, monkeypatch, timeout_s, code, is_said
):
    monkeypatch.setattr("gossipd.client.operations.query_sender.monotonic", lambda: cluster.now)
    cluster.machines["web2"].outcome = "running"
    if code == 130:
        cluster.interrupt(after_s=0.05)
    status, _, err = ctl("exec", f"--timeout={timeout_s}", "--", "sleep 60")
    cancel = f"gossipctl cancel --node=web2 {statement_of(cluster.sent[0].signature)['nonce'][-16:]}"
    assert (status, err.endswith(f"is still running on web2\ngossipctl: To cancel: {cancel}\n")) == (code, is_said)


@pytest.mark.parametrize(("script", "end"), [(b"false\n", " -- false\n"), (b"set -e\nfalse\n", " -- -\n")])
def test_the_command_that_resumes_means_the_same_in_every_shell(ctl, cluster, monkeypatch, script, end):
    cluster.machines["lb"].outcome = "failed"
    give_stdin(monkeypatch, script)
    assert ctl("exec", "--batch=1", "-")[2].endswith(end)


def test_the_advice_for_a_key_in_pem_format_works(ctl, cluster, home):
    key = home / "cloud key.pem"
    subprocess.run(["ssh-keygen", "-q", "-t", "ecdsa", "-m", "PEM", "-N", "", "-f", key], check=True)
    os.unlink(f"{key}.pub")
    code, _, err = ctl("exec", "--key", str(key), "--", "true")
    assert code == 1
    subprocess.run(err.partition("or run: ")[2], shell=True, check=True)
    assert ctl("exec", "--key", str(key), "--", "true")[0] == 0


def test_a_name_that_is_no_members_is_not_just_listed_as_not_alive(ctl, cluster):
    assert "warning: no member is named web-*;" in ctl("exec", "--node=web-*", "--", "true")[2]


def test_a_signal_that_arrives_twice_interrupts_once(ctl, cluster, monkeypatch):
    def send_twice(*arguments):
        with pytest.raises(KeyboardInterrupt):
            signal.raise_signal(signal.SIGINT)
        signal.raise_signal(signal.SIGTERM)

    monkeypatch.setattr(plain, "monotonic", lambda: 5.0)
    monkeypatch.setattr(fold_view.FoldView, "finish", send_twice)
    assert ctl("exec", "--", "true")[0] == 0


@pytest.mark.parametrize("payload", [b"-", b"a\0b"])
def test_the_command_that_resumes_asks_for_a_payload_that_cannot_be_an_argument(ctl, cluster, monkeypatch, payload):
    cluster.machines["lb"].outcome = "failed"
    give_stdin(monkeypatch, payload)
    err = ctl("query", "--batch=1", "x", "-")[2]
    assert err.endswith(" -- x -\n") and "the same payload on its standard input" in err


@pytest.mark.parametrize(
    ("words", "is_terminal", "is_prompted"),
    [
        (["-"], True, True),
        (["-"], False, False),
        (["--", "true"], True, False),
        (["--", "-x", "-"], True, False),
    ],
)
def test_exec_says_when_it_waits_for_a_script_from_the_terminal(ctl, monkeypatch, words, is_terminal, is_prompted):
    give_stdin(monkeypatch, b"true")
    monkeypatch.setattr(sys.stdin, "isatty", lambda: is_terminal)
    query = SimpleNamespace(run=lambda: 0)
    monkeypatch.setattr("gossipd.ctl.commands.exec.command.SignedOrRollingQuery", lambda *_, typed_payload: query)
    code, _, err = ctl("exec", *words)
    assert (code, "Ctrl-D" in err) == (0, is_prompted)


@pytest.mark.parametrize(
    ("line", "cause"),
    [
        ("copy group /x", "not readable by all (mode 640)"),
        ("copy link /x", "not readable by all (mode 600)"),
        ("copy exposed /x", "contains a private key"),
        ("copy large /x", "which is the limit"),
        ("copy . /x", "not a regular file"),
        ("copy - /x", "not a regular file"),
        ("copy missing /x", "No such file"),
        ("copy plain web1:/x", "must begin with /"),
        ("copy plain '/x\r'", "invisible"),
        ("copy --check '' plain /x", "empty"),
        ("copy --check ' ' plain /x", "empty"),
        ("copy --diff group /x", "not readable by all"),
        ("copy --tag role= plain /x", "is empty"),
        ("cancel 1234", "is not the ID"),
        ("exec --follow --json -- true", "cannot be combined"),
        ("exec --follow --output-dir out -- true", "cannot be combined"),
    ],
)
def test_a_mistake_in_copy_cancel_or_follow_sends_nothing(ctl, cluster, home, monkeypatch, line, cause):
    monkeypatch.chdir(home)
    (home / "link").symlink_to("id_ed25519")
    files = {"plain": b"", "group": b"", "exposed": (home / "link").read_bytes(), "large": b""}
    for name, content in files.items():
        (home / name).write_bytes(content)
        (home / name).chmod(0o640 if name == "group" else 0o644)
    os.truncate(home / "large", FILE_BYTES_MAX + 1)
    code, _, err = ctl(*shlex.split(line))
    assert (code, cluster.sent) == (2, []) and cause in err


def test_a_stopped_copy_of_a_private_file_is_resumed_with_the_same_file(ctl, cluster):
    cluster.machines["web3"].outcome = "failed"
    options = ["--allow-private", "--in-place", "--backup", "--check=test -s '{}'", "--check=true"]
    err = ctl("copy", "--batch=3", *options, "~/.ssh/id_ed25519", "/a b")[2]
    ctl(*shlex.split(err.partition("To resume: gossipctl ")[2]))
    first, _, resumed = cluster.sent
    assert (resumed.payload, statement_of(resumed.signature)["nodes"]) == (first.payload, ["web3"])
    assert b"mode=600" in first.payload


def test_a_dead_member_without_the_tag_neither_stops_a_run_nor_is_resumed(ctl, cluster):
    cluster.add("old", {})
    cluster.machines["old"].listed_status = "failed"
    cluster.machines["web3"].outcome = "failed"
    code, _, err = ctl("exec", "--tag=role=.*", "--exclude=lb", "--batch=1", "--", "true")
    assert code == 4 and err.endswith(" --batch 1 --node=web3 -- true\n")
