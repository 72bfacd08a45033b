"""Signed queries and rolling runs, with the real ssh-keygen and ssh-agent, and keys that the tests create."""

from __future__ import annotations

import hashlib
import json
import os
import shutil
import socket
import subprocess
import sys

import pytest

from gossipd.client.blocking import ClientError
from gossipd.client.calls import BODY_BYTES_MAX
from gossipd.client.operations import readiness, rolling, signing, signing_key
from gossipd.client.operations.plan import Plan
from gossipd.client.operations.query_progress import Observer, Step
from gossipd.client.operations.signing_errors import (
    KeygenFailed,
    KeygenMissing,
    KeyNotInAgent,
    NoKey,
    SignedQueryTooLarge,
    SigningError,
    UnusableKey,
)
from gossipd.client.operations.signing_key import SigningKey, select_key
from tests.support.paths import ROOT
from tests.support.processes import WAIT_S, die_with_parent, wait_until
from tests.support.ssh_keys import make_home, signed_by, statement_of
from tests.support.virtual_cluster import EPOCH, virtual_cluster
from tests.unit.client.operations.queries import WEB_SERVERS, Caller, groups


@pytest.fixture(autouse=True)
def home(tmp_path, monkeypatch, keys):
    return make_home(tmp_path, monkeypatch, keys)


@pytest.fixture
def cluster(monkeypatch):
    """Return a virtual cluster in which the runs poll so rarely that an hour passes quickly."""
    monkeypatch.setattr(rolling, "PAUSE_POLL_INTERVAL_S", 60.0)
    monkeypatch.setattr(readiness, "POLL_INTERVAL_S", 10.0)
    return virtual_cluster(monkeypatch)


@pytest.fixture
def caller(cluster):
    return Caller(cluster.connect)


@pytest.fixture
def ssh_add(tmp_path, monkeypatch):
    """Start an agent without keys, and return a function that runs ssh-add on it."""
    path = tmp_path / "agent"
    with subprocess.Popen(["ssh-agent", "-Da", path], stdout=subprocess.DEVNULL, preexec_fn=die_with_parent) as agent:
        try:
            monkeypatch.setenv("SSH_AUTH_SOCK", str(path))
            # The socket exists before the agent listens on it. Status 1 means that the agent has no keys.
            wait_until(lambda: subprocess.run(["ssh-add", "-l"], capture_output=True).returncode == 1, "the agent")
            yield lambda *words: subprocess.run(["ssh-add", "-q", *words], check=True)
        finally:
            agent.kill()


def key_for(path=""):
    return select_key(str(path), Observer())


def statements(cluster):
    return [statement_of(sent.signature) for sent in cluster.sent]


# --- a whole run ---

PROGRAM = """
import json, sys
from gossipd.client.operations import readiness
from gossipd.client.operations.arrivals import Receiver
from gossipd.client.operations.query_progress import Observer
from gossipd.client.operations.query_sender import QuerySender, Request
from gossipd.client.operations.rolling import Plan, run_in_batches
from gossipd.client.operations.targets import Targets
from tests.support.virtual_cluster import Cluster

cluster = Cluster()
cluster.add("web1", {"role": "web", "service:web": "80"})
cluster.add("web2", {"role": "web", "service:web": "80"})
readiness.SETTLE_S = 0.0
statuses = {}

class Statuses(Receiver):
    def receive(self, arrival):
        statuses[arrival.answer.node] = arrival.answer.status

with QuerySender(cluster.connect, Request("exec", b"reboot", is_signed=True), Statuses()) as sender:
    targets = Targets(sender.client.members(unlisted=True), [], {"role": "web"})
    summary = run_in_batches(sender, targets, Plan(1, wait_s=60), Observer())
assert not [name for name in sys.modules if name.startswith("gossipd.ctl")]
print(json.dumps([summary.done, statuses, cluster.sent[1].signature.decode()]))
"""


