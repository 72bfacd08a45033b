"""Batched runs with --pause and --wait, the warning about a second run, and ranges in --node."""

from __future__ import annotations

import json
import shlex
import time

import pytest

from gossipd.client.operations.readiness import SETTLE_S
from gossipd.client.operations.rolling import REJOIN_S
from gossipd.core.serf.config import SerfConfig
from gossipd.core.serf.messages import QueryMessage, encode_query
from gossipd.core.serf.queries.filters import encode_filters
from gossipd.ctl.commands.query.nodes import WORD_LENGTH_MAX, node_values
from gossipd.ctl.commands.query.resume import CLAUSES_MAX
from tests.support.jsondocs import schema_problems
from tests.support.virtual_cluster import install_cluster

WEB = "service:web"
ALL = [["web1"], ["web2"], ["web3"]]


@pytest.fixture
def cluster(monkeypatch):
    return install_cluster(monkeypatch)


@pytest.fixture
def roll(ctl, cluster):
    """Return a function that deploys to the web servers, one at a time, with further options."""
    return lambda *options: ctl("query", "--tag=role=web", "--batch=1", *options, "deploy")


def test_a_pause_separates_the_batches_and_does_not_follow_the_last(roll, cluster):
    assert roll("--pause=30s")[::2] == (0, "")
    assert [round(query.at) for query in cluster.sent] == [0, 30, 60] and round(cluster.now) == 60


@pytest.mark.parametrize(
    ("text", "seconds"),
    [("0", 0), ("45", 45), ("1.5m", 90), ("1m30s", 90), ("2min", 120), ("30 sec", 30), ("1 hour 1 minute", 3660)],
)
def test_durations_are_read_as_people_type_them(roll, cluster, text, seconds):
    assert roll("--pause", text)[0] == 0 and round(cluster.sent[1].at) == seconds


@pytest.mark.parametrize("option", ["--pause", "--wait"])
@pytest.mark.parametrize("text", ["-1", "soon", "1 30", "2 moons", "inf", "m"])
def test_an_invalid_duration_sends_nothing(roll, cluster, option, text):
    code, _, err = roll(f"{option}={text}")
    assert (code, cluster.sent) == (2, []) and "is not a duration" in err


@pytest.mark.parametrize("option", ["--pause", "--wait"])
def test_pause_and_wait_need_batches(ctl, cluster, option):
    code, _, err = ctl("query", option, "1m", "deploy")
    assert (code, cluster.sent) == (2, []) and f"{option} needs --batch" in err


@pytest.mark.parametrize("wait", ["0", "1m"])
def test_healthy_members_cost_only_the_settling_time_even_if_the_wait_is_shorter(roll, cluster, wait):
    assert roll("--wait", wait)[::2] == (0, "")
    assert cluster.batches() == ALL and 3 * SETTLE_S <= cluster.now < 3 * SETTLE_S + 2


def test_a_reboot_that_begins_within_the_pause_is_awaited(roll, cluster):
    def reboot(name):
        cluster.set_status(name, "left", after_s=20)
        cluster.set_tag(name, WEB, "80:down:starting", after_s=50)
        cluster.set_status(name, "alive", after_s=50)
        cluster.set_tag(name, WEB, "80", after_s=60)

    cluster.script = reboot
    assert roll("--pause=25s", "--wait=1m")[::2] == (0, "")
    times = [query.at for query in cluster.sent] + [cluster.now]
    assert all(later - earlier >= 60 + SETTLE_S for earlier, later in zip(times, times[1:], strict=False))


@pytest.mark.parametrize(
    ("value", "why"),
    [
        ("80:down:refused", "its service web is down (connection refused)"),
        ("80:down:starting", "its service web is down (it has not been checked yet)"),
        ("80:drained", "its service web is drained"),
        (None, "its service web is no longer announced"),
    ],
)
def test_a_service_that_breaks_after_the_script_has_returned_stops_the_run(roll, cluster, value, why):
    cluster.script = lambda name: cluster.set_tag(name, WEB, value, after_s=5.1)
    code, out, err = roll("--wait=1m", "--json")
    assert (code, cluster.batches()) == (4, [["web1"]])
    assert err.splitlines() == [
        "gossipctl: note: the command below does not repeat or verify the batches that are done; "
        "resume only when web1 is back",
        f"gossipctl: stopped: web1 is not back after 1m: {why}. To resume: gossipctl query --batch 1 --wait 1m "
        "--output json '--node=web[2-3]' -- deploy",
    ]
    document = json.loads(out)
    assert document["not_back"] == [{"node": "web1", "services": ["web"], "why": why}]
    assert schema_problems(document, "QUERY") == []


