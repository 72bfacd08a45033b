"""Checks the example files on the monitoring page, unchanged, with the programs that read them."""

from __future__ import annotations

import json
import os
import re
import subprocess

import pytest

from gossipd.core.diagnosis.rules.wording import EXPLANATIONS
from tests.support.pages import files_of, text_of
from tests.support.processes import GOSSIPCTL, ROOT, Lab
from tests.support.require import need_program

WHAT = "alerts on the page about monitoring"
FILES = files_of("monitoring.md") | files_of("prometheus.md")
RULES = "/etc/prometheus/gossipd.rules.yml"
LIMITS = {"$ARG1$": "1", "$ARG2$": "3", "$gossipd_warn_failed$": "1", "$gossipd_crit_failed$": "3"}


@pytest.fixture(scope="module")
def plug_in():
    """Return a function that runs gossipctl command lines against a healthy daemon."""
    with Lab() as lab:
        ana = lab.gossipd("ana", tags={"service:web": "8080"})
        ana.start()

        def run(*argv):
            assert argv[0] == "/usr/bin/gossipctl"
            return subprocess.run(
                [*GOSSIPCTL, *argv[1:]],
                cwd=ROOT,
                capture_output=True,
                text=True,
                timeout=30.0,
                env={**os.environ, "GOSSIPCTL_RPC": str(ana.socket)},
            )

        yield run


def instances(state):
    return f'gossipd_service_instances{{service="web",state="{state}"}}'


def promtool(*argv, text=None):
    argv = [need_program("promtool", WHAT), *argv]
    done = subprocess.run(argv, input=text, capture_output=True, text=True, timeout=60.0)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.slow
def test_nagios_and_icinga_call_the_plug_in_with_limits(plug_in):
    nagios = re.search(r"command_line +(.*)", FILES["/etc/nagios4/conf.d/gossipd.cfg"])[1].split()
    icinga = FILES["/etc/icinga2/conf.d/gossipd.conf"]
    arguments = re.findall(r'"(--[\w-]+)" = "(.*)"', icinga)
    icinga = [*json.loads(re.search(r"command = (.*)", icinga)[1]), *(word for pair in arguments for word in pair)]
    for command in (nagios, icinga):
        done = plug_in(*(LIMITS.get(word, word) for word in command))
        assert (done.returncode, done.stderr) == (0, "")
        assert done.stdout == "OK: 1 member, all is well | members=1 failed=0;0;2 troubles=0;0\n"


@pytest.mark.slow
def test_prometheus_accepts_the_metrics_and_the_rules(plug_in, tmp_path):
    metrics = plug_in("/usr/bin/gossipctl", "metrics").stdout
    promtool("check", "metrics", text=metrics)
    assert f"{instances('up')} 1\n" in metrics
    (tmp_path / "rules").write_text(FILES[RULES])
    assert "SUCCESS: 13 rules found" in promtool("check", "rules", str(tmp_path / "rules"))


