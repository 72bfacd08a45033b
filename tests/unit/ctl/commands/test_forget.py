"""The wording, JSON and exit statuses of `gossipctl forget`. Its rules are tested in client/operations."""

from __future__ import annotations

import json
import shlex

import pytest

from gossipd.client.blocking import Client, ClientError, TimedOut
from gossipd.client.operations import forget as operation
from gossipd.core.commands import Forget, ForgetMany, ForgetManyOutcome, ForgetOutcome
from gossipd.ctl.commands import forget as command
from gossipd.daemon.rpc import commands
from tests.support.screens import assert_screen
from tests.unit.client.troubles import trouble_record
from tests.unit.ctl.commands.progress_messages import record_progress
from tests.unit.daemon.rpc.fakes import a_member

AGES_S = {"web1": 7200.0, "web2": 3600.0, "web3": 60.0, "web[4-5]": 60.0}


@pytest.fixture
def backend(daemon, monkeypatch):
    """Return a backend with live, left and failed members, and the missing member "old"."""
    backend = daemon.backend
    monkeypatch.setattr(operation, "time", lambda: backend.wall(0.0))
    backend.member_list = [a_member("alpha", 1), a_member("beta", 2), a_member("db1", 3, "left")]
    backend.member_list += [a_member(name, 4, "failed", changed=-age_s, since=-age_s) for name, age_s in AGES_S.items()]
    backend.failure_ages = AGES_S | {"old": 2 * 86400.0}
    backend.troubles = [trouble_record("missing", ["old"]) | {"Since": 0.0}]
    backend.results[Forget] = ForgetOutcome(["beta", "alpha"]), ""
    backend.results[ForgetMany] = ForgetManyOutcome(confirmed=["alpha", "beta"]), ""
    return backend


def fail_at(monkeypatch, name, error):
    """Make gossipctl send batches of one name, of which that with `name` raises `error`."""

    def forget_many(client, names, original=Client.forget_many):
        if names == [name]:
            raise error
        return original(client, names)

    monkeypatch.setattr(operation, "FORGET_NAMES_MAX", 1)
    monkeypatch.setattr(Client, "forget_many", forget_many)


@pytest.mark.parametrize(
    ("line", "sent"),
    [
        ("web1", Forget("web1")),
        ("old", Forget("old")),
        ("web[4-5]", Forget("web[4-5]")),
        ("web[1]", ForgetMany(["web1"])),
        ("web1 db1 old web1", ForgetMany(["db1", "old", "web1"])),
        ("web[1-2],db1", ForgetMany(["db1", "web1", "web2"])),
        ("web[4-5] web3", ForgetMany(["web3", "web[4-5]"])),
        ("--failed-for 1h30m", ForgetMany(["old", "web1"])),
        ("--failed-for '1.5 days'", ForgetMany(["old"])),
        ("--failed-for 0", ForgetMany(["old", "web1", "web2", "web3", "web[4-5]"])),
        ("--failed-for 1s web3", ForgetMany(["web3"])),
        ("--failed-for 0 web3", ForgetMany(["web3"])),
        ("--failed-for 1h web[2-3] alpha db1", ForgetMany(["web2"])),
    ],
)
def test_the_command_line_selects_the_members(ctl, backend, line, sent):
    status, _, err = ctl("forget", *shlex.split(line))
    assert (status, err, backend.commands) == (0, "", [sent])


@pytest.mark.parametrize("age", ["5ms", "0.9s", "90", "1h30", "-1h", "h", "1M", "inf", "٣h", "9" * 400 + "d"])
def test_an_age_that_may_be_misunderstood_is_rejected(ctl, backend, age):
    assert (ctl("forget", f"--failed-for={age}")[0], backend.commands) == (2, [])


def test_ranges_are_expanded_only_until_a_name_must_be_unknown(ctl, backend):
    assert ctl("forget", "x[1-9]", "web[")[2].endswith("no members are named x1, x2, x3, x4, x5, x6, x7, x8, x9\n")
    assert "it is not a range" in ctl("forget", "x[1-8]", "web[")[2]


def test_a_member_that_is_named_already_is_not_suggested(ctl, backend):
    assert ctl("forget", "db1", "dbb1") == (3, "", "gossipctl: nothing was forgotten: no member is named 'dbb1'\n")
    assert ctl("forget", "dbb1", "oldd")[2].endswith("no members are named dbb1, oldd; did you mean db1,old?\n")


def test_screen_of_forgotten_members(transcript, backend):
    text = transcript("forget web1", "forget web1 web3 web2", "forget --failed-for 1d")
    backend.results[Forget] = ForgetOutcome(["alpha"], ["beta"]), ""
    backend.results[ForgetMany] = ForgetManyOutcome(confirmed=["alpha"], unconfirmed=["beta"]), ""
    text += transcript("forget web1", "forget web[1-2]")
    backend.results[Forget] = ForgetOutcome(["alpha"], ["beta"], ["gamma"]), ""
    backend.results[ForgetMany] = ForgetManyOutcome(confirmed=["alpha"], silent=["beta"]), ""
    text += transcript("forget web1", "forget web[1-2]")
    backend.results[ForgetMany] = ForgetManyOutcome(alive=["web2"], confirmed=["alpha"]), ""
    text += transcript("forget web[1-2]", "forget --failed-for 1h", "forget web[2]")
    assert_screen("forget/forgotten", text)


