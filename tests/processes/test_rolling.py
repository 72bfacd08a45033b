"""`gossipctl exec` and rolling runs that wait, with real daemons, service checks and signatures."""

from __future__ import annotations

import json
import os
import shlex
import shutil
import signal
import subprocess
import sys
import tomllib

import pytest

from gossipd.client.operations import readiness
from gossipd.ctl.main import main
from tests.support.paths import ROOT
from tests.support.processes import GOSSIPCTL, WAIT_S, Gossipd, Lab, wait_until, wait_until_all_alive
from tests.support.slow import sized
from tests.support.ssh_keys import make_keys


def start_members(
    lab: Lab, handler: str, names: tuple[str, ...] = ("web1", "web2"), checked: bool = False, **settings
) -> list[Gossipd]:
    """Start lb, and members with this handler and the service web.

    With `checked`, the service is down while the file NAME.broken exists. The frequent checks take much CPU time.
    `settings` are further tables for lb.
    """
    agents = [lab.gossipd("lb", settings={"snapshot": {"path": str(lab.directory / "lb.snapshot")}, **settings})]
    for name in names:
        agent = lab.gossipd(name, tags={"role": "web"})
        check = f"test ! -e {lab.directory}/{name}.broken"
        interval = "100ms" if checked else "1m"
        service = f'[[service]]\nname = "web"\nport = 80\ninterval = "{interval}"\nrun = "{check}"\n'
        agent.config.write_text(f"{service}[[handler]]\n{handler}\n")
        agents.append(agent)
    for agent in agents:
        (state := lab.directory / f"{agent.name}.state").mkdir(mode=0o700)
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("STATE_DIRECTORY", str(state))
            agent.launch()
    for agent in agents:
        agent.ready()
    for agent in agents[1:]:
        agent.join(agents[0].gossip)
    wait_until_all_alive(*agents)
    wait_until(lambda: all(is_up(agents[0], name) for name in names), "the services are up")
    return agents


def is_up(observer: Gossipd, name: str) -> bool:
    return observer.members()[name].tags.get("service:web") == "80"


@pytest.fixture
def ctl(lab, capsys, monkeypatch):
    """Return a function that runs gossipctl in this process against lb, with a short settling time."""
    monkeypatch.setattr(readiness, "SETTLE_S", 0.3)

    def run(*words: str) -> tuple[int, str, str]:
        monkeypatch.setenv("GOSSIPCTL_RPC", lab.agents["lb"].client_address)
        return main(list(words)), *capsys.readouterr()

    return run


@pytest.mark.slow
def test_a_signed_run_stops_at_a_broken_service_and_resumes_with_the_rest(lab, ctl, monkeypatch):
    key = make_keys(lab.directory) / "one"
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
    start_members(lab, f'on = ["query:exec"]\nrun = \'eval "$(cat)"\'\nsigners = "{key}.pub"', checked=True)
    # On web1, the script breaks the service, and returns when the member itself knows.
    script = (
        f"cd {lab.directory}; echo $SERF_SELF_NAME >>ran; [ $SERF_SELF_NAME = web1 ] || exit 0; touch web1.broken; "
        "for i in $(seq 600); do grep -q 'service dow[n]' web1.log && break; sleep 0.05; done"
    )
    options = ["--key", str(key), "--tag=role=web", "--batch=1", "--wait=2s", "--json"]
    code, out, err = ctl("exec", *options, "--", script)
    assert (code, json.loads(out)["done"], json.loads(out)["not_asked"]) == (4, ["web1"], ["web2"]), err
    assert "stopped: web1 is not back after 2s: its service web is down (the check exited with status 1)" in err
    (lab.directory / "web1.broken").unlink()
    wait_until(lambda: is_up(lab.agents["lb"], "web1"), "web1 is back")
    code, out, err = ctl(*shlex.split(err.partition("To resume: gossipctl ")[2]))
    assert (code, err, (lab.directory / "ran").read_text()) == (0, "", "web1\nweb2\n")


@pytest.fixture
def example(lab, monkeypatch):
    """Return the example handler, for this user and a new key. The lab's directory is the home directory."""
    key = make_keys(lab.directory) / "one"
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
    monkeypatch.setenv("GOSSIPCTL_KEY", str(key))
    monkeypatch.setenv("HOME", str(lab.directory))
    (handler,) = tomllib.loads((ROOT / "packaging/examples/exec.toml").read_text())["handler"]
    return f'on = ["query:exec"]\nrun = {json.dumps(handler["run"])}\nsigners = "{key}.pub"'


@pytest.mark.slow
def test_an_instance_is_up_throughout_three_broken_deploys_and_a_good_one(lab, ctl, example):
    lb, *servers = start_members(lab, example, ("web1", "web2", "web3"), checked=True)
    record = "echo $SERF_SELF_NAME >>ran"
    until_down = "for i in {1..600}; do grep -q 'service dow[n]' $SERF_SELF_NAME.log && break; sleep 0.05; done"
    for order in ("web[2,1,3]", "web[1-3]", "web[3,1,2]"):
        script = f"{record}; touch $SERF_SELF_NAME.broken; {until_down}"
        code, _, err = ctl("exec", f"--node={order}", "--keep-order", "--batch=1", "--wait=1s", "--", script)
        assert code == 4 and "web2 is not back" in err
        wait_until(lambda: not is_up(lb, "web2"), "lb knows that web2 is down")
    code, _, err = ctl(
        "exec", "--service=web", "--batch=1", "--wait=1m", "--", f"{record}; rm -f $SERF_SELF_NAME.broken"
    )
    assert code == 0, err
    assert (lab.directory / "ran").read_text().split() == ["web2"] * 4 + ["web1", "web3"]
    assert all(is_up(lb, server.name) for server in servers)
    assert [
        server.name for server in servers if "service down" in (lab.directory / f"{server.name}.log").read_text()
    ] == ["web2"]


