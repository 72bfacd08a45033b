"""The attributes of connection errors, in both clients."""

from __future__ import annotations

import errno
import pickle
import socket

import pytest
import trio

from gossipd.client import blocking
from gossipd.client import trio as trio_client
from gossipd.client.calls import TimedOut, Unreachable, connect_failed


def greet_blocking(address, **options):
    with blocking.Client(address, **options) as client:
        client.greet()


def greet_with_trio(address, **options):
    async def main():
        async with trio_client.Client(address, **options):
            pass

    trio.run(main)


@pytest.fixture(params=[greet_blocking, greet_with_trio])
def greet(request):
    return request.param


def unreachable(greet, address):
    """Return the address and the error number of the Unreachable that connecting to `address` raises."""
    with pytest.raises(Unreachable) as raised:
        greet(address)
    return raised.value.address, raised.value.errno


def test_a_missing_socket_has_the_errno_of_connect(greet, tmp_path):
    path = str(tmp_path / "rpc.sock")
    assert unreachable(greet, path) == (path, errno.ENOENT)


def test_a_refused_tcp_connection_has_the_errno_of_connect(greet):
    with socket.socket() as not_listening:
        not_listening.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{not_listening.getsockname()[1]}"
        assert unreachable(greet, address) == (address, errno.ECONNREFUSED)


def test_a_malformed_address_has_no_errno(greet):
    assert unreachable(greet, "no-port") == ("no-port", None)


def test_the_code_of_a_resolver_error_is_not_an_errno():
    assert connect_failed("db1:7373", socket.gaierror(socket.EAI_NONAME, "unknown name")).errno is None


def test_a_timeout_has_the_address(greet, tmp_path):
    path = str(tmp_path / "rpc.sock")
    with socket.socket(socket.AF_UNIX) as silent:
        silent.bind(path)
        silent.listen()
        with pytest.raises(TimedOut) as raised:
            greet(path, timeout_s=0.01)
    assert raised.value.address == path


@pytest.mark.parametrize(
    "error",
    [Unreachable(), Unreachable("text", address="/a", errno=2), TimedOut("text"), TimedOut("text", address="/a")],
)
def test_an_error_keeps_its_attributes_when_it_is_pickled(error):
    copy = pickle.loads(pickle.dumps(error))
    assert (type(copy), copy.args, vars(copy)) == (type(error), error.args, vars(error))
