"""The RPC session: the order of requests, member commands, streams, and the limits on what a client can use."""

from __future__ import annotations

import pytest
from msgpack import packb

from gossipd.core.commands import ForceLeave, Forget, ForgetMany, ForgetManyOutcome, ForgetOutcome, SetTags
from gossipd.core.events import MemberEvent, QueryEvent, UserEvent
from gossipd.core.serf.coordinates import Coordinate
from gossipd.daemon.engine import FailedWithResult
from gossipd.daemon.rpc import connection as limits
from gossipd.daemon.rpc.budget import Budget
from gossipd.daemon.rpc.connection import RECORDS_MAX
from gossipd.daemon.rpc.member_filters import PATTERN_CHARS_MAX
from gossipd.daemon.rpc.records import BodyCache, members_body
from gossipd.daemon.rpc.streams import STREAMS_MAX
from gossipd.daemon.slices import MEMBERS_PER_SLICE
from tests.unit.daemon.rpc.fakes import Client, FakeBackend, a_member

MEMBERS = {"Command": "members", "Seq": 1}
FAILED = MemberEvent("member-failed", [a_member("gamma", 13, "failed")])
DEPLOY = UserEvent("deploy", b"v1", 7, True)


def ok(seq):
    return {"Error": "", "Seq": seq}


# --- order ---


def test_later_requests_wait_while_a_command_runs():
    client = Client(FakeBackend(slow=True))
    client.send({"Command": "join", "Seq": 1}, {"Existing": ["seed"]}, {"Command": "stats", "Seq": 2})
    assert client.read() == []
    client.backend.finish(1)
    assert [value.get("Seq") for value in client.read()] == [1, None, 2, None]


def test_the_server_is_woken_when_a_command_ends_later():
    client = Client(FakeBackend(slow=True))
    client.send({"Command": "force-leave", "Seq": 1}, {"Node": "x"})
    client.woken = 0
    client.backend.finish()
    assert client.woken == 1 and client.read() == [ok(1)]


def test_streams_flow_while_a_command_runs():
    client = Client(FakeBackend(slow=True))
    client.ask({"Command": "stream", "Seq": 1}, {"Type": "*"})
    client.send({"Command": "join", "Seq": 2}, {"Existing": ["seed"]})
    client.woken = 0
    client.session.on_event(DEPLOY, now=2.0)
    assert client.read()[0] == ok(1)
    assert client.woken == 1


def test_many_requests_that_end_at_once_do_not_nest():
    client = Client()
    client.send(*[{"Command": "force-leave", "Seq": 1}, {"Node": "x"}] * 3000)
    assert len(client.read()) == 3000


def test_the_reply_is_dropped_if_the_client_is_gone():
    client = Client(FakeBackend(slow=True))
    client.send({"Command": "join", "Seq": 1}, {"Existing": ["seed"]})
    client.session.close()
    client.backend.finish(1)
    assert client.read() == []


# --- commands ---


def test_a_failed_join_has_a_body_too():
    client = Client()
    client.backend.join_outcome = (0, "1 error occurred:\n\t* no\n\n")
    header, body = client.ask({"Command": "join", "Seq": 1}, {"Existing": ["a"], "Replay": True})
    assert header["Error"] and body == {"Num": 0}
    assert client.backend.joins == [(["a"], True)]
    client.backend.join_outcome = (None, "stopping")
    assert client.ask({"Command": "join", "Seq": 2}, {"Existing": ["a"]})[1] == {"Num": 0}


def test_a_command_that_fails_without_a_result_has_an_empty_body_of_its_usual_form():
    client = Client()
    _, no_changes = client.ask({"Command": "reload", "Seq": 1})
    client.backend.reload_outcome = None, "invalid"
    assert client.ask({"Command": "reload", "Seq": 2}) == [{"Error": "invalid", "Seq": 2}, no_changes]
    client.backend.invitations.error = "expired"
    assert client.ask({"Command": "accept", "Seq": 3}, {"Line": "x"}) == [{"Error": "expired", "Seq": 3}, {}]


