"""Tests for forgetting members, with real nodes in the simulator and with one node on a bench."""

from __future__ import annotations

from dataclasses import replace
from random import Random
from types import SimpleNamespace

import pytest

from gossipd.client.calls import FORGET_NAMES_MAX
from gossipd.core.commands import Forget, ForgetMany, ForgetManyOutcome, ForgetOutcome, Leave
from gossipd.core.effects import Reply
from gossipd.core.serf.lamport import LEAD_MAX
from gossipd.core.serf.members import forget as forget_module
from gossipd.core.serf.members.departures import Departure, Stage
from gossipd.core.serf.members.forget import COMMANDS_MAX, FORGOTTEN, NAMES_MAX, READ_PAUSE_S, READS_AT_ONCE
from gossipd.core.serf.members.packed_names import pack_names, unpack_names
from gossipd.core.serf.messages import (
    ACK_FLAG,
    PING,
    JoinIntent,
    LeaveIntent,
    PushPullState,
    QueryMessage,
    QueryResponse,
    decode,
    encode_join,
    encode_leave,
    encode_push_pull,
    encode_query,
    encode_response,
)
from gossipd.core.serf.snapshot.restored_state import RestoredState
from gossipd.core.swim.table import ALIVE, DEAD, SUSPECT, Member
from gossipd.core.wire.codec import NAME_MAX
from gossipd.errors import CommandError
from tests.sim.recorders import write_snapshot
from tests.sim.world import World
from tests.support.serf import SerfBench, replay

NODES = ["n0", "n1", "n2", "n3"]


def fleet_names(count: int) -> list[str]:
    return [f"ip-10-0-{number // 200}-{number % 200}.eu-central-1.compute.internal" for number in range(count)]


def make_world(failed: list[str]) -> World:
    """Return a cluster of NODES, each of which lists these members as failed."""
    world = World(1)
    for node in NODES:
        world.add(node)
    for node in NODES[1:]:
        world.join(node, "n0")
    world.run_for(10.0)
    for host in world.hosts.values():
        for name in failed:
            member = Member(name, bytes([192, 0, 2, 1]), 7946, b"", bytes(6), world.now)
            member.state = DEAD
            host.core.serf.roster.add_departed(member, "", world.now, [])
    return world


def act_as_serf(world: World, node: str) -> None:
    """Make a node ignore the names in requests, as Serf's agents do."""
    responder = world.hosts[node].core.serf.responder
    receive = responder.receive
    responder.receive = lambda query, *rest: receive(replace(query, forget=b""), *rest)


def finish(world: World, id: int, within_s: float) -> ForgetManyOutcome:
    replies = world.hosts["n0"].replies
    assert world.wait_for(lambda: id in replies, within_s) is not None
    outcome = replies[id].result
    assert isinstance(outcome, ForgetManyOutcome)
    outcome.confirmed.sort()
    return outcome


def forget(world: World, names: list[str], within_s: float) -> ForgetManyOutcome:
    return finish(world, world.command("n0", ForgetMany(names)), within_s)


def listed(world: World, node: str) -> set[str]:
    """Return the members other than NODES that a node lists."""
    return set(world.hosts[node].core.serf.roster.table) - set(NODES)


def test_a_thousand_members_are_forgotten_within_a_second_without_a_broadcast_for_each():
    names = fleet_names(NAMES_MAX)
    world = make_world([*names, "kept"])
    assert forget(world, names, 1.0) == ForgetManyOutcome(confirmed=NODES)
    for node in NODES:
        assert listed(world, node) == {"kept"}
        assert world.hosts[node].core.serf.stats()["intent_queue"] == "0"


