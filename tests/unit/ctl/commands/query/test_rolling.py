"""What gossipctl says about rolling runs, the command that resumes them, and ranges in --node."""

from __future__ import annotations

import json
import shlex
import time
from types import SimpleNamespace

import pytest

from gossipd.client.operations.query_progress import Obstacle, Step, Unready
from gossipd.client.operations.readiness import DELAY_REPORT_S, SETTLE_S
from gossipd.ctl.commands.query.nodes import WORD_LENGTH_MAX, node_values
from gossipd.ctl.commands.query.resume import CLAUSES_MAX
from gossipd.ctl.commands.query.step_messages import StepMessages, describe_unready
from gossipd.ctl.text.names import PLAIN_NAMES_MAX
from gossipd.model.services.tags import Announcement, ServiceState
from tests.support.jsondocs import schema_problems
from tests.support.screens import assert_screen
from tests.support.virtual_cluster import install_cluster

WEB = "service:web"


@pytest.fixture
def cluster(monkeypatch):
    return install_cluster(monkeypatch)


@pytest.fixture
def roll(ctl, cluster):
    """Return a function that deploys to the web servers, one at a time, with further options."""
    return lambda *options: ctl("query", "--tag=role=web", "--batch=1", *options, "deploy")


@pytest.mark.parametrize(
    ("text", "seconds"),
    [("0", 0), ("45", 45), ("1.5m", 90), ("1m30s", 90), ("2min", 120), ("30 sec", 30)],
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


def screen_of(result):
    code, out, err = result
    return f"{out}--- standard error\n{err}--- exit status {code}\n"


def break_service(cluster):
    cluster.script = lambda name: cluster.set_tag(name, WEB, "80:down:refused", after_s=1)


def lose_last_member(cluster):
    cluster.script = lambda name: cluster.set_status(name, "left", after_s=2) if name == "web3" else None


def lose_later_member(cluster):
    cluster.set_status("web3", "failed", after_s=1)


def fail_script(cluster):
    cluster.machines["web2"].outcome = "failed"


def leave_script_running(cluster):
    cluster.machines["web3"].outcome = "running"


def find_service_down(cluster):
    cluster.add("web3", {"role": "web", WEB: "80:down:refused"})


def find_last_instances(cluster):
    cluster.machines["web3"].listed_status = "failed"


def press_ctrl_c(cluster):
    cluster.interrupt(after_s=3)


def lose_daemon(cluster):
    cluster.script = lambda name: cluster.restart_daemon(after_s=3, down_s=9999)


@pytest.mark.parametrize(
    "mishap",
    [
        break_service,
        lose_last_member,
        lose_later_member,
        fail_script,
        leave_script_running,
        press_ctrl_c,
        lose_daemon,
        find_service_down,
        find_last_instances,
    ],
)
def test_the_screen_of_a_run_that_stops(ctl, cluster, mishap):
    mishap(cluster)
    result = ctl("query", "-o", "fold", "--tag=role=web", "--batch=2", "--wait=10s", "deploy")
    assert_screen(f"query/rolling-{mishap.__name__.replace('_', '-')}", screen_of(result))


def test_the_screens_of_a_run_and_its_preview_begin_with_the_batch_that_will_wait(roll, cluster):
    for name in "web2", "web3":
        cluster.add(name, {"role": "web", WEB: "80", "drain": "yes"})
    preview = roll("--wait=5m", "--dry-run")
    assert_screen("query/rolling-preview-of-a-wait", screen_of(preview))
    waits = [json.loads(roll("--wait=5m", "--dry-run", "--json", *more)[1])["waits"] for more in ([], ["--force"])]
    assert waits == [[{"batch": 3, "members": ["web1"], "service": "web", "down": False}], []]
    status, _, err = roll("--wait=5m")
    assert (status, err.startswith(preview[2]), err.count("waiting up to 5m for web1")) == (4, True, 1)


@pytest.mark.parametrize("size", [1, 2])
def test_a_preview_waits_for_the_member_whose_service_is_down(roll, cluster, size):
    find_service_down(cluster)
    preview = json.loads(roll("--wait=5m", f"--batch={size}", "--dry-run", "--json")[1])
    assert preview["waits"] == [{"batch": 1, "members": ["web3"], "service": "web", "down": True}]


@pytest.mark.parametrize(("down_s", "lines"), [(DELAY_REPORT_S - 0.5, 0), (DELAY_REPORT_S + 0.5, 1), (50, 1)])
def test_without_a_terminal_a_long_wait_gives_its_reason_once(roll, cluster, down_s, lines):
    def restart(name):
        cluster.add(name, {WEB: "80:down:refused"})
        cluster.after(down_s, lambda: cluster.add(name, {WEB: "80"}))

    cluster.script = restart
    status, _, err = roll("--wait=1m", "--node=web1")
    assert (status, err.count("for web1: its service web is down")) == (0, lines)


def test_the_screen_of_a_run_with_all_warnings(ctl, cluster):
    cluster.other_runs = [{"Node": "web2", "Label": "alice as root\x1b", "AgeS": 190.0}]
    cluster.other_runs.append({"Node": "web3", "Label": "", "AgeS": 5.0})
    cluster.add("web1", {WEB: "80", "service:new": "1:down:starting", "service:db": "5432:down:refused"})
    cluster.machines["web2"].listed_status = "failed"
    result = ctl("query", "--batch=1", "--wait=1m", "deploy")
    assert result[0] == 4
    assert_screen("query/rolling-warnings", screen_of(result))


def test_the_screen_with_the_progress_messages_and_the_reasons_for_a_wait(capsys):
    long_name = "web1.frankfurt.example.com"
    messages = StepMessages(SimpleNamespace(names=[long_name, "web2"]))
    messages.on_batch(1, 3)
    steps = list(map(messages.during, [Step.ASKING_AGENT, Step.SIGNING_WITH_AGENT, Step.AWAITING_FIRST_CHECKS]))
    steps += [messages.during_pause(90), messages.during(Step.RECONNECTING), messages.during(Step.REJOINING)]
    lines = [progress._describe() for progress in (*steps, messages.during_wait(None, 60))]
    down = Announcement("db", 5432, ServiceState.DOWN, "refused")
    drained = Announcement("web", 80, ServiceState.DRAINED, "")
    unready = [
        Unready(long_name, Obstacle.NOT_LISTED),
        *(Unready("web2", Obstacle.NOT_ALIVE, status) for status in ("failed", "left", "suspect")),
        Unready("web2", Obstacle.SERVICES_NOT_UP, not_up=(("db", down), ("old", None), ("web", drained))),
        Unready("web2", Obstacle.NO_ACK),
        Unready("web2", Obstacle.NO_ACK, pinged=("db", "web")),
        Unready("web2", Obstacle.NO_DAEMON, error="connection refused"),
        Unready("web2", Obstacle.UNVERIFIED),
    ]
    wait = messages.during_wait(["web1", "web2"], 60)
    for polled in ([], unready[:2], unready[1:2]):
        messages.on_poll(polled)
        lines.append(wait._describe())
    wait = messages.during_wait(["web1", "web2"], 60)  # a new wait forgets the polls of the last one
    lines += [wait._describe(), "", *map(describe_unready, unready), ""]
    messages.on_touch_needed("Confirm user presence for key")
    messages.on_signature_aged()
    lines += capsys.readouterr().err.replace("gossipctl: ", "").splitlines()
    assert_screen("query/progress-messages", "".join(f"{line}\n" for line in lines))


def test_a_wait_and_a_warning_describe_the_first_of_several_and_count_the_others(ctl, cluster):
    messages = StepMessages(SimpleNamespace(names=list("abc")))
    wait = messages.during_wait(None, 60)
    messages.on_poll([Unready(name, Obstacle.NO_ACK) for name in "abc"])
    assert wait._describe() == "a and 2 more: it does not respond; waiting up to 1m"
    cluster.other_runs = [{"Node": f"web{number}", "Label": "", "AgeS": 60.0 / number} for number in (1, 2, 3)]
    err = ctl("query", "--batch=100%", "--pause=0", "deploy")[2]
    assert ": someone started it on web1 1m ago, and 2 more since then. " in err


def test_json_says_which_members_are_not_back_and_why(roll, cluster):
    break_service(cluster)
    document = json.loads(roll("--wait=10s", "--json")[1])
    why = "its service web is down (connection refused)"
    assert document["not_back"] == [{"node": "web1", "services": ["web"], "jobs": [], "why": why}]
    assert schema_problems(document, "QUERY") == []


def test_a_run_that_succeeds_says_nothing_on_standard_error(roll, cluster):
    assert roll("--wait=0")[::2] == (0, "") and cluster.now > 3 * SETTLE_S


def test_the_reason_for_a_stop_stays_short_if_many_members_have_different_reasons(ctl, cluster):
    for number in range(CLAUSES_MAX + 20):
        cluster.add(f"app{number:02}", {"role": "app", WEB: "80"})
    cluster.script = lambda name: cluster.set_tag(name, WEB, f"80:down:exit-{name[3:]}")
    err = ctl("query", "--tag=role=app", "--batch=100%", "--wait=1s", "deploy")[2]
    assert err.count("is not back") == CLAUSES_MAX and "app[08-27] are held up for other reasons" in err


@pytest.mark.parametrize(
    ("values", "names"),
    [(["web[1-2],lb"], ["web1", "web2", "lb"]), (["web1,web3", "web[3]"], ["web1", "web3"]), (["a,b"], ["a,b"])],
)
def test_node_takes_ranges_unless_a_member_has_that_name(ctl, cluster, values, names):
    cluster.add("a,b", {})
    assert ctl("query", *(f"--node={value}" for value in values), "x")[::2] == (0, "")
    assert cluster.batches() == [names]


@pytest.mark.parametrize("value", ["web[1-", "web[3-1]", "web1,", "web[1-999999999]"])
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


def test_the_command_that_resumes_omits_a_name_whose_tags_are_unknown(ctl, cluster):
    words = ["query", "--batch=1", "--tag=role=web", "--node=web[3-4]", "x"]
    assert ctl(*words)[::2] == (4, "")
    cluster.machines["web3"].outcome = "failed"
    assert ctl(*words)[2].endswith(" --batch 1 --node=web3 -- x\n")


def test_the_typed_order_is_followed_and_resumed(ctl, cluster):
    cluster.machines["lb"].outcome = "failed"
    err = ctl("query", "--batch=1", "--wait=1", "--keep-order", "--node=web2,lb", "--node=web[3,1]", "x")[2]
    cluster.machines["lb"].outcome = "ok"
    assert ctl(*shlex.split(err.partition("To resume: gossipctl ")[2]))[0] == 0
    assert cluster.batches() == [["web2"], ["lb"], ["lb"], ["web3"], ["web1"]]


@pytest.mark.parametrize(
    "line", ["--force --batch=1", "--accept-outage=db --batch=1", "--keep-order --batch=1", "--keep-order --node=lb"]
)
def test_an_option_that_would_have_no_effect_is_refused(ctl, cluster, line):
    assert (ctl("query", *line.split(), "x")[0], cluster.sent) == (2, [])


def test_the_journal_gets_the_command_that_resumes_without_the_payload_of_a_query(ctl, cluster, system_log):
    cluster.machines["web3"].outcome = "failed"
    ctl("query", "--batch=1", "deploy", "secret")
    (message,) = system_log
    assert message.endswith("on standard input: gossipctl query --batch 1 --node=web3 -- deploy -")


def test_ranges_that_are_too_long_for_one_argument_become_several():
    names = [f"{'x' * 100}{number}y{number}" for number in range(WORD_LENGTH_MAX // 100)]
    assert node_values(names, set(names), prefer_ranges=True) == names


@pytest.mark.slow
def test_the_cost_of_a_range_grows_with_its_size_only(ctl, cluster):
    for number in range(20_000):
        cluster.add(f"n{number}", {})
    cluster.machines["n0"].outcome = "failed"
    started = time.process_time()
    err = ctl("query", "--node=n[0-19999]", "--batch=1", "x")[2]
    assert err.endswith(" '--node=n[0-19999]' -- x\n") and time.process_time() - started < 3


@pytest.mark.parametrize("count", [PLAIN_NAMES_MAX, PLAIN_NAMES_MAX + 1])
def test_many_names_become_a_range(count):
    names = [f"web{number}" for number in range(1, count + 1)]
    expected = names if count == PLAIN_NAMES_MAX else [f"web[1-{count}]"]
    assert node_values(names, set(names), prefer_ranges=False) == expected


def test_a_name_that_looks_like_a_range_is_escaped_unless_it_is_a_member():
    assert node_values(["a[1]", "b[1]"], {"a[1]"}, prefer_ranges=False) == ["a[1]", r"b\[1\]"]


@pytest.mark.parametrize(("nodes", "batches"), [("a,b", [["b"], ["a"]]), ("a", [["a"]])])
def test_a_run_that_a_standby_stops_prints_a_command_that_finishes_it(ctl, cluster, nodes, batches):
    cluster.add("a", {"service:db": "1"})
    cluster.add("b", {"service:db": "1:down:refused"})
    code, _, err = ctl("query", f"--node={nodes}", "--batch=1", "--wait=1", "x")
    (line,) = [line for line in err.splitlines() if "finish the run" in line]
    assert (code, ctl(*shlex.split(line.partition(": gossipctl ")[2]))[0], cluster.batches()) == (4, 0, batches)


def test_an_outage_is_not_offered_if_the_run_has_broken_another_service_of_the_standby(roll, cluster):
    cluster.add("web1", {"role": "web", WEB: "80:down:refused", "service:db": "1"})
    cluster.script = lambda name: cluster.set_tag(name, "service:db", "1:down:refused")
    code, _, err = roll("--wait=5")
    assert code == 4 and "standby" not in err


@pytest.mark.parametrize(
    ("before", "after", "code", "message"),
    [
        ("80:::80,81", "80:::80,81/refused", 4, "fewer instances than before, web@81 is down (connection refused)"),
        ("80:::80,81", "80", 4, "fewer instances than before"),
        ("80:::80,81", "82:::80/stopped,82,83", 0, ""),
        ("80:::80,81/refused", "80:::80,81/refused", 0, "not up now: web@81 on web1"),
    ],
)
def test_a_wait_needs_as_many_instances_as_were_up_before(roll, cluster, before, after, code, message):
    cluster.add("web1", {"role": "web", WEB: before})
    cluster.script = lambda name: cluster.set_tag("web1", WEB, after, after_s=1)
    status, out, err = roll("--wait=10s")
    assert status == code and message in out + err


def add_drained_database(cluster):
    cluster.add("web2", {"role": "web", WEB: "80", "service:db": "5432"})
    cluster.add("db", {"service:db": "5432:drained"})


def offered_command(err):
    (line,) = [line for line in err.splitlines() if "finish the run" in line]
    return shlex.split(line.partition(": gossipctl ")[2])


def test_a_run_that_a_drained_database_stops_offers_to_accept_only_that_service(ctl, roll, cluster):
    add_drained_database(cluster)
    code, _, err = roll("--wait=5", "--accept-outage=cache")
    assert (code, cluster.batches()) == (4, [["web1"]]) and "add --accept-outage db\n" in err and "--force" not in err
    words = offered_command(err)
    assert words[words.index("--accept-outage") + 1] == "cache,db"
    assert (ctl(*words)[0], cluster.batches()) == (0, [["web1"], ["web2"], ["web3"]])


@pytest.mark.parametrize(
    ("values", "code"), [(["db"], 0), (["cache, db"], 0), (["db", "cache"], 0), (["web"], 4), (["DB"], 2), (["db,"], 2)]
)
def test_outages_are_accepted_by_name(roll, cluster, values, code):
    add_drained_database(cluster)
    assert roll("--wait=5", *(f"--accept-outage={value}" for value in values))[0] == code


@pytest.mark.parametrize("state", ["80:down:refused", "80:drained"])
def test_an_accepted_outage_leaves_the_other_services_protected(roll, cluster, state):
    add_drained_database(cluster)
    for name in "web1", "web3":
        cluster.add(name, {"role": "web", WEB: state})
    assert roll("--wait=5", "--accept-outage=db")[0] == 4 and ["web2"] not in cluster.batches()


def test_a_service_whose_outage_is_accepted_must_still_come_back(roll, cluster):
    add_drained_database(cluster)
    cluster.script = lambda name: cluster.set_tag(name, "service:db", "5432:down:refused") if name == "web2" else None
    code, _, err = roll("--wait=5", "--accept-outage=db")
    assert (code, cluster.batches()) == (4, [["web1"], ["web2"]]) and "finish the run" not in err


def printed_before_reboot(ctl, cluster, capsys, *options):
    """Return what a run has printed a second after the script on its own node, and then the result of the run."""
    printed = []

    def reboot(name):
        if name == "lb":
            cluster.after(1, lambda: printed.append(capsys.readouterr()))
            cluster.set_status(name, "left", after_s=3)

    cluster.script = reboot
    result = ctl("query", "--batch=1", "--pause=10s", "--wait=5", *options, "reboot")
    return printed[0], result


@pytest.mark.parametrize(
    ("output", "last_row", "late_row"),
    [
        ("fold", "not alive      1  web3\n", "not back       1  lb\n"),
        ("text", "not alive    1  web3\n", "not back    1  lb\n"),
    ],
)
def test_the_results_are_printed_before_the_own_node_reboots(ctl, cluster, capsys, output, last_row, late_row):
    cluster.machines["web3"].listed_status = "failed"
    early, (code, out, _) = printed_before_reboot(ctl, cluster, capsys, "-o", output)
    assert "  3  lb" in early.out and early.out.endswith(last_row)
    assert (code, out) == (4, late_row)


def test_the_outputs_so_far_are_printed_if_the_own_node_is_not_the_last(ctl, cluster, capsys):
    early, (_, out, _) = printed_before_reboot(ctl, cluster, capsys, "-ofold", "--keep-order", "--node=web1,lb,web2")
    assert early.out == "lb,web1 (2)\n"
    assert [line[:11].strip() for line in out.splitlines()] == ["", "ok", "not back", "not asked"]


@pytest.mark.parametrize(("output", "has_note"), [("json", True), ("jsonl", False)])
def test_json_keeps_its_one_summary_until_the_own_node_is_verified(ctl, cluster, capsys, output, has_note):
    early, (_, out, _) = printed_before_reboot(ctl, cluster, capsys, "-o", output)
    assert [member["node"] for member in json.loads(out)["not_back"]] == ["lb"]
    assert "not_back" not in early.out and ("has succeeded on lb, web1" in early.err) == has_note