def test_screen_of_command_lines_that_change_nothing(transcript, backend):
    backend.unknown_names = {"nobody"}
    text = transcript(
        "forget",
        "forget --failed-for 90",
        "forget nobody",
        "forget web1 dbb1",
        "forget web[1-3,7-900]",
        "forget web1 web[",
        "forget web1 beta",
        "forget alpha beta --dry-run",
        "forget --failed-for 3d",
        "forget --failed-for 1h web3",
        "forget --failed-for 1h --dry-run",
        "forget web1 --dry-run",
    )
    backend.refuse = "'beta' is alive: stop it first"
    assert_screen("forget/unchanged", text + transcript("forget beta"))
    assert backend.commands == []


def test_screen_of_a_node_that_may_be_cut_off(transcript, backend):
    backend.member_list[1] = a_member("beta", 2, "left")
    text = transcript("forget --failed-for 1m")
    backend.failure_ages = dict.fromkeys(AGES_S, 7200.0)
    assert_screen("forget/cut-off", text + transcript("forget --failed-for 1h", "forget --failed-for 1h web1"))
    assert backend.commands == [ForgetMany(["old", "web1", "web2"]), ForgetMany(["web1"])]


def test_screen_with_a_serf_agent(transcript, backend, monkeypatch):
    for unsupported in ("forget", "forget-many", "failure-ages", "health"):
        monkeypatch.delitem(commands.COMMANDS, unsupported)
    monkeypatch.setattr(commands, "OWN_VIEW", "not this daemon's")
    text = transcript("forget web1", "forget web[1-2]", "forget web[1-2] --dry-run", "forget --failed-for 1h")
    assert_screen("forget/serf", text)


def test_screen_of_a_command_that_is_stopped(transcript, backend, monkeypatch):
    text = ""
    for error in (ClientError("busy"), TimedOut("slow"), KeyboardInterrupt()):
        with monkeypatch.context() as patch:
            fail_at(patch, "web2", error)
            text += transcript("forget web[1-3]", "forget web[2-3]")
    fail_at(monkeypatch, "web2", TimedOut("slow"))
    backend.results[ForgetMany] = ForgetManyOutcome(alive=["web1"], confirmed=["alpha"]), ""
    assert_screen("forget/stopped", text + transcript("forget web[1-2]"))


def test_screen_of_a_long_list_of_names(transcript, backend):
    backend.failure_ages = {f"{first}{second}-host\x1b": 60.0 for first in "abcdef" for second in "abcd"}
    text = transcript(
        "forget --failed-for 1m", "forget --failed-for 1m --dry-run", "forget --failed-for 1h", columns=30
    )
    assert_screen("forget/many-names-30", text + transcript("forget --failed-for 1m"))


def test_the_json_of_one_name_has_the_nodes(ctl, backend):
    backend.results[Forget] = ForgetOutcome(["b", "a"], ["d", "c"], ["f", "e"]), ""
    record = json.loads(ctl("forget", "web1", "--json")[1])
    assert record == {"name": "web1", "confirmed": ["a", "b"], "unconfirmed": ["c", "d"], "silent": ["e", "f"]}


def test_the_json_of_several_names_has_the_fate_of_each(ctl, backend, monkeypatch):
    backend.results[ForgetMany] = ForgetManyOutcome(["db1"], ["a"], ["b"], ["c"]), ""
    fail_at(monkeypatch, "web2", TimedOut("slow"))
    assert json.loads(ctl("forget", "db1", "web[1-3]", "--json")[1]) == {
        "names": ["web1"],
        "alive": ["db1"],
        "uncertain": ["web2"],
        "remaining": ["web3"],
        "dry_run": False,
        "confirmed": ["a"],
        "unconfirmed": ["b"],
        "silent": ["c"],
    }
    record = json.loads(ctl("forget", "web[1-2]", "--json", "--dry-run")[1])
    assert (record["names"], record["remaining"], record["dry_run"]) == (["web1", "web2"], [], True)


def test_the_json_has_the_names_in_numerical_order(ctl, backend):
    backend.failure_ages = dict.fromkeys(["n10", "n9", "x10", "x9"], 60.0)
    backend.results[ForgetMany] = ForgetManyOutcome(alive=["x10", "x9"]), ""
    record = json.loads(ctl("forget", "--failed-for=1m", "--json")[1])
    assert (record["names"], record["alive"]) == (["n9", "n10"], ["x9", "x10"])


def test_the_json_of_a_stopped_command_has_sorted_lists(ctl, backend, monkeypatch):
    names = [f"n{number}" for number in range(6, 14)]
    backend.failure_ages = dict.fromkeys(names, 60.0)
    backend.results[ForgetMany] = ForgetManyOutcome([], list("dcba"), list("hgfe"), list("lkji")), ""
    fail_at(monkeypatch, "n7", ClientError("busy"))
    record = json.loads(ctl("forget", "--failed-for=1m", "--json")[1])
    assert record["remaining"] == [name for name in names if name not in record["names"]]
    assert record["confirmed"] + record["unconfirmed"] + record["silent"] == list("abcdefghijkl")


def test_the_progress_message_counts_the_members_that_are_done(ctl, backend, monkeypatch):
    monkeypatch.setattr(operation, "FORGET_NAMES_MAX", 1)
    backend.results[ForgetMany] = ForgetManyOutcome(alive=["web1"]), ""
    messages, _ = record_progress(monkeypatch, command, backend)
    ctl("forget", "web[1-3]")
    assert messages == [f"forgetting 3 members: {state}" for state in ("waiting for all nodes", "1 done", "2 done")]


def test_completion_offers_no_live_member(ctl, backend):
    assert ctl("__complete", "fish", "gossipctl", "forget", "web1", "")[1].split() == ["db1", *AGES_S]
