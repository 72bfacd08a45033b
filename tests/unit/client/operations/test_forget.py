"""Selecting and forgetting members."""

from __future__ import annotations

from functools import partial

import pytest

from gossipd.client.blocking import (
    Client,
    ClientError,
    ConnectionLost,
    Forgotten,
    Member,
    TimedOut,
    Unreachable,
)
from gossipd.client.operations import forget
from gossipd.client.operations.forget import (
    FailureTimesUnavailable,
    ForgetResult,
    MembersAlive,
    Selection,
    UnknownMembers,
    View,
    forget_members,
    read_view,
    select_by_age,
    select_by_name,
)
from gossipd.core.commands import ForgetMany, ForgetManyOutcome
from tests.unit.client.troubles import trouble_record
from tests.unit.daemon.rpc.fakes import a_member

HOUR_S = 3600.0


@pytest.fixture
def connect(daemon):
    return partial(Client, daemon.path)


def a_view(statuses, failed_s, isolated_s=None, reasons=None, since=0.0):
    """Return a view of alpha, of the members in `statuses`, and of those in `failed_s`, which are failed or "old"."""
    statuses = {"alpha": "alive"} | statuses | {name: "failed" for name in failed_s if name != "old"}
    members = {
        name: Member({"Name": name, "Status": status, "Since": since, "Reason": (reasons or {}).get(name)})
        for name, status in statuses.items()
    }
    return View(members, failed_s, isolated_s)


VIEW = a_view(
    {"beta": "alive", "db1": "left", "db2": "leaving"},
    {"web1": 2 * HOUR_S, "web2": HOUR_S, "web3": HOUR_S - 1, "old": 48 * HOUR_S},
)


# --- reading the view ---


@pytest.fixture
def backend(daemon, monkeypatch):
    """Return a backend at whose time 500 web1 has been failed for 400 s, "old" is missing, and "lost" is unlisted."""
    backend = daemon.backend
    monkeypatch.setattr(forget, "time", lambda: backend.wall(500.0))
    backend.member_list[2] = a_member("web1", 4, "failed")
    backend.member_list[2].since = backend.member_list[2].changed = 100.0
    backend.not_found = [a_member("lost", 5, "left")]
    backend.failure_ages = {"web1": 401.0, "old": 9000.0}
    backend.troubles = [a_trouble("missing", ["old"], 0.0), a_trouble("overloaded", ["beta"], 0.0)]
    return backend


def a_trouble(cause, members, since):
    return trouble_record(cause, members) | {"Since": since}


def test_the_view_has_listed_unlisted_and_missing_members(connect, backend):
    view = read_view(connect)
    assert view.names == {"alpha", "beta", "web1", "lost", "old"}
    assert (view.failed_s, view.isolated_s) == (backend.failure_ages, None)


def test_the_view_says_for_how_long_the_node_has_been_isolated(connect, backend):
    backend.troubles.append(a_trouble("isolated", [], backend.wall(470.0)))
    assert read_view(connect).isolated_s == 30.0


# --- selecting ---


def test_failed_left_and_missing_members_can_be_named():
    assert select_by_name(VIEW, ["web1", "old", "db1", "web1"]) == Selection(["db1", "old", "web1"])


def test_members_that_are_up_cannot_be_named():
    with pytest.raises(MembersAlive) as raised:
        select_by_name(VIEW, ["web1", "beta", "db2"])
    assert raised.value.names == ["beta", "db2"]


@pytest.mark.parametrize("select", [select_by_name, lambda view, names: select_by_age(view, 0.0, names)])
def test_unknown_names_select_nothing(select):
    with pytest.raises(UnknownMembers) as raised:
        select(VIEW, ["web1", "wbe2", "beta", "db"])
    assert raised.value.names == ["wbe2", "db"]


@pytest.mark.parametrize(
    ("failed_for_s", "among", "names"),
    [
        (0.0, None, ["old", "web1", "web2", "web3"]),
        (HOUR_S, None, ["old", "web1", "web2"]),
        (49 * HOUR_S, None, []),
        (HOUR_S, ["web2", "web3", "alpha", "db1"], ["web2"]),
        (0.0, [], []),
    ],
)
def test_members_are_selected_by_the_age_of_their_failure(failed_for_s, among, names):
    assert select_by_age(VIEW, failed_for_s, among) == Selection(names)


def test_a_serf_agent_cannot_select_by_age():
    with pytest.raises(FailureTimesUnavailable):
        select_by_age(a_view({}, {}, since=None), HOUR_S)


@pytest.mark.parametrize(("beta", "isolated_s"), [("alive", 0.0), ("left", None)], ids=["isolated", "the last one"])
def test_a_node_that_may_be_cut_off_selects_the_members_that_it_lost_only_if_they_are_named(beta, isolated_s):
    view = a_view({"beta": beta}, {"web1": 2 * HOUR_S, "web2": 2 * HOUR_S}, isolated_s)
    assert select_by_age(view, HOUR_S) == Selection([], maybe_running=["web1", "web2"])
    assert select_by_age(view, 3 * HOUR_S) == Selection([])
    assert select_by_age(view, HOUR_S, ["web1"]) == Selection(["web1"])