def test_a_node_that_has_confirmed_only_some_requests_is_verified_by_its_list():
    names = fleet_names(NAMES_MAX)
    world = make_world(names)
    responder = world.hosts["n2"].core.serf.responder
    receive = responder.receive
    blocks = []

    def apply_only_the_first(query, *rest):
        blocks.append(query.forget)
        return receive(query if query.forget == blocks[0] else replace(query, forget=b""), *rest)

    responder.receive = apply_only_the_first
    assert forget(world, names, 10.0) == ForgetManyOutcome(confirmed=NODES)
    assert len(set(blocks)) > 1 and listed(world, "n2") == set()


def test_a_silent_node_costs_one_timeout_and_forgets_the_members_when_it_is_back():
    names = fleet_names(300)
    world = make_world(names)
    world.split(NODES[:3], NODES[3:])
    assert forget(world, names, 3.5) == ForgetManyOutcome(confirmed=NODES[:3], silent=["n3"])
    world.heal()
    assert world.wait_for(lambda: not any(listed(world, node) for node in NODES), 120.0, 1.0) is not None


def test_the_list_of_a_node_that_only_acknowledges_is_read_and_pruned(monkeypatch):
    monkeypatch.setattr(forget_module, "READS_AT_ONCE", 1)
    names = fleet_names(200)
    world = make_world(names)
    act_as_serf(world, "n2")
    act_as_serf(world, "n3")
    assert forget(world, names, 2.0) == ForgetManyOutcome(confirmed=NODES)
    assert not any(listed(world, node) for node in NODES)


def test_a_node_that_keeps_listing_a_member_is_unconfirmed():
    world = make_world(["gone"])
    act_as_serf(world, "n3")
    world.hosts["n3"].core.serf.roster.apply_leave_intent = lambda *arguments, **options: False
    within_s = forget_module.READS_MAX * forget_module.READ_PAUSE_S + 1.0
    assert forget(world, ["gone"], within_s) == ForgetManyOutcome(confirmed=NODES[:3], unconfirmed=["n3"])


def test_a_node_whose_list_is_not_read_in_time_is_unconfirmed_and_gets_broadcast_prunes(monkeypatch):
    monkeypatch.setattr(forget_module, "READING_MAX_S", -1.0)
    world = make_world(["gone"])
    act_as_serf(world, "n3")
    assert forget(world, ["gone"], 1.0).unconfirmed == ["n3"]
    world.run_for(1.0)
    assert not listed(world, "n3")


@pytest.mark.parametrize("names", [["n1"], ["n1", "gone", "unknown"]])
def test_a_live_member_is_kept(names: list[str]):
    world = make_world(["gone"])
    assert forget(world, names, 1.0) == ForgetManyOutcome(alive=["n1"], confirmed=NODES)
    assert all(host.core.serf.roster.is_active("n1") for host in world.hosts.values())


@pytest.mark.parametrize("is_serf", [False, True])
def test_a_member_that_is_alive_at_another_node_is_kept(is_serf: bool):
    world = make_world(["back", "gone"])
    if is_serf:
        act_as_serf(world, "n3")
    other = world.hosts["n3"].core.serf
    back = Member("back", bytes([192, 0, 2, 1]), 7946, b"", bytes([1, 5, 2, 2, 5, 4]), world.now)
    other._memberlist.members.insert(back)
    back.set_state(ALIVE, world.now, "joined")
    other.roster.on_join(back, world.now, [])
    assert forget(world, ["back", "gone"], 4.0).alive == ["back"]
    assert listed(world, "n0") == listed(world, "n3") == {"back"}


def test_a_member_that_returns_while_the_command_runs_is_kept():
    world = make_world([])
    world.crash("n1")
    assert world.wait_for(lambda: "n1" in world.hosts["n0"].core.failed(), 30.0) is not None
    world.split(NODES[:3], NODES[3:])
    id = world.command("n0", ForgetMany(["n1"]))
    world.run_for(0.5)
    world.restart("n1")
    world.join("n1", "n0")
    assert finish(world, id, 4.0).alive == ["n1"]
    world.run_for(10.0)
    assert all(world.hosts[node].core.serf.roster.is_active("n1") for node in NODES[:3])


