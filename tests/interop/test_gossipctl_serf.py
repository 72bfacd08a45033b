"""gossipctl with a real Serf agent; its JSON is as docs/json.md says."""

from __future__ import annotations

import json
import signal
import subprocess
from typing import Any

import pytest

from gossipd.config.fingerprint import fingerprint_of_text
from tests.interop.conftest import KEY
from tests.support.jsondocs import schema_problems
from tests.support.processes import GOSSIPCTL, ROOT, Agent, wait_until, wait_until_all_alive, wait_until_all_see

OTHER_KEY = "EBESExQVFhcYGRobHB0eHw=="
ALL = ["g1", "g2", "s1", "s2"]
SEEN_S = 60.0
# The timeout of queries. Serf always waits for it, and a busy machine must deliver all responses within it.
QUERY_S = 2


def document(agent: Agent, schema: str, *words: str, variant: str = "all") -> Any:
    code, output, errors = agent.ctl(*words, "-o", "json")
    assert (code, errors) == (0, "")
    found = json.loads(output)
    assert schema_problems(found, schema, variant) == []
    return found


def test_members_are_shown_as_gossipd_shows_them(cluster):
    members = document(cluster.s1, "MEMBERS", "members")["members"]
    assert [(one["name"], one["address"], one["status"], one["since"], one["rtt_ms"]) for one in members] == [
        (name, getattr(cluster, name).gossip, "alive", None, None) for name in ALL
    ]
    assert cluster.s1.ctl("members") == cluster.g1.ctl("members")
    assert cluster.s1.ctl("members", "--name", "nosuch")[0] == 3


@pytest.mark.slow
@pytest.mark.parametrize(
    ("expression", "names"), [("web", ["g1", "s1"]), ("we", []), ("w|b", []), ("w|db", ["g2", "s2"]), ("", [])]
)
def test_members_and_queries_take_a_tags_whole_value(cluster, expression, names):
    for agent in (cluster.g1, cluster.s1):
        listed = agent.ctl("members", "--tag", f"role={expression}", "-o", "json")[1]
        asked = agent.ctl("query", "none", "--timeout", str(QUERY_S), "--tag", f"role={expression}", "-o", "json")[1]
        assert [member["name"] for member in json.loads(listed)["members"]] == names
        assert sorted(json.loads(asked)["acked"]) == names


@pytest.mark.slow
def test_queries_and_reachability_wait_for_the_timeout_and_list_all_members(cluster):
    found = document(cluster.s1, "QUERY", "query", "--timeout", str(QUERY_S), "who")
    assert (sorted(found["acked"]), sorted(found["answered"]), found["silent"]) == (ALL, ["g1", "g2", "s2"], [])
    assert found["duration_ms"] >= QUERY_S * 1000
    found = document(cluster.s1, "REACHABILITY", "reachability", "--timeout", str(QUERY_S))
    assert sorted(one["node"] for one in found["reached"]) == ALL


def test_keys_are_listed_and_changed(cluster):
    assert document(cluster.s1, "KEYS", "keys", "install", OTHER_KEY)["done"] is None
    found = document(cluster.s1, "KEYS", "keys", "list", variant="list")
    assert [(key["fingerprint"], key["nodes"], key["in_use"]) for key in found["keys"]] == [
        (fingerprint_of_text(key), 4, None) for key in (KEY, OTHER_KEY)
    ]
    code, output, errors = cluster.s1.ctl("keys", "remove", KEY)
    assert (code, output) == (1, "done on 0 of 4 members\n")
    assert "g1: Removing the primary key is not allowed" in errors and "4/4 nodes reported failure" in errors
    code, output, errors = cluster.g1.ctl("keys", "remove", OTHER_KEY)  # gossipd knows each member's result
    assert (code, errors) == (0, "")
    assert [line.split() for line in output.splitlines()[1:]] == [[name, "done"] for name in ALL]


