"""The attributes of connection errors, in both clients."""

from __future__ import annotations

import errno
import pickle
import socket

import pytest
import trio

from gossipd.client import blocking
from gossipd.client import trio as trio_client
from gossipd.client.calls import JoinFailed, TimedOut, Unreachable, connect_failed, parse_address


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


@pytest.mark.parametrize(("address", "parts"), [("db1:1", ("db1", 1)), ("[::1]:65535", ("::1", 65535))])
def test_an_address_is_split_into_host_and_port(address, parts):
    assert parse_address(address) == parts


@pytest.mark.parametrize("address", ["7373", "db1:0", "db1:65536", "::1:7373", "[::1:7373", "::1]:7373"])
def test_an_address_needs_a_host_a_port_in_range_and_brackets_around_ipv6(address):
    with pytest.raises(Unreachable, match="expected HOST:PORT"):
        parse_address(address)


@pytest.mark.parametrize(("mode", "expected"), [(0o700, errno.ENOENT), (0o770, None)])
def test_a_socket_in_a_shared_directory_is_tried_only_if_that_is_private(greet, tmp_path, monkeypatch, mode, expected):
    monkeypatch.setattr("gossipd.client.calls.is_in_shared_dir", lambda path: True)
    tmp_path.chmod(mode)
    path = str(tmp_path / "rpc.sock")
    assert unreachable(greet, path) == (path, expected)


def test_an_error_without_a_number_keeps_its_text():
    assert str(connect_failed("db1:7373", OSError("no address"))) == "db1:7373: no address"


def test_a_failed_join_without_a_list_has_its_text_as_the_only_reason():
    error = JoinFailed("not now\n")
    assert (error.reasons, error.text, str(error)) == (["not now"], "not now\n", "not now")


def test_the_code_of_a_resolver_error_is_not_an_errno():
    assert connect_failed("db1:7373", socket.gaierror(socket.EAI_NONAME, "unknown name")).errno is None


def test_of_several_attempts_to_connect_the_last_one_gives_the_errno():
    error = OSError("all attempts failed")
    error.__cause__ = ExceptionGroup("", [OSError(errno.ENETUNREACH, "first"), OSError(errno.ECONNREFUSED, "last")])
    assert connect_failed("db1:7373", error).errno == errno.ECONNREFUSED


def test_a_path_that_cannot_be_encoded_has_no_errno(greet, tmp_path):
    path = str(tmp_path / "\ud800")
    assert unreachable(greet, path) == (path, None)


def test_a_failed_join_has_all_of_its_reasons_in_one_line():
    assert str(JoinFailed("2 errors occurred:\n\t* a: EOF\n\t* b: refused\n")) == "a: EOF; b: refused"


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
