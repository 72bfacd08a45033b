"""How `gossipctl query` reports the results of handlers, and what it tells the daemon about its caller."""

from __future__ import annotations

import json
import signal
from types import SimpleNamespace

import pytest

from gossipd.client.blocking import Client
from gossipd.client.operations import query_sender
from gossipd.client.operations.query_summary import QuerySummary
from gossipd.core.commands import QueryAnswer, QueryOutcome, ScriptResult, StartQuery
from gossipd.ctl.cli.arguments import parse
from gossipd.ctl.commands.query import plain, reporter
from gossipd.ctl.commands.query.options import QueryOptions
from gossipd.ctl.commands.query.step_messages import StepMessages
from gossipd.ctl.text.progress import Progress
from tests.unit.ctl.commands.query.test_query_batches import succeed_everywhere
from tests.unit.daemon.rpc.fakes import a_member


@pytest.mark.parametrize(
    ("output", "result", "code", "text"),
    [
        (None, ScriptResult(0, 0.3), 0, "done    alpha"),
        (b"ok", ScriptResult(0, 0.3), 0, "answer  alpha  ok"),
        (b"end", ScriptResult(0, 0.3, left_out=9), 0, "done    alpha  [9 bytes left out]\n               end"),
        (b"a\nb", ScriptResult(2, 0.31), 4, "failed  alpha  status 2 after 0.3 s: a\n               b"),
        (None, ScriptResult(-9, 1.0), 4, "failed  alpha  signal 9 after 1.0 s"),
        (None, ScriptResult(-15, 30.0, timed_out=True), 4, "failed  alpha  timed out after 30.0 s"),
    ],
)
def test_the_result_of_a_handler_says_how_it_ended(ctl, daemon, output, result, code, text):
    daemon.backend.parts = [QueryAnswer("alpha", running=True), QueryAnswer("alpha", output, result=result)]
    found, out, err = ctl("query", "deploy")
    assert (found, out.partition("\n\n")[0], bool(err)) == (code, text, bool(result.left_out))


@pytest.fixture
def every_result(daemon):
    """Give the query one member with each kind of result, which is named after it."""
    acked = ["answered", "done", "failed", "no_result", "no_handler", "unknown"]
    daemon.backend.member_list[:] = [a_member(name, 1) for name in (*acked, "silent")]
    daemon.backend.member_list.append(a_member("not_alive", 2, "failed"))
    daemon.backend.parts = [
        *(QueryAnswer(name, ack=True, declined=name == "no_handler") for name in acked),
        QueryAnswer("answered", b"yes"),
        QueryAnswer("done", result=ScriptResult(0, 0.1)),
        QueryAnswer("failed", b"end", result=ScriptResult(-15, 0.25, timed_out=True, left_out=9)),
        QueryAnswer("no_result", running=True),
    ]
    daemon.backend.results[StartQuery] = QueryOutcome(acked, ["answered"], ["silent"]), ""
    return [*acked, "silent", "not_alive"]


def test_each_kind_of_result_has_its_own_row(ctl, every_result):
    assert ctl("query", "deploy")[1].partition("\n\n")[2].splitlines() == [
        "acked         6  answered, done, failed, no_handler, no_result, unknown",
        "answered      1  answered",
        "done          1  done",
        "failed        1  failed",
        "no result     1  no_result",
        "no handler    1  no_handler",
        "unknown       1  unknown",
        "no ack        1  silent",
        "not alive     1  not_alive",
    ]


def test_each_kind_of_result_has_its_own_json_key(ctl, every_result):
    document = json.loads(ctl("query", "deploy", "-o", "json")[1])
    assert [document[key] for key in every_result] == [[key] for key in every_result]
    assert [[record["node"] for record in document[key]] for key in ("answers", "results")] == [
        ["answered"],
        ["done", "failed"],
    ]
    expected = {"payload": "end", "status": -15, "timed_out": True, "left_out": 9, "script_ms": 250.0}
    assert expected.items() <= document["results"][1].items()


def test_a_batch_is_resumed_for_every_member_that_is_not_known_to_have_succeeded(ctl, every_result):
    code, _, err = ctl("query", "--batch=100%", "--relay-factor=2", "deploy")
    assert code == 4
    assert err.endswith(
        "gossipctl: stopped: failed failed; no_result sent no result; unknown did not report a result; silent did not "
        "acknowledge; not_alive is not alive. To resume: gossipctl query --batch 100% --relay-factor 2 --node=failed "
        "--node=no_result --node=silent --node=unknown --node=not_alive -- deploy\n"
    )


def test_the_members_of_later_batches_are_listed_as_not_asked(ctl):
    assert ctl("query", "--batch=1", "deploy")[1].endswith("no ack       1  alpha\nnot asked    2  beta, gamma\n")
    assert json.loads(ctl("query", "--batch=1", "deploy", "-o", "json")[1])["not_asked"] == ["beta", "gamma"]


def test_a_query_that_was_only_acknowledged_succeeds_with_a_hint(ctl, daemon):
    daemon.backend.parts = [QueryAnswer("alpha", ack=True)]
    code, _, err = ctl("query", "deploy")
    assert code == 0 and err.startswith("gossipctl: no answer: the members listed as unknown ")


