"""Deploying with `gossipctl query`: its output and exit status when members succeed, fail or are missing."""

from __future__ import annotations

import json
import re
import shlex
import signal
import subprocess
import time

import pytest

from tests.support.processes import GOSSIPCTL, ROOT, TOGETHER_S, Gossipd, Lab, wait_until, wait_until_all_alive

pytestmark = pytest.mark.slow

# The timeout of a query that must end early.
LONG_QUERY_S = 30


def cluster(lab: Lab, scripts: dict[str, str]) -> list[Gossipd]:
    """Start a member for each name, with its script as the handler for the query `deploy`. "" means no handler."""
    agents = []
    for name, script in scripts.items():
        agent = lab.gossipd(name, settings={"snapshot": {"path": str(lab.directory / f"{name}.snapshot")}})
        if script:
            with agent.config.open("a") as config:
                config.write(f'[[handler]]\non = ["query:deploy"]\nrun = {json.dumps(script)}\n')
        agents.append(agent)
    lab.start_cluster(*agents)
    return agents


def summary(output: str) -> dict[str, str]:
    """Parse the summary at the end of the output, and return the member names for each outcome."""
    found = {}
    for line in output.rpartition("\n\n")[2].splitlines():
        words = line.split()
        count = next(index for index, word in enumerate(words) if word.isdigit())
        found[" ".join(words[:count])] = " ".join(words[count + 1 :])
    return found


def test_a_member_whose_daemon_dies_as_its_script_starts_has_no_result(lab):
    web1, web2 = cluster(lab, {"web1": "true", "web2": "kill -KILL $(cat)"})
    code, out, _ = web1.ctl("query", "--timeout=3", "deploy", str(web2.pid))
    assert (code, summary(out)["no result"], summary(out)["done"]) == (4, "web2", "web1")


def test_a_query_shows_the_result_of_each_member(lab):
    web1, *_, web4, _ = cluster(
        lab,
        {
            "web1": "echo deployed $(cat)",
            "web2": "echo cp: No space left on device >&2; exit 1",
            "web3": "true",
            "web4": "sleep 60",
            "db1": "",
        },
    )
    code, out, err = web1.ctl("query", "--timeout=4", "deploy", "v2")
    assert code == 4 and err.endswith("the script is still running on web4\n")
    assert "answer  web1  deployed v2\n" in out
    assert re.search(r"^failed  web2  status 1 after \d+\.\d s: cp: No space left on device$", out, re.M)
    assert summary(out) == {
        "acked": "db1, web1, web2, web3, web4",
        "answered": "web1",
        "done": "web3",
        "failed": "web2",
        "no result": "web4",
        "no handler": "db1",
        "no ack": "",
    }
    found = json.loads(web1.ctl("query", "-ojson", "--timeout=4", "deploy", "v2")[1])
    assert [found[key] for key in ("answered", "done", "failed", "no_result", "no_handler", "silent")] == [
        ["web1"],
        ["web3"],
        ["web2"],
        ["web4"],
        ["db1"],
        [],
    ]
    (failure,) = [one for one in found["results"] if one["node"] == "web2"]
    assert (failure["status"], failure["payload"], failure["timed_out"], failure["left_out"]) == (
        1,
        "cp: No space left on device\n",
        False,
        0,
    )
    web4.kill()
    began = time.monotonic()
    assert web1.ctl("query", f"--timeout={LONG_QUERY_S}", "--node=db1", "deploi") == (
        3,
        "ack     db1\n\nacked         1  db1\nanswered      0\nno handler    1  db1\nno ack        0\n",
        "gossipctl: no member has a handler for this query\n",
    )
    assert time.monotonic() - began < LONG_QUERY_S, "the query ends as soon as db1 has declined it"


def test_a_script_may_outlast_the_default_query_timeout(lab):
    web1, _ = cluster(lab, {"web1": "sleep 5; echo slow but fine", "web2": "echo quick"})
    code, out, err = web1.ctl("query", "deploy")
    assert (code, err, summary(out)["answered"]) == (0, "", "web1, web2") and "answer  web1  slow but fine\n" in out