@pytest.mark.slow
def test_a_job_outlives_its_command_and_a_cut_output_is_no_success(lab, ctl, example):
    start_members(lab, example, ("web1",))
    job = "for i in {1..600}; do [ -e go ] && break; sleep 0.05; done; seq 100000 && touch lived"
    assert ctl("exec", "--node=web1", "--", f"nohup bash -c '{job}' &")[0] == 0
    (lab.directory / "go").touch()
    wait_until((lab.directory / "lived").exists, "the job has written its output")
    for size, status, row in ((1 << 20, 0, "ok"), ((1 << 20) + 1, 4, "incomplete")):
        code, out, _ = ctl(
            "exec", "--node=web1", f"--output-dir={lab.directory}/out", "--", f"head -c {size} /dev/zero"
        )
        assert (code, out.split()) == (status, [row, "1", "web1"])


@pytest.mark.slow
def test_a_reaped_member_fails_a_command_that_selects_it_until_it_is_forgotten(lab, ctl, example):
    def run(*options):
        code, out, _ = ctl("exec", "--json", *options, "--", "true")
        return code, json.loads(out)["missed"]

    lb, _, web2 = start_members(lab, example, serf={"reconnect_timeout": "1s", "reap_interval": "200ms"})
    web2.kill()
    wait_until(lambda: "web2" not in lb.members(), "web2 is reaped")
    assert run("--tag=role=web") == run("--service=web", "--batch=1") == (4, ["web2"])
    assert run("--tag=role=web", "--exclude=web2") == run("--node=web1") == (0, [])
    lb.signal(signal.SIGTERM)
    lb.wait_for_exit()
    lb.start()
    wait_until(lambda: "web1" in lb.members(), "lb has rejoined")
    assert run("--tag=role=web") == (4, ["web2"]) and "web2" not in lb.members()
    assert ctl("forget", "web2")[0] == 0
    assert run("--tag=role=web") == (0, [])


@pytest.mark.slow
def test_a_run_outlasts_a_restart_of_its_daemon_and_a_second_run_is_warned(lab):
    handler = f'on = ["query:deploy"]\nrun = "touch {lab.directory}/web1.$(cat)"'
    lb, web1 = start_members(lab, handler, names=("web1",), checked=True)
    words = ["query", f"--rpc-socket={lb.socket}", "--node=web1", "--batch=1", "--wait=1m", "deploy", "broken"]
    first = lab.spawn("first", [*GOSSIPCTL, *words])
    lb.wait_for_log("ended name='deploy'")
    wait_until(lambda: not is_up(lb, "web1"), "the service is down")
    with lb.quick_restart():
        lb.kill()
    with web1.client() as client:
        wait_until(lambda: client.announce_rolling_run("deploy"), "the run is announced again")
    err = web1.ctl("query", "--batch=1", "--node=web1", "deploy", "again")[2]
    assert "warning: another rolling run of deploy is under way: " in err and " started it on lb " in err
    assert first.poll() is None
    (lab.directory / "web1.broken").unlink()
    assert first.wait(WAIT_S) == 0, (lab.directory / "first.log").read_text()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "script", "status", "text"),
    [
        *sized([], [("exec --batch=1 --pause=0", "seq 5000", 0, " 1234\n")]),
        ("exec --batch=1 --json", "false", 4, "To resume: "),
        ("exec", "seq 5000; false", 4, " 1234\n"),
        ("query upgrade", "seq 5000", 0, " 1234\n"),
    ],
)
def test_a_run_outlasts_the_removal_of_its_own_program(lab, line, script, status, text):
    key = make_keys(lab.directory) / "one"
    handlers = f'on = ["query:exec"]\nrun = "sh"\nsigners = "{key}.pub"\n'
    handlers += '[[handler]]\non = ["query:upgrade"]\nrun = "sh"'
    lb, *_ = start_members(lab, handlers)
    copy = lab.directory / "installed"
    for folder in ("gossipd", "packaging/bin"):
        shutil.copytree(ROOT / folder, copy / folder)
    words = [*line.split(), "--tag=role=web", "--", f"rm -rf {copy}; {script}"]
    done = subprocess.run(
        [sys.executable, "-IS", copy / "packaging/bin/gossipctl", *words],
        env={"PATH": os.environ["PATH"], "GOSSIPCTL_RPC": lb.client_address, "GOSSIPCTL_KEY": str(key)},
        input="",
        capture_output=True,
        text=True,
        timeout=WAIT_S,
    )
    assert (done.returncode, copy.exists()) == (status, False), done.stderr
    assert text in done.stdout + done.stderr


@pytest.mark.slow
def test_the_pings_of_a_wait_get_a_report_from_each_member_and_are_not_logged(lab, ctl, example):
    start_members(lab, example, ("web1",))
    assert ctl("exec", "--node=web1", "--batch=1", "--wait=1m", "--", "true")[::2] == (0, "")
    assert "_serf_ping" not in (lab.directory / "lb.log").read_text()
