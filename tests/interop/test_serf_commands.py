"""The real `serf` command prints the same with gossipd as with a Serf agent of the same cluster."""

from __future__ import annotations

import json
import subprocess
import time

import pytest

from tests.support.processes import Agent, wait_until
from tests.support.require import need_program
from tests.support.slow import slow
from tests.support.transcripts import lines_of

KEY, OTHER_KEY = "BwgJCgsMDQ4PEBESExQVFg==", "AAAAAAAAAAAAAAAAAAAAAA=="
ANSWER_S = EVENT_S = 60.0
DEADLINE_S = 3.0  # of a query that four members get


def serf(agent: Agent, *words: str) -> tuple[int, str]:
    """Run `serf` against the agent, and return its exit status and stdout, which also carries its errors."""
    program, (command, *others) = need_program("serf", "Serf's command with gossipd"), words
    done = subprocess.run(
        [program, command, f"-rpc-addr={agent.rpc}", *others], capture_output=True, text=True, timeout=ANSWER_S
    )
    assert done.stderr == ""
    return done.returncode, done.stdout


def in_order(said: tuple[int, str]) -> tuple[int, list[list[str]]]:
    """Sort the output, because members, responses and tags come in any order."""
    return said[0], sorted(
        [",".join(sorted(word.rstrip(",").split(","))) for word in line.split()] for line in lines_of(said[1])
    )


@pytest.mark.parametrize(
    "words",
    [
        ("members",),
        ("members", "-detailed"),
        ("members", "-format=json"),
        ("members", "-status=failed"),
        ("members", "-name=s1|g1", "-tag", "role=w.*"),
        ("members", "-role=db"),
        ("members", "-name=("),
        slow(("query", "-timeout=2s", "who")),
        slow(("query", "-timeout=2s", "-no-ack", "-tag", "role=db", "who")),
        slow(("query", "-timeout=2s", "-node=g2", "-node=s1", "-relay-factor=1", "who")),
        slow(("query", "_serf_x")),
        slow(("query", "-timeout=2s", "-tag", "role=(", "who")),
        slow(("reachability", "-verbose")),
        ("keys", f"-install={KEY}"),
        ("keys", "-list"),
        ("keys", f"-use={OTHER_KEY}"),
        ("keys", f"-remove={KEY}"),
        slow(("force-leave", "nosuch")),
        slow(("force-leave", "-prune", "nosuch")),
        ("tags", "-set", f"big={'x' * 600}"),
        ("event", "big", "x" * 600),
        ("rtt", "nosuch"),
        ("monitor", "-log-level=loud"),
    ],
    ids=lambda words: " ".join(words)[:40],
)
def test_the_output_is_the_same_with_both_kinds(cluster, words):
    assert in_order(serf(cluster.g1, *words)) == in_order(serf(cluster.s1, *words))


def test_info_shows_the_same_sections_and_figures(cluster):
    ours, theirs = (json.loads(serf(agent, "info", "-format=json")[1]) for agent in (cluster.g1, cluster.s1))
    assert theirs.keys() <= ours.keys() and ours["tags"] == {"role": "web"}
    for section in ("agent", "runtime", "serf"):
        assert theirs[section].keys() <= ours[section].keys(), section
    for figure in ("members", "failed", "left", "encrypted"):
        assert ours["serf"][figure] == theirs["serf"][figure], figure


def test_tags_and_events_of_gossipd_are_changed_and_sent(cluster):
    watch = cluster.s1.watch("user:deploy")
    assert serf(cluster.g1, "tags", "-set", "rack=r 1") == (0, "Successfully updated agent tags\n")
    wait_until(lambda: cluster.s1.members()["g1"].tags == {"role": "web", "rack": "r 1"}, "the tag is known", EVENT_S)
    assert serf(cluster.g1, "tags", "-delete", "rack")[0] == 0
    assert serf(cluster.g1, "event", "-coalesce=false", "deploy", "v1") == (
        0,
        "Event 'deploy' dispatched! Coalescing enabled: false\n",
    )
    wait_until(lambda: [event.payload for _, event in watch.events] == [b"v1"], "s1 hears it", EVENT_S)


@pytest.mark.slow
def test_a_query_takes_as_long_as_with_serf(cluster):
    """gossipctl would end this query at once, because no member has a handler for it."""
    begun = time.monotonic()
    assert serf(cluster.g1, "query", "-node=g1", "unheard of")[0] == 0
    assert time.monotonic() - begun > DEADLINE_S
