"""Queries and outputs that do not fit a packet, queries with many names, and rolling runs, among simulated nodes."""

from __future__ import annotations

from contextlib import nullcontext
from dataclasses import replace

import pytest

from gossipd.core.commands import AnnounceRollingRun, EndRollingRun, FetchOutputs, StartQuery
from gossipd.core.serf import messages
from gossipd.core.serf import serf as serf_module
from gossipd.core.serf.blobs import blobs, bodies, outputs, packing
from gossipd.core.serf.blobs.references import BLOB_BYTES_MAX, reference_to
from gossipd.core.serf.queries import rolling
from gossipd.errors import CommandError
from tests.sim.fetches import Scripts, fetch_outputs, results_of, run_query, with_results
from tests.sim.network import LinkFault
from tests.sim.real import acquaint, real_world
from tests.sim.recorders import send_query
from tests.sim.test_scenarios import passing_run

KEY = bytes(range(32))
LARGE = bytes(range(256)) * 20
BLOCKED = "connecting to its TCP port 7946 timed out (probably a firewall)"
STRANGERS = [f"ip-10-0-{number}-1.eu-central-1.compute.internal" for number in range(100)]


def failures(asked):
    return {name: answer.payload.decode() for name, answer in results_of(asked).items() if answer.result.status == 127}


def reply_to(world, name, command):
    id = world.command(name, command)
    replies = world.hosts[name].replies
    assert world.wait_for(lambda: id in replies, 60.0, 0.01) is not None
    return replies[id].result


@pytest.mark.parametrize("loss", [0.0, 0.05])
def test_the_scenario(loss):
    passing_run("query-fetches", nodes=40, loss=loss)


# Outputs


@pytest.mark.parametrize("relay_factor", [0, 2])
@pytest.mark.parametrize("size", [1000, 16_384, BLOB_BYTES_MAX, BLOB_BYTES_MAX + 5])
def test_a_long_output_is_fetched_up_to_its_limit_and_its_end_is_in_the_packet(size, relay_factor):
    world = real_world(1, 4, keys=(KEY,), label="shop")
    whole = world.rng.randbytes(size)
    Scripts(world, lambda host, event: whole)
    if relay_factor:
        world.network.impair(LinkFault("n1", "n0", loss=1.0))
    asked = run_query(world, "n0", with_results(nodes=["n1"], relay_factor=relay_factor))
    answer = results_of(asked)["n1"]
    assert whole.endswith(answer.payload) and answer.result.left_out == size - len(answer.payload)
    assert len(answer.payload) == (777 if relay_factor else 828)
    assert fetch_outputs(world, asked) == {"n1": (whole[-BLOB_BYTES_MAX:], "")}


def test_an_output_that_fits_has_no_reference():
    world = real_world(1, 2)
    Scripts(world, lambda host, event: b"x" * 850)
    answer = results_of(run_query(world, "n0", with_results()))["n1"]
    assert (answer.payload, answer.result.reference, answer.result.left_out) == (b"x" * 850, b"", 0)


def test_each_output_that_cannot_be_fetched_has_its_reason_and_holds_up_no_other():
    world = real_world(1, 6)
    Scripts(world, lambda host, event: host.name.encode() + LARGE)
    asked = run_query(world, "n0", with_results())
    world.crash("n4")
    world.run_for(10.0)
    world.restart("n1")
    world.network.impair(LinkFault("n0", "n2", blocks_connections=True), LinkFault("n0", "n3", blocks_connections=True))
    began = world.now
    assert fetch_outputs(world, asked) == {
        "n0": (b"n0" + LARGE, ""),
        "n1": (None, blobs.GONE),
        "n2": (None, BLOCKED),
        "n3": (None, BLOCKED),
        "n4": (None, "that member is not alive"),
        "n5": (b"n5" + LARGE, ""),
    }
    assert world.now - began < 10.1


@pytest.mark.parametrize(
    ("served", "reason"),
    [(LARGE[::-1], "does not match its checksum"), (bytes(BLOB_BYTES_MAX), "too large")],
    ids=["other", "longer"],
)
def test_other_data_than_the_reference_stands_for_is_not_accepted(served, reason):
    world = real_world(1, 2)
    world.hosts["n1"].core.serf.blobs._kept[reference_to(LARGE)] = served
    [(output, why)] = reply_to(world, "n0", FetchOutputs([("n1", reference_to(LARGE))]))
    assert output is None and reason in why