def test_tags_are_asked_for_as_changes():
    client = Client()
    changes = {"Tags": {"dc": "west", "n": "1"}, "DeleteTags": ["dc", "role", "nosuch"]}
    client.ask({"Command": "tags", "Seq": 1}, changes)
    assert client.backend.commands == [SetTags({"dc": "west", "n": "1"}, ["dc", "role", "nosuch"])]
    client.ask({"Command": "tags", "Seq": 2}, {"DeleteTags": {"dc": "role"}})
    assert client.backend.commands[1] == SetTags({}, ["dc", "role"])


def test_force_leave_without_prune_does_not_prune():
    client = Client()
    client.ask({"Command": "force-leave", "Seq": 1}, {"Node": "beta"})
    client.ask({"Command": "force-leave", "Seq": 2}, ["beta", 1])
    assert client.backend.commands == [ForceLeave("beta", False), ForceLeave("beta", True)]


def test_leave_is_answered_and_the_session_ends():
    client = Client(FakeBackend(slow=True))
    client.send({"Command": "leave", "Seq": 1})
    assert not client.session.closed
    client.backend.finish()
    assert client.read() == [ok(1)] and client.session.closed


def test_members_are_encoded_once_until_they_change(monkeypatch):
    encodings = []
    monkeypatch.setattr(
        "gossipd.daemon.rpc.commands.members_body", lambda *given: encodings.append(1) or members_body(*given)
    )
    client, bodies = Client(), BodyCache()
    others = [Client(client.backend, bodies=bodies) for _ in range(5)]
    replies = [other.ask(MEMBERS) for other in others]
    assert replies.count(replies[0]) == 5 and len(encodings) == 1
    client.backend.members_version += 1
    client.backend.member_list.pop()
    assert len(others[0].ask(MEMBERS)[1]["Members"]) == 2


def test_an_ipv4_address_is_sent_in_four_bytes_even_if_it_came_in_sixteen():
    member = a_member("six", 1)
    member.addr = bytes(10) + b"\xff\xff\x7f\x00\x00\x01"
    assert Client(FakeBackend([member])).ask(MEMBERS)[1]["Members"][0]["Addr"] == b"\x7f\x00\x00\x01"


def test_names_that_are_not_utf8_pass_through():
    client = Client(FakeBackend([a_member("\udcff\x00x", 1)]))
    client.send(MEMBERS)
    assert b"\xa3\xff\x00x" in b"".join(client.writes())


# --- filtered members ---


def names(reply):
    return sorted(member["Name"] for member in reply[1]["Members"])


@pytest.mark.parametrize(
    ("filters", "expected"),
    [
        ({}, ["alpha", "beta", "gamma"]),
        ({"Name": "al"}, []),
        ({"Name": "al.*"}, ["alpha"]),
        ({"Name": "alp|ta"}, ["alpha", "beta"]),  # ^alp or ta$: there is no group around it
        ({"Status": "alive", "Tags": {"role": "web|db"}}, ["alpha", "beta"]),
        ({"Tags": {"role": ""}}, ["gamma"]),
        ({"Tags": {"nosuch": ".*"}}, ["alpha", "beta", "gamma"]),
        ({"Tags": {"role": "web", "dc": "west"}}, []),
        ({"Status": "suspect"}, []),
    ],
)
def test_filters_are_expressions_for_the_whole_value(filters, expected):
    assert names(Client().ask({"Command": "members-filtered", "Seq": 1}, filters)) == expected


@pytest.mark.parametrize("expression", ["(", "(?=a)", r"(a)\1", "a{1001}", r"a\Z"])
def test_an_expression_that_re2_refuses_closes_without_a_reply(expression):
    client = Client()
    assert client.ask({"Command": "members-filtered", "Seq": 1}, {"Name": expression}) == []
    assert client.session.closed and client.notices


def test_the_maximum_number_of_tag_expressions_is_accepted():
    tags = {f"t{n}": "|x[a-z]*" for n in range(16)}
    reply = Client().ask({"Command": "members-filtered", "Seq": 1}, {"Tags": tags, "Status": "alive", "Name": ".*"})
    assert names(reply) == ["alpha", "beta", "gamma"]


