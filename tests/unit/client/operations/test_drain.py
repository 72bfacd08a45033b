"""Draining and undraining, as operations and as calls of the client."""

from __future__ import annotations

from functools import partial
from types import SimpleNamespace

import pytest

from gossipd.client.blocking import Client, ClientError, ConnectionLost, Unreachable
from gossipd.client.drains import NotDrained, StillDrained, UnknownServices
from gossipd.client.operations import drain as operations
from gossipd.client.operations.drain import (
    DaemonStopped,
    Doubt,
    DoubtCause,
    TagsFull,
    _fallbacks,
)
from gossipd.client.records import Member
from gossipd.core.commands import QueryAnswer, SetTags, StartQuery
from gossipd.core.serf.local_node import TAGS_NOT_SENT
from gossipd.daemon.rpc.records import member_record
from tests.support.name_server import provider
from tests.unit.client.operations.drained_node import SERVICES, Clock, add_peer, change
from tests.unit.ctl.daemon import keep_tags
from tests.unit.daemon.rpc.fakes import a_member


def observed(operation, connect, names, wait_s, on_stage=lambda stage: None):
    """Run an operation, and pass a value for each call of its observer to `on_stage`."""
    observer = SimpleNamespace(
        on_changing_tags=lambda: on_stage("changing"),
        on_drained=lambda fallbacks, daemon: on_stage(
            SimpleNamespace(fallbacks=fallbacks, is_gossipd=daemon.is_gossipd, survives_restart=daemon.keeps_tags)
        ),
        on_services_down=on_stage,
        on_verifying=lambda: on_stage("verifying"),
    )
    return operation(connect, names, wait_s, observer)


drain = partial(observed, operations.drain)
undrain = partial(observed, operations.undrain)
both = pytest.mark.parametrize("operation", [drain, undrain])


@pytest.fixture(autouse=True)
def clock(monkeypatch):
    return Clock(monkeypatch)


@pytest.fixture
def backend(daemon):
    return add_peer(daemon.backend)


@pytest.fixture
def tags(backend):
    return keep_tags(backend, SERVICES)


@pytest.fixture
def connect(daemon):
    return partial(Client, daemon.path)


def states(result):
    return {instance.name: instance.state for instance in result.instances}


def raised_by(error_class, function, *arguments):
    with pytest.raises(error_class) as raised:
        function(*arguments)
    return raised.value


def pinged(backend):
    (query,) = (command for command in backend.commands if isinstance(command, StartQuery))
    return sorted(query.nodes)


# --- drain ---


def test_a_drain_sets_a_tag_and_waits(connect, tags, clock):
    stages = []
    result = drain(connect, ["web"], 5.0, lambda stage: stages.append((stage, "drain:web" in tags, clock.now)))
    assert tags == SERVICES | {"drain:web": "yes"}
    assert (result.node, states(result), result.doubt, result.is_alone) == ("alpha", {"web": "drained"}, None, False)
    assert stages == [
        ("changing", False, 0.0),
        (SimpleNamespace(fallbacks={}, is_gossipd=True, survives_restart=True), True, 0.0),
        ("verifying", True, 5.0),
    ]


def test_without_names_the_whole_machine_is_drained(connect, tags):
    assert states(drain(connect, [], 0.0)) == {"api": "drained", "web": "drained"}
    assert tags == SERVICES | {"drain": "yes"}


@both
def test_an_unknown_service_changes_nothing(connect, backend, tags, operation):
    error = raised_by(UnknownServices, operation, connect, ["wbe", "api", "db"], 0.0, pytest.fail)
    assert (error.names, error.known, backend.commands) == (["wbe", "db"], ["api", "web"], [])


@both
def test_a_machine_without_services_has_nothing_to_change(connect, backend, operation):
    error = raised_by(UnknownServices, operation, connect, [], 0.0)
    assert (error.names, error.known, backend.commands) == ([], [], [])


@pytest.mark.parametrize(
    ("value", "names", "fallbacks"),
    [("80:drained", [], {"web": []}), ("80:down:refused", [], {"web": ["beta"]}), ("80:drained", ["api"], {})],
)
def test_a_drain_reports_the_services_that_are_up_nowhere_else(connect, backend, tags, value, names, fallbacks):
    backend.member_list[1] = a_member("beta", 12, tags=SERVICES | {"service:web": value})
    stages = []
    drain(connect, names, 0.0, stages.append)
    assert stages[1].fallbacks == fallbacks