@pytest.mark.parametrize(("last_s", "isolated_s"), [(HOUR_S, None), (HOUR_S, 10.0), (10.0, HOUR_S)])
def test_a_lone_node_selects_members_that_crashed_or_failed_well_before_it_was_alone(last_s, isolated_s):
    ages_s = {"crashed": HOUR_S, "last": last_s, "close": HOUR_S + 120, "early": HOUR_S + 121}
    reasons = {"crashed": "declared dead by alpha: port refused, seen by alpha", "close": "no response"}
    selection = select_by_age(a_view({}, ages_s, isolated_s, reasons), 0.0)
    assert (selection.names, selection.maybe_running) == (["crashed", "early"], ["close", "last"])


def test_a_lone_node_without_failures_selects_nothing():
    assert select_by_age(a_view({}, {}), 0.0) == Selection([])


def test_a_member_that_is_leaving_shows_that_this_node_is_not_cut_off():
    assert select_by_age(a_view({"beta": "leaving"}, {"web1": HOUR_S}), 0.0) == Selection(["web1"])


# --- forgetting ---


def outcome_after(error_class, connect, selection):
    """Return the last progress of an operation that raises `error_class`."""
    progress = []
    with pytest.raises(error_class):
        forget_members(connect, selection, progress.append)
    return progress[-1]


def test_the_members_are_forgotten_in_one_request(connect, backend):
    backend.results[ForgetMany] = ForgetManyOutcome(["web2"], ["alpha"], ["beta"], ["gamma"]), ""
    assert forget_members(connect, Selection(["web1", "web2"])) == ForgetResult(
        forgotten={"web1"}, alive={"web2"}, confirmed={"alpha"}, unconfirmed={"beta"}, silent={"gamma"}
    )
    assert backend.commands == [ForgetMany(["web1", "web2"])]


def test_an_empty_selection_needs_no_request():
    assert forget_members(pytest.fail, Selection([])) == ForgetResult()


@pytest.mark.parametrize(("count", "length", "sizes"), [(1025, 4, [1024, 1]), (513, 250, [256, 256, 1])])
def test_batches_are_limited_in_names_and_in_bytes(connect, backend, count, length, sizes):
    backend.results[ForgetMany] = ForgetManyOutcome(), ""
    names = [str(number).zfill(length) for number in range(count)]
    assert forget_members(connect, Selection(names)).forgotten == set(names)
    assert [len(command.names) for command in backend.commands] == sizes


def test_the_size_of_a_batch_counts_bytes_and_may_reach_the_limit(connect, backend, monkeypatch):
    monkeypatch.setattr(forget, "BATCH_BYTES_MAX", 4)
    backend.results[ForgetMany] = ForgetManyOutcome(), ""
    forget_members(connect, Selection(list("\u00e4\u00f6\u00fcabc"), True))
    assert ["".join(command.names) for command in backend.commands] == ["\u00e4\u00f6", "\u00fcab", "c"]


def test_each_node_counts_by_its_worst_response():
    outcome = ForgetResult()
    outcome.add_nodes(Forgotten({"Confirmed": ["a", "b", "fails"], "Unconfirmed": ["c", "d"], "Silent": ["e"]}))
    outcome.add_nodes(Forgotten({"Confirmed": ["a", "c", "joins"], "Unconfirmed": ["b", "e"], "Silent": ["d"]}))
    assert outcome == ForgetResult(confirmed={"a"}, unconfirmed={"b", "c"}, silent={"d", "e"})


@pytest.mark.parametrize("first", ["Confirmed", "Unconfirmed", "Silent"])
def test_a_node_that_was_not_in_the_first_reply_has_not_confirmed_all(first):
    outcome = ForgetResult()
    outcome.add_nodes(Forgotten({"Confirmed": [], "Unconfirmed": [], "Silent": [], first: ["a"]}))
    outcome.add_nodes(Forgotten({"Confirmed": ["b"], "Unconfirmed": [], "Silent": []}))
    assert outcome.confirmed == set()


@pytest.mark.parametrize(
    ("error", "uncertain"),
    [(ClientError(), set()), (TimedOut(), {"web2"}), (ConnectionLost(), {"web2"}), (KeyboardInterrupt(), {"web2"})],
)
def test_after_a_failed_batch_the_progress_has_the_fate_of_each_member(connect, backend, monkeypatch, error, uncertain):
    def forget_many(client, names, original=Client.forget_many):
        if names == ["web2"]:
            raise error
        return original(client, names)

    monkeypatch.setattr(forget, "FORGET_NAMES_MAX", 1)
    monkeypatch.setattr(Client, "forget_many", forget_many)
    backend.results[ForgetMany] = ForgetManyOutcome(confirmed=["alpha"]), ""
    assert outcome_after(type(error), connect, Selection(["web1", "web2", "web3"])) == ForgetResult(
        remaining={"web2", "web3"} - uncertain, uncertain=uncertain, forgotten={"web1"}, confirmed={"alpha"}
    )


def test_no_member_is_uncertain_if_the_daemon_is_unreachable(tmp_path):
    connect = partial(Client, str(tmp_path / "none.sock"))
    assert outcome_after(Unreachable, connect, Selection(["web1"])) == ForgetResult(remaining={"web1"})
