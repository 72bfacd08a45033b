"""Short histories of restarts with real daemons and Serf's agents. tests/sim/histories/ tries many more."""

from __future__ import annotations

import signal

import pytest

from tests.support.processes import wait_until, wait_until_all_see

pytestmark = pytest.mark.slow

PEERS = pytest.mark.parametrize("kind", ["gossipd", "serf"])


def machine(lab, name, kind="gossipd", **options):
    """Return an agent that keeps a snapshot, and records the user events that it runs."""
    record = lab.directory / f"{name}.ran"
    record.touch()
    flags = [f"--snapshot={lab.directory}/{name}.snapshot", f"--event-handler=user=echo $SERF_USER_EVENT >>{record}"]
    return lab.agent(kind, name, options=flags, **options)


def send(agent, name):
    status, _, warning = agent.ctl("event", "--no-coalesce", name)
    assert status == 0
    return warning


def ran_until(lab, agent, name):
    """Wait until the agent has run the event `name`, and return all that it has run."""
    record = lab.directory / f"{agent.name}.ran"
    wait_until(lambda: name in record.read_text().split(), f"{agent} runs {name}")
    return record.read_text().split()


def end(agent, number=signal.SIGINT):
    agent.signal(number)
    agent.wait_for_exit()


@PEERS
def test_a_new_machine_that_is_dialled_runs_old_events_only_on_request(lab, kind):
    old, seed = machine(lab, "old", kind), machine(lab, "seed")
    old.start()
    assert send(old, "reboot") == ""
    seed.start()
    old.join(seed.gossip)
    send(old, "marker")
    assert ran_until(lab, seed, "marker") == ["marker"]
    assert seed.ctl("join", "--replay", old.gossip)[0] == 0
    assert ran_until(lab, seed, "reboot") == ["marker", "reboot"]


@PEERS
def test_an_event_before_the_rejoin_survives_a_restart_and_runs_once_everywhere(lab, kind):
    a, b = machine(lab, "a"), machine(lab, "b", kind)
    lab.start_cluster(a, b)
    end(a)
    send(b, "missed")
    ran_until(lab, b, "missed")
    b.pause()
    a.start()
    assert "not found its cluster" in send(a, "early")
    ran_until(lab, a, "early")
    end(a, signal.SIGTERM)
    assert (lab.directory / "a.snapshot").stat().st_mode & 0o777 == 0o600
    a.start()
    b.resume()
    assert ran_until(lab, b, "early") == ["missed", "early"]
    assert ran_until(lab, a, "missed") == ["early", "missed"]


def test_a_waiting_event_is_on_the_disk_when_it_is_reported_as_sent(lab):
    snapshot = lab.directory / "a.snapshot"
    a, b = lab.agent("gossipd", "a", options=[f"--snapshot={snapshot}"]), machine(lab, "b")
    lab.start_cluster(a, b)
    end(a)
    b.pause()
    a.start()
    for count in range(1, 4):
        send(a, f"early{count}")
        assert snapshot.read_text().count("# unsent: ") == count
    end(a, signal.SIGKILL)
    b.resume()
    a.start()
    assert ran_until(lab, b, "early3").count("early3") == 1


@pytest.mark.parametrize(
    ("order", "expected"), [("lb a b c", "a b c new"), ("a b c lb", "a b c new"), ("b c lb", "a new")]
)
def test_after_a_start_a_file_gains_members_at_once_and_keeps_those_that_may_be_booting(lab, order, expected):
    agents = {name: machine(lab, name) for name in ("lb", "a", "b", "c")}
    lb, new = agents["lb"], machine(lab, "new")
    template, file = lab.directory / "names.j2", lab.directory / "names"
    template.write_text("{% for m in members if m.name != 'lb' %}{{ m.name }} {% endfor %}")
    lab.start_cluster(*agents.values())
    assert lb.ctl("render", str(template), str(file))[::2] == (0, "")
    statuses = dict.fromkeys(agents, "alive")
    for name in order.split():
        end(agents[name])
        statuses[name] = "left"
        wait_until_all_see([agent for agent in agents.values() if agent.running], statuses)
    lab.start(lb, new)
    lb.join(*(agent.gossip for agent in (new, agents["a"]) if agent.running))
    assert lb.ctl("render", str(template), str(file))[::2] == (0, "")
    assert file.read_text().strip() == expected