def test_the_fallbacks_of_a_service_are_its_own_instances_that_are_used(connect, backend, tags):
    backend.member_list[1:] = [
        a_member("beta", 12, tags={"service:web": "80:down:refused"}),
        a_member("gamma", 13, "failed", tags={"service:api": "9000"}),
        a_member("omega", 14, tags={"service:web": "80:down:timeout"}),
    ]
    stages = []
    drain(connect, [], 0.0, stages.append)
    assert stages[1].fallbacks == {"api": ["gamma"], "web": ["beta", "omega"]}


def test_the_drained_node_is_no_fallback_even_if_the_member_list_still_shows_it_as_up():
    def member(name, value):
        return Member(member_record(provider(name, "192.0.2.1", value), float))

    members = [member("alpha", "80"), member("beta", "80:drained")]
    assert _fallbacks(["web"], "alpha", members) == {"web": []}


def test_a_drain_reports_that_it_would_not_survive_a_restart(connect, backend, tags):
    backend.numbers.clear()
    stages = []
    drain(connect, [], 0.0, stages.append)
    assert stages[1] == SimpleNamespace(fallbacks={}, is_gossipd=True, survives_restart=False)


def test_full_tags_have_no_room_for_a_drain(connect, backend, tags):
    change(backend, {"note": "x" * 460})
    assert "exceeds limit" in str(raised_by(TagsFull, drain, connect, ["web"], 0.0))


@pytest.mark.parametrize(
    ("names", "deleted", "lost"),
    [
        (["api", "web"], ["drain:web"], ["web"]),
        (["api", "web"], ["service:api"], ["api"]),
        ([], ["drain"], ["api", "web"]),
        ([], list(SERVICES), []),
    ],
)
def test_a_drain_that_ends_during_the_wait_is_an_error(connect, backend, tags, clock, names, deleted, lost):
    clock.on_sleep = lambda: change(backend, {}, deleted)
    assert raised_by(NotDrained, drain, connect, names, 1.0).names == lost


def test_a_node_that_is_leaving_is_not_mistaken_for_a_slow_broadcast(connect, backend, tags):
    backend.refuse, backend.refuse_detail = TAGS_NOT_SENT, "this node is leaving or has left"
    assert type(raised_by(ClientError, drain, connect, [], 0.0)) is ClientError


# --- delivery ---


@both
@pytest.mark.parametrize(
    ("cut", "doubt"),
    [
        (lambda backend: backend.numbers.update(isolated_s="0"), Doubt(DoubtCause.ISOLATED)),
        (
            lambda backend: backend.results.update({SetTags: (None, TAGS_NOT_SENT)}),
            Doubt(DoubtCause.BROADCAST_TIMED_OUT),
        ),
        (lambda backend: backend.parts.clear(), Doubt(DoubtCause.PING_UNANSWERED, ["beta"])),
        (
            lambda backend: backend.parts.__setitem__(0, QueryAnswer("alpha", ack=True)),
            Doubt(DoubtCause.PING_UNANSWERED, ["beta"]),
        ),
        (
            lambda backend: backend.member_list.__setitem__(1, a_member("beta", 12, "failed")),
            Doubt(DoubtCause.NONE_ALIVE),
        ),
        (
            lambda backend: (backend.member_list.pop(), backend.numbers.update(files_wait_until="x")),
            Doubt(DoubtCause.CLUSTER_NOT_FOUND),
        ),
        (lambda backend: backend.numbers.update(files_wait_until="x"), None),
    ],
)
def test_a_change_that_others_may_not_know_stays_in_effect(connect, backend, tags, operation, cut, doubt):
    change(backend, {"drain:web": "yes"} if operation is undrain else {})
    cut(backend)
    assert operation(connect, ["web"], 0.0).doubt == doubt
    assert ("drain:web" in tags) == (operation is drain)


@pytest.mark.parametrize(
    ("error", "doubt"),
    [
        (ConnectionLost("gone"), Doubt(DoubtCause.DAEMON_STOPPED)),
        (ClientError("busy"), Doubt(DoubtCause.PING_REJECTED, error="busy")),
    ],
)
def test_a_ping_that_cannot_be_sent_is_a_doubt(connect, tags, monkeypatch, error, doubt):
    def query(client, name, nodes):
        raise error

    monkeypatch.setattr(Client, "query", query)
    assert drain(connect, [], 0.0).doubt == doubt


