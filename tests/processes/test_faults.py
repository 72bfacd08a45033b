"""What goes wrong inside one real daemon shows on another, and ends with its cause."""

from __future__ import annotations

import json
import resource

import pytest

from tests.support.processes import Gossipd, wait_until

pytestmark = pytest.mark.slow


def reasons_of(observer: Gossipd, member: str, cause: str) -> list[str]:
    """Return the reasons that `gossipctl status` on `observer` gives for this member and cause."""
    troubles = json.loads(observer.ctl("status", "--json")[1])["troubles"]
    return [one["reason"] for one in troubles if (one["members"], one["cause"]) == ([member], cause)]


def test_a_stale_file_a_failed_reload_and_a_lack_of_descriptors_show_on_another_member(lab):
    ann, bea = lab.gossipd("ann"), lab.gossipd("bea")
    ann.config.write_text('[[handler]]\non = ["members"]\nrun = "echo secret; exit 3"\n')
    lab.start_cluster(ann, bea)
    (reason,) = wait_until(lambda: reasons_of(bea, "ann", "handler"), "bea shows the handler")
    assert reason == "handler 1 (members) has left its file out of date: its last run exited with status 3"
    assert 'gossipd_troubles{cause="handler"} 1' in bea.ctl("metrics")[1]

    ann.config.write_text("broken =")
    assert ann.ctl("reload")[0] == 1
    limits = resource.prlimit(ann.pid, resource.RLIMIT_NOFILE)
    resource.prlimit(ann.pid, resource.RLIMIT_NOFILE, (3, limits[1]))
    wait_until(lambda: reasons_of(bea, "ann", "resources"), "bea shows the lack of descriptors")
    resource.prlimit(ann.pid, resource.RLIMIT_NOFILE, limits)
    assert reasons_of(bea, "ann", "settings")

    ann.config.write_text("")
    assert ann.ctl("reload")[0] == 0
    assert bea.ctl("status", "--wait", "40s")[0] == 0


def test_a_daemon_reports_its_own_crash_loop_until_it_is_restarted_in_order(lab):
    ann = lab.gossipd("ann", settings={"snapshot": {"path": str(lab.directory / "snapshot")}})
    record = lab.directory / "snapshot.running"
    for restarts in range(3):
        ann.kill()
        ann.start()
        wait_until(lambda count=restarts: record.exists() and len(json.loads(record.read_text())) == count, "a record")
    wait_until(lambda: "keeps ending unexpectedly" in ann.ctl("status")[1], "ann reports the crash loop")
    ann.process.terminate()
    ann.wait_for_exit()
    assert not record.exists()