@pytest.mark.parametrize("runs_serf", [False, True])
def test_a_missing_member_is_no_longer_searched_for(runs_serf: bool):
    world = make_world([])
    if runs_serf:
        act_as_serf(world, "n3")
    for host in world.hosts.values():
        host.core.serf.departures.put(Departure("missing", Stage.MISSING, ("192.0.2.1", 7946), b"", 0.0, 1e9))
    assert forget(world, ["missing"], 1.0) == ForgetManyOutcome(confirmed=NODES)
    world.run_for(0.1)
    assert not any(host.core.serf.departures.searched for host in world.hosts.values())


@pytest.mark.parametrize("command", [Forget("n3"), ForgetMany(["n3"])], ids=["one", "many"])
def test_a_member_that_is_forgotten_right_after_a_restart_stays_gone(command: Forget | ForgetMany):
    world = make_world([])
    for node in ("n0", "n1", "n3"):
        world.crash(node)
    world.run_for(20.0)
    for node in ("n0", "n1"):
        world.restart(node, snapshot=write_snapshot(world.hosts[node]))
    world.run_for(3.0)
    assert all("n3" in world.hosts[node].core.serf.departures.searched for node in ("n0", "n1"))
    world.command("n0", command)
    for _ in range(15):
        world.run_for(1.0)
        assert all(world.hosts[node].core.member("n3") is None for node in NODES[:3])


@pytest.mark.parametrize("names", [[], ["a", ""], ["x" * (NAME_MAX + 1)], fleet_names(NAMES_MAX + 1)], ids=range(4))
def test_a_command_beyond_the_limits_is_rejected(names: list[str]):
    assert NAMES_MAX == FORGET_NAMES_MAX
    with pytest.raises(CommandError):
        SerfBench().run_command(ForgetMany(names))


def test_only_a_few_commands_run_at_once():
    bench = SerfBench()
    bench.member_joins("silent")
    for id in range(COMMANDS_MAX):
        bench.run_command(ForgetMany(["a"]), id)
    with pytest.raises(CommandError, match="try again"):
        bench.run_command(ForgetMany(["a"]))
    bench.run_until(bench.now + 10.0)
    assert len(bench.replies()) == COMMANDS_MAX == 2
    bench.run_command(ForgetMany(["a"]))


def test_the_longest_names_fit_requests():
    rng = Random(1)
    names = [rng.randbytes(NAME_MAX).hex()[: rng.randint(1, NAME_MAX)] for _ in range(100)]
    world = make_world(sorted(set(names)))
    assert forget(world, names, 2.0) == ForgetManyOutcome(confirmed=NODES)
    assert not listed(world, "n1")


def test_the_overhead_of_a_request_is_within_its_bound():
    query = QueryMessage(2**63, 2**31, bytes(16), 65535, "n" * 255, PING, None, 2**62, flags=ACK_FLAG)
    assert len(encode_query(replace(query, forget=bytes(500)))) <= 500 + 255 + forget_module.REQUEST_OVERHEAD_BYTES


def test_a_name_that_does_not_fit_a_query_is_rejected():
    longest = "x" * 114  # With 4 bytes for its lengths, the overhead and the sender's name, it takes 300 bytes.
    SerfBench(query_bytes=300).run_command(ForgetMany([longest]))
    with pytest.raises(CommandError, match="does not fit"):
        SerfBench(query_bytes=300).run_command(ForgetMany(["a", longest + "x"]))


def test_a_command_at_the_limits_is_accepted():
    bench = SerfBench()
    bench.run_command(ForgetMany(["a"] * (NAMES_MAX - 1) + ["x" * NAME_MAX]), 7)
    bench.run_until(bench.now)
    assert bench.replies() == [Reply(7, ForgetManyOutcome(confirmed=["me"]))]