def test_blobs_are_dropped_by_age_size_and_number():
    world = real_world(1, 1)
    store = world.hosts["n0"].core.serf.blobs

    def is_kept(reference):
        return reply_to(world, "n0", FetchOutputs([("n0", reference)]))[0][0] is not None

    count = blobs.KEPT_BYTES_MAX // BLOB_BYTES_MAX
    large = [store.keep(bytes([number]) * BLOB_BYTES_MAX, world.now) for number in range(count + 1)]
    assert not is_kept(large[0]) and is_kept(large[1])
    small = [store.keep(b"%d" % number, world.now) for number in range(blobs.KEPT_MAX + 1)]
    assert not is_kept(large[-1]) and not is_kept(small[0]) and is_kept(small[1])
    world.run_for(blobs.KEPT_S - 5.0)
    store.keep(b"1", world.now)
    assert is_kept(small[2])
    world.run_for(10.0)
    assert is_kept(small[1]) and not is_kept(small[2])


@pytest.mark.parametrize(
    ("references", "error"),
    [
        ([b"short"], "not the reference"),
        ([bytes(36)], "not the reference"),
        ([(BLOB_BYTES_MAX + 1).to_bytes(4, "big") + bytes(32)], "not the reference"),
        ([reference_to(b"x")] * (outputs.OUTPUTS_MAX + 1), "at most 32 outputs and 4194304 bytes"),
        ([reference_to(bytes(BLOB_BYTES_MAX))] * 4 + [reference_to(b"x")], "at most 32 outputs and 4194304 bytes"),
    ],
    ids=["short", "empty", "oversized", "many", "large"],
)
def test_a_request_for_outputs_beyond_the_limits_is_rejected(references, error):
    with pytest.raises(CommandError, match=error):
        real_world(1, 2).command("n0", FetchOutputs([("n1", reference) for reference in references]))