def test_a_crash_that_the_member_list_does_not_show_yet_stops_the_run(roll, cluster):
    cluster.script = lambda name: cluster.set_status(name, "failed", after_s=SETTLE_S - 0.1, lag_s=999)
    code, _, err = roll("--wait=30s")
    assert (code, cluster.batches()) == (4, [["web1"]]) and "it does not confirm that it runs with web up" in err


def test_a_verdict_that_the_member_list_does_not_show_yet_stops_the_run(roll, cluster):
    cluster.script = lambda name: cluster.set_tag(name, WEB, "80:down:timeout", after_s=1, lag_s=999)
    assert (roll("--wait=30s")[0], cluster.batches()) == (4, [["web1"]])


@pytest.mark.parametrize(
    ("status", "why"), [("suspect", "is suspect"), ("failed", "has failed"), ("left", "has left the cluster")]
)
def test_a_member_without_services_must_be_alive(roll, cluster, status, why):
    cluster.add("web1", {"role": "web"})
    cluster.script = lambda name: cluster.set_status(name, status, after_s=2)
    _, out, err = roll("--wait=30s")
    assert f"stopped: web1 is not back after 30s: it {why}. " in err and "not back     1  web1\n" in out


def test_the_settling_time_starts_again_after_a_break(roll, cluster):
    cluster.set_tag("web1", WEB, "80:down:refused", after_s=4)
    cluster.set_tag("web1", WEB, "8080", after_s=5)
    assert roll("--wait=1m")[0] == 0 and cluster.sent[1].at >= 5 + SETTLE_S


def test_a_service_that_keeps_flapping_stops_the_run_in_time(roll, cluster):
    for second in range(2, 200, 4):
        cluster.set_tag("web1", WEB, "80:down:refused", after_s=second)
        cluster.set_tag("web1", WEB, "80", after_s=second + 1)
    assert (roll("--wait=30s")[0], cluster.batches()) == (4, [["web1"]]) and cluster.now < 30 + SETTLE_S


def test_services_that_were_not_up_before_do_not_count_but_are_named(roll, cluster):
    cluster.add("web2", {"role": "web", WEB: "80", "service:db": "5432:down:refused", "service:new": "1:down:starting"})
    warning = "gossipctl: warning: --wait ignores services that are not up now: db on web2; new on web2\n"
    assert roll("--wait=1m")[::2] == (0, warning)


@pytest.mark.parametrize(("state", "up_after_s"), [("80:down:starting", 1), ("80:down:refused", 3)])
def test_a_service_that_comes_up_before_its_batch_counts(roll, cluster, state, up_after_s):
    name = "web1" if "starting" in state else "web2"
    cluster.add(name, {"role": "web", WEB: state})
    cluster.set_tag(name, WEB, "80", after_s=up_after_s)
    cluster.script = lambda node: cluster.set_tag(name, WEB, "80:down:refused") if node == name else None
    assert f"stopped: {name} is not back" in roll("--wait=10s")[2]


def test_the_last_batch_is_verified_too(roll, cluster):
    cluster.script = lambda name: cluster.set_status(name, "left", after_s=15) if name == "web3" else None
    code, _, err = roll("--pause=20s", "--wait=1m")
    assert (code, cluster.batches()) == (4, ALL)
    assert err == (
        "gossipctl: stopped: web3 is not back after 1m: it has left the cluster. "
        "No member is left to run the script, so do not repeat it\n"
    )


@pytest.mark.parametrize(("victim", "state"), [("web1", "not back"), ("web3", "not ready")])
def test_a_member_of_another_batch_that_has_just_died_stops_the_run(roll, cluster, victim, state):
    cluster.script = lambda name: cluster.set_status(victim, "failed", SETTLE_S - 1, 20) if name == "web2" else None
    code, _, err = roll("--wait=1m")
    assert (code, cluster.batches()) == (4, ALL[:2])
    assert f"stopped: {victim} is {state} after 1m: it has failed. " in err and err.endswith(" --node=web3 -- deploy\n")


@pytest.mark.parametrize("cause", ["service", "member", "failed", "running"])
def test_the_command_that_resumes_is_preceded_by_what_it_will_not_wait_for(roll, cluster, cause):
    if cause == "service":
        cluster.set_tag("web3", WEB, "80:down:refused", after_s=1)
    elif cause == "member":
        cluster.set_status("web3", "failed", after_s=1)
    else:
        cluster.machines["web3"].outcome = cause
    code, _, err = roll("--wait=10s")
    assert code == 4 and "note: check web3 first, because the command below does not wait for members or " in err