def test_requests_fit_gossip_packets_and_are_spaced_and_the_reply_follows_the_last():
    names = [letter * NAME_MAX for letter in "abc"]
    bench = SerfBench(query_bytes=9000)
    for name in ("both", "first only"):
        bench.member_joins(name)
    bench.run_command(ForgetMany(names), 7)
    first = request(bench)
    responds(bench, first, "first only", FORGOTTEN)
    responds(bench, first, "both", FORGOTTEN + bytes([1, 2]))  # The request has no name at position 2.
    bench.run_until(bench.now + 0.0205)
    assert bench.drain_broadcasts() == [] and bench.replies() == []
    bench.run_until(bench.now + 0.0002)
    second = request(bench)
    responds(bench, second, "both", FORGOTTEN)
    assert [unpack_names(query.forget) for query in (first, second)] == [names[:2], names[2:]]
    lists = PeerLists(bench)
    bench.run_until(bench.now + 5.0)
    lists.reply({})
    assert bench.replies() == [Reply(7, ForgetManyOutcome(alive=[names[1]], confirmed=["me", "both", "first only"]))]


def test_a_request_that_cannot_be_sent_fails_the_command_and_frees_its_place(monkeypatch):
    def refuse(*arguments, **options):
        raise CommandError("too many queries")

    bench = SerfBench()
    monkeypatch.setattr(bench.serf.queries, "send", refuse)
    for id in range(COMMANDS_MAX + 1):
        bench.run_command(ForgetMany(fleet_names(300)), id)
    bench.run_until(bench.now + 1.0)
    assert bench.replies() == [Reply(id, error="too many queries") for id in range(COMMANDS_MAX + 1)]


@pytest.mark.parametrize(
    ("user_state", "reads"),
    [(None, 1), (b"invalid", 1), (encode_push_pull(PushPullState(1, {"gone": 1}, [], 1, 1)), 10)],
    ids=["unreachable", "invalid", "still listed"],
)
def test_a_list_that_does_not_show_the_removal_leaves_its_node_unconfirmed(user_state, reads):
    read_at = []

    def read_state(address, done, now, out):
        read_at.append(now)
        done(user_state and SimpleNamespace(user_state=user_state, entries=[], sender=""), now, out)

    bench = make_cluster("serf")
    bench.memberlist.push_pulls = SimpleNamespace(read_state=read_state)
    bench.memberlist.send_users = lambda member, prunes, out: None
    bench.run_command(ForgetMany(["gone"]), 7)
    responds(bench, request(bench), "serf", flags=ACK_FLAG)
    bench.run_until(bench.now + 10.0)
    assert bench.replies() == [Reply(7, ForgetManyOutcome(confirmed=["me"], unconfirmed=["serf"]))]
    assert [at - read_at[0] for at in read_at] == pytest.approx([0.3 * number for number in range(reads)])


class PeerLists:
    """Lets a test reply when a bench reads the lists of its peers, and collects the prunes that it sends to them."""

    def __init__(self, bench: SerfBench) -> None:
        self.bench = bench
        self.waiting = []
        self.prunes: list[list[LeaveIntent]] = []
        bench.memberlist.push_pulls = SimpleNamespace(read_state=lambda to, done, now, out: self.waiting.append(done))
        bench.memberlist.send_users = lambda to, prunes, out: self.prunes.append(list(map(decode, prunes)))

    def reply(self, ltimes: dict[str, int], sender: str = "", **states: int) -> None:
        """Answer the oldest read with these status times and member states, and run until the next one is due."""
        bench = self.bench
        entries = [SimpleNamespace(name=name, state=state) for name, state in states.items()]
        user_state = encode_push_pull(PushPullState(1, ltimes, [], 1, 1))
        self.waiting.pop(0)(
            SimpleNamespace(user_state=user_state, entries=entries, sender=sender), bench.now, bench.out
        )
        bench.run_until(bench.now + READ_PAUSE_S)