def test_a_rolling_deploy_stops_at_the_first_failure_and_says_how_to_resume(lab):
    names = [f"web{number}" for number in range(1, 7)]
    broken = lab.directory / "broken"
    broken.touch()
    web1, *_ = cluster(
        lab,
        {name: "cat" if name != "web3" else f"! test -e {broken} || {{ echo disk full; exit 1; }}" for name in names},
    )
    code, out, err = web1.ctl(f"--rpc-socket={web1.socket}", "query", "--batch", "1", "deploy", "it's v2")
    assert code == 4 and re.search(r"status 1 after \d+\.\d s: disk full", out)
    assert summary(out) == {
        "acked": "web1, web2, web3",
        "answered": "web1, web2",
        "failed": "web3",
        "no ack": "",
        "not asked": "web4, web5, web6",
    }
    assert err == (
        f"gossipctl: stopped: web3 failed. To resume: gossipctl query --rpc-socket {web1.socket} --batch 1 "
        "--node=web3 --node=web4 --node=web5 --node=web6 -- deploy 'it'\"'\"'s v2'\n"
    )
    broken.unlink()
    code, out, err = web1.ctl(*shlex.split(err.partition("To resume: gossipctl ")[2]))
    assert (code, err, summary(out)["done"], summary(out)["answered"]) == (0, "", "web3", "web4, web5, web6")


def test_serfs_members_are_unknown_and_stop_a_rolling_deploy(lab):
    web1, web2 = cluster(lab, {"web1": "echo 1", "web2": "echo 2"})
    old = lab.serf("old")
    old.start([web1.gossip])
    wait_until_all_alive(web1, web2, old)
    code, out, err = web1.ctl("query", "deploy")
    assert (code, summary(out)["unknown"], summary(out)["answered"]) == (0, "old", "web1, web2")
    code, out, err = web1.ctl("query", "--batch=1", "deploy")
    assert (code, summary(out)["unknown"], summary(out)["not asked"]) == (4, "old", "web1, web2")


@pytest.mark.parametrize("size", [2000, 8192, 13_000, 300_000])
def test_omitted_and_delivered_bytes_add_up_to_the_size_of_the_output(lab, size):
    (web1,) = cluster(lab, {"web1": f"head -c {size} /dev/zero | tr '\\0' x"})
    (result,) = json.loads(web1.ctl("query", "--json", "deploy")[1])["results"]
    assert result["left_out"] + len(result["payload"]) == size


def test_an_output_that_is_too_large_gives_way_to_the_next_handlers_response(lab):
    agent = lab.gossipd("web1", options=[f"--event-handler=query={script}" for script in ("seq 999", "echo fits")])
    agent.start()
    assert "answer  web1  fits\n" in agent.ctl("query", "load")[1]
    with agent.client() as client:  # as Serf's clients ask
        assert [answer.payload for answer in client.query("load", ack=False)] == [b"fits\n"]


def in_a_shell(agent: Gossipd, line: str) -> subprocess.CompletedProcess[str]:
    command = f"set -o pipefail; {shlex.join(GOSSIPCTL)} --rpc-socket {agent.socket} {line}"
    return subprocess.run(["bash", "-c", command], cwd=ROOT, capture_output=True, text=True, timeout=60)


@pytest.mark.parametrize(
    ("output", "code", "said"),
    [
        ("| head -2", 0, ""),
        ("2>&1 | true", 0, ""),
        (">/dev/full", 1, "gossipctl: cannot write to standard output: No space left on device\n"),
    ],
)
def test_a_deploy_finishes_even_if_its_output_is_not_read(lab, output, code, said):
    names, log = ["web1", "web2", "web3"], lab.directory / "deployed"
    web1, *_ = cluster(lab, dict.fromkeys(names, f"sleep 0.1; echo $SERF_SELF_NAME | tee -a {log}"))
    done = in_a_shell(web1, f"query --batch 1 deploy v2 {output}")
    assert (done.returncode, done.stderr, log.read_text().split()) == (code, said, names)


def test_a_closed_pipe_hides_no_failure(lab):
    web1, *_ = cluster(lab, {"web1": "true", "web2": "sleep 0.1; false", "web3": "true"})
    done = in_a_shell(web1, "query --batch 1 deploy | true")
    assert done.returncode == 4 and "--node=web2 --node=web3 -- deploy" in done.stderr


