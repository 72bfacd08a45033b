"""Connecting again to a daemon that restarts."""

from __future__ import annotations

import pytest

from gossipd.client.blocking import ClientError, TimedOut
from gossipd.client.operations.reconnection import reconnect
from tests.support.virtual_cluster import ClusterClient, virtual_cluster


@pytest.mark.parametrize(("down_s", "is_back", "ends_at"), [(0.25, True, 0.3), (2, False, 1.1)])
def test_attempts_are_repeated_until_the_daemon_is_back_or_the_time_is_up(monkeypatch, down_s, is_back, ends_at):
    cluster = virtual_cluster(monkeypatch)
    cluster.restart_daemon(after_s=0, down_s=down_s)
    cluster.sleep(0)
    reconnected = reconnect(cluster.connect, 1.05, lambda client: client.address)
    assert (reconnected and reconnected[1]) == (ClusterClient.address if is_back else None)
    assert cluster.now == pytest.approx(ends_at)


def test_a_request_that_the_daemon_rejects_is_not_repeated(monkeypatch):
    cluster = virtual_cluster(monkeypatch)
    cluster.runs_serf = True
    with pytest.raises(ClientError):
        reconnect(cluster.connect, 1.0, lambda client: client.outputs([]))
    assert cluster.now == 0


def test_a_request_is_repeated_if_the_daemon_drops_the_new_connection(monkeypatch):
    def request(client):
        if cluster.now == 0:
            cluster.restart_daemon(after_s=0, down_s=0)
            cluster.sleep(0)
        return client.stats()

    cluster = virtual_cluster(monkeypatch)
    client, stats = reconnect(cluster.connect, 1.0, request)
    assert (client.stats(), cluster.now) == (stats, 0.1)


def test_a_request_that_has_timed_out_is_not_repeated(monkeypatch):
    def request(client):
        raise TimedOut

    with pytest.raises(TimedOut):
        reconnect(virtual_cluster(monkeypatch).connect, 1.0, request)