def forget_with_acks(names: list[str], *peers: str) -> PeerLists:
    """Start to forget members in a cluster whose other nodes only acknowledge the request."""
    bench = make_cluster(*peers)
    lists = PeerLists(bench)
    bench.run_command(ForgetMany(names), 7)
    query = request(bench)
    for peer in peers:
        responds(bench, query, peer, flags=ACK_FLAG)
    bench.run_until(bench.now)
    return lists


@pytest.mark.parametrize(("sender", "pruned_first"), [("", "abc"), ("peer", "abcd")], ids=["Serf", "gossipd"])
def test_prunes_are_later_than_all_listed_times_and_keep_their_time_while_that_holds(sender, pruned_first):
    lists = forget_with_acks(["a", "b", "c", "d"], "peer")
    for ltimes in ({"a": 5, "b": 9000, "c": 7}, {"a": 5}, {"b": 9001}, {}):
        lists.reply(ltimes, sender)
    assert lists.prunes == [
        [LeaveIntent(9001, name, prune=True) for name in pruned_first],
        [LeaveIntent(9001, "a", prune=True)],
        [LeaveIntent(9002, "b", prune=True)],
    ]
    assert lists.bench.replies() == [Reply(7, ForgetManyOutcome(confirmed=["me", "peer"]))]


def test_members_that_are_up_in_a_peers_list_or_have_returned_here_are_not_pruned():
    names = ["alive", "dead", "returned", "suspect"]
    lists = forget_with_acks(names, "peer")
    lists.bench.member_joins("returned")
    lists.reply(dict.fromkeys(names, 1), alive=ALIVE, suspect=SUSPECT, dead=DEAD)
    lists.reply({})
    assert lists.prunes == [[LeaveIntent(2, "dead", prune=True)]]
    outcome = ForgetManyOutcome(alive=["alive", "suspect", "returned"], confirmed=["me", "peer"])
    assert lists.bench.replies() == [Reply(7, outcome)]


def test_only_a_few_lists_are_read_at_once_and_none_of_a_node_that_has_failed_meanwhile():
    peers = [f"n{number}" for number in range(READS_AT_ONCE + 1)]
    lists = forget_with_acks(["gone"], *peers)
    assert len(lists.waiting) == READS_AT_ONCE
    lists.bench.member_goes_down(peers[-1])
    for _ in range(READS_AT_ONCE):
        lists.reply({})
    assert lists.bench.replies() == [Reply(7, ForgetManyOutcome(confirmed=["me", *peers[:-1]], unconfirmed=peers[-1:]))]


@pytest.mark.parametrize(("payload", "flags"), [(b"", 0), (FORGOTTEN, ACK_FLAG)], ids=["empty response", "ack"])
def test_only_a_response_that_says_forgotten_confirms_a_request(payload, flags):
    bench = make_cluster("a")
    lists = PeerLists(bench)
    bench.run_command(ForgetMany(["gone"]), 7)
    responds(bench, request(bench), "a", payload, flags)
    bench.run_until(bench.now + 5.0)
    assert len(lists.waiting) == 1 and bench.replies() == []


def test_the_members_that_are_up_at_different_nodes_add_up():
    bench = make_cluster("a", "b")
    bench.run_command(ForgetMany(["w", "x", "y", "z"]), 7)
    query = request(bench)
    responds(bench, query, "a", FORGOTTEN + bytes([0, 2]))
    responds(bench, query, "b", FORGOTTEN + bytes([3]))
    bench.run_until(bench.now)
    assert bench.replies() == [Reply(7, ForgetManyOutcome(alive=["w", "y", "z"], confirmed=["me", "a", "b"]))]


