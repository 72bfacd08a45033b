"""Large, signed and split queries and long outputs in a cluster with Serf's agent, and as Serf's clients see them."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import islice
from pathlib import Path

import pytest

from tests.interop.conftest import KEY
from tests.interop.test_serf_commands import serf
from tests.support.netns import Network
from tests.support.processes import WAIT_S, Gossipd, Lab, Serf, wait_until, wait_until_gossip_ends
from tests.support.require import need_iptables, need_program
from tests.support.rpc import Connection, ask

pytestmark = pytest.mark.slow

LARGE = "0123456789" * 500 + "\n"
QUERIES = ("marker", "large", "signed", "large-batch", "signed-batch", "split", "rolling", "watched")
UNSUPPORTED = "bea runs Serf, and ran nothing"
# These names make a filter too large for a packet.
ABSENT = [f"absent-{number:03}.rack-000.europe.prod.example.com" for number in range(40)]


@dataclass
class Mixed:
    """A cluster in which ann and cid run gossipd, and bea runs Serf. Each records the queries that it runs."""

    ann: Gossipd
    bea: Serf
    cid: Gossipd
    signing_key: str

    def runs(self, query: str) -> list[str]:
        """Return the members that have run a query, once for each run. This first waits for any late ones."""
        wait_until_gossip_ends(self.ann, self.bea, self.cid)
        with self.ann.client() as client:
            responses = (answer for answer in client.query("marker", timeout_s=WAIT_S) if not answer.ack)
            assert len(list(islice(responses, 3))) == 3
        lines = [line.split() for line in (self.ann.directory / "runs").read_text().splitlines()]
        return sorted(node for name, node in lines if name == query)

    def form(self, form: str, query: str) -> list[str]:
        """Return the last arguments of gossipctl for a query that is "large" or "signed"."""
        return [query, LARGE] if form == "large" else ["--key", self.signing_key, query, "short"]


def handlers(directory: Path) -> list[str]:
    """Return the flags for a handler that prints 24 KB, and for others that record their runs and count their input."""
    script = f'echo "$SERF_QUERY_NAME $SERF_SELF_NAME" >>{directory}/runs; wc -c'
    return [*(f"--event-handler=query:{name}={script}" for name in QUERIES), "--event-handler=query:long=seq 5000"]


@pytest.fixture(scope="module")
def mixed() -> Iterator[Mixed]:
    with Lab() as lab, pytest.MonkeyPatch.context() as patch:
        patch.delenv("SSH_AUTH_SOCK", raising=False)
        patch.setenv("HOME", str(lab.directory))
        key = str(lab.directory / "key")
        subprocess.run(
            [need_program("ssh-keygen", "signatures"), "-q", "-t", "ed25519", "-N", "", "-f", key], check=True
        )
        options = {"key": KEY, "options": handlers(lab.directory)}
        cluster = Mixed(lab.gossipd("ann", **options), lab.serf("bea", **options), lab.gossipd("cid", **options), key)
        lab.start_cluster(cluster.ann, cluster.bea, cluster.cid)
        yield cluster


@pytest.mark.parametrize("form", ["large", "signed"])
def test_serf_runs_nothing_and_is_named(mixed: Mixed, form: str) -> None:
    status, out, error = mixed.ann.ctl("query", "-o", "json", *mixed.form(form, form))
    result = json.loads(out)
    assert (status, result["unsupported"]) == (4, ["bea"]) and UNSUPPORTED in error
    size = f"{len(LARGE) if form == 'large' else 6}\n"
    assert {answer["node"]: answer["payload"] for answer in result["answers"]} == {"ann": size, "cid": size}
    assert mixed.runs(form) == ["ann", "cid"]
    assert mixed.bea.complaints() == []


@pytest.mark.parametrize("form", ["large", "signed"])
def test_serf_stops_a_batched_run(mixed: Mixed, form: str) -> None:
    status, out, error = mixed.ann.ctl("query", "--batch", "1", *mixed.form(form, f"{form}-batch"))
    assert status == 4 and UNSUPPORTED in error
    assert ["unsupported", "1", "bea"] in [line.split() for line in (out + error).splitlines()]
    assert mixed.runs(f"{form}-batch") == ["ann"]


def test_serf_runs_a_split_query_once(mixed: Mixed) -> None:
    with mixed.ann.client() as client:
        query = client.query("split", b"four", nodes=["bea", "cid", *ABSENT], results=True, timeout_s=20.0)
        assert sorted((answer.node, answer.payload) for answer in query if not answer.ack) == [
            ("bea", b"5\n"),
            ("cid", b"5\n"),
        ]
    assert mixed.runs("split") == ["bea", "cid"]
    assert mixed.bea.complaints() == []


def test_the_search_for_rolling_runs_does_nothing_on_serf(mixed: Mixed) -> None:
    watch = mixed.bea.watch("query:rolling")
    with mixed.ann.client() as first, mixed.cid.client() as second:
        assert first.announce_rolling_run("rolling", "alice") == []
        assert [(run.node, run.label) for run in second.announce_rolling_run("rolling", "bob")] == [("ann", "alice")]
    assert mixed.runs("rolling") == []
    assert watch.events == [] and mixed.bea.complaints() == []


def queries_until_marker(connection: Connection) -> list[str]:
    """Read a stream of events up to the query `marker`, and return the names of the queries before it."""
    names = []
    while (message := connection.read()).get("Name") != "marker":
        names += [message["Name"]] if message.get("Event") == "query" else []
    return names


def test_no_stream_of_events_gets_a_large_or_signed_query(mixed: Mixed) -> None:
    with Connection(mixed.ann) as own, Connection(mixed.bea) as serfs, Connection(mixed.cid) as other:
        for connection in (own, serfs, other):
            connection.send(ask("stream", {"Type": "*"}) + ask("stats", seq=6))
            wait_until(lambda connection=connection: connection.read().get("Seq") == 6, "the stream has begun")
        for form in ("large", "signed"):
            assert mixed.ann.ctl("query", *mixed.form(form, "watched"))[0] == 4
        assert mixed.runs("watched") == ["ann", "ann", "cid", "cid"]
        assert [queries_until_marker(connection) for connection in (own, serfs, other)] == [[], [], []]


def test_serfs_command_gets_the_same_size_error(mixed: Mixed) -> None:
    status, said = serf(mixed.ann, "query", "large", LARGE)
    assert (status, said) == serf(mixed.bea, "query", "large", LARGE)
    assert status == 1 and "query exceeds limit of 1024 bytes" in said


def test_serfs_command_gets_no_response_that_is_too_long(mixed: Mixed) -> None:
    for agent in (mixed.ann, mixed.bea):
        status, said = serf(agent, "query", "-timeout=2s", "-node=ann", "-node=cid", "-format=json", "long")
        assert (status, json.loads(said)["Responses"]) == (0, {})
        assert sorted(json.loads(said)["Acks"]) == ["ann", "cid"]


def test_serf_forwards_a_large_query(lab: Lab) -> None:
    """No packet of ann reaches cid, so the query can only get there through bea."""
    need_iptables("a query that only Serf can forward")
    net = lab.keep(Network(["ann", "bea", "cid"]))
    ann, bea, cid = (
        lab.agent(kind, name, net[name].host, net[name].inside, key=KEY, options=handlers(lab.directory))
        for name, kind in {"ann": "gossipd", "bea": "serf", "cid": "gossipd"}.items()
    )
    lab.start_cluster(ann, bea, cid)
    net["cid"].run("iptables", "-A", "INPUT", "-p", "udp", "-s", ann.host, "-j", "DROP")
    status, out, _ = ann.ctl("query", "--node", "cid", "--timeout", "20s", "-o", "json", "large", LARGE)
    assert (status, [answer["payload"] for answer in json.loads(out)["answers"]]) == (0, [f"{len(LARGE)}\n"])