@pytest.mark.parametrize(
    ("size", "per_request", "at_once"),
    [
        (1000, outputs.OUTPUTS_MAX, outputs.FETCHES_MAX),
        (BLOB_BYTES_MAX, 4, outputs.FETCHED_BYTES_MAX // BLOB_BYTES_MAX),
    ],
)
def test_requests_for_outputs_wait_for_room_and_all_end_in_time(size, per_request, at_once):
    world = real_world(1, 2, push_pull_interval_s=0.0)
    world.network.impair(LinkFault("n0", "n1", blocks_connections=True))
    host = world.hosts["n0"]
    request = FetchOutputs([("n1", reference_to(bytes(size)))] * per_request)
    ids = [world.command("n0", request) for _ in range(2000)]
    assert world.counters["stream fetch"] == at_once
    world.run_for(outputs.REQUEST_TIMEOUT_S + 0.1)
    assert all(id in host.replies for id in ids)
    assert host.replies[ids[-1]].result[0] == (None, "the daemon is busy with the outputs of other queries")


@pytest.mark.parametrize("size", [8192, 8193, 70_000, 300_000])
def test_a_result_fits_a_datagram_however_high_the_limit_on_responses_is(size):
    world = real_world(1, 2, query_response_bytes=100_000)
    whole = world.rng.randbytes(size)
    Scripts(world, lambda host, event: whole)
    asked = run_query(world, "n0", with_results(nodes=["n1"]))
    answer = results_of(asked)["n1"]
    assert (answer.payload, answer.result.left_out) == (whole[-8192:], size - 8192)
    assert answer.result.reference == (reference_to(whole) if size > 8192 else b"")


# Bodies


def test_results_are_reported_for_every_size_of_payload_around_the_limit_of_a_packet():
    world = real_world(1, 2)
    scripts = Scripts(world)
    forms = set()
    for size in range(860, 940):
        assert set(results_of(run_query(world, "n0", with_results(bytes(size))))) == {"n0", "n1"}
        forms.add(has_body := scripts.events["n1"].has_body)
        # A query needs a body only if Serf could not send it. Its random id may make it two bytes shorter.
        with pytest.raises(CommandError) if has_body else nullcontext():
            world.command("n0", StartQuery("deploy", bytes(size + (2 if has_body else -2)), ack=True))
        world.run_for(0.1)
    assert forms == {False, True}


@pytest.mark.parametrize(("size", "has_body"), [(8000, False), (70_000, True)])
def test_a_payload_that_fits_no_datagram_is_fetched_however_high_the_limit_on_queries_is(size, has_body):
    world = real_world(1, 2, query_bytes=100_000)
    scripts = Scripts(world)
    run_query(world, "n0", with_results(bytes(size)))
    assert (scripts.events["n1"].payload, scripts.events["n1"].has_body) == (bytes(size), has_body)


def test_the_largest_body_arrives_and_one_more_byte_is_rejected_with_the_limit():
    world = real_world(1, 3, keys=(KEY,))
    scripts = Scripts(world, without={"n2"})
    payload = world.rng.randbytes(packing.BODY_BYTES_MAX - 3)
    with pytest.raises(CommandError, match="query exceeds limit of 1000000 bytes"):
        world.command("n0", with_results(payload, signature=b"four"))
    asked = run_query(world, "n0", with_results(payload, signature=b"sig"))
    assert {name: (event.payload, event.signature, event.has_body) for name, event in scripts.events.items()} == {
        "n0": (payload, b"sig", True),
        "n1": (payload, b"sig", True),
    }
    assert [answer.source for _, answer in asked.arrivals if answer.declined] == ["n2"]
    assert world.counters["stream fetch"] == 1


@pytest.mark.parametrize(
    ("query", "error"),
    [
        (StartQuery("deploy", LARGE), "query exceeds limit of 1024 bytes"),
        (StartQuery("deploy", nodes=STRANGERS), "query exceeds limit of 1024 bytes"),
        (StartQuery("deploy", signature=b"sig"), "must ask for results"),
        (StartQuery(messages.PING, results=True, signature=b"sig"), "cannot be an internal query"),
        (with_results(LARGE, tags={"role": "x" * 1000}), "query exceeds limit of 1024 bytes"),
    ],
    ids=["payload", "names", "signature", "internal", "filter"],
)
def test_serfs_limits_stay_for_queries_without_results(query, error):
    with pytest.raises(CommandError, match=error):
        real_world(1, 2).command("n0", query)


@pytest.mark.parametrize("ack", [True, False])
def test_a_member_that_takes_the_query_for_a_ping_is_unsupported(monkeypatch, ack):
    world = real_world(1, 2)
    scripts = Scripts(world)

    def decode_as_serf_does(payload):
        message = messages.decode(payload)
        has_body = isinstance(message, messages.QueryMessage) and message.body
        return replace(message, name=messages.PING, body=b"", results=False) if has_body else message

    monkeypatch.setattr(serf_module, "decode", decode_as_serf_does)
    asked = run_query(world, "n0", with_results(LARGE, ack=ack))
    assert [answer.source for _, answer in asked.arrivals if answer.unsupported] == ["n1"]
    assert list(scripts.runs) == ["n0"] and world.now - asked.at < 0.5


def test_a_fetch_is_repeated_until_the_sender_can_be_reached():
    world = real_world(1, 2)
    scripts = Scripts(world)
    world.network.impair(LinkFault("n1", "n0", blocks_connections=True))
    world.at(world.now + 5.0, world.heal)
    assert not failures(run_query(world, "n0", with_results(LARGE)))
    assert scripts.runs["n1"] == 1


def test_a_member_that_cannot_reach_the_sender_says_so_and_runs_nothing():
    world = real_world(1, 2)
    scripts = Scripts(world)
    world.network.impair(LinkFault("n1", "n0", blocks_connections=True))
    asked = run_query(world, "n0", with_results(LARGE))
    assert failures(asked) == {"n1": f"cannot fetch the query from n0: {BLOCKED}"}
    assert bodies.RETRIES_S < world.now - asked.at < bodies.RETRIES_S + 15.0 and "n1" not in scripts.runs


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        (lambda world, scripts: world.hosts["n0"].core.serf.blobs._kept.clear(), blobs.GONE),
        (lambda world, scripts: scripts.without.add("n1"), "the handler was removed"),
    ],
    ids=["body", "handler"],
)
def test_what_disappears_before_the_fetch_fails_the_member_at_once(change, reason):
    world = real_world(1, 2)
    scripts = Scripts(world)
    world.network.impair(LinkFault("n1", "n0", delay_s=0.1))
    world.at(world.now + 0.25, change, world, scripts)
    asked = run_query(world, "n0", with_results(LARGE))
    assert reason in failures(asked)["n1"] and "n1" not in scripts.runs and world.now - asked.at < 1.5


def test_a_member_waits_for_a_limited_number_of_bodies():
    world = real_world(1, 2)
    Scripts(world)
    world.network.impair(LinkFault("n1", "n0", blocks_connections=True))
    queries = [send_query(world, "n0", with_results(LARGE, nodes=["n1"])) for _ in range(bodies.AWAITED_MAX + 1)]
    world.run_for(5.0)
    assert [reason for asked in queries for reason in failures(asked).values()] == [
        "this member is already fetching 32 other queries"
    ]