def test_only_three_members_are_pinged(connect, backend, tags):
    backend.member_list += [a_member(f"m{number}", number) for number in range(20, 24)]
    drain(connect, [], 0.0)
    assert len(pinged(backend)) == 3


@pytest.mark.parametrize(("others", "expected"), [([a_member("beta", 12)], ["beta"]), ([], ["shaky"])])
def test_a_suspect_is_pinged_only_if_no_other_member_is_alive(connect, backend, tags, others, expected):
    backend.member_list[1:] = [a_member("shaky", 20, state="suspect"), a_member("dead", 21, "failed"), *others]
    drain(connect, [], 0.0)
    assert pinged(backend) == expected


def test_a_node_whose_peers_have_left_is_alone_and_has_no_doubt(connect, backend, tags):
    backend.member_list[1] = a_member("beta", 12, "left")
    result = drain(connect, [], 0.0)
    assert (result.is_alone, result.doubt) == (True, None)


@pytest.mark.parametrize("status", ["failed", "leaving"])
def test_a_peer_that_is_neither_alive_nor_has_left_is_a_doubt(connect, backend, tags, status):
    backend.member_list[1] = a_member("beta", 12, status)
    result = drain(connect, [], 0.0)
    assert (result.is_alone, result.doubt) == (False, Doubt(DoubtCause.NONE_ALIVE))


@pytest.mark.parametrize(
    ("responding", "doubt"), [(["gamma"], None), ([], Doubt(DoubtCause.PING_UNANSWERED, ["beta", "gamma"]))]
)
def test_one_response_to_the_ping_is_enough(connect, backend, tags, monkeypatch, responding, doubt):
    monkeypatch.setattr("gossipd.client.operations.drain.sample", lambda names, count: names[::-1])
    backend.member_list.append(a_member("gamma", 13))
    backend.parts = [QueryAnswer(name, ack=True) for name in ("alpha", *responding)]
    assert drain(connect, [], 0.0).doubt == doubt


@both
def test_the_daemon_may_restart_for_up_to_ten_seconds(connect, tags, clock, operation):
    def restart_for(seconds):
        def connect_unless_down():
            if stages and clock.now < seconds:
                raise Unreachable
            return connect()

        stages = []
        clock.now = 0.0
        return operation(connect_unless_down, [], 0.0, stages.append)

    assert restart_for(9.8).doubt is None
    raised_by(DaemonStopped, restart_for, 10.2)


# --- undrain ---


def test_undrain_ends_the_named_drains_or_else_that_of_the_machine_first_and_leaves_other_tags(
    connect, backend, tags, clock
):
    change(backend, {"drain:web": "yes", "drain:api": "yes", "drain:pipe": "clogged", "drain:old": "yes"})
    result = undrain(connect, ["web"], 60.0)
    assert (states(result), result.obsolete) == ({"web": "up"}, []) and {"drain:api", "drain:old"} < tags.keys()
    change(backend, {"drain": "yes"})
    result = undrain(connect, [], 60.0)
    assert (states(result), result.remaining, result.not_up) == ({"api": "drained", "web": "up"}, ["api", "old"], [])
    result = undrain(connect, [], 60.0)
    assert (states(result), result.obsolete, result.remaining) == ({"api": "up", "web": "up"}, ["old"], [])
    assert (tags, clock.now) == (SERVICES | {"drain:pipe": "clogged"}, 0.0)


def test_undrain_returns_as_soon_as_the_named_service_is_up(connect, backend, tags, clock):
    change(backend, {"drain:web": "yes", "service:web": "8080:down:starting", "service:api": "9000:down:refused"})
    clock.on_sleep = lambda: clock.now > 0.3 and change(backend, {"service:web": "8080"})
    stages = []
    assert states(undrain(connect, ["web"], 60.0, stages.append)) == {"web": "up"}
    assert stages == ["changing", *2 * [["web"]], "verifying"]
    assert clock.now == pytest.approx(0.4)


def test_undrain_waits_for_the_last_of_its_services(connect, backend, tags, clock):
    change(backend, {"drain": "yes", "service:web": "8080:down:starting", "service:api": "9000:down:refused"})
    recoveries = [{"service:api": "9000"}, {"service:web": "8080"}]
    clock.on_sleep = lambda: change(backend, recoveries.pop(0))
    stages = []
    undrain(connect, [], 60.0, stages.append)
    assert stages[1:-1] == [["api", "web"], ["web"]]


