"""The values that `gossipctl metrics` and `gossipctl status` hand to other programs."""

from __future__ import annotations

import io
import json

import pytest

from tests.unit.ctl.commands.status.test_status import CRASHED, FAILED, ISOLATED, OVERLOADED, STRANGER


def test_each_metric_has_its_own_value_type_and_help(ctl, daemon):
    serf = {"health_score": "5", "intent_queue": "6", "event_queue": "7", "query_queue": "8"}
    own = {"flaps": "9", "decrypt failed": "10", "internal error": "11"}
    daemon.backend.stats = lambda: {"serf": serf, "gossipd": own}
    daemon.backend.member_list.append(FAILED)
    daemon.backend.troubles = [OVERLOADED, CRASHED, OVERLOADED]
    code, out, _ = ctl("metrics")
    lines = out.splitlines()
    samples = [line for line in lines if not line.startswith("#")]
    assert code == 0
    assert samples == [
        "gossipd_members 4",
        "gossipd_members_failed 1",
        'gossipd_troubles{cause="crash"} 1',
        'gossipd_troubles{cause="overload"} 2',
        "gossipd_health_score 5",
        "gossipd_intent_queue_messages 6",
        "gossipd_event_queue_messages 7",
        "gossipd_query_queue_messages 8",
        "gossipd_flaps_total 9",
        "gossipd_decrypt_failures_total 10",
        "gossipd_internal_errors_total 11",
    ]
    for name in (sample.split()[0].partition("{")[0] for sample in samples):
        at = lines.index(f"# TYPE {name} {'counter' if name.endswith('_total') else 'gauge'}")
        assert lines[at - 1].startswith(f"# HELP {name} ")


def test_a_counter_that_the_daemon_does_not_report_is_zero(ctl):
    assert "\ngossipd_flaps_total 0\n" in ctl("metrics")[1]


@pytest.mark.parametrize(("options", "unread"), [(["--http"], "rest"), ([], "GET / HTTP/1.1\r\nHost: x\r\n\r\nrest")])
def test_metrics_reads_a_request_only_for_http_and_only_up_to_its_end(ctl, monkeypatch, options, unread):
    monkeypatch.setattr("sys.stdin", request := io.StringIO("GET / HTTP/1.1\r\nHost: x\r\n\r\nrest"))
    assert ctl("metrics", *options)[0] == 0 and request.read() == unread


def test_the_status_as_json_has_the_values_of_the_daemon(ctl, daemon):
    daemon.backend.member_list.append(FAILED)
    daemon.backend.troubles = [CRASHED]
    code, out, _ = ctl("status", "--json")
    document = json.loads(out)
    assert code == 4
    assert document.pop("troubles") == [
        {
            "cause": "crash",
            "members": ["web2"],
            "since": "2023-11-14T22:13:20.000Z",
            "reason": CRASHED["Reason"],
            "advice": CRASHED["Advice"],
        }
    ]
    assert [(group["cause"], group["members"]) for group in document.pop("groups")] == [("crash", ["web2"])]
    assert document == {
        "cluster": "",
        "node": "alpha",
        "members": 4,
        "failed": 1,
        "ok": False,
        "members_needed": 0,
        "left": [],
    }


@pytest.mark.parametrize(
    ("troubles", "level", "state", "real"),
    [
        ([STRANGER, CRASHED | {"Cause": "restart"}], "OK", "all is well", 0),
        ([STRANGER, ISOLATED | {"Cause": "own overload"}], "WARNING", "1 trouble", 1),
        ([OVERLOADED, ISOLATED | {"Cause": "own key"}], "CRITICAL", "2 troubles", 2),
    ],
)
def test_the_headline_and_the_level_count_only_real_troubles(ctl, daemon, troubles, level, state, real):
    health = daemon.backend.health_body() | {"Cluster": "shop", "Troubles": troubles}
    daemon.backend.health_body = lambda: health
    out = ctl("status", "--nagios")[1]
    assert out.startswith(f"{level}: shop cluster: 3 members, {state}; ") and out.endswith(f" troubles={real};0\n")
    assert ("; this machine: no member responds" in out) == bool(real)
    assert json.loads(ctl("status", "--json")[1])["ok"] == (not real)


@pytest.mark.parametrize("option", ["--warn-failed=2", "--crit-failed=2"])
def test_thresholds_need_nagios(ctl, option):
    code, _, err = ctl("status", option)
    assert code == 2 and "need --nagios" in err


def test_each_handler_has_a_counter_of_its_failures(ctl, daemon):
    failures = {"1 members": "0", '2 user:a "b"\\\n': "7"}
    daemon.backend.stats = lambda: {"serf": {}, "gossipd": {}, "handler_failures": failures}
    assert ctl("metrics")[1].splitlines()[-2:] == [
        'gossipd_handler_failures_total{handler="1",events="members"} 0',
        r'gossipd_handler_failures_total{handler="2",events="user:a \"b\"\\\\x0a"} 7',
    ]
