"""`gossipctl metrics`."""

from __future__ import annotations

import io

import pytest

from tests.support.screens import assert_screen
from tests.unit.client.troubles import outages, trouble_record
from tests.unit.daemon.rpc.fakes import NEW_JOB, WEEKDAYS, a_job, a_member


def test_screen_with_every_metric(ctl, daemon):
    serf = {"health_score": "5", "intent_queue": "6", "event_queue": "7", "query_queue": "8"}
    own = {"flaps": "9", "decrypt failed": "10", "internal error": "11"}
    daemon.backend.stats = lambda with_secrets: {"serf": serf, "gossipd": own, "handler_failures": {"1 members": "12"}}
    daemon.backend.member_list.append(a_member("web2", 12, "failed", tags={"service:web": "80"}))
    overloaded = trouble_record("overload", ["alpha"])
    daemon.backend.troubles = [overloaded, trouble_record("crash", ["web2"]), overloaded, *outages(2)]
    daemon.backend.jobs = [a_job(FailedOn='b"\udcff', RunningOn="beta", **WEEKDAYS), NEW_JOB]
    code, out, err = ctl("metrics")
    assert (code, err) == (0, "")
    assert_screen("metrics/all", out)


def test_a_node_that_is_cut_off_says_so(ctl, daemon):
    daemon.backend.troubles = [trouble_record("own firewall")]
    assert "gossipd_cut_off 1" in ctl("metrics")[1].splitlines()


def test_a_counter_that_the_daemon_does_not_report_is_zero(ctl):
    assert "\ngossipd_flaps_total 0\n" in ctl("metrics")[1]


@pytest.mark.parametrize(("options", "unread"), [(["--http"], "rest"), ([], "GET / HTTP/1.1\r\nHost: x\r\n\r\nrest")])
def test_metrics_reads_a_request_only_for_http_and_only_up_to_its_end(ctl, monkeypatch, options, unread):
    monkeypatch.setattr("sys.stdin", request := io.StringIO("GET / HTTP/1.1\r\nHost: x\r\n\r\nrest"))
    assert ctl("metrics", *options)[0] == 0 and request.read() == unread


def test_each_handler_has_a_counter_of_its_failures(ctl, daemon):
    failures = {"1 members": "0", '2 user:a "b"\\\n': "7"}
    daemon.backend.stats = lambda with_secrets: {"serf": {}, "gossipd": {}, "handler_failures": failures}
    assert ctl("metrics")[1].splitlines()[-2:] == [
        'gossipd_handler_failures_total{handler="1",events="members"} 0',
        r'gossipd_handler_failures_total{handler="2",events="user:a \"b\"\\\\x0a"} 7',
    ]


def test_metrics_are_served_over_http(ctl, monkeypatch):
    monkeypatch.setattr("sys.stdin", io.StringIO("GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n"))
    code, out, _ = ctl("metrics", "--http")
    head, _, body = out.partition("\r\n\r\n")
    assert (code, body) == ctl("metrics")[:2]
    assert head.split("\r\n") == ["HTTP/1.0 200 OK", "Content-Type: text/plain; version=0.0.4; charset=utf-8"]


def test_services_without_instances_keep_their_series_and_each_counts_as_a_trouble(ctl, daemon):
    daemon.backend.troubles = outages(50)
    _, out, _ = ctl("metrics")
    assert 'gossipd_troubles{cause="outage"} 50\n' in out and out.count('state="up"} 0\n') == 50
