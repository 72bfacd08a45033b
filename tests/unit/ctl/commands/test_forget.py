"""`gossipctl forget` with several names, ranges and --failed-for. test_commands.py has the cases with one name."""

from __future__ import annotations

import json
import shlex
import time

import pytest

from gossipd.client.blocking import Client, ClientError, ConnectionLost, TimedOut
from gossipd.client.calls import FORGET_NAMES_MAX
from gossipd.client.records import ForgottenMany
from gossipd.core.commands import Forget, ForgetMany, ForgetManyOutcome, ForgetOutcome
from gossipd.ctl.cli.arguments import UsageError
from gossipd.ctl.commands.forget import BATCH_BYTES_MAX, CUT_OFF_MARGIN_S, NAME_LINES_MAX, parse_age, split_into_batches
from gossipd.daemon.rpc import session
from tests.unit.daemon.rpc.fakes import a_member

AGES_S = {"web1": 7200.0, "web2": 3600.0, "web3": 60.0, "web[4-5]": 60.0}
UNCERTAIN = "these members may or may not have been forgotten"
NOT_FORGOTTEN = "these members were not forgotten"


def trouble(cause: str, *members: str) -> dict[str, object]:
    return {"Cause": cause, "Members": list(members), "Since": 0.0, "Reason": "", "Advice": ""}


@pytest.fixture
def backend(daemon):
    """Return a backend with live, left and failed members, and the missing member "old"."""
    backend = daemon.backend
    now = time.time() - backend.wall(0.0)
    backend.member_list = [a_member("alpha", 1), a_member("beta", 2), a_member("db1", 3, status="left")]
    for name, age_s in AGES_S.items():
        backend.member_list.append(a_member(name, 4, status="failed"))
        backend.member_list[-1].since = backend.member_list[-1].changed = now - age_s
    backend.failure_ages = AGES_S | {"old": 2 * 86400.0}
    backend.troubles = [trouble("missing", "old")]
    backend.results[Forget] = ForgetOutcome(["alpha"], ["beta"]), ""
    backend.results[ForgetMany] = ForgetManyOutcome(confirmed=["alpha", "beta"]), ""
    return backend


@pytest.mark.parametrize(
    ("line", "names"),
    [
        ("web1 db1 old web1", ["db1", "old", "web1"]),
        ("web[1-2],db1", ["db1", "web1", "web2"]),
        ("web[4-5] web3", ["web3", "web[4-5]"]),
        ("--failed-for 1h", ["old", "web1", "web2"]),
        ("--failed-for 1h30m", ["old", "web1"]),
        ("--failed-for 1d", ["old"]),
        ("--failed-for 0s", ["old", "web1", "web2", "web3", "web[4-5]"]),
        ("--failed-for 1h web[2-3] alpha db1", ["web2"]),
    ],
)
def test_the_selected_members_are_forgotten_in_one_request(ctl, backend, line: str, names: list[str]):
    status, out, err = ctl("forget", "--json", *shlex.split(line))
    assert (status, err, backend.commands) == (0, "", [ForgetMany(names)])
    assert sorted(json.loads(out)["names"]) == names


def test_the_names_are_shown_as_ranges(ctl, backend):
    assert (
        ctl("forget", "web1", "web3", "web2")[1]
        == "forgot 3 members, confirmed by 2 of 2 live members:\n    web[1-3]\n"
    )


@pytest.mark.parametrize(
    ("line", "status", "text"),
    [
        ("", 2, "forget needs NAME or --failed-for DURATION"),
        ("--failed-for 90", 2, "'90' is not a duration with a unit"),
        ("web1 wbe2", 3, "nothing was forgotten: no member is named 'wbe2'"),
        ("web[1-3,7-900]", 3, "nothing was forgotten: no members are named web[7-900]"),
        ("web1 web[", 3, "no member is named 'web[', and it is not a range"),
        ("web1 nobody --failed-for 1h", 3, "no member is named 'nobody'"),
        ("web1 beta", 1, "nothing was forgotten: beta is alive: stop it first"),
        ("alpha beta --dry-run", 1, "alpha, beta are alive: stop them first"),
        (
            "--failed-for 3d",
            0,
            "nothing to forget: since its start, this daemon has seen no member stay failed for 3d\n",
        ),
        ("--failed-for 1h web3", 0, "has seen none of these members stay failed for 1h\n"),
        ("--failed-for 1h --dry-run", 0, "would forget 3 members:\n    old,web[1-2]\n"),
        ("web1 --dry-run", 0, "would forget 1 member:\n    web1\n"),
    ],
)
def test_nothing_is_changed(ctl, backend, line: str, status: int, text: str):
    result = ctl("forget", *shlex.split(line))
    assert (result[0], backend.commands) == (status, []) and text in result[2 if status else 1]