@pytest.mark.parametrize(
    ("names", "acks", "pruned"),
    [(["gone", "peer"], False, ["gone"]), (["gone", "x"], False, []), (["gone", "peer", "x"], True, ["gone", "x"])],
    ids=["silent, one departed", "silent, two departed", "unconfirmed"],
)
def test_prunes_are_broadcast_for_an_unconfirmed_node_and_only_a_single_one_for_a_silent_node(names, acks, pruned):
    bench = make_cluster("peer")
    bench.memberlist.push_pulls = SimpleNamespace(read_state=lambda to, done, now, out: done(None, now, out))
    bench.run_command(ForgetMany(names), 7)
    query = request(bench)
    if acks:
        responds(bench, query, "peer", flags=ACK_FLAG)
    bench.run_until(bench.now + 5.0)
    assert sorted(decode(message).node for message in bench.drain_broadcasts()) == pruned


def test_live_members_are_not_in_a_request_and_any_answer_confirms_one_without_names():
    bench = make_cluster("a")
    bench.run_command(ForgetMany(["a"]), 7)
    query = request(bench)
    responds(bench, query, "a", flags=ACK_FLAG)
    bench.run_until(bench.now)
    assert query.forget == b"" and bench.replies() == [Reply(7, ForgetManyOutcome(alive=["a"], confirmed=["me", "a"]))]


def test_a_request_removes_departed_members_whatever_their_times_and_names_the_live_ones():
    bench = make_cluster("a", "b")
    bench.receive_message(encode_join(JoinIntent(5, "a")))
    bench.member("gone").ltime = 50
    (block,) = pack_names(["gone", "a", "unknown", "b"], 100)
    query = QueryMessage(5, 1, bytes([127, 0, 47, 2]), 7946, "a", PING, None, 10**9, forget=block)
    bench.receive_message(encode_query(query))
    assert [response.payload for _, response in bench.take_datagrams()] == [FORGOTTEN + bytes([1, 3])]
    assert (bench.status("gone"), bench.status("a"), list(bench.serf.roster.pruned)) == ("", "alive", ["gone"])
    assert bench.serf.clocks.member.accepts_direct(6 + LEAD_MAX)  # All nodes have used the time 6.


# One member


def make_cluster(*names: str) -> SerfBench:
    """Return a node with these live members and the failed member "gone"."""
    bench = SerfBench()
    for name in (*names, "gone"):
        bench.member_joins(name)
    bench.member_goes_down("gone")
    bench.take_summaries()
    return bench


def request(bench: SerfBench) -> QueryMessage:
    """Return the query that was broadcast last."""
    return [message for message in map(decode, bench.drain_broadcasts()) if isinstance(message, QueryMessage)][-1]


def responds(bench: SerfBench, query: QueryMessage, name: str, payload: bytes | None = None, flags: int = 0) -> None:
    bench.receive_message(encode_response(QueryResponse(query.ltime, query.id, name, flags, payload)))


def test_one_member_is_forgotten_and_only_verified_nodes_are_confirmed():
    world = make_world(["gone"])
    act_as_serf(world, "n1")
    act_as_serf(world, "n2")
    world.hosts["n2"].core.serf.roster.apply_leave_intent = lambda *arguments, **options: False
    world.split(NODES[:3], NODES[3:])
    id = world.command("n0", Forget("gone"))
    replies = world.hosts["n0"].replies
    assert world.wait_for(lambda: id in replies, 10.0) is not None
    assert replies[id] == Reply(id, ForgetOutcome(confirmed=["n0", "n1"], unconfirmed=["n2"], silent=["n3"]))
    assert [node for node in NODES if listed(world, node)] == ["n2", "n3"]


def test_this_node_removes_the_member_as_soon_as_all_have_responded():
    bench = make_cluster("a")
    bench.run_command(Forget("gone"), 7)
    assert bench.status("gone") == "failed"
    responds(bench, request(bench), "a", FORGOTTEN)
    bench.run_until(bench.now)
    assert bench.replies() == [Reply(7, ForgetOutcome(["me", "a"]))]
    assert bench.status("gone") == "" and bench.drain_broadcasts() == []