@pytest.mark.parametrize(
    ("fields", "spread_s"),
    [({}, 39 * 0.022), ({"timeout_s": 1.0}, 0.5), ({"tags": {"role": "db"}}, 9 * 0.022)],
    ids=["all", "timeout", "tag"],
)
def test_the_recipients_spread_their_fetches(fields, spread_s):
    world = _with_roles(["db"] * 10 + ["web"] * 30)
    scripts = Scripts(world)
    asked = run_query(world, "n0", with_results(bytes(500_000), **fields))
    assert 0.6 * spread_s < max(scripts.started) - asked.at < spread_s + 0.05


def _with_roles(roles):
    world = real_world(1)
    for number, role in enumerate(roles):
        world.add(f"n{number}", tags={"role": role})
    acquaint(world)
    return world


# Split queries


@pytest.mark.parametrize("ack", [True, False])
@pytest.mark.parametrize("expression", ["web", "web|("], ids=["valid", "invalid"])
def test_a_split_query_runs_once_on_the_named_members_that_match(ack, expression):
    world = _with_roles(["web"] * 6 + ["db"] * 2)
    scripts = Scripts(world)
    world.network.quality.loss = 0.2
    query = with_results(b"v2", nodes=[*STRANGERS, "n0", "n2", "n3", "n7"], tags={"role": expression}, ack=ack)
    asked = run_query(world, "n0", query)
    world.run_for(3.0)
    expected = ["n0", "n2", "n3"] if expression == "web" else []
    assert scripts.runs == dict.fromkeys(expected, 1) and sorted(results_of(asked)) == expected
    assert not any(event.has_body for event in scripts.events.values())
    assert len({host.core.serf.clocks.query.time for host in world.running()}) == 1


def test_a_split_query_reaches_members_that_have_just_started_and_learned_of_its_sender_by_gossip():
    world = real_world(1, 3, acquainted=False)
    scripts = Scripts(world)
    world.join("n1", "n2")
    world.run_for(1.0)
    world.join("n0", "n2")
    world.run_for(1.0)
    run_query(world, "n0", with_results(nodes=[*STRANGERS, "n1"]))
    assert scripts.runs == {"n1": 1}


def test_a_member_that_restarts_does_not_run_a_split_query_again():
    world = real_world(1, 3)
    scripts = Scripts(world)
    world.network.cut("n2", "n0")
    asked = send_query(world, "n0", with_results(nodes=[*STRANGERS, "n2"], timeout_s=10.0))
    world.run_for(0.1)
    world.restart("n2")
    scripts.install(world.hosts["n2"])
    world.heal()
    world.run_for(0.3)
    world.join("n2", "n1")
    world.run_for(10.0)
    assert scripts.runs == {"n2": 1} and asked.outcome.silent == ["n2"]


# Rolling runs


def test_a_rolling_run_finds_the_others_of_its_query_for_as_long_as_they_last():
    world = real_world(1, 4)
    scripts = Scripts(world)

    def announce(node, client, name="deploy", label=""):
        runs = reply_to(world, node, AnnounceRollingRun(client, name, label))
        return [(run.node, run.label, round(run.age_s)) for run in runs]

    assert announce("n1", "a", label="alice") == []
    world.run_for(60.0)
    assert announce("n2", "b", "reboot") == []
    assert announce("n1", "c", label="é" * 500) == [("n1", "alice", 60)]
    assert announce("n3", "d", label="dora") == [("n1", "alice", 60)]
    world.command("n1", EndRollingRun("a"))
    world.run_for(5.0)
    assert announce("n0", "e") == [("n1", "é" * (rolling.LABEL_BYTES_MAX // 2), 5), ("n3", "dora", 5)]
    world.silence("n1")
    world.command("n3", EndRollingRun("d"))
    began = world.now
    assert announce("n0", "e") == []
    assert world.now - began < rolling.SEARCH_TIMEOUT_S + 0.05 and not scripts.runs


def test_two_rolling_runs_that_start_together_find_each_other():
    world = real_world(1, 3)
    ids = {name: world.command(name, AnnounceRollingRun(1, "deploy")) for name in ("n0", "n1")}
    world.run_for(1.0)
    assert [[run.node for run in world.hosts[name].replies[id].result] for name, id in ids.items()] == [["n1"], ["n0"]]