def test_round_trips_tags_and_events(cluster, tmp_path):
    wait_until(lambda: cluster.s1.ctl("rtt", "g1")[0] == 0, "s1 has probed g1")
    assert document(cluster.s1, "RTT", "rtt", "g1")["nodes"] == ["g1", "s1"]
    assert document(cluster.s1, "SENT", "event", "deploy", "v1") == {"name": "deploy"}
    assert cluster.s1.ctl("tags", "set", "rack=r2")[::2] == (0, "")
    assert document(cluster.s1, "TAGS", "tags", "list")["tags"] == {"role": "web", "dc": "west", "rack": "r2"}
    assert cluster.s1.ctl("tags", "unset", "rack")[::2] == (0, "")
    (tmp_path / "t.j2").write_text("{% for m in members %}\n{{ m.name }}\n{% endfor %}\n")
    assert cluster.s1.ctl("render", str(tmp_path / "t.j2"), str(tmp_path / "file"))[0] == 0
    assert (tmp_path / "file").read_text().split() == ALL


def test_commands_that_serf_does_not_support_explain_why(cluster):
    code, _, errors = cluster.s1.ctl("respond", "7", "x")
    assert code == 1 and errors.startswith("gossipctl: a Serf agent accepts responses only on the connection")
    assert cluster.s1.ctl("discover") == (1, "", "gossipctl: this daemon has no mDNS discovery\n")
    code, _, errors = cluster.s1.ctl("reachability", "g1")
    assert code == 1 and "cannot test a single member" in errors


def test_the_path_to_a_serf_agent_can_be_tested(cluster):
    tests = {test["test"]: test["result"] for test in document(cluster.g1, "PATH", "reachability", "s1")["tests"]}
    assert tests["ping"] == tests["size"] == tests["tcp"] == tests["incoming udp"] == "passed"
    assert tests["listed"] == "skipped"  # Serf sends no report


@pytest.mark.slow
def test_monitor_follows_the_log_of_a_serf_agent(cluster):
    following = subprocess.Popen(
        [*GOSSIPCTL, "--rpc-addr", cluster.s1.rpc, "monitor", "--level", "debug"],
        cwd=ROOT,
        stdout=subprocess.PIPE,
        text=True,
    )
    assert "[INFO] agent: Serf agent starting" in following.stdout.readline()
    following.stdout.close()  # the reader goes away
    assert following.wait(SEEN_S) == 0


@pytest.mark.slow
def test_joining_only_the_own_address_fails_with_gossipd_but_not_with_serf(lab):
    one, two = lab.serf("one"), lab.gossipd("two")
    lab.start(one, two)
    itself = f"gossipctl: could not join: {two.host} is the address of this node itself"
    assert two.ctl("join", two.host) == (1, "", f"{itself}\n")
    assert two.ctl("join", two.host, "127.0.0.1:1")[0] == 1
    alone = "gossipctl: no other member is alive yet: if you gave this machine's own address, join another machine\n"
    assert one.ctl("join", one.host) == (0, "joined\n", alone)
    by_serf = subprocess.check_output([one.program, "join", f"-rpc-addr={two.rpc}", two.host], timeout=SEEN_S)
    assert by_serf == b"Successfully joined cluster by contacting 1 nodes.\n"
    assert two.ctl("join", two.host, one.host) == (0, "joined through 2 of 2 addresses\n", "")


@pytest.mark.slow
def test_join_force_leave_and_leave_work_with_a_serf_agent(lab):
    one, two, three = lab.serf("one"), lab.gossipd("two"), lab.gossipd("three")
    lab.start(one, two, three)
    assert one.ctl("join", two.gossip) == (0, "joined\n", "")
    assert one.ctl("join", "127.0.0.1:1", three.gossip)[0] == 4
    code, _, errors = one.ctl("join", "127.0.0.1:1")
    assert code == 1 and "refused" in errors
    assert one.ctl("force-leave", "nosuch")[0] == 3
    wait_until_all_alive(one, two, three)
    three.signal(signal.SIGINT)
    three.wait_for_exit(SEEN_S)
    wait_until_all_see([one, two], {"one": "alive", "two": "alive", "three": "left"})
    assert one.ctl("force-leave", "--prune", "three")[0] == 0
    assert one.ctl("leave") == (0, "left the cluster permanently\n", "")
    assert one.wait_for_exit(SEEN_S) == 0
    wait_until_all_see([two], {"one": "left", "two": "alive"}, SEEN_S)
    code, output, errors = one.ctl("members")
    assert (code, output) == (6, "") and "refused" in errors
