"""Services that are set by hand are listed, drained and rendered alike through gossipd and through Serf's agent."""

from __future__ import annotations

import json
from collections.abc import Iterator
from types import SimpleNamespace

import pytest
import trio

from gossipd.client.blocking import ClientError
from gossipd.client.trio import Client
from tests.support.jsondocs import schema_problems
from tests.support.processes import Agent, Lab, wait_until


@pytest.fixture(scope="module")
def pair() -> Iterator[SimpleNamespace]:
    with Lab() as lab:
        lab.gossipd("g", tags={"service:web": "8080"})
        lab.serf("s", tags={"service:web": "80", "service:db": "5432"})
        lab.start_cluster(*lab.agents.values())
        yield SimpleNamespace(**lab.agents)


def used(agent: Agent) -> list[str]:
    with agent.client() as client:
        return [instance.member for instance in client.services("web") if instance.used]


def test_both_list_the_same_services(pair):
    assert pair.s.ctl("services") == pair.g.ctl("services")
    code, output, errors = pair.s.ctl("services", "web", "-o", "json")
    found = json.loads(output)
    assert (code, errors, schema_problems(found, "SERVICES")) == (0, "", [])
    assert [one["address"] for one in found["services"]] == [f"{pair.g.host}:8080", f"{pair.s.host}:80"]


@pytest.mark.slow
@pytest.mark.parametrize(("name", "other"), [("g", "s"), ("s", "g")])
def test_a_drain_on_one_takes_the_instance_out_of_the_file_on_the_other(pair, tmp_path, name, other):
    drained, balancer = getattr(pair, name), getattr(pair, other)
    (tmp_path / "t.j2").write_text("{{ members | map(attribute='service.member') | join(',') }}")
    assert drained.ctl("drain", "--wait", "0", "web")[:2] == (0, f"drained on {name}: web\n")
    wait_until(lambda: used(balancer) == [other], "the drain has arrived")
    assert balancer.ctl("render", "--service", "web", str(tmp_path / "t.j2"), str(tmp_path / "file"))[0] == 0
    assert (tmp_path / "file").read_text() == other
    assert drained.ctl("undrain", "web") == (0, f"web is up on {name}\n", "")
    wait_until(lambda: used(balancer) == ["g", "s"], "the end of the drain has arrived")


@pytest.mark.slow
def test_full_tags_of_a_serf_agent_are_explained(pair):
    pair.s.set_tags({"note": "x" * 465})
    code, output, errors = pair.s.ctl("drain", "web")
    pair.s.set_tags({}, ["note"])
    assert (code, output) == (1, "") and "tags have no room for it" in errors
    assert used(pair.s) == ["g", "s"]


@pytest.mark.slow
def test_the_trio_client_drains_a_serf_agent(pair):
    async def main() -> None:
        async with Client(pair.s.client_address) as client:
            assert await client.drain() == ["db", "web"]
            assert [(one.state, one.used) for one in await client.services("db")] == [("drained", False)]
            with pytest.raises(ClientError, match="the whole machine is drained"):
                await client.undrain("db")
            assert await client.undrain() == ["db", "web"]

    trio.run(main)
    wait_until(lambda: used(pair.g) == ["g", "s"], "the end of the drain has arrived")
