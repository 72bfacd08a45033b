"""HAProxy and nginx follow the members by the recipes in packaging/render; `make soak` does it for longer."""

from __future__ import annotations

import pytest

from tests.soak.balancing import PROGRAMS, WHAT, Balancer, Server, balance, request
from tests.support.netns import Network
from tests.support.processes import Lab
from tests.support.require import need_netns

pytestmark = pytest.mark.slow


def test_no_request_fails_while_servers_die_leave_and_are_replaced():
    need_netns(WHAT)
    (figures,) = balance("gossipd", pause_s=0.5, added=2, flaps=1)
    for program in PROGRAMS:
        assert figures[program].good() and figures[program].reloads > 1, f"{program}: {figures[program]}"


def test_haproxy_finds_the_one_server_that_lives_among_many_that_have_just_died():
    need_netns(WHAT)
    with Network(["haproxy", "client", "web1"]) as network, Lab() as lab:
        server = Server(lab, "gossipd", "web1", network["web1"])
        server.serve()
        balancer = Balancer(lab, "gossipd", "haproxy", network["haproxy"])
        balancer.configure(
            [
                {"name": f"web{number}", "host": network["web1"].host, "tags": {"port": str(79 + number)}}
                for number in range(1, 11)
            ]
        )
        with balancer.running():
            balancer.wait_for([server], network["client"])
            with network["client"].inside():
                assert {request(balancer.host.host, 5.0) for _ in range(20)} == {"web1"}
