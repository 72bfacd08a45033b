"""The kernel names the user of a local TCP client, and only while that client has its socket open."""

from __future__ import annotations

import os
import socket
import struct
from contextlib import contextmanager

import pytest

from gossipd.daemon.net.socket_owner import socket_owner
from tests.support.processes import free_host
from tests.support.require import need_root

V4, V6 = socket.AF_INET, socket.AF_INET6
MAPPED = "::ffff:127.0.0.1"
KINDS = [("127.0.0.1", "127.0.0.1"), ("::1", "::1"), (MAPPED, "127.0.0.1"), ("127.0.0.1", MAPPED), (MAPPED, MAPPED)]


@contextmanager
def connection(bound="127.0.0.1", target="127.0.0.1", source=""):
    """Yield a client's socket, and the two addresses as its server sees them."""
    with socket.socket(V6 if ":" in bound else V4) as listener, socket.socket(V6 if ":" in target else V4) as client:
        listener.bind((bound, 0))
        listener.listen()
        client.bind((source, 0))  # A port that `connect` chooses may also be that of other connections.
        client.connect((target, listener.getsockname()[1]))
        served, address = listener.accept()
        with served:
            yield client, (served.getsockname(), address)


@pytest.mark.parametrize("kind", KINDS)
def test_the_owner_is_known_until_the_client_closes_its_socket(kind):
    with connection(*kind) as (client, ends):
        assert socket_owner(*ends) == os.geteuid()
        client.shutdown(socket.SHUT_WR)
        assert socket_owner(*ends) == os.geteuid()
        client.close()
        assert socket_owner(*ends) is None


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
def test_the_owner_is_that_of_the_client_and_not_of_the_server(kind):
    need_root("a socket of another user")
    with connection(*kind) as (client, ends):
        os.fchown(client.fileno(), 4321, 4321)
        assert socket_owner(*ends) == 4321


def test_a_listener_on_the_port_of_a_client_that_has_gone_is_not_taken_for_it():
    with connection(source=free_host()) as (client, ends):
        client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        client.close()
        assert socket_owner(*ends) is None
        with socket.create_server(ends[1]):
            assert socket_owner(*ends) is None


def test_a_client_on_another_host_is_not_taken_for_a_local_one_with_its_port():
    with connection() as (_, (own, peer)):
        assert socket_owner(own, ("192.0.2.1", peer[1])) is None