def test_a_member_without_the_handler_stops_a_deploy_only_if_the_handler_is_required(lab):
    web1, *_ = cluster(lab, {"web1": "true", "web2": "", "web3": "true"})
    code, out, _ = web1.ctl("query", "--batch=1", "deploy")
    assert (code, summary(out)["done"]) == (0, "web1, web3")
    code, out, err = web1.ctl("query", "--batch=1", "--require-handler", "deploy")
    assert (code, summary(out)["no handler"], summary(out)["not asked"]) == (4, "web2", "web3")
    assert err.endswith("--batch 1 --require-handler --node=web2 --node=web3 -- deploy\n")
    assert web1.ctl("query", "--require-handler", "deploy")[0] == 4
    assert web1.ctl("query", "--require-handler", "--node=web3", "deploy")[0] == 0


def test_a_member_that_left_stops_a_deploy_even_after_a_restart_until_it_is_forgotten(lab):
    web1, web2, _ = cluster(lab, dict.fromkeys(["web1", "web2", "web3"], "true"))
    web2.signal(signal.SIGINT)
    web2.wait_for_exit(TOGETHER_S)
    wait_until(lambda: web1.statuses()["web2"] == "left", "web1 sees the leave")
    for restart in False, True:
        if restart:
            web1.signal(signal.SIGTERM)
            web1.wait_for_exit(TOGETHER_S)
            web1.start()
            wait_until(lambda: "web3" in web1.members(), "web1 is back", TOGETHER_S)
        code, out, err = web1.ctl("query", "--batch=1", "deploy")
        assert (code, summary(out)["not alive"]) == (4, "web2") and "--node=web2" in err
    assert web1.ctl("forget", "web2")[0] == 0
    code, out, _ = web1.ctl("query", "--batch=1", "deploy")
    assert (code, summary(out)["done"]) == (0, "web1, web3"), out


def test_after_a_lost_terminal_the_daemons_log_says_where_the_deploy_stopped(lab, monkeypatch):
    monkeypatch.setenv("SUDO_USER", "ann")
    begun, go = lab.directory / "begun", lab.directory / "go"
    web1, *_ = cluster(
        lab, {"web1": "true", "web2": f"touch {begun}; until test -e {go}; do sleep 0.05; done; false", "web3": "true"}
    )
    asker = lab.spawn("ctl", [*GOSSIPCTL, f"--rpc-socket={web1.socket}", "query", "--batch=1", "deploy", "secret"])
    wait_until(begun.exists, "web2 runs its script", TOGETHER_S)
    asker.kill()
    go.touch()
    wait_until(lambda: "failed='web2'" in web1.log_text(), web1.log_tail, TOGETHER_S)
    about = rf"name='deploy' client='pid {asker.pid} uid \d+' label='ann as [^,]+, batch (\d) of 3'"
    assert re.findall(rf"query: (\w+) {about} (.*)", web1.log_text()) == [
        ("sent", "1", "nodes='web1'"),
        ("ended", "1", "succeeded='web1'"),
        ("sent", "2", "nodes='web2'"),
        ("ended", "2", "failed='web2'"),
    ]
    assert "secret" not in web1.log_text()


@pytest.mark.parametrize("kind", ["gossipd", "serf"])
def test_filters_of_the_python_client_match_whole_values(lab, kind):
    agents = [lab.agent(kind, role, tags={"role": role}) for role in ("web", "webcache", "olddb", "db")]
    lab.start_cluster(*agents)
    with agents[0].client() as client:
        for expression, expected in ("web", ["web"]), ("web|db", ["db", "web"]), (r"\Qdb", ["db"]), ("", []):
            assert [member.name for member in client.members(tags={"role": expression})] == expected
            query = client.query("x", tags={"role": expression}, timeout_s=2.0)
            assert sorted({answer.node for answer in query}) == expected
        assert [member.name for member in client.members(name="web|db")] == ["db", "web"]
        assert len(client.members(tags={"role": "web|db"}, whole_values=False)) == 4
        assert list(client.query("x", tags={"role": "web)|(db"}, timeout_s=1.0)) == []


def test_a_script_that_outlasts_a_short_timeout_does_not_count_as_successful(lab):
    web1, _ = cluster(lab, {"web1": "true", "web2": "sleep 2; false"})
    code, out, _ = web1.ctl("query", "--timeout=0.45", "--node=web2", "deploy")
    assert code == 4 and "unknown" not in summary(out)
