"""What a real daemon says and publishes about a member that failed before it joined or restarted."""

import signal

import pytest

from tests.support.processes import wait_until

pytestmark = pytest.mark.slow


def test_a_new_member_reports_an_old_failure_and_keeps_it_out_of_files(lab, tmp_path):
    old, db, new = lab.gossipd("old"), lab.gossipd("db1", tags={"service:db": "5432"}), lab.gossipd("new")
    lab.start_cluster(old, db)
    db.kill()
    wait_until(lambda: old.statuses()["db1"] == "failed", "db1 has failed")
    new.start([old.gossip])
    assert new.ctl("status", "--wait", "20s", "--members", "2")[0] == 0
    wait_until(lambda: new.ctl("status", "--nagios")[1].startswith("CRITICAL"), "the outage is reported")

    template, output = tmp_path / "servers.j2", tmp_path / "servers"
    template.write_text("servers:{% for member in members %} {{ member.host }}{% endfor %};")
    status, _, errors = new.ctl("render", "--service", "db", str(template), str(output))
    assert (status, output.read_text()) == (0, "servers:;")
    assert errors == "gossipctl: the service 'db' is only on members that are gone: db1\n"
    errors = new.ctl("render", "--service", "db", "--tag", "service:db=5432", str(template), str(output))[2]
    assert errors.startswith("gossipctl: among the members that match --tag, the service 'db' is only on ")


def test_a_restarted_member_reports_an_earlier_failure_in_its_first_answer(lab, tmp_path):
    ann = lab.gossipd("ann", settings={"snapshot": {"path": str(tmp_path / "snapshot")}})
    dead = lab.gossipd("dead")
    lab.start_cluster(ann, lab.gossipd("bea"), dead)
    dead.kill()
    wait_until(lambda: ann.statuses()["dead"] == "failed", "dead has failed")
    with ann.quick_restart():
        ann.signal(signal.SIGTERM)
        ann.wait_for_exit()
    wait_until(lambda: ann.statuses().get("bea") == "alive", "bea is found")
    status, output, _ = ann.ctl("status", "--nagios")
    assert status == 2 and "3 members, 1 failed" in output and "dead: " in output
