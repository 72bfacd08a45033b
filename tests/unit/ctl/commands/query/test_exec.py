"""`gossipctl exec` and `query --sign`, with the real ssh-keygen and ssh-agent, and keys that the tests create."""

from __future__ import annotations

import hashlib
import io
import json
import os
import pty
import select
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import time
from types import SimpleNamespace

import pytest

from gossipd.client.calls import BODY_BYTES_MAX
from gossipd.client.operations import signing as signer
from gossipd.client.operations import signing_key
from gossipd.client.operations.query import SIGNATURE_VALID_S as VALID_S
from gossipd.ctl.commands.completion import candidates
from gossipd.ctl.commands.query import command, fold_view
from gossipd.ctl.commands.query.resume import PAYLOAD_SHOWN_BYTES_MAX
from gossipd.model.statement import NAMESPACE, VALID_MAX_S
from tests.support.paths import ROOT
from tests.support.processes import WAIT_S, die_with_parent, wait_until
from tests.support.require import need_program
from tests.support.virtual_cluster import EPOCH, install_cluster


@pytest.fixture(scope="module")
def keys(tmp_path_factory):
    """Return a directory with the keys one, two and locked, and a certificate for two."""
    need_program("ssh-keygen", "signed queries")
    directory = tmp_path_factory.mktemp("keys")
    for name, passphrase in (("one", ""), ("two", ""), ("locked", "sesame")):
        subprocess.run(
            ["ssh-keygen", "-q", "-t", "ed25519", "-a1", "-N", passphrase, "-f", directory / name], check=True
        )
    subprocess.run(["ssh-keygen", "-q", "-s", directory / "one", "-I", "me", directory / "two.pub"], check=True)
    return directory


@pytest.fixture(autouse=True)
def home(tmp_path, monkeypatch, keys):
    """Hide the user's own keys and agent, and return a ~/.ssh that has the key one as id_ed25519."""
    for name in ("SSH_AUTH_SOCK", "GOSSIPCTL_KEY", "SUDO_USER", "SSH_ASKPASS", "SSH_ASKPASS_REQUIRE"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / ".ssh").mkdir()
    shutil.copy(keys / "one", tmp_path / ".ssh/id_ed25519")
    return tmp_path / ".ssh"


@pytest.fixture
def cluster(monkeypatch):
    return install_cluster(monkeypatch)


@pytest.fixture
def ssh_add(tmp_path, monkeypatch):
    """Start an agent without keys, and return a function that runs ssh-add on it."""
    path = tmp_path / "agent"
    with subprocess.Popen(["ssh-agent", "-Da", path], stdout=subprocess.DEVNULL, preexec_fn=die_with_parent) as agent:
        try:
            wait_until(path.exists, "the agent listens")
            monkeypatch.setenv("SSH_AUTH_SOCK", str(path))
            yield lambda *words: subprocess.run(["ssh-add", "-q", *words], check=True)
        finally:
            agent.kill()


@pytest.fixture
def signed_by(keys, tmp_path):
    """Return a function that verifies a sent query's signature, and returns the name of the key that made it."""

    def verify(sent):
        statement, _, armored = sent.signature.partition(b"\n")
        (tmp_path / "signature").write_bytes(armored)
        for name in ("one", "two"):
            (tmp_path / "allowed").write_text(f"me {(keys / f'{name}.pub').read_text()}")
            argv = ["ssh-keygen", "-Y", "verify", "-n", NAMESPACE, "-I", "me", "-f", "allowed", "-s", "signature"]
            if subprocess.run(argv, input=statement, cwd=tmp_path, capture_output=True).returncode == 0:
                return name
        return None

    return verify


def statement_of(sent):
    return json.loads(sent.signature.partition(b"\n")[0])


def give_stdin(monkeypatch, data):
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(data)))


