"""When the instances of a departed member go out because its machine is silent, and when they must not."""

from __future__ import annotations

import pytest

from gossipd.core.commands import SetTags
from gossipd.core.serf.members.lost_machines import CONNECTIONS_MAX, LOST_AFTER_S, REVIEW_S
from tests.sim.histories.checker import check_history, new_world
from tests.sim.histories.fleet import Fleet
from tests.sim.world import SILENT, STOPPED

BEFORE = f"wait {LOST_AFTER_S - 5}"
AFTER = f"wait {LOST_AFTER_S + 3 * REVIEW_S}"


def play(history, fleet=None):
    """Apply the steps. Only c has the service db. `dark` and `refuse` change a machine whose daemon is not running."""
    fleet = fleet or Fleet(new_world(1))
    for step in history.split(";"):
        kind, *names = step.split()
        if kind in ("dark", "refuse"):
            fleet._world.hosts[names[0]].state = SILENT if kind == "dark" else STOPPED
        else:
            fleet.apply(step)
    return fleet


def uses(fleet, service="db"):
    """Return the addresses in a's DNS, after checking that its file and its API agree."""
    process = fleet._processes["a"]
    assert process.in_dns(service) == process.in_file(service)
    assert process.api_agrees_with_dns(service)
    return sorted(process.in_dns(service))


@pytest.mark.parametrize(
    ("history", "is_used"),
    [
        (f"cut c; {BEFORE}", True),
        (f"cut c; {AFTER}", False),
        (f"cut c; wait 30; refuse c; {AFTER}", False),  # A stranger has got the address.
        (f"cut c; {AFTER}; refuse c; wait 60", False),
        ("cut c; wait 60; refuse c; restart a; wait 30; restart a; wait 200", True),
        ("cut c; wait 60; refuse c; restart a; wait 30; restart a; wait 240", False),
        (f"cut c; wait 60; kill a; start c; wait 20; kill c; wait 20; start a; {AFTER}", True),
        (f"cut c; {AFTER}; refuse c; restart a; wait 3", False),
        (f"cut c; {AFTER}; refuse c; restart a; wait 30; restart a; wait 30", False),
        (f"cut c; {AFTER}; start c; wait 5", True),
        (f"cut c; {AFTER}; start c; wait 5; kill c; wait 30; restart a; wait 30", True),
        (f"stop a; cut c; wait 20; start a; wait 20; {AFTER}", False),
        (f"kill c; {AFTER}", True),
        (f"stop_daemon c; {AFTER}", True),
        (f"kill c; wait 60; dark c; {BEFORE}", True),
        (f"kill c; wait 60; dark c; {AFTER}", False),
        (f"stop_daemon c; wait 60; dark c; {AFTER}", False),
        ("stop_daemon c; wait 60; dark c; wait 200; refuse c; wait 20; dark c; wait 200", True),
    ],
)
def test_the_last_instance_is_out_once_its_machine_has_been_silent_for_five_minutes(history, is_used):
    assert uses(play(f"new a b c; wait 5; {history}")) == (["10.1.0.3"] if is_used else [])


@pytest.mark.parametrize(
    "history",
    [
        "new a b c; wait 5; split a",
        "new a b c d e; wait 5; split a b",
        "new a b c; wait 5; stop_daemon c; wait 20; split a",
        "new a b c d e; wait 5; split a b; wait 60; restart a",
    ],
)
def test_a_node_that_is_cut_off_keeps_the_instance(history):
    assert uses(play(f"{history}; {AFTER}; {AFTER}")) == ["10.1.0.3"]


def test_the_history_checker_expects_a_silent_machine_to_be_out():
    assert check_history("new a b c; wait 5; cut c; wait 320")["3 lost machines"] == 2


def test_the_five_minutes_begin_when_the_node_is_connected_again():
    fleet = play(f"new a b c d; wait 5; split a; wait 20; cut c; {AFTER}; heal; wait 200")
    assert uses(fleet) == ["10.1.0.3"]
    assert uses(play("wait 200", fleet)) == []


def test_in_a_cluster_of_two_the_silent_peer_is_out():
    fleet = play(f"new a c; wait 5; cut c; {AFTER}")
    assert uses(fleet) == [] and fleet._processes["a"]._readiness.uncertain_reason() == ""


def test_most_instances_are_out_if_the_rest_of_the_cluster_responds():
    fleet = play(f"new a b c d; wait 5; cut b d; {BEFORE}")
    assert uses(fleet, "web") == ["10.1.0.1", "10.1.0.2", "10.1.0.4"]
    assert uses(play("wait 40", fleet), "web") == ["10.1.0.1"]


def test_a_server_elsewhere_outlasts_the_machine_that_has_checked_it():
    fleet = play("new a b c; wait 5")
    fleet._world.command("c", SetTags({"service:cache": "81:::81,82@10.9.9.9"}))
    process = play(f"wait 5; cut c; {BEFORE}", fleet)._processes["a"]
    assert process.in_dns("cache") == {"10.1.0.3": {81}, "10.9.9.9": {82}}
    play("wait 40", fleet)
    assert process.in_dns("cache") == {"10.9.9.9": {82}}


@pytest.mark.slow
def test_a_round_has_a_limited_number_of_connections(monkeypatch):
    names = "bcdefghijkl"
    fleet = play(f"new a {' '.join(names)}; wait 5; stop_daemon {' '.join(names)}; wait 30")
    tried = []
    monkeypatch.setattr(fleet._processes["a"].node._memberlist, "connect", lambda member, *_: tried.append(member.name))
    play(f"wait {REVIEW_S}", fleet)
    assert len(tried) == CONNECTIONS_MAX
    play(f"wait {REVIEW_S}", fleet)
    assert set(tried) == set(names)
