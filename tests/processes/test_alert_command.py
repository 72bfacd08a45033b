"""`gossipctl alert test` with a real daemon."""

from __future__ import annotations

import json

import pytest

from tests.support.jsondocs import schema_problems

pytestmark = pytest.mark.slow

FAILING = "echo no route >&2; exit 75"


def started(lab, scripts):
    agent = lab.gossipd("web1")
    agent.config.write_text("".join(f'[[handler]]\non = ["trouble"]\nrun = "{script}"\n' for script in scripts))
    agent.start()
    return agent


@pytest.mark.parametrize(("scripts", "status"), [([], 3), (["true"], 0), ([FAILING], 1), (["true", FAILING], 4)])
def test_the_exit_status_says_whether_all_handlers_work(lab, scripts, status):
    code, output, _ = started(lab, scripts).ctl("alert", "test")
    assert (code, "    no route\n" in output) == (status, FAILING in scripts)


def test_the_json_has_the_result_of_each_handler(lab):
    document = json.loads(started(lab, ["true", FAILING]).ctl("alert", "test", "--json")[1])
    assert schema_problems(document, "ALERT-TEST") == []
    assert sorted((one["status"], one["output"]) for one in document["handlers"]) == [(0, ""), (75, "no route")]


def test_only_one_test_runs_at_a_time(lab):
    agent = started(lab, ["sleep 20"])
    assert [agent.ctl("alert", "test", "--timeout", "2s")[0] for _ in range(2)] == [5, 1]