def test_the_own_view_shows_what_only_gossipd_knows():
    suspect = a_member("gamma", 13, state="suspect", incarnation=4, changed=10.0, reason="beta: no ack", rtt_s=0.5)
    backend = FakeBackend([a_member("alpha", 11, state="alive"), suspect])
    request = {"Command": "members-filtered", "Seq": 1}
    _, plain = Client(backend).ask(request, {"Name": "gamma"})
    assert "State" not in plain["Members"][0]
    client = Client(backend, view="gossipd")
    _, own = client.ask(request, {"Name": "gamma"})
    assert own["Members"][0] == plain["Members"][0] | {
        "State": "suspect",
        "Incarnation": 4,
        "Since": 1_700_000_010.0,
        "Reason": "beta: no ack",
        "RTT": 0.5,
        "MayBeOlder": True,
    }
    assert names(client.ask(request, {"Status": "suspect"})) == ["gamma"]
    assert names(client.ask(request, {"Status": "alive"})) == ["alpha", "gamma"]


# --- streams ---


def test_the_reply_to_stream_is_written_alone():
    client = Client()
    client.send({"Command": "stream", "Seq": 5}, {"Type": "*"})
    client.session.on_event(DEPLOY, now=2.0)
    first, second = client.writes()
    assert first == packb(ok(5))
    assert second.startswith(packb(ok(5))) and len(second) > len(first)


def test_each_stream_gets_its_matching_events_under_its_own_number():
    client = Client()
    client.ask({"Command": "stream", "Seq": 5}, {"Type": "member-failed"})
    client.ask({"Command": "stream", "Seq": 6}, {"Type": "user:deploy,member-failed"})
    client.session.on_event(FAILED, now=2.0)
    client.session.on_event(DEPLOY, now=2.0)
    client.session.on_event(UserEvent("other", None, 8, False), now=2.0)
    values = client.read()
    assert [value["Seq"] for value in values[::2]] == [5, 6, 6]
    assert values[5] == {"Coalesce": True, "Event": "user", "LTime": 7, "Name": "deploy", "Payload": b"v1"}


def test_only_the_own_view_shows_why_a_member_failed_and_what_changed():
    bodies, backend = BodyCache(), FakeBackend()
    failed = MemberEvent(
        "member-failed", [a_member("gamma", 13, "failed", reason="no answer", previous={"status": "alive"})]
    )
    received = []
    for view in ("", "gossipd", ""):
        client = Client(backend, bodies=bodies, view=view)
        client.ask({"Command": "stream", "Seq": 5}, {"Type": "*"})
        client.session.on_event(failed, now=2.0)
        received.append(client.read()[1]["Members"][0])
    assert received[0] == received[2] and "Reason" not in received[0] and "Previous" not in received[0]
    assert received[1]["Reason"] == "no answer"
    assert received[1]["Previous"] == {"Address": None, "Status": "alive", "Tags": None}


def test_the_member_list_does_not_show_what_the_last_event_has_changed():
    client = Client(FakeBackend([a_member("gamma", 13, "failed", previous={"status": "alive"})]), view="gossipd")
    _, body = client.ask({"Command": "members-filtered", "Seq": 1}, {})
    assert "Previous" not in body["Members"][0]


def test_an_event_is_encoded_once_for_all_clients():
    bodies = BodyCache()
    assert bodies.event(FAILED, None) is bodies.event(FAILED, None)


def test_queries_are_numbered_for_each_connection():
    client = Client()
    for seq in (5, 6):
        client.ask({"Command": "stream", "Seq": seq}, {"Type": "query"})
    for id in (900, 901):
        client.session.on_event(QueryEvent(id, "load", None, 3, "beta", 9.0), now=2.0)
    assert [value["ID"] for value in client.read()[1::2]] == [1, 2, 3, 4]


def test_a_stopped_stream_is_silent_and_its_number_is_free_again():
    client = Client()
    stream = {"Command": "stream", "Seq": 5}, {"Type": "*"}
    client.ask(*stream)
    assert client.ask(*stream) == [{"Error": "Stream with given sequence exists", "Seq": 5}]
    assert client.ask({"Command": "stop", "Seq": 6}, {"Stop": 5}) == [ok(6)]
    client.session.on_event(DEPLOY, now=2.0)
    assert client.read() == []
    assert client.ask(*stream) == [ok(5)]