def test_a_named_member_that_the_tag_filter_excludes_is_reported(ctl):
    err = ctl("query", "--node=alpha", "--node=beta", "--tag=role=web", "deploy")[2]
    assert "not queried, because --tag does not match: beta\n" in err


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_a_signal_ends_a_query_with_the_summary_so_far(ctl, daemon, monkeypatch, request, number):
    before = signal.signal(number, (lambda *_: None) if number != signal.SIGINT else signal.default_int_handler)
    request.addfinalizer(lambda: signal.signal(number, before))
    monkeypatch.setattr(Progress, "hide", lambda self: signal.raise_signal(number))
    monkeypatch.setenv("TERM", "dumb")
    daemon.backend.parts = [QueryAnswer("alpha", b"yes"), QueryAnswer("beta", b"yes")]
    code, out, _ = ctl("query", "deploy")
    assert code == 130 and "answered    1  alpha\nno ack      2  beta, gamma\n" in out


def test_a_query_under_nohup_outlasts_its_terminal(ctl, daemon, monkeypatch, request):
    before = signal.signal(signal.SIGHUP, signal.SIG_IGN)
    request.addfinalizer(lambda: signal.signal(signal.SIGHUP, before))
    monkeypatch.setattr(Progress, "hide", lambda self: signal.raise_signal(signal.SIGHUP))
    daemon.backend.parts = [QueryAnswer("alpha", b"yes"), QueryAnswer("beta", b"yes")]
    code, out, _ = ctl("query", "--node=alpha,beta", "deploy")
    assert code == 0 and "answered    2  alpha, beta\n" in out


@pytest.mark.parametrize(("names_max", "busy"), [(38, "web[13-50]"), (37, "38 members")])
def test_the_progress_message_counts_the_results_and_names_the_busy_members(ctl, daemon, monkeypatch, names_max, busy):
    messages = []
    monkeypatch.setattr(Progress, "hide", lambda self: messages.append(self._describe()))
    monkeypatch.setattr(reporter, "RUNNING_NAMES_MAX", names_max)
    names = [f"web{number}" for number in range(1, 51)]
    daemon.backend.member_list[:] = [a_member(name, 1) for name in names]
    daemon.backend.parts = [QueryAnswer(name, running=True) for name in names[1:]]
    daemon.backend.parts += [QueryAnswer("web1", ack=True, declined=True)]
    daemon.backend.parts += [QueryAnswer(name, result=ScriptResult(int(name == "web7"), 0.1)) for name in names[1:12]]
    ctl("query", "deploy")
    assert messages[-1] == f"12 of 50 ended, 1 failed, at work: {busy}"


@pytest.mark.parametrize(
    ("uid", "sudo_user", "caller"), [(0, None, "root"), (0, "ann", "ann as root"), (77, None, "uid 77")]
)
def test_a_query_is_labelled_with_its_caller_and_batch(ctl, daemon, monkeypatch, uid, sudo_user, caller):
    labels, query = [], Client.query

    def labelled(*arguments, **options):
        labels.append(options["label"])
        return query(*arguments, **options)

    monkeypatch.setattr(Client, "query", labelled)
    monkeypatch.setattr("pwd.getpwuid", {0: SimpleNamespace(pw_name="root")}.__getitem__)
    environment = {"SUDO_USER": sudo_user} if sudo_user else {}
    monkeypatch.setattr(query_sender, "os", SimpleNamespace(getuid=lambda: uid, environ=environment, urandom=bytes))
    succeed_everywhere(daemon)
    ctl("query", "deploy")
    ctl("query", "--batch=2", "deploy")
    assert labels == [caller, f"{caller}, batch 1 of 2", f"{caller}, batch 2 of 2"]


def test_the_progress_message_names_the_batch_and_counts_the_fetches():
    shown = reporter.Reporter()
    sender = SimpleNamespace(query=None, ended=set("abcd"), failed=set("ab"), fetching=set("abc"))
    shown.watch(sender, SimpleNamespace(alive=["a"]))
    assert shown._describe() == "sending query"
    sender.query = SimpleNamespace(running=[])
    StepMessages(shown).on_batch(5, 7)
    assert shown._describe() == "4 of 4 ended, batch 5 of 7, 2 failed, fetching 3 outputs"
    shown.watch(sender, SimpleNamespace(alive=[]))
    assert shown._describe().startswith("4 ended, ")


@pytest.mark.parametrize("option", ["--batch=1", "--sign"])
def test_a_filter_that_gossipctl_cannot_evaluate_is_a_usage_error_if_the_names_are_needed(ctl, daemon, option):
    code, _, err = ctl("query", "--tag=role=(", option, "deploy")
    assert (code, daemon.backend.commands, "option --batch" in err) == (2, [], option == "--batch=1")


@pytest.mark.parametrize(
    ("line", "fields", "code"),
    [
        ("query x", "answered", 0),
        ("query x", "done no_handler not_alive", 0),
        *(("query x", f"done {field}", 4) for field in ("failed", "no_result", "no_ack", "unsupported", "missed")),
        *(("query x", f"done {field}", 4) for field in ("not_asked", "not_back", "interruption")),
        ("query x", "unknown", 0),
        *((f"query x {option}", "done unknown", 4) for option in ("--batch=1", "--require-handler", "--sign")),
        ("query x", "not_alive missed", 3),
        ("query x", "no_handler", 3),
        ("query x --require-handler", "no_handler", 4),
        ("exec -- x", "no_handler", 3),
        ("exec -- x", "done no_handler", 4),
    ],
)
def test_the_exit_status_for_a_summary_in_which_these_fields_are_set(line, fields, code):
    summary = QuerySummary()
    vars(summary).update(dict.fromkeys(fields.split(), ["a"]))
    assert plain._exit_status(QueryOptions(parse(line.split())), summary, "") == code