@pytest.mark.parametrize(
    ("series", "alerts"),
    [
        # Each case has web1's metrics, with one value a minute, and the alerts that fire after 20 minutes.
        (
            {
                "gossipd_members": "3x20",
                "gossipd_members_failed": "0x20",
                "gossipd_flaps_total": "7x20",
                'gossipd_troubles{cause="restart"}': "1x20",
                'gossipd_troubles{cause="stranger"}': "1x20",
            },
            [],
        ),
        (
            {"gossipd_members": "3x20", "gossipd_members_failed": "1x20", 'gossipd_troubles{cause="crash"}': "1x20"},
            ["GossipdMembersFailed"],
        ),
        ({"gossipd_cut_off": "1x20", 'gossipd_troubles{cause="own firewall"}': "1x20"}, ["GossipdIsolated"]),
        ({"gossipd_cut_off": "0x20", 'gossipd_troubles{cause="udp there"}': "1x20"}, ["GossipdTrouble"]),
        ({"gossipd_members": "3x20", 'gossipd_troubles{cause="handler"}': "1x20"}, ["GossipdHandler"]),
        ({"gossipd_members": "3x20", 'gossipd_troubles{cause="job"}': "1x20"}, ["GossipdJob"]),
        ({instances("up"): "1x20", instances("down"): "0x20", 'gossipd_troubles{cause="drained"}': "1x20"}, []),
        (
            {instances("up"): "1x20", instances("down"): "1x20", 'gossipd_troubles{cause="service"}': "1x20"},
            ["GossipdServiceDown"],
        ),
        (
            {instances("up"): "0x20", instances("down"): "2x20", 'gossipd_troubles{cause="outage"}': "1x20"},
            ["GossipdServiceOutage"],
        ),
        ({f'gossipd_troubles{{cause="disk",instance="{name}"}}': "1x20" for name in "abc"}, ["GossipdTrouble"]),
        ({'gossipd_troubles{cause="check"}': "1x20"}, ["GossipdCheck"]),
        ({'gossipd_troubles{cause="alert"}': "1x20"}, ["GossipdAlertPath"]),
        ({"gossipd_members": "3x5"}, ["GossipdStopped"]),
        ({'gossipd_members{zone="a"}': "3x5", 'gossipd_members{zone="b"}': "_x5 3x15"}, []),
        ({"gossipd_members": "3x5", 'gossipd_members{instance="new"}': "_x5 3x15"}, []),
        ({"gossipd_members": "3x5", 'gossipd_members{instance="web2"}': "3x20"}, ["GossipdStopped"]),
        ({instances("up"): "2 1 " * 10 + "2", instances("down"): "0 1 " * 10 + "0"}, ["GossipdServiceFlapping"]),
        ({instances("up"): "2x20", instances("down"): "0x5 1 0 1 0x12"}, []),
        ({"gossipd_members": "1x20"}, ["GossipdAlone"]),
        ({"gossipd_members": "3x20", "gossipd_flaps_total": "0+1x20"}, ["GossipdFlapping"]),
    ],
)
@pytest.mark.slow
def test_each_alert_fires_only_for_its_own_trouble(series, alerts, tmp_path):
    (tmp_path / "rules").write_text(FILES[RULES])
    names = re.findall(r"alert: (\w+)", FILES[RULES])
    assert set(alerts) <= set(names)

    def labelled(metric):
        name, _, labels = metric.rstrip("}").partition("{")
        instance = "" if "instance=" in labels else 'instance="web1",'
        return f'{name}{{{labels}{"," * bool(labels)}{instance}job="gossipd"}}'

    values = [{"series": labelled(metric), "values": value} for metric, value in series.items()]
    (tmp_path / "test").write_text(
        json.dumps(
            {
                "rule_files": ["rules"],
                "evaluation_interval": "1m",
                "tests": [
                    {
                        "interval": "1m",
                        "input_series": values,
                        "promql_expr_test": [
                            {
                                "expr": f'count(ALERTS{{alertname="{name}",alertstate="firing"}})',
                                "eval_time": "20m",
                                "exp_samples": [{"labels": "{}", "value": 1}] if name in alerts else [],
                            }
                            for name in names
                        ],
                    }
                ],
            }
        )
    )
    assert "SUCCESS" in promtool("test", "rules", str(tmp_path / "test"))


def test_each_cause_has_its_row_on_the_page_about_troubles():
    rows = re.findall(r"^\| (.*) \| `([a-z ]+)` \| .+ \|$", text_of("reference/gossipd-troubles.7.md"), re.MULTILINE)
    (documented,) = re.findall(r"^\| `cause` \| string \| (`.*) \|$", (ROOT / "docs/json.md").read_text(), re.MULTILINE)
    assert {cause for _, cause in rows} == set(re.findall(r"`([a-z ]+)`", documented))
    said = {cause: " ".join(text for text, of in rows if of == cause) for _, cause in rows}
    assert [reason for cause, reason, _ in EXPLANATIONS.values() if reason.singular not in said[cause]] == []