def test_an_earlier_member_whose_service_breaks_during_the_last_batch_fails_the_run(roll, cluster):
    cluster.script = lambda name: cluster.set_tag("web1", WEB, "80:down:refused") if name == "web3" else None
    assert roll("--wait=10s")[0] == 4


def test_nothing_is_sent_while_a_member_that_is_listed_as_alive_does_not_respond(roll, cluster):
    cluster.machines["web2"].is_running = False
    code, _, err = roll("--wait=10s")
    assert (code, cluster.sent) == (4, []) and "web2 is not ready after 10s: it does not respond" in err


def test_a_member_that_is_not_alive_at_the_start_is_named_at_once_and_fails_the_run(roll, cluster):
    cluster.machines["web2"].listed_status = "failed"
    code, _, err = roll("--wait=10s")
    assert (code, cluster.batches()) == (4, [["web1"], ["web3"]])
    assert err.startswith("gossipctl: warning: web2 is not alive, and will be left out\n")


@pytest.mark.parametrize("option", ["--pause=1s", "--wait=1m"])
def test_the_own_node_comes_last_and_alone(ctl, cluster, option):
    code, _, err = ctl("query", "--batch=2", option, "deploy")
    assert (code, cluster.batches()) == (0, [["web1", "web2"], ["web3"], ["lb"]]) and "cannot verify" in err


@pytest.mark.parametrize("after_s", [5, 12])
def test_ctrl_c_says_which_member_has_not_been_verified(roll, cluster, after_s):
    cluster.interrupt(after_s)
    code, out, err = roll("--pause=10s", "--wait=1m", "--json")
    assert (code, [entry["node"] for entry in json.loads(out)["not_back"]]) == (130, ["web1"])
    assert "stopped: web1 has not been verified to be back. " in err and "'--node=web[2-3]'" in err


def test_a_failed_batch_names_who_is_run_again_and_who_is_not_verified(ctl, cluster):
    cluster.machines["web2"].outcome = "failed"
    code, _, err = ctl("query", "--tag=role=web", "--batch=2", "--wait=1m", "deploy")
    assert code == 4 and "note: web2 may already have run the script" in err
    assert "stopped: web2 failed; web1 has not been verified to be back. " in err


@pytest.mark.parametrize("options", [["--wait=1m"], ["--pause=20s"], ["--pause=4s"]], ids=" ".join)
def test_the_run_outlasts_a_restart_of_the_daemon_and_is_announced_again(roll, cluster, options):
    cluster.restart_daemon(after_s=3, down_s=8)
    assert (roll(*options)[::2], cluster.batches()) == ((0, ""), ALL)
    assert [round(moment) for moment in cluster.announcements] == [0, 11]
    assert cluster.sent[1].at >= 11 + (SETTLE_S if "--wait=1m" in options else 0)


@pytest.mark.parametrize(("found_after_s", "sent_at"), [(8, 8), (999, 5 + REJOIN_S)])
def test_a_restarted_daemon_gets_some_time_to_find_the_next_batch(roll, cluster, found_after_s, sent_at):
    cluster.restart_daemon(after_s=3, down_s=1)
    cluster.set_status("web2", "failed", after_s=3, lag_s=0)
    cluster.set_status("web2", "alive", after_s=found_after_s, lag_s=0)
    roll("--pause=5s")
    assert round(cluster.sent[1].at) == sent_at


@pytest.mark.parametrize("option", ["--wait=20s", "--pause=20s"])
def test_a_daemon_that_stays_away_stops_the_run(roll, cluster, option):
    cluster.restart_daemon(after_s=3, down_s=9999)
    code, _, err = roll(option)
    assert (code, cluster.batches()) == (4, [["web1"]]) and "has stopped responding" in err and "web[2-3]" in err


def test_pings_fit_a_query_whatever_the_names_and_services(ctl, cluster):
    tags = {f"service:{'s' * 30}{number:02}": "80" for number in range(10)}
    for number in range(40):
        cluster.add(f"{'n' * 94}{number:03}", tags)
    for batch in ("3", "40"):
        assert ctl("query", f"--batch={batch}", "--wait=1m", "deploy")[0] == 0
    for nodes, filters in cluster.pings:
        encoded = encode_filters(nodes or [], {key: f"^(?:{value})$" for key, value in filters.items()})
        query = QueryMessage(1 << 40, 1 << 30, bytes(16), 7946, "s" * 128, "_serf_ping", None, 1 << 40, encoded)
        assert len(encode_query(query)) <= SerfConfig().query_bytes
    assert {key for _, filters in cluster.pings for key in filters} == {*tags, WEB}


