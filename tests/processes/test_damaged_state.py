"""Real daemons that restart with a damaged snapshot or tags file."""

from __future__ import annotations

import signal

import pytest

from tests.processes.test_name_server import TAGS, add_server
from tests.processes.test_services import a_backend, troubles, wait_for_tag, web_server
from tests.support.name_server import ask, summary
from tests.support.processes import wait_until, wait_until_gossip_ends
from tests.support.slow import sized

pytestmark = pytest.mark.slow


def restart(agent):
    agent.signal(signal.SIGTERM)
    assert agent.wait_for_exit() == 0
    agent.start()


def reports_damage(agent):
    code, found = troubles(agent)
    return code == 4 and any(cause == "disk" and "damaged" in reason for cause, _, reason in found)


@pytest.mark.parametrize("content", sized([bytes(300)], [bytes(300), b"", b"# node: lb\n"]), ids=len)
def test_a_node_with_a_damaged_snapshot_does_not_take_itself_for_the_cluster(lab, content):
    snapshot, template, file, ran = (lab.directory / name for name in ("lb.snapshot", "t.j2", "file", "ran"))
    template.write_text("{% for m in members %}{{ m.name }} {% endfor %}")
    lb = add_server(lab, options=["--event-handler", f"user=echo $SERF_USER_EVENT >>{ran}"])
    web = lab.gossipd("web", tags=TAGS)
    lab.start_cluster(lb, web)
    web.ctl("event", "deploy")
    wait_until(ran.exists, "the event has run")
    wait_until_gossip_ends(lb, web)
    assert lb.ctl("render", str(template), str(file))[0] == 0
    web.pause()
    lb.kill()
    snapshot.write_bytes(content)
    lb.start()
    restart(lb)
    assert (lb.ctl("render", str(template), str(file))[0], file.read_text()) == (1, "lb web ")
    assert summary(ask(lb.host)) == ("SERVFAIL",) and reports_damage(lb)

    web.resume()
    web.join(lb.gossip)
    wait_until(lambda: summary(ask(lb.host)) == ("NOERROR", web.host), "lb has rejoined")
    wait_until(lambda: b"alive: web" in snapshot.read_bytes(), "the snapshot is rewritten")
    web.ctl("event", "marker")
    wait_until(lambda: "marker" in ran.read_text(), "the marker has run")
    assert not reports_damage(lb) and ran.read_text() == "deploy\nmarker\n"


def test_removing_a_damaged_snapshot_says_that_the_node_is_alone(lab):
    lb = add_server(lab)
    (lab.directory / "lb.snapshot").write_bytes(bytes(300))
    lb.start()
    assert reports_damage(lb)
    (lab.directory / "lb.snapshot").unlink()
    restart(lb)
    assert troubles(lb) == (0, []) and summary(ask(lb.host)) == ("NXDOMAIN",)


@pytest.mark.parametrize("content", [b"", bytes(20)], ids=["empty", "NULs"])
def test_a_damaged_tags_file_neither_ends_a_drain_nor_starts_one(lab, content):
    web = a_backend(lab, "web")
    file = lab.directory / "web.tags"

    def lose_power():
        web.kill()
        file.write_bytes(content)
        web.start()

    file.touch()
    with web_server(web.host):
        web.start()
        wait_for_tag(web, "web", "8080")
        assert web.ctl("tags", "set", "drain=yes", "rack=1")[0] == 0
        wait_until(lambda: b"drain".hex() in (lab.directory / "web.snapshot").read_text(), "the tags have a copy")
        lose_power()
        restart(web)
        assert web.members()["web"].tags["service:web"] == "8080:drained" and reports_damage(web)
        assert web.ctl("undrain")[0] == 0 and not reports_damage(web)
        restart(web)
        file.write_bytes(content)
        assert web.ctl("reload")[0] == 1
        lose_power()
        wait_for_tag(web, "web", "8080")
        assert web.members()["web"].tags["rack"] == "1" and not reports_damage(web)