def test_a_program_does_a_signed_rolling_run_with_waiting_without_gossipctl_and_without_any_output(keys):
    done = subprocess.run([sys.executable, "-c", PROGRAM], cwd=ROOT, capture_output=True, text=True, timeout=WAIT_S)
    assert (done.returncode, done.stderr) == (0, "")
    succeeded, statuses, signature = json.loads(done.stdout)
    assert (succeeded, statuses) == (["web1", "web2"], {"web1": 0, "web2": 0})
    assert signed_by(signature.encode(), keys) == "one"


def test_a_signed_rolling_run_reports_each_step_and_its_end(caller, cluster):
    summary = caller.run(Plan(2, pause_s=5, wait_s=60), tags=WEB_SERVERS, is_signed=True)
    assert cluster.batches() == [["web1", "web2"], ["web3"]]
    assert groups(summary) == {"done": ["web1", "web2", "web3"]}
    assert [event for event in caller.events if event[0] != "on_poll"] == [
        *[("during", Step.AWAITING_FIRST_CHECKS), ("ended",), ("during", Step.SIGNING_WITH_FILE), ("ended",)],
        *[("during_wait", None, 60), ("ended",), ("on_batch", 1, 2)],
        *[("during_pause", 5), ("ended",), ("during_wait", ["web1", "web2"], 60), ("ended",)],
        *[("during_wait", None, 60), ("ended",), ("on_batch", 2, 2)],
        *[("during_pause", 5), ("ended",), ("during_wait", ["web3"], 60), ("ended",)],
        *[("during_wait", None, 60), ("ended",)],
    ]


# --- the statement ---


def test_the_statement_names_the_query_its_input_the_cluster_and_the_live_targets(caller, cluster, keys):
    cluster.machines["web3"].listed_status = "failed"
    caller.run(tags=WEB_SERVERS, payload=b"ls -l", is_signed=True)
    (sent,) = cluster.sent
    assert (sent.payload, sent.nodes, sent.tags, signed_by(sent.signature, keys)) == (b"ls -l", [], WEB_SERVERS, "one")
    statement = statement_of(sent.signature)
    assert len(bytes.fromhex(statement.pop("nonce"))) == 16
    assert statement == {
        "query": "deploy",
        "input_sha256": hashlib.sha256(b"ls -l\n").hexdigest(),
        "cluster": "shop",
        "nodes": ["web1", "web2"],
        "tags": {"role": "^(?:web)$"},
        "signed": EPOCH,
        "expires": EPOCH + 300,
    }


def test_a_query_for_named_members_goes_only_to_those_that_are_in_the_statement(caller, cluster):
    caller.run(nodes=["web1", "db1"], is_signed=True)
    assert (cluster.batches(), statements(cluster)[0]["input_sha256"]) == ([["web1"]], hashlib.sha256().hexdigest())


@pytest.mark.parametrize("plan", [None, Plan(1)])
def test_without_a_live_member_nothing_is_signed_or_sent(caller, cluster, plan):
    caller.run(plan, tags={"role": "db"}, is_signed=True)
    assert (caller.events, cluster.sent) == ([], [])


def test_a_member_that_fails_during_the_prompt_is_not_forgotten(caller, cluster):
    cluster.machines["web2"].is_running = False
    assert caller.run(is_signed=True).no_ack == ["web2"]


def test_ctrl_c_is_the_interruption_of_a_signed_query(caller, cluster):
    cluster.interrupt(after_s=0.05)
    assert isinstance(caller.run(is_signed=True).interruption, KeyboardInterrupt)


def test_the_limit_on_the_size_includes_the_signature(caller, cluster):
    caller.run(is_signed=True)
    room = BODY_BYTES_MAX - len(cluster.sent[0].signature)
    caller.run(payload=bytes(room), is_signed=True)
    with pytest.raises(SignedQueryTooLarge) as raised:
        caller.run(payload=bytes(room + 1), is_signed=True)
    assert f"({room + 1} bytes) and its signature ({BODY_BYTES_MAX - room} bytes)" in str(raised.value)