def test_undrain_waits_no_longer_than_it_may(connect, backend, tags, clock):
    change(backend, {"drain:web": "yes", "service:web": "8080:down:refused"})
    assert states(undrain(connect, [], 0.5)) == {"api": "up", "web": "down"}
    assert clock.now == pytest.approx(0.5)


def test_undrain_does_not_wait_for_a_service_that_is_drained_again(connect, backend, tags, clock):
    change(backend, {"drain:web": "yes", "service:web": "8080:down:refused"})
    clock.on_sleep = lambda: change(backend, {"drain:web": "yes"})
    assert (states(undrain(connect, ["web"], 1.0)), clock.now) == ({"web": "drained"}, 0.2)


def test_a_service_that_is_down_counts_neither_as_drained_nor_as_still_drained(connect, backend):
    backend.tags = {"service:web": "80:down:refused"}
    with connect() as client:
        assert client.undrain() == ["web"]
        assert "does not announce web as drained" in str(raised_by(ClientError, client.drain))


def test_one_service_of_a_drained_machine_cannot_be_undrained(connect, backend, tags):
    change(backend, {"drain": "yes", "drain:web": "yes", "drain:old": "yes"})
    error = raised_by(StillDrained, undrain, connect, ["old", "web"], 0.0)
    assert (error.names, error.command) == (["web"], "gossipctl undrain")
    raised_by(UnknownServices, undrain, connect, ["wbe"], 0.0)
    assert undrain(connect, ["old"], 0.0).obsolete == ["old"]
    assert tags == SERVICES | {"drain": "yes", "drain:web": "yes"}


def test_services_and_drains_are_reported_in_alphabetical_order(connect, backend):
    names = list("fedcba")
    keep_tags(backend, {f"service:{name}": "80" for name in names} | {"drain:z": "yes", "drain:y": "yes"})
    with connect() as client:
        assert client.drain(*names) == client.drain() == sorted(names)
    assert raised_by(StillDrained, undrain, connect, names, 0.0).names == sorted(names)
    assert undrain(connect, [], 0.0).remaining == [*sorted(names), "y", "z"]
    assert undrain(connect, [], 0.0).obsolete == ["y", "z"]


@pytest.mark.parametrize(
    ("key", "names", "obsolete"), [("drain:old", ["old"], ["old"]), ("drain:old", [], ["old"]), ("drain", [], [])]
)
def test_a_machine_without_services_can_remove_its_drains(connect, backend, key, names, obsolete):
    tags = keep_tags(backend, {key: "yes"})
    result = undrain(connect, names, 60.0)
    assert (result.obsolete, result.instances, tags) == (obsolete, [], {})


def test_a_tag_that_was_set_to_drained_by_hand_is_explained(connect, backend, tags, clock):
    change(backend, {"service:web": "8080:drained", "service:api": "9000:drained"})
    error = raised_by(StillDrained, undrain, connect, [], 60.0)
    assert (error.names, clock.now) == (["api", "web"], 0.0)
    assert error.command == "gossipctl tags set service:api=9000 service:web=8080"


# --- the calls of the client ---


def test_the_client_rejects_an_unknown_service_and_stays_usable(connect, tags):
    with connect() as client:
        for call in (client.drain, client.undrain):
            assert str(raised_by(ClientError, call, "web", "wbe")) == "this node has no service named 'wbe'"
        assert tags == SERVICES
        assert (client.drain("web"), client.drain(), client.undrain()) == (["web"], ["api", "web"], ["api"])
        assert (client.drain("web", "api"), client.undrain("web")) == (["api", "web"], ["web"])


def test_the_client_does_not_report_a_drain_that_the_node_does_not_announce(connect, backend):
    backend.tags = SERVICES
    with connect() as client, pytest.raises(ClientError, match="does not announce api, web as drained"):
        client.drain()


@pytest.mark.parametrize(
    ("more_tags", "explanation"),
    [
        ({"drain": "yes"}, "another client has drained again"),
        ({"drain:web": "yes"}, "another client has drained again"),
        (
            {"drain": "no", "drain:old": "yes"},
            "the service's tag was set to PORT:drained by hand; to change it, run: gossipctl tags set service:web=80",
        ),
    ],
)
def test_the_client_says_why_a_service_is_still_drained(connect, backend, more_tags, explanation):
    backend.tags = {"service:web": "80:drained"} | more_tags
    names = [] if more_tags.get("drain") == "yes" else ["web"]
    with connect() as client:
        assert str(raised_by(ClientError, client.undrain, *names)) == f"still drained: web, because {explanation}"