@pytest.mark.parametrize(("cause", "beta_status"), [("isolated", "alive"), ("own key", "failed")])
def test_a_node_that_may_be_cut_off_forgets_the_members_that_it_lost_only_by_name(ctl, backend, cause, beta_status):
    backend.troubles = [trouble(cause)]
    backend.member_list[1] = a_member("beta", 2, status=beta_status)
    backend.failure_ages = dict.fromkeys(AGES_S, 7200.0)
    status, _, err = ctl("forget", "--failed-for", "1h")
    assert (status, backend.commands) == (1, []) and "cut off" in err
    assert ctl("forget", "--failed-for", "1h", "web1")[0] == 0


def test_the_last_live_member_forgets_those_that_crashed_or_failed_well_before_it_was_alone(ctl, backend):
    crash = "declared dead by alpha: port refused, seen by alpha"
    backend.member_list[1:] = [
        a_member("crashed", 2, status="failed", reason=crash),
        *(a_member(name, 3, status="failed", reason="no response") for name in ("last", "close", "early")),
    ]
    margin = 7200.0 + CUT_OFF_MARGIN_S
    backend.failure_ages = {"crashed": 7200.0, "last": 7200.0, "close": margin, "early": margin + 1}
    status, _, err = ctl("forget", "--failed-for", "1h")
    assert (status, backend.commands) == (4, [ForgetMany(["crashed", "early"])])
    assert err.endswith("forget them by name: close, last\n")


@pytest.mark.parametrize(
    ("line", "outcome", "status", "text"),
    [
        ("web[1-2]", ForgetManyOutcome(silent=["beta"]), 4, "did not respond, and will forget them when they are back"),
        ("web[1-2]", ForgetManyOutcome(unconfirmed=["beta"]), 4, "may still list them"),
        ("web[1-2]", ForgetManyOutcome(alive=["web2"]), 4, "were kept: web2"),
        ("--failed-for=1h", ForgetManyOutcome(alive=["web2"]), 0, "were kept: web2"),
    ],
)
def test_what_was_not_verified_is_reported(ctl, backend, line, outcome, status, text):
    backend.results[ForgetMany] = outcome, ""
    result = ctl("forget", line, "--json")
    assert result[0] == status and text in result[2]
    assert ("web2" in json.loads(result[1])["names"]) != bool(outcome.alive)


def test_an_earlier_daemon_gets_a_request_for_each_member(ctl, backend, monkeypatch):
    for command in ("forget-many", "failure-ages"):
        monkeypatch.delitem(session.COMMANDS, command)
    status, out, err = ctl("forget", "--failed-for", "30m")
    assert sorted(command.name for command in backend.commands) == ["web1", "web2"]
    assert status == 0 and "confirmed by 1 of 2" in out and "name them: old" in err and "run Serf" in err
    backend.results[Forget] = None, "'web2' is alive: stop it first"
    status, _, err = ctl("forget", "web[2]")
    assert status == 4 and "were kept: web2" in err


def test_a_single_listed_name_needs_no_request_that_an_earlier_daemon_lacks(ctl, backend, monkeypatch):
    monkeypatch.setattr(backend, "failure_ages_body", lambda: {})  # gossipctl cannot use this reply
    assert (ctl("forget", "web1")[0], backend.commands) == (0, [Forget("web1")])


def test_a_single_missing_member_is_forgotten_like_a_listed_one(ctl, backend):
    assert ctl("forget", "old")[:2] == (0, "'old' forgotten, confirmed by 1 of 2 members\n")


@pytest.mark.parametrize(
    ("text", "seconds"),
    [("90s", 90), ("1h30m", 5400), ("1d", 86400), ("1.5d", 129600), ("2 days 1 hour", 176400), ("0", 0), ("5min", 300)],
)
def test_an_age_is_parsed(text: str, seconds: int):
    assert parse_age(text) == seconds


@pytest.mark.parametrize(
    "text", ["90", "1h30", "-1h", "h", "1M", "1ms", "1month", "1e3s", "inf", "٣h", "9" * 400 + "d"]
)
def test_an_age_that_may_be_misunderstood_is_rejected(text: str):
    with pytest.raises(UsageError):
        parse_age(text)


def test_batches_are_limited_in_names_and_in_bytes():
    assert [*map(len, split_into_batches([*map(str, range(FORGET_NAMES_MAX + 1))]))] == [FORGET_NAMES_MAX, 1]
    assert [*map(len, split_into_batches([f"{number:0250}" for number in range(300)]))][0] == BATCH_BYTES_MAX // 250


def test_a_long_list_of_names_fits_the_terminal_and_counts_the_rest(ctl, backend, monkeypatch):
    monkeypatch.setattr("gossipd.ctl.commands.forget.terminal_size", lambda *stream: (30, 24))
    backend.failure_ages = {f"{first}{second}-host\x1b": 60.0 for first in "abcdef" for second in "abcdef"}
    lines = [line for line in ctl("forget", "--failed-for", "1m")[1].splitlines() if line.startswith("    ")]
    assert lines[0] == "    aa-host\\x1b,ab-host\\x1b"
    assert lines[NAME_LINES_MAX:] == [f"    and {36 - 2 * NAME_LINES_MAX} more"]
    assert ctl("forget", "--failed-for", "1m", "--dry-run")[1].count("-host") == 36