def test_exec_sends_the_words_as_a_signed_query_and_folds_the_result(ctl, cluster, signed_by):
    code, out, err = ctl("exec", "--tag", "role=web", "--", "ls", "-l", "--json")
    (sent,) = cluster.sent
    assert (code, err, sent.name, sent.payload, signed_by(sent)) == (0, "", "exec", b"ls -l --json", "one")
    assert out.startswith("web[1-3] (3)\n")
    statement = statement_of(sent)
    assert len(bytes.fromhex(statement.pop("nonce"))) == signer.NONCE_BYTES
    assert statement == {
        "query": "exec",
        "input_sha256": hashlib.sha256(b"ls -l --json\n").hexdigest(),
        "cluster": "shop",
        "nodes": ["web1", "web2", "web3"],
        "tags": {"role": "^(?:web)$"},
        "signed": EPOCH,
        "expires": EPOCH + VALID_S,
    }


@pytest.mark.parametrize(("payload", "stdin"), [([], b""), (["v2"], b"v2\n"), (["v2\n"], b"v2\n")])
def test_the_signature_covers_the_input_that_the_script_gets(ctl, cluster, payload, stdin):
    assert ctl("query", "--sign", "deploy", *payload)[0] == 0
    assert statement_of(cluster.sent[0])["input_sha256"] == hashlib.sha256(stdin).hexdigest()


def test_the_key_is_that_of_the_option_the_variable_the_agent_or_the_home(
    ctl, cluster, keys, home, ssh_add, signed_by, monkeypatch
):
    ctl("exec", "--", "true")  # the agent is empty
    ssh_add(keys / "two")
    ctl("exec", "--", "true")
    monkeypatch.setenv("GOSSIPCTL_KEY", "~/.ssh/id_ed25519")
    ctl("exec", "--", "true")
    ctl("query", "--key", shutil.copy(keys / "two.pub", home), "deploy")  # only the agent has its private key
    ctl("exec", "--key", str(keys / "one.pub"), "--", "true")  # its private key is beside it
    assert list(map(signed_by, cluster.sent)) == ["one", "two", "one", "two", "one"]


def test_a_key_file_with_an_unusual_name_is_found(ctl, cluster, home):
    (home / "id_ed25519").rename(home / "id_work")
    assert ctl("exec", "--", "true")[0] == 0


@pytest.mark.parametrize(
    ("name", "why"),
    [
        ("missing", "missing: No such file or directory"),
        ("two-cert.pub", "is a certificate"),
        (".", "Is a directory"),
        ("/dev/zero", "neither a private nor a public key"),
    ],
)
def test_an_unusable_key_is_named_with_the_reason(ctl, cluster, keys, name, why):
    code, _, err = ctl("exec", "--key", str(keys / name), "--", "true")
    assert (code, cluster.sent) == (1, []) and err.startswith("gossipctl: cannot sign: --key ") and why in err


def test_a_complaint_of_ssh_keygen_is_passed_on(ctl, cluster, home):
    (home / "id_ed25519").chmod(0o644)
    code, _, err = ctl("exec", "--", "true")
    assert (code, cluster.sent, err.count("\n")) == (1, [], 1) and "too open" in err


def test_a_public_key_that_the_agent_lacks_is_not_replaced_by_another(ctl, cluster, keys, home, ssh_add):
    ssh_add(keys / "one")
    code, _, err = ctl("exec", "--key", shutil.copy(keys / "two.pub", home), "--", "true")
    assert (code, cluster.sent) == (1, []) and "the ssh-agent does not have it" in err


def test_a_certificate_in_the_agent_is_not_used(ctl, cluster, keys, home, ssh_add):
    (home / "id_ed25519").unlink()
    ssh_add(keys / "two")
    ssh_add("-dk", keys / "two.pub")
    assert "the ssh-agent has only certificates" in ctl("exec", "--", "true")[2]


