"""Scripts and their output show in `gossipctl status`, but in nothing that leaves the machine."""

from __future__ import annotations

import pytest

from tests.support.processes import wait_until

SECRET = "hunter2"
SOURCES = {
    "check": f'[[service]]\nname = "db"\nport = 5432\nrun = "echo pg://app:{SECRET}@db; exit 2"\n',
    "handler": f'[[handler]]\non = ["members"]\nrun = "echo {SECRET}; exit 2"\n',
    "seed": f'[join]\nseeds = ["exec:/bin/false {SECRET}"]\n',
}


@pytest.mark.slow
@pytest.mark.parametrize("source", SOURCES)
def test_a_secret_stays_on_its_machine(lab, tmp_path, source):
    agent = lab.gossipd("db1")
    alerts = f'[[handler]]\non = ["trouble"]\nafter = "2s"\nrun = "(cat; env) >>{tmp_path}/mail"\n'
    agent.config.write_text(f'[snapshot]\npath = "{tmp_path}/snapshot"\n{alerts}{SOURCES[source]}')
    agent.start()
    wait_until(lambda: "trouble handler has run" in agent.log_text(), "the alert is sent")
    (record,) = tmp_path.glob("snapshot.alerts-*-1")
    assert SECRET in agent.ctl("status")[1]

    assert agent.ctl("web", "--write", str(tmp_path / "page"))[0] == 0
    mail, page = ((tmp_path / name).read_text() for name in ("mail", "page"))
    texts = {"mail": mail, "page": page, "record": record.read_text(), "nagios": agent.ctl("status", "--nagios")[1]}
    assert [name for name, text in texts.items() if SECRET in text] == []
    assert "on db1, run: gossipctl status" in mail
