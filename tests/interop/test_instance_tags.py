"""Instance tags that are set by hand on Serf's agent."""

from __future__ import annotations

import pytest

from tests.support.api_client import read
from tests.support.name_server import WEB, ask, summary
from tests.support.processes import free_host


@pytest.mark.slow
def test_dns_and_the_api_follow_the_instance_tags_of_a_serf_agent(lab):
    host = free_host()
    settings = {"dns": {"bind": host}, "api": {"bind": host}}
    server = lab.gossipd("lb", host, tags={"service:web": "80"}, settings=settings)
    serf = lab.serf("old", tags={"service:web": "8080", "tags:web": "canary,not valid,v2"})
    lab.start_cluster(server, serf)
    assert summary(ask(host, f"canary.{WEB}")) == ("NOERROR", serf.host)
    index, (instance,) = read("health/service/web?passing&tag=canary", host)
    assert (instance["Node"]["Address"], instance["Service"]["Tags"]) == (serf.host, ["canary", "v2"])

    serf.set_tags({"tags:web": "v2"})
    assert read(f"health/service/web?passing&tag=canary&index={index}", host).body == []
    assert summary(ask(host, f"canary.{WEB}")) == ("NXDOMAIN",)
    assert summary(ask(host, f"v2.{WEB}")) == ("NOERROR", serf.host)