@pytest.mark.parametrize(
    ("name", "why"),
    [("a", "'a' is alive: stop it first"), ("me", "'me' is alive: stop it first"), ("x", "no member is named 'x'")],
)
def test_a_member_that_is_alive_or_unknown_is_refused(name: str, why: str):
    bench = make_cluster("a")
    with pytest.raises(CommandError, match=why):
        bench.run_command(Forget(name))
    assert bench.drain_broadcasts() == []


def test_a_node_that_has_left_cannot_forget_itself():
    bench = SerfBench()
    bench.run_command(Leave())
    with pytest.raises(CommandError, match="is alive"):
        bench.run_command(Forget("me"))


def test_a_leaving_member_is_forgotten_once_it_has_left():
    bench = make_cluster("a")
    bench.receive_message(encode_leave(LeaveIntent(9, "a")))
    bench.drain_broadcasts()
    bench.run_command(Forget("a"), 7)
    bench.run_until(bench.now + 9.5)
    assert (bench.status("a"), bench.replies(), bench.drain_broadcasts()) == ("leaving", [], [])
    bench.member_goes_down("a")
    bench.run_until(bench.now + 0.5)
    assert bench.replies() == [Reply(7, ForgetOutcome(["me"]))] and bench.status("a") == ""


@pytest.mark.parametrize(("refutes", "after_s"), [(True, 1.0), (False, 10.0)])
def test_a_leaving_member_that_refutes_or_stays_up_is_kept(refutes, after_s):
    bench = make_cluster("a")
    bench.receive_message(encode_leave(LeaveIntent(9, "a")))
    bench.run_command(Forget("a"), 7)
    if refutes:
        bench.receive_message(encode_join(JoinIntent(99, "a")))
    bench.run_until(bench.now + after_s - 0.5)
    assert bench.replies() == []
    bench.run_until(bench.now + 0.5)
    assert bench.replies() == [Reply(7, error="'a' is alive: stop it first")] and bench.serf.roster.is_active("a")


def test_the_request_is_repeated_while_the_member_is_up_at_another_node():
    bench = make_cluster("a")
    bench.run_command(Forget("gone"), 7)
    responds(bench, request(bench), "a", FORGOTTEN + bytes([0]))
    bench.run_until(bench.now + 1.0)
    assert (bench.status("gone"), bench.replies()) == ("failed", [])
    responds(bench, request(bench), "a", FORGOTTEN)
    bench.run_until(bench.now)
    assert bench.replies() == [Reply(7, ForgetOutcome(["me", "a"]))]


def test_one_member_is_also_forgotten_by_an_agent_whose_ack_is_lost():
    world = make_world(["gone"])
    act_as_serf(world, "n3")
    world.network.cut("n3", "n0")
    id = world.command("n0", Forget("gone"))
    assert world.wait_for(lambda: id in world.hosts["n0"].replies, 10.0) is not None
    assert world.hosts["n0"].replies[id].result.silent == ["n3"]
    world.run_for(1.0)
    assert listed(world, "n3") == set()


def forget_one_with_acks(bench: SerfBench, id: int, peers: list[str]) -> None:
    bench.run_command(Forget("gone"), id)
    query = request(bench)
    for peer in peers:
        responds(bench, query, peer, flags=ACK_FLAG)
    bench.run_until(bench.now)


def test_many_commands_together_read_only_a_few_lists_at_once():
    peers = [f"n{number}" for number in range(READS_AT_ONCE)]
    bench = make_cluster(*peers)
    lists = PeerLists(bench)
    for id in range(3):
        forget_one_with_acks(bench, id, peers)
    assert len(lists.waiting) == forget_module.OPEN_READS_MAX == 16
    lists.reply({})
    assert len(lists.waiting) == 16