def test_a_serf_agent_is_sent_nothing(caller, cluster):
    cluster.runs_serf = True
    with pytest.raises(ClientError):
        caller.run(is_signed=True)
    assert cluster.sent == []


def test_a_daemon_that_serf_replaces_during_a_run_is_sent_nothing_more(caller, cluster):
    cluster.after(1, lambda: setattr(cluster, "runs_serf", True))
    cluster.restart_daemon(after_s=1, down_s=1)
    summary = caller.run(Plan(1, pause_s=5), is_signed=True)
    assert (len(cluster.sent), type(summary.interruption)) == (1, ClientError)


# --- renewal ---


@pytest.mark.parametrize(("pause_s", "renewed_at"), [(1649, None), (1650, 3300)])
def test_a_rolling_run_signs_for_an_hour_and_again_five_minutes_before_its_end(caller, cluster, pause_s, renewed_at):
    caller.run(Plan(1, pause_s=pause_s), tags=WEB_SERVERS, is_signed=True)
    first, second, third = statements(cluster)
    assert first == second and (first["nodes"], first["expires"]) == (["web1", "web2", "web3"], EPOCH + 3600)
    assert (third["nodes"], third["signed"] - EPOCH) == (["web3"], renewed_at) if renewed_at else third == first


def test_a_signature_that_ages_during_a_wait_is_renewed_and_the_members_are_polled_again(caller, cluster):
    cluster.machines["web2"].listed_status = "suspect"
    cluster.set_status("web2", "alive", after_s=3500)
    caller.run(Plan(3, wait_s=7200), tags=WEB_SERVERS, is_signed=True)
    assert statements(cluster)[0]["signed"] - EPOCH == int(cluster.sent[0].at)
    steps = ["Signing" if event == ("during", Step.SIGNING_WITH_FILE) else event[0] for event in caller.events]
    assert [step for step in steps if step in ("Signing", "during_wait")][:4] == ["Signing", "during_wait"] * 2


def delay_prompts(monkeypatch, cluster, delays_s):
    def prompt(*arguments):
        cluster.sleep(delays_s.pop(0))
        return b"signature"

    monkeypatch.setattr(signing, "_run_ssh_keygen", prompt)


def test_a_signature_that_has_lost_half_of_its_time_at_the_prompt_is_made_again(caller, cluster, monkeypatch):
    delay_prompts(monkeypatch, cluster, [150, 150, 149])
    caller.run(is_signed=True)
    assert (statements(cluster)[0]["signed"] - EPOCH, len(caller.reported("on_signature_aged"))) == (300, 2)


def test_after_three_slow_prompts_nothing_is_sent(caller, cluster, monkeypatch):
    delay_prompts(monkeypatch, cluster, [150, 150, 150])
    with pytest.raises(SigningError):
        caller.run(is_signed=True)
    assert cluster.sent == []


def test_a_key_that_is_gone_at_the_renewal_interrupts_the_run(caller, cluster, home):
    cluster.after(1, (home / "id_ed25519").unlink)
    summary = caller.run(Plan(1, pause_s=3600), tags=WEB_SERVERS, is_signed=True)
    assert (summary.not_asked, type(summary.interruption)) == (["web2", "web3"], KeygenFailed)


# --- ssh-keygen ---


def test_a_missing_ssh_keygen_is_detected(caller, monkeypatch, home):
    monkeypatch.setenv("PATH", str(home))
    with pytest.raises(KeygenMissing):
        caller.run(is_signed=True)


def test_a_complaint_of_ssh_keygen_is_passed_on(caller, home):
    (home / "id_ed25519").chmod(0o644)
    with pytest.raises(KeygenFailed, match="too open") as raised:
        caller.run(is_signed=True)
    assert (raised.value.key_file, raised.value.needs_terminal) == (str(home / "id_ed25519"), False)