def test_stopping_one_stream_leaves_the_others_running():
    client = Client()
    for seq in (5, 6, 7):
        client.ask({"Command": "stream", "Seq": seq}, {"Type": "*"})
    client.ask({"Command": "stop", "Seq": 5}, {"Stop": 6})
    client.session.on_event(DEPLOY, now=2.0)
    assert client.read()[::2] == [ok(5), ok(7)]


def test_streams_per_connection_are_bounded():
    client = Client()
    for seq in range(STREAMS_MAX):
        client.ask({"Command": "stream", "Seq": seq}, {})
    assert client.ask({"Command": "stream", "Seq": 999}, {})[0]["Error"]
    assert not client.session.closed


@pytest.mark.parametrize(
    ("tags", "error"),
    [
        ({f"t{n}": "x" for n in range(17)}, "more than 16 tags"),
        ({"role": "a" * PATTERN_CHARS_MAX, "dc": "a"}, "longer than 4096 characters together"),
        ({"role": "(a|b){900}", "dc": "(a|b){900}", "x": "(a|b){900}"}, "too much work"),
        ({"role": "(.?){500}z", "dc": ".*"}, "takes too much work"),
    ],
)
def test_expressions_that_would_take_long_together_are_refused(tags, error, monkeypatch):
    monkeypatch.setattr("gossipd.daemon.rpc.member_filters.WORK_MAX", 4000)
    client = Client()
    client.ask({"Command": "members-filtered", "Seq": 1}, {"Tags": tags})
    assert client.session.closed and error in client.notices[0]


class FakeBudget(Budget):
    has_room = True


def test_requests_wait_while_the_budget_is_used_up():
    budget = FakeBudget(lambda: 0.0)
    client = Client(budget=budget)
    budget.has_room = False
    assert client.ask(MEMBERS) == []
    assert not client.session.wants_input and client.ask(MEMBERS) == []
    budget.has_room = True
    client.send_bytes(b"")
    assert client.session.wants_input and not client.session.paused
    assert [value for value in client.read() if "Seq" in value] == [ok(1), ok(1)]


def test_a_request_for_which_there_is_no_memory_closes_that_client():
    client = Client()

    def too_many():
        raise MemoryError

    client.backend.members = too_many
    client.send(MEMBERS)
    assert client.session.closed and client.notices == ["Failed to evaluate request: out of memory"]


# --- clients that do not read ---


def test_a_stream_that_nobody_reads_keeps_its_oldest_records_and_drops_the_newest():
    client = Client()
    client.ask({"Command": "stream", "Seq": 1}, {"Type": "*"})
    for number in range(600):
        client.session.on_event(UserEvent("e", None, number, False), now=2.0)
    assert len(client.notices) == 600 - RECORDS_MAX and "Dropping event" in client.notices[0]
    assert [value["LTime"] for value in client.read()[1::2]] == list(range(RECORDS_MAX))
    client.session.on_event(UserEvent("e", None, 700, False), now=3.0)
    assert client.read()[1]["LTime"] == 700 and not client.session.closed


def test_each_record_that_is_written_makes_room_for_one_more(monkeypatch):
    monkeypatch.setattr(limits, "RECORDS_MAX", 3)
    monkeypatch.setattr(limits, "WRITE_BYTES", 1)
    client = Client()
    client.ask({"Command": "stream", "Seq": 1}, {"Type": "*"})
    for number in range(6):
        if number == 4:
            client.session.take_output()
        client.session.on_event(UserEvent("e", None, number, False), now=2.0)
    assert [value["LTime"] for value in client.read()[1::2]] == [1, 2, 4]


def test_requests_wait_while_much_output_is_unwritten():
    backend = FakeBackend([a_member(f"node-{i}", 1) for i in range(MEMBERS_PER_SLICE)])
    client = Client(backend)
    client.send(*[MEMBERS] * 100)
    assert not client.session.closed
    assert client.session._unsent_bytes < 2 * limits.UNSENT_BYTES_HIGH
    assert len(client.read()) == 200