@pytest.mark.parametrize("leaving_s", [0.0, 9.5])
@pytest.mark.parametrize("query_timeout_mult", [16, 100])
def test_one_member_takes_thirteen_seconds_at_most_and_late_lists_are_ignored(leaving_s, query_timeout_mult):
    filtered = [f"n{number}" for number in range(READS_AT_ONCE + 1)]
    bench = SerfBench(query_timeout_mult=query_timeout_mult)
    for name in ("gone", "hangs", "responds", *filtered):
        bench.member_joins(name)
    lists = PeerLists(bench)
    started = bench.now
    bench.receive_message(encode_leave(LeaveIntent(9, "gone")))
    bench.run_command(Forget("gone"), 7)
    bench.run_until(started + leaving_s)
    bench.member_goes_down("gone")
    bench.run_until(bench.now + 1.0)
    query = request(bench)
    for name in ("responds", *filtered):
        responds(bench, query, name, flags=ACK_FLAG)
    bench.run_until(started + 12.5)
    lists.reply({})
    assert bench.replies() == []
    bench.run_until(started + 13.0)
    expected = [Reply(7, ForgetOutcome(["me", "responds"], filtered, ["hangs"]))]
    assert (bench.replies(), bench.status("gone")) == (expected, "")
    bench.out.clear()
    for _ in range(READS_AT_ONCE):
        lists.reply({"gone": 9})
    assert (bench.replies(), lists.prunes, lists.waiting) == ([], [], [])


@pytest.mark.parametrize("is_serf", [False, True])
def test_a_member_is_kept_if_the_node_at_which_it_was_up_misses_the_later_attempts(is_serf):
    bench = make_cluster("a")
    lists = PeerLists(bench)
    if is_serf:
        forget_one_with_acks(bench, 7, ["a"])
        lists.reply({"gone": 1}, gone=ALIVE)
    else:
        bench.run_command(Forget("gone"), 7)
        responds(bench, request(bench), "a", FORGOTTEN + bytes([0]))
    bench.run_until(bench.now + 13.0)
    assert (bench.replies(), bench.status("gone")) == ([Reply(7, error="'gone' is alive: stop it first")], "failed")


def test_a_request_after_a_stall_beyond_the_deadline_still_gets_a_second():
    bench = make_cluster("a")
    bench.run_command(Forget("gone"), 7)
    responds(bench, request(bench), "a", FORGOTTEN + bytes([0]))
    bench.run_until(bench.now)
    bench.serf.advance(bench.now + 14.0, bench.out)
    assert request(bench).timeout_ns == 10**9


def test_single_members_do_not_count_towards_the_limit_of_commands():
    bench = make_cluster("silent")
    commands = [Forget("gone"), *COMMANDS_MAX * [ForgetMany(["gone"])], Forget("gone")]
    for id, command in enumerate(commands):
        bench.run_command(command, id)
    bench.run_until(bench.now + 10.0)
    assert [reply.result.silent for reply in bench.replies()] == len(commands) * [["silent"]]


@pytest.mark.parametrize("is_command", [True, False], ids=["command", "prune"])
def test_a_member_that_only_the_snapshot_knows_is_forgotten_there_too(is_command):
    bench = SerfBench(restored=RestoredState({"gone": "10.0.0.1:7946", "kept": "10.0.0.2:7946"}))
    if is_command:
        bench.run_command(Forget("gone"))
    else:
        bench.receive_message(encode_leave(LeaveIntent(9, "gone", prune=True)))
    bench.run_until(bench.now)
    assert [entry.name for entry in bench.serf.departures] == ["kept"] and list(bench.serf.roster.pruned) == ["gone"]
    assert list(replay(bench.serf.snapshot.serializer()()).peers("me")) == ["kept"]


# Serf's own ping


def make_request(bench: SerfBench, payload: bytes | None) -> bytes:
    return encode_query(QueryMessage(5, 1, bytes([127, 0, 47, 2]), 7946, "a", PING, payload, 10**9, flags=ACK_FLAG))


def test_a_ping_without_payload_is_only_acknowledged():
    bench = make_cluster("a")
    bench.receive_message(make_request(bench, None))
    ((_, response),) = bench.take_datagrams()
    assert isinstance(response, QueryResponse) and (response.payload, response.flags) == (None, ACK_FLAG)
