"""A burst of user events with one name, as a loop in a shell sends it."""

import pytest
import tomli_w

from tests.support.processes import wait_until

pytestmark = pytest.mark.slow

PAYLOADS = ["1", "2", "3", "4", "5"]


def test_every_member_and_a_job_run_each_event_of_a_burst(lab, tmp_path):
    def start(name):
        plain = {"on": ["user:deploy"], "run": f"cat >>{tmp_path}/{name}"}
        job = {"on": ["user:deploy"], "run": f"cat >>{tmp_path}/job", "once": "deploy", "unique": True}
        agent = lab.gossipd(name, settings={"snapshot": {"path": str(tmp_path / f"{name}.snapshot")}})
        agent.config.write_text(agent.config.read_text() + tomli_w.dumps({"handler": [plain, job]}))
        return agent

    def runs():
        return [sorted((tmp_path / name).read_text().split()) for name in names]

    names = ("ana", "bea", "job")
    for name in names:
        (tmp_path / name).touch()
    ana, bea = start("ana"), start("bea")
    lab.start_cluster(ana, bea)
    for payload in PAYLOADS:
        assert bea.ctl("event", "deploy", payload)[0] == 0
    wait_until(lambda: runs() == [PAYLOADS] * len(names), lambda: f"all events have run: {runs()}")