def fake_ssh_keygen(monkeypatch, directory, script):
    (directory / "ssh-keygen").write_text(f"#!/bin/sh\n{script}\n")
    (directory / "ssh-keygen").chmod(0o755)
    monkeypatch.setenv("PATH", f"{directory}:{os.environ['PATH']}")


def test_a_request_to_touch_the_key_is_reported(caller, monkeypatch, home):
    fake_ssh_keygen(monkeypatch, home, "echo 'Confirm user presence for key' >&2; echo signature")
    caller.run(is_signed=True)
    assert caller.reported("on_touch_needed") == [("Confirm user presence for key",)]


@pytest.mark.parametrize(
    ("script", "has_terminal", "needs_terminal"),
    [
        ("echo incorrect passphrase >&2", False, True),
        ("echo incorrect passphrase >&2", True, False),
        ("echo signature; exit 1", False, False),
    ],
)
def test_ssh_keygen_must_succeed_and_sign(caller, monkeypatch, home, script, has_terminal, needs_terminal):
    fake_ssh_keygen(monkeypatch, home, script)
    monkeypatch.setattr(signing, "_has_terminal", lambda: has_terminal)
    with pytest.raises(KeygenFailed, match=": (incorrect passphrase|it exited with status 1)$") as raised:
        caller.run(is_signed=True)
    assert raised.value.needs_terminal == needs_terminal


def test_the_complaints_about_a_key_in_the_agent_name_that_key(caller, monkeypatch, home):
    fake_ssh_keygen(monkeypatch, home, 'printf "cannot use $7\\r\\n\\nrefused\\n" >&2')
    monkeypatch.setattr(signing, "select_key", lambda path, report: SigningKey("my key", b"ssh-ed25519 AAAA"))
    with pytest.raises(KeygenFailed, match="with my key: cannot use my key; refused$") as raised:
        caller.run(is_signed=True)
    assert raised.value.key_file == ""


@pytest.mark.parametrize(("has_terminal", "askpass"), [(True, "never"), (False, "unset")])
def test_ssh_keygen_prompts_on_the_terminal_and_avoids_a_dead_agent(caller, monkeypatch, home, has_terminal, askpass):
    def open_file(path, *arguments, original=os.open, **options):
        terminal = os.devnull if has_terminal else home / "missing"
        return original(terminal if path == "/dev/tty" else path, *arguments, **options)

    def refuse(words, env, **files):
        raise OSError(0, " ".join(env.get(name, "unset") for name in ("SSH_ASKPASS_REQUIRE", "SSH_AUTH_SOCK")))

    monkeypatch.setattr(subprocess, "Popen", refuse)
    monkeypatch.setenv("SSH_AUTH_SOCK", "")
    monkeypatch.setattr(os, "open", open_file)
    with pytest.raises(SigningError, match=f"^ssh-keygen: {askpass} unset$"):
        caller.run(is_signed=True)


# --- the key ---


def test_the_key_is_the_named_one_or_that_of_the_agent_or_of_the_home(caller, cluster, keys, home, ssh_add):
    caller.run(is_signed=True)  # the agent is empty
    ssh_add(keys / "two")
    caller.run(is_signed=True)
    caller.run(is_signed=True, key_file="~/.ssh/id_ed25519")
    caller.run(is_signed=True, key_file=shutil.copy(keys / "two.pub", home))  # only the agent has its private key
    caller.run(is_signed=True, key_file=str(keys / "one.pub"))  # its private key is beside it
    assert [signed_by(sent.signature, keys) for sent in cluster.sent] == ["one", "two", "one", "two", "one"]
    steps = caller.steps(Step.SIGNING_WITH_AGENT, Step.SIGNING_WITH_FILE)
    assert [step is Step.SIGNING_WITH_AGENT for step in steps] == [False, True, False, True, False]


def test_a_key_file_with_an_unusual_name_is_used_only_without_a_usual_one(home):
    for name in ("id_a.pub", "id_b", "config"):
        (home / name).touch()
    assert key_for().name == str(home / "id_ed25519")
    (home / "id_ed25519").unlink()
    assert key_for().name == str(home / "id_b")