@pytest.mark.parametrize("hangs", [False, True])
def test_a_dead_agent_is_skipped_and_is_named_if_there_is_no_other_key(ctl, cluster, home, monkeypatch, hangs):
    monkeypatch.setenv("SSH_AUTH_SOCK", str(home / "agent"))
    monkeypatch.setattr(signing_key, "AGENT_TIMEOUT_S", 0.1)
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(home / "agent"))
        if hangs:
            listener.listen()
        assert ctl("exec", "--", "true")[0] == 0
        (home / "id_ed25519").unlink()
        code, _, err = ctl("exec", "--", "true")
    assert code == 1 and f"the ssh-agent at {home}/agent does not respond" in err


def test_under_sudo_the_error_says_how_to_keep_the_agent(ctl, cluster, home, monkeypatch):
    (home / "id_ed25519").unlink()
    assert "sudo" not in ctl("exec", "--", "true")[2].replace(str(home), "")
    monkeypatch.setenv("SUDO_USER", "alice")
    code, _, err = ctl("exec", "--", "true")
    assert code == 1 and "sudo --preserve-env=SSH_AUTH_SOCK" in err and "group gossipctl" in err


def test_a_missing_ssh_keygen_is_named(ctl, cluster, machine):
    code, _, err = ctl("exec", "--", "true")
    assert code == 1 and "ssh-keygen is not installed" in err


def test_an_earlier_daemon_is_sent_nothing(ctl, cluster):
    cluster.is_earlier_version = True
    assert (ctl("exec", "--", "true")[0], cluster.sent) == (1, [])


def test_a_daemon_that_is_downgraded_during_a_run_is_sent_nothing_more(ctl, cluster):
    cluster.after(1, lambda: setattr(cluster, "is_earlier_version", True))
    cluster.restart_daemon(after_s=1, down_s=1)
    assert (ctl("exec", "--batch=1", "--pause=5s", "--", "true")[0], len(cluster.sent)) == (4, 1)