def test_the_reason_for_a_stop_stays_short_if_many_members_have_different_problems(ctl, cluster):
    for number in range(CLAUSES_MAX + 20):
        cluster.add(f"app{number:02}", {"role": "app", WEB: "80"})
    cluster.script = lambda name: cluster.set_tag(name, WEB, f"80:down:exit-{name[3:]}")
    err = ctl("query", "--tag=role=app", "--batch=100%", "--wait=1s", "deploy")[2]
    assert err.count("is not back") == CLAUSES_MAX and "app[08-27] are held up for other reasons" in err


def test_a_second_run_gets_one_warning_that_names_the_first(roll, cluster):
    cluster.other_runs = [{"Node": "web2", "Label": "alice as root\x1b", "AgeS": 190.0}]
    cluster.restart_daemon(after_s=1, down_s=1)
    code, _, err = roll("--pause=5s")
    assert (code, err.count("\n")) == (0, 1)
    assert "another rolling run of deploy is under way: alice as root\\x1b started it on web2 3m10s ago" in err


def test_an_earlier_daemon_gives_no_warning(roll, cluster):
    cluster.is_earlier_version = True
    cluster.restart_daemon(after_s=1, down_s=1)
    assert (roll("--wait=1m")[::2], cluster.batches()) == ((0, ""), ALL)


@pytest.mark.parametrize(
    ("values", "names"),
    [(["web[1-2],lb"], ["web1", "web2", "lb"]), (["web1,web3", "web[3]"], ["web1", "web3"]), (["a,b"], ["a,b"])],
)
def test_node_takes_ranges_unless_a_member_has_that_name(ctl, cluster, values, names):
    cluster.add("a,b", {})
    assert ctl("query", *(f"--node={value}" for value in values), "x")[::2] == (0, "")
    assert cluster.batches() == [names]


@pytest.mark.parametrize("value", ["web[1-", "web[3-1]", "web1,", "web1, web2", "web[1-999999999]"])
def test_a_malformed_range_sends_nothing(ctl, cluster, value):
    assert (ctl("query", "--node", value, "x")[0], cluster.sent) == (2, [])


def test_the_gaps_of_a_range_are_not_alive_and_are_not_sent(ctl, cluster):
    code, out, _ = ctl("query", "--json", "--node=web[2-5]", "x")
    assert (code, json.loads(out)["not_alive"], cluster.batches()) == (4, ["web4", "web5"], [["web2", "web3"]])


def test_a_range_without_any_member_does_not_become_a_query_for_all(ctl, cluster):
    assert (ctl("query", "--node=db[1-3]", "x")[0], cluster.sent) == (3, [])


@pytest.mark.parametrize("names", [["n[1-2]"], ["a,b", "c\\", "-d"], []], ids=repr)
def test_the_command_that_resumes_selects_exactly_the_remaining_members(ctl, cluster, names):
    for name in [*names, "n1", "n2"]:
        cluster.add(name, {})
    remaining = sorted(["n1", "n2", *names[1:]])
    for name in remaining:
        cluster.machines[name].outcome = "failed"
    err = ctl("query", "--batch=100%", "--pause=0", *(f"--node={name}" for name in remaining), "x")[2]
    ctl(*shlex.split(err.partition("To resume: gossipctl ")[2]))
    assert cluster.batches() == [remaining, remaining]


def test_the_command_that_resumes_keeps_the_tags_for_a_name_that_is_not_a_member_yet(ctl, cluster):
    err = ctl("query", "--batch=1", "--tag=role=web", "--node=web[3-4]", "x")[2]
    cluster.add("web4", {"role": "db"})
    ctl(*shlex.split(err.partition("To resume: gossipctl ")[2]))
    assert "--node=web4" in err and cluster.batches() == [["web3"]]


def test_ranges_that_are_too_long_for_one_argument_become_several():
    names = [f"{'x' * 100}{number}y{number}" for number in range(WORD_LENGTH_MAX // 100)]
    assert node_values(names, set(names), prefer_ranges=True) == names


def test_the_cost_of_a_range_grows_with_its_size_only(ctl, cluster):
    for number in range(20_000):
        cluster.add(f"n{number}", {})
    cluster.machines["n0"].outcome = "failed"
    started = time.process_time()
    err = ctl("query", "--node=n[0-19999]", "--batch=1", "x")[2]
    assert err.endswith(" '--node=n[0-19999]' -- x\n") and time.process_time() - started < 3