def test_the_usual_key_files_have_an_order_and_may_be_symbolic_links(home, keys):
    names = ["id_ed25519", "id_ecdsa", "id_rsa", "id_ed25519_sk", "id_ecdsa_sk", "id_b", "id_c"]
    (home / "id_a").mkdir()
    for name in names[1:]:
        (home / name).symlink_to(keys / "one")
    for name in names:
        assert key_for().name == str(home / name)
        (home / name).unlink()
    shutil.rmtree(home)
    with pytest.raises(NoKey):
        key_for()


@pytest.mark.parametrize("kind", [b"ssh-rsa", b"ecdsa-sha2-nistp256", b"sk-ssh-ed25519@openssh.com"])
def test_the_agent_supplies_its_first_key_or_the_named_one_whatever_its_comment(home, monkeypatch, kind):
    lines = [b"ssh-rsa-cert-v01@openssh.com BBBB", kind + b" AAAA", kind + b" BBBB in the agent", kind + b" CCCC"]
    monkeypatch.setenv("SSH_AUTH_SOCK", str(home / "agent"))
    monkeypatch.setattr(subprocess, "run", lambda words, **_: subprocess.CompletedProcess(words, 0, b"\n".join(lines)))
    (home / "key.pub").write_bytes(b"\n " + kind + b" BBBB in the file\n")
    assert (key_for().public, key_for(home / "key.pub")[:3]) == (lines[1], (str(home / "key.pub"), lines[2], True))


def test_without_an_agent_a_public_key_stands_for_the_private_one_beside_it(keys):
    assert key_for(keys / "one.pub") == SigningKey(str(keys / "one"), may_use_agent=False)


def test_ssh_keygen_may_still_use_the_agent_if_ssh_add_is_missing(home, monkeypatch):
    monkeypatch.setenv("SSH_AUTH_SOCK", str(home / "agent"))
    monkeypatch.setenv("PATH", str(home))
    assert key_for() == SigningKey(str(home / "id_ed25519"), may_use_agent=True)


@pytest.mark.parametrize(
    ("name", "why"),
    [
        ("missing", "No such file or directory"),
        (".", "Is a directory"),
        ("/dev/zero", "neither a private nor a public key"),
    ],
)
def test_an_unusable_key_is_named_with_the_reason(keys, name, why):
    with pytest.raises(UnusableKey, match=why) as raised:
        key_for(keys / name)
    assert str(raised.value).startswith((f"{keys / name}:", f"{keys / name} "))


def test_a_public_key_that_the_agent_lacks_is_not_replaced_by_another(keys, home, ssh_add):
    ssh_add(keys / "one")
    with pytest.raises(KeyNotInAgent, match="the ssh-agent does not have it$"):
        key_for(shutil.copy(keys / "two.pub", home))


@pytest.mark.parametrize("name", ["key", "key.pub"])
def test_a_public_key_is_useless_without_an_agent_or_its_private_key(keys, home, name):
    with pytest.raises(KeyNotInAgent, match="there is no ssh-agent"):
        key_for(shutil.copy(keys / "two.pub", home / name))


@pytest.mark.parametrize(
    ("status", "stderr", "responds"), [(0, b"warning", True), (1, b"", True), (1, b"error", False), (2, b"", False)]
)
def test_the_status_and_the_errors_of_ssh_add_tell_whether_the_agent_responds(
    home, monkeypatch, status, stderr, responds
):
    monkeypatch.setenv("SSH_AUTH_SOCK", str(home / "agent"))
    monkeypatch.setattr(subprocess, "run", lambda words, **_: subprocess.CompletedProcess(words, status, b"", stderr))
    assert key_for() == SigningKey(str(home / "id_ed25519"), may_use_agent=responds)