PROMPT_SCRIPT = """
import fcntl, sys, termios, time
from gossipd.client.operations import signing
from gossipd.ctl.commands.query.reporter import Reporter
from gossipd.ctl.text.progress import Progress
from gossipd.ctl.text import progress

fcntl.ioctl(0, termios.TIOCSCTTY, 0)
progress.FIRST_UPDATE_S = progress.UPDATE_INTERVAL_S = 0.001
with Progress(lambda: "busy"):
    time.sleep(0.02)
    signature = signing._run_ssh_keygen(signing.SigningKey(sys.argv[1]), b"{}", Reporter().report)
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
        ("exec -- '' ' '", "the command is empty"),
        ("exec -- 'uptime\r'", "CRLF"),
        ("exec --tag role= -- reboot", "the value of role is empty"),
        ("exec --tag 'role=(' -- reboot", "cannot determine which members match"),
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
        (b"cd /\nuptime\r\n", "line 2 of the script has a Windows line ending (CRLF)"),
        (b"\xef\xbb\xbfuptime\n", "UTF-8 byte order mark (BOM)"),
        ("uptime".encode("utf-16"), "UTF-16 byte order mark (BOM)"),
        (b"echo a\0b", "NUL"),
    ],
)
def test_a_script_that_a_shell_would_misread_is_refused(ctl, cluster, monkeypatch, script, why):
    give_stdin(monkeypatch, script)
    code, _, err = ctl("exec", "-")
    assert (code, cluster.sent) == (2, []) and why in err


def test_a_script_is_sent_byte_for_byte(ctl, cluster, monkeypatch):
    give_stdin(monkeypatch, script := b"echo '\xff\xc3\xa4'\nprintf 'a\rb'\n")
    assert (ctl("exec", "-")[0], cluster.sent[0].payload) == (0, script)


@pytest.mark.parametrize("line", ["exec -", "query x -"])
def test_endless_input_is_refused_with_the_limit(ctl, cluster, monkeypatch, line):
    with open("/dev/zero") as endless:
        monkeypatch.setattr(sys, "stdin", endless)
        code, _, err = ctl(*line.split())
    assert (code, cluster.sent) == (2, []) and f"more than {BODY_BYTES_MAX} bytes" in err


@pytest.mark.parametrize(
    ("line", "size", "code"),
    [("query x", BODY_BYTES_MAX, 0), ("query x", BODY_BYTES_MAX + 1, 2), ("exec --", BODY_BYTES_MAX, 1)],
)
def test_the_limit_is_exact_and_includes_the_signature(ctl, cluster, line, size, code):
    status, _, err = ctl(*line.split(), "x" * size)
    assert (status, bool(cluster.sent), str(BODY_BYTES_MAX) in err) == (code, code == 0, code != 0)


@pytest.mark.parametrize(
    ("outcome", "message"),
    [
        ("no handler", "not run: web2 has no handler for query:exec"),
        ("unsupported", "web2 runs Serf or an earlier gossipd, and ran nothing"),
        ("unknown", "web2 reported no result"),
        ("running", "no result      1  web2"),
        ("failed", "failed         1  web2"),
    ],
)
@pytest.mark.parametrize("batch", [[], ["--batch=1"]], ids=["at once", "batches"])
def test_exec_succeeds_only_if_the_command_has_run_everywhere(ctl, cluster, outcome, message, batch):
    cluster.machines["web2"].outcome = outcome
    code, out, err = ctl("exec", "--tag=role=web", *batch, "--", "true")
    assert code == 4 and message in out + err and ["web3"] not in cluster.batches()
    may_have_run = bool(batch) and outcome not in ("no handler", "unsupported")
    assert ("web2 may already have run the script" in err) == may_have_run


def test_exec_without_any_handler_is_no_match(ctl, cluster):
    cluster.machines["web1"].outcome = "no handler"
    code, _, err = ctl("exec", "--node=web1", "--", "true")
    assert code == 3 and "web1 has no handler for query:exec" in err


@pytest.mark.parametrize("selection", ["--node=db1", "--tag=role=db"])
def test_without_a_live_member_nothing_is_signed_or_sent(ctl, cluster, machine, selection):
    assert (ctl("exec", selection, "--", "true")[0], cluster.sent) == (3, [])


def test_a_member_that_fails_during_the_prompt_is_not_forgotten(ctl, cluster):
    cluster.machines["web2"].is_running = False
    code, out, _ = ctl("exec", "--json", "--", "true")
    assert (code, json.loads(out)["silent"]) == (4, ["web2"])


def test_a_signed_query_skips_members_without_a_handler_as_an_unsigned_one_does(ctl, cluster):
    cluster.machines["web2"].outcome = "no handler"
    assert ctl("query", "--sign", "deploy")[::2] == (0, "")


def test_a_batched_run_signs_once_and_again_for_the_rest_near_expiry(ctl, cluster):
    assert ctl("exec", "--tag=role=web", "--batch=1", "--pause=28m", "--", "true")[0] == 0
    first, second, third = map(statement_of, cluster.sent)
    assert first == second and first["expires"] - first["signed"] == VALID_MAX_S
    assert (first["nodes"], third["nodes"], third["signed"] - EPOCH) == (["web1", "web2", "web3"], ["web3"], 56 * 60)


def test_a_signature_that_ages_during_a_wait_is_renewed(ctl, cluster):
    cluster.machines["web2"].listed_status = "suspect"
    cluster.set_status("web2", "alive", after_s=VALID_MAX_S - 100)
    assert ctl("exec", "--tag=role=web", "--batch=3", "--wait=2h", "--", "true")[0] == 0
    assert statement_of(cluster.sent[0])["signed"] - EPOCH == int(cluster.sent[0].at)


@pytest.mark.parametrize(("slow_prompts", "code"), [(signer.ATTEMPTS_MAX - 1, 0), (signer.ATTEMPTS_MAX, 1)])
def test_a_signature_that_ages_at_the_prompt_is_not_sent(ctl, cluster, monkeypatch, slow_prompts, code):
    delays = [VALID_S] * slow_prompts
    run_ssh_keygen = signer._run_ssh_keygen

    def prompt(*arguments):
        cluster.sleep(delays.pop() if delays else 0)
        return run_ssh_keygen(*arguments)

    monkeypatch.setattr(signer, "_run_ssh_keygen", prompt)
    assert ctl("exec", "--", "true")[0] == code
    assert [statement_of(sent)["signed"] - EPOCH for sent in cluster.sent] == [slow_prompts * VALID_S] * (1 - code)


def test_a_key_that_is_gone_at_the_renewal_stops_the_run_with_a_summary(ctl, cluster, home):
    cluster.after(1, (home / "id_ed25519").unlink)
    code, out, err = ctl("exec", "--tag=role=web", "--batch=1", "--pause=1h", "--", "true")
    assert code == 4 and "not asked      2  web[2-3]" in out and "cannot sign" in err and "To resume" in err


def test_the_command_that_resumes_keeps_the_key_the_tags_and_the_pace(ctl, cluster, keys):
    cluster.machines["web2"].outcome = "failed"
    options = ["--batch", "1", "--pause", "1s", "--wait", "1m", "--key", str(keys / "two"), "--tag=role=web"]
    command = ctl("exec", *options, "--", "echo", "it's", "|", "wc")[2].partition("To resume: ")[2]
    assert shlex.split(command) == ["gossipctl", "exec", *options, "--node=web[2-3]", "--", "echo it's | wc"]
    assert " --sign --tag=role=web " in ctl("query", "--sign", "--batch=1", "--tag=role=web", "deploy")[2]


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


@pytest.mark.parametrize("data", [b"", b"new\n"])
def test_input_that_the_command_does_not_get_is_pointed_out_and_left_unread(ctl, cluster, monkeypatch, data):
    reader, writer = os.pipe()
    os.write(writer, data)
    os.close(writer)
    with open(reader) as stdin:
        monkeypatch.setattr(sys, "stdin", stdin)
        code, _, err = ctl("exec", "--", "cat")
        assert (code, "has not passed its standard input" in err, stdin.read()) == (0, bool(data), data.decode())


@pytest.mark.parametrize(
    ("line", "code", "name"),
    [
        ("#!/bin/sh -e", 0, ""),
        ("#! /usr/bin/env dash", 0, ""),
        ("#!/bin/bash", 0, "bash"),
        ("#!/usr/bin/env -S python3 -u", 2, "python3"),
        ("#!/usr/bin/perl -w", 2, "perl"),
    ],
)
def test_a_first_line_that_names_another_interpreter_is_explained(ctl, cluster, monkeypatch, line, code, name):
    give_stdin(monkeypatch, f"{line}\ntrue\n".encode())
    status, _, err = ctl("exec", "-")
    assert (status, bool(cluster.sent)) == (code, code == 0)
    assert f"put the line {name} <<'END' before" in err if name else err == ""


@pytest.mark.parametrize(("script", "end"), [(b"false\n", " -- false\n"), (b"set -e\nfalse\n", " -- -\n")])
def test_the_command_that_resumes_means_the_same_in_every_shell(ctl, cluster, monkeypatch, script, end):
    cluster.machines["lb"].outcome = "failed"
    give_stdin(monkeypatch, script)
    assert ctl("exec", "--batch=1", "-")[2].endswith(end)


@pytest.mark.parametrize(
    ("damage", "why"),
    [
        (lambda key: key.replace(b"\n", b"\r\n"), "Windows line endings"),
        (lambda key: key.rstrip(), "lacks its final newline"),
        (lambda key: b"\xef\xbb\xbf" + key, "byte order mark"),
    ],
    ids=["CRLF", "newline", "BOM"],
)
def test_a_key_file_that_openssh_cannot_read_is_named_with_the_cause(ctl, cluster, home, damage, why):
    (home / "id_ed25519").write_bytes(damage((home / "id_ed25519").read_bytes()))
    code, _, err = ctl("exec", "--", "true")
    assert code == 1 and why in err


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

    monkeypatch.setattr(command, "monotonic", lambda: 5.0)
    monkeypatch.setattr(fold_view.FoldView, "finish", send_twice)
    assert ctl("exec", "--", "true")[0] == 0