def test_a_client_that_subscribes_and_never_reads_is_closed_in_the_end():
    client = Client()
    many = MemberEvent("member-join", [a_member(f"node-{i}", 1) for i in range(1000)])
    client.ask({"Command": "stream", "Seq": 1}, {"Type": "*"})
    for _ in range(200):
        client.session.on_event(many, now=2.0)
    assert client.session.closed and client.woken
    assert client.session.take_output() == b""


def test_a_large_request_is_read_to_its_end():
    client = Client()
    request = packb({"Command": "force-leave", "Seq": 1}) + packb({"Node": "x" * (3 * limits.INPUT_BYTES_HIGH)})
    client.send_bytes(request[:-1])
    assert client.session.wants_input
    client.send_bytes(request[-1:])
    assert client.read() == [ok(1)]


def test_the_server_is_told_to_stop_reading_and_input_is_bounded_if_it_does_not():
    client = Client(FakeBackend(slow=True))
    client.send({"Command": "join", "Seq": 1}, {"Existing": ["seed"]})
    assert client.session.wants_input
    client.send(*[MEMBERS] * 5000)
    assert not client.session.wants_input and not client.session.closed
    client.send(*[MEMBERS] * 100_000)
    assert client.session.closed


# --- keys ---


def test_a_refused_request_has_its_body_skipped():
    client = Client(auth_key="s3cret")
    refused = {"Error": "Authentication required", "Seq": 1}
    assert client.ask({"Command": "join", "Seq": 1}, {"Existing": ["a"]}) == [refused]
    assert client.notices == ["Client sending commands before auth"]
    assert client.ask({"Command": "auth", "Seq": 2}, {"AuthKey": "s3cret"}) == [ok(2)]
    assert client.ask({"Command": "join", "Seq": 3}, {"Existing": ["a"]}) == [ok(3), {"Num": 1}]


def test_a_wrong_key_does_not_revoke_access():
    client = Client(auth_key="s3cret")
    client.ask({"Command": "auth", "Seq": 1}, {"AuthKey": "s3cret"})
    for wrong in ("S3cret", "\udcff", ""):
        reply = client.ask({"Command": "auth", "Seq": 2}, {"AuthKey": wrong})
        assert reply == [{"Error": "Invalid authentication token", "Seq": 2}]
    assert client.ask(MEMBERS)[0] == ok(1)


def test_handshake_and_key_do_not_wait_for_the_budget():
    budget = FakeBudget(lambda: 0.0)
    budget.has_room = False
    client = Client(auth_key="s3cret", budget=budget)
    assert client.ask({"Command": "auth", "Seq": 2}, {"AuthKey": "s3cret"}) == [ok(2)]
    assert client.ask(MEMBERS) == [] and client.session.paused


# --- gossipd's own view ---


@pytest.mark.parametrize(
    ("view", "unlisted", "expected"),
    [("gossipd", True, ["alpha", "omega"]), ("gossipd", False, ["alpha"]), ("", True, ["alpha"])],
)
def test_unlisted_members_are_added_only_on_request_and_in_the_own_view(view, unlisted, expected):
    client = Client(FakeBackend([a_member("alpha", 11)]), view=view)
    client.backend.not_found = [a_member("omega", 12)]
    assert (
        names(client.ask({"Command": "members-filtered", "Seq": 1}, {"Name": ".*", "Unlisted": unlisted})) == expected
    )


@pytest.mark.parametrize(("since", "changed"), [(20.0, 10.0), (10.0, 20.0)])
def test_since_is_the_time_of_the_latest_change(since, changed):
    client = Client(FakeBackend([a_member("alpha", 11, since=since, changed=changed)]), view="gossipd")
    _, body = client.ask({"Command": "members-filtered", "Seq": 1}, {})
    assert body["Members"][0]["Since"] == client.backend.wall(20.0)