def test_a_certificate_is_the_default_only_without_any_plain_key(keys, home, ssh_add):
    ssh_add(keys / "two")
    assert key_for().public.startswith(b"ssh-ed25519 ")
    ssh_add("-dk", keys / "two.pub")
    assert key_for().name == str(home / "id_ed25519")
    (home / "id_ed25519").unlink()
    assert key_for().public.startswith(b"ssh-ed25519-cert")


def test_a_key_in_the_agent_is_selected_by_comment_or_fingerprint(keys, home, ssh_add):
    ssh_add(keys / "one", keys / "two")
    subprocess.run(["ssh-keygen", "-qt", "ed25519", "-N", "", "-C", "Ann at work", "-f", home / "work"], check=True)
    ssh_add(home / "work")
    _, two, certificate, work = subprocess.check_output(["ssh-add", "-L"]).splitlines()
    _, fingerprint, comment, _ = subprocess.check_output(["ssh-keygen", "-lf", keys / "two.pub"], text=True).split()
    assert [key_for(name).public for name in ("Ann at work", fingerprint, fingerprint[7:])] == [work, two, two]
    for name in ("cert", "me", f"cert:{fingerprint}", keys / "two-cert.pub"):
        assert key_for(name).public == certificate
    for name, cause in ((comment, "several keys"), ("Ann", "no key has that name")):
        with pytest.raises(UnusableKey, match=cause) as raised:
            key_for(name)
        assert str(raised.value).endswith(f" Ann at work, cert:{fingerprint} me")


def test_the_newest_valid_certificate_in_the_agent_is_selected(keys, home, ssh_add):
    shutil.copy(keys / "two", home)
    public = shutil.copy(keys / "two.pub", home)
    for name, validity in (("old", "-3h:+9h"), ("new", "-2h:+1h"), ("expired", "-1h:-1m")):
        subprocess.run(["ssh-keygen", "-qs", keys / "one", "-I", name, "-V", validity, public], check=True)
        ssh_add(home / "two")
    assert key_for("cert").public == key_for("new").public


def test_a_renewed_certificate_signs_while_the_agent_has_the_expired_one(caller, keys, home, ssh_add):
    public = shutil.copy(keys / "one.pub", home / "id_ed25519.pub")
    subprocess.run(["ssh-keygen", "-qs", keys / "two", "-Iold", "-V-2h:-1h", public], check=True)
    ssh_add(home / "id_ed25519")
    subprocess.run(["ssh-keygen", "-qs", keys / "two", "-Inew", public], check=True)
    summary = caller.run(nodes=["web1"], is_signed=True, key_file="cert")
    assert (summary.done, summary.signing_key.name) == (["web1"], str(home / "id_ed25519-cert.pub"))


def test_without_an_agent_a_certificate_must_be_beside_its_key(keys, home):
    with pytest.raises(UnusableKey, match=r"has no id_\*-cert.pub"):
        key_for("cert")
    path = str(shutil.copy(keys / "two-cert.pub", home / "id_two-cert.pub"))
    with pytest.raises(UnusableKey, match="beside its private key"):
        key_for(path)
    shutil.copy(keys / "two", home / "id_two")
    assert key_for("cert").name == key_for(path).name == path


@pytest.mark.parametrize("hangs", [False, True])
def test_a_dead_agent_is_skipped_and_is_named_if_there_is_no_other_key(caller, home, monkeypatch, hangs):
    monkeypatch.setenv("SSH_AUTH_SOCK", str(home / "agent"))
    monkeypatch.setattr(signing_key, "AGENT_TIMEOUT_S", 0.05)
    path = home / "id_ed25519"
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(home / "agent"))
        if hangs:
            listener.listen()
        assert key_for(path) == SigningKey(str(path), may_use_agent=False)
        assert caller.run(nodes=["web1"], is_signed=True).done == ["web1"]
        path.unlink()
        with pytest.raises(NoKey, match="/agent does not respond") as raised:
            key_for()
    assert f" {home} has no key file" in str(raised.value)