def test_completion_offers_no_live_member(ctl, backend):
    assert ctl("__complete", "fish", "gossipctl", "forget", "web1", "")[1].split() == ["db1", *AGES_S]


def fail_second_batch(monkeypatch, error: BaseException) -> None:
    """Make gossipctl send batches of one name, of which that with web2 raises `error`."""
    forget_many = Client.forget_many

    def failing(client, names):
        if names == ["web2"]:
            raise error
        return forget_many(client, names)

    monkeypatch.setattr("gossipd.ctl.commands.forget.FORGET_NAMES_MAX", 1)
    monkeypatch.setattr(Client, "forget_many", failing)


@pytest.mark.parametrize(
    ("error", "status", "warnings"),
    [
        (ClientError("busy"), 1, [f"{NOT_FORGOTTEN}: web[2-3]", "busy"]),
        (TimedOut("slow"), 5, [f"{UNCERTAIN}: web2", f"{NOT_FORGOTTEN}: web3", "slow"]),
        (ConnectionLost("gone"), 1, [f"{UNCERTAIN}: web2", f"{NOT_FORGOTTEN}: web3", "gone"]),
        (KeyboardInterrupt(), 130, [f"{UNCERTAIN}: web2", f"{NOT_FORGOTTEN}: web3"]),
    ],
)
def test_after_a_failed_batch_the_fate_of_each_name_is_reported(ctl, backend, monkeypatch, error, status, warnings):
    fail_second_batch(monkeypatch, error)
    assert ctl("forget", "web[1-3]") == (
        status,
        "forgot 1 member, confirmed by 2 of 2 live members:\n    web1\n",
        "".join(f"gossipctl: {warning}\n" for warning in warnings),
    )
    found, out, _ = ctl("forget", "web[1-3]", "--json")
    result = json.loads(out)
    assert (found, result["names"], result["uncertain"] + result["remaining"]) == (status, ["web1"], ["web2", "web3"])


def test_a_failure_of_the_first_batch_has_no_result(ctl, backend, monkeypatch):
    fail_second_batch(monkeypatch, TimedOut("slow"))
    status, out, err = ctl("forget", "web[2-3]")
    assert (status, out) == (5, "") and f"{UNCERTAIN}: web2\n" in err and f"{NOT_FORGOTTEN}: web3\n" in err
    backend.refuse = "permission denied"
    assert ctl("forget", "web1", "web3") == (1, "", "gossipctl: permission denied\n")


def test_a_failure_with_an_earlier_daemon_reports_what_was_forgotten(ctl, backend, monkeypatch):
    forget = Client.forget

    def failing(client, name):
        if name != "web1":
            raise ConnectionLost("gone")
        return forget(client, name)

    monkeypatch.delitem(session.COMMANDS, "failure-ages")
    monkeypatch.setattr("gossipd.ctl.commands.forget.SINGLE_REQUESTS_AT_ONCE", 1)
    monkeypatch.setattr(Client, "forget", failing)
    status, out, err = ctl("forget", "web[1-2]")
    assert (status, out) == (1, "forgot 1 member, confirmed by 1 of 2 live members:\n    web1\n")
    assert err.endswith(f"{UNCERTAIN}: web2\ngossipctl: gone\n")


def test_a_node_that_has_confirmed_only_some_batches_is_not_confirmed(ctl, backend, monkeypatch):
    def forget_many(client, names):
        confirmed = ["alpha", "beta"] if names == ["web1"] else ["alpha"]  # beta fails in between
        return ForgottenMany({"Alive": [], "Confirmed": confirmed, "Unconfirmed": [], "Silent": []})

    monkeypatch.setattr("gossipd.ctl.commands.forget.FORGET_NAMES_MAX", 1)
    monkeypatch.setattr(Client, "forget_many", forget_many)
    assert json.loads(ctl("forget", "web[1-2]", "--json")[1])["confirmed"] == ["alpha"]


def test_the_summary_does_not_rule_out_that_a_request_without_a_reply_has_worked(ctl, backend, monkeypatch):
    def forget_many(client, names):
        if names == ["web2"]:
            raise TimedOut("slow")
        return ForgottenMany({"Alive": names, "Confirmed": ["alpha"], "Unconfirmed": [], "Silent": []})

    monkeypatch.setattr("gossipd.ctl.commands.forget.FORGET_NAMES_MAX", 1)
    monkeypatch.setattr(Client, "forget_many", forget_many)
    status, out, err = ctl("forget", "web[1-2]")
    assert (status, out) == (5, "no member is known to have been forgotten\n") and f"{UNCERTAIN}: web2\n" in err