def test_previous_has_only_what_the_event_has_changed_and_a_forgotten_member_has_no_state():
    client = Client(view="gossipd")
    client.ask({"Command": "stream", "Seq": 5}, {"Type": "*"})
    moved = a_member("gamma", 13, previous={"address": ("fd00::1", 80), "tags": {"role": "db"}})
    client.session.on_event(MemberEvent("member-update", [moved]), now=2.0)
    [record] = client.read()[1]["Members"]
    assert record["Previous"] == {"Address": "[fd00::1]:80", "Status": None, "Tags": {"role": "db"}}
    assert record["State"] == ""


@pytest.mark.parametrize(
    ("name", "body", "command", "outcome", "more"),
    [
        ("forget", {"Node": "x"}, Forget("x"), ForgetOutcome(["c"], ["u"], ["s"]), {}),
        (
            "forget-many",
            {"Nodes": ["x", "a"]},
            ForgetMany(["x", "a"]),
            ForgetManyOutcome(["a"], ["c"], ["u"], ["s"]),
            {"Alive": ["a"]},
        ),
    ],
)
def test_forgetting_is_answered_with_the_members_by_result_and_with_empty_lists_if_it_is_refused(
    name, body, command, outcome, more
):
    client = Client(view="gossipd")
    client.backend.results[type(command)] = outcome, ""
    expected = {"Confirmed": ["c"], "Silent": ["s"], "Unconfirmed": ["u"], **more}
    assert client.ask({"Command": name, "Seq": 1}, body) == [ok(1), expected]
    assert client.backend.commands == [command]
    client.backend.refuse = "no"
    assert client.ask({"Command": name, "Seq": 2}, body) == [{"Error": "no", "Seq": 2}, dict.fromkeys(expected, [])]


def test_the_invitation_commands_pass_on_their_fields_and_reply_with_the_result():
    client = Client(view="gossipd")
    invitations = client.backend.invitations
    for command, body, expected in (
        ("invite", [{"Uses": 300, "Ttl": 86400, "Address": "gw:80"}], invitations.made | {"Uses": 300}),
        ("accept", [{"Line": "gw/code"}], invitations.accepted),
        ("invitations", [], {"Invitations": [invitations.made]}),
        ("revoke", [{"Id": 3}], {"Revoked": 1}),
        ("revoke", [{"Id": 300}], {"Revoked": 0}),
    ):
        assert client.ask({"Command": command, "Seq": 1}, *body) == [ok(1), expected]
    assert invitations.asked == [(300, 86400, "gw:80"), ("gw/code",)]


def test_each_reading_command_replies_with_its_own_part_of_the_daemons_state():
    client = Client(view="gossipd")
    backend = client.backend
    backend.set, backend.failure_ages = [{"Key": "node.name"}], {"beta": 5.0}
    backend.coordinates["beta"] = Coordinate((1.0,), 2.0, 3.0, 4.0)
    coordinate = {"Coord": {"Adjustment": 3.0, "Error": 2.0, "Height": 4.0, "Vec": [1.0]}, "Ok": True}
    for command, body, expected in (
        ("settings", [], {"Settings": [{"Key": "node.name"}]}),
        ("failure-ages", [], {"Ages": {"beta": 5.0}}),
        ("health", [], backend.health_body()),
        ("get-coordinate", [{"Node": "beta"}], coordinate),
    ):
        assert client.ask({"Command": command, "Seq": 1}, *body) == [ok(1), expected]


@pytest.mark.parametrize("chosen", ["replay", "own_client", "confirm"])
def test_each_option_of_a_join_reaches_the_backend(chosen):
    async def join(addresses, replay, own_client, confirm):
        raise FailedWithResult(repr({"replay": replay, "own_client": own_client, "confirm": confirm}), len(addresses))

    options = {name: name == chosen for name in ("replay", "own_client", "confirm")}
    client = Client(view="gossipd" if options["own_client"] else "")
    client.backend.join = join
    body = {"Existing": ["a", "b"], "Replay": options["replay"], "Confirm": options["confirm"]}
    assert client.ask({"Command": "join", "Seq": 1}, body) == [{"Error": repr(options), "Seq": 1}, {"Num": 2}]
