"""The daemon's requests to a fake handler service. test_service.py covers runs with the real one."""

from __future__ import annotations

import errno
import os
import socket

import pytest
import trio
from trio.testing import MemoryReceiveStream

from gossipd.core.guard import Guard
from gossipd.daemon.handlers.dispatch.service_launcher import (
    ACCEPT_TIMEOUT_S,
    BACKLOG_ALLOWANCE_S,
    CONNECTION_LOST,
    NO_REPLY,
    OVERDUE_S,
    SIGNERS_RETRY_S,
    ServiceLauncher,
)
from gossipd.daemon.handlers.launch.launcher import ServiceUnreachable
from gossipd.daemon.handlers.launch.process import ProcessResult, not_run
from gossipd.daemon.handlers.launch.user import HandlerError
from gossipd.daemon.handlers.service import protocol
from gossipd.daemon.handlers.signatures.claim import CannotVerify, Claim
from gossipd.model.health.advice import advice_text
from tests.support.virtual import in_virtual_time
from tests.unit.daemon.handlers.support import table

RESULT = ProcessResult(0, b"ok", 1.0, False)
SIGNED = table("x", signers="/keys")


class Connection:
    """Answers a request with the entry of `replies` for its kind and token, or never. It is also its own socket."""

    def __init__(self, replies: dict[tuple[str, bytes], bytes]) -> None:
        self.incoming = MemoryReceiveStream()
        self.receive_some = self.incoming.receive_some
        self.replies, self.socket, self.is_open = replies, self, True

    async def send_all(self, data: bytes) -> None:
        request = protocol.decode_request(data[4:])
        self.key = request.kind, request.token
        if self.key in self.replies:
            self.incoming.put_data(self.replies[self.key])
            self.incoming.put_eof()

    def close(self) -> None:
        self.is_open = False

    def __enter__(self) -> None:
        pass

    def __exit__(self, *error) -> None:
        self.close()


def serve(monkeypatch: pytest.MonkeyPatch, replies: dict[tuple[str, bytes], bytes]) -> list[Connection]:
    """Replace the service's socket, and return a list that receives each connection."""
    connections = []

    async def connect(path: str) -> Connection:
        connections.append(Connection(replies))
        return connections[-1]

    monkeypatch.setattr(trio, "open_unix_socket", connect)
    return connections


@pytest.mark.parametrize(
    ("replies", "error", "seconds"),
    [({(protocol.ACCEPT, b""): b""}, advice_text(CONNECTION_LOST), 0), ({}, advice_text(NO_REPLY), 10)],
)
@in_virtual_time
async def test_settings_that_the_service_does_not_confirm_are_an_error(monkeypatch, replies, error, seconds):
    connections = serve(monkeypatch, replies)
    with pytest.raises(HandlerError) as caught:
        await ServiceLauncher("", "").accept_settings()
    assert (str(caught.value), trio.current_time(), connections[0].is_open) == (error, seconds, False)


@in_virtual_time
async def test_each_resumed_query_is_reported_as_running_then_as_ended_and_is_then_discarded(monkeypatch):
    replies = {
        (protocol.TOKENS, b""): protocol.encode_tokens([b"a", b"b"]),
        (protocol.RESULT, b"a"): protocol.encode_reply(RESULT),
        (protocol.RESULT, b"b"): b"",
    }
    connections, reports = serve(monkeypatch, replies), {b"a": [], b"b": []}
    await ServiceLauncher("", "").resume_queries(lambda token, result: reports[token].append(result), Guard())
    assert reports == {b"a": [None, RESULT], b"b": [None, not_run(advice_text(CONNECTION_LOST))]}
    assert {connection.key for connection in connections} == {*replies, *((protocol.REPORTED, t) for t in reports)}
    assert not any(connection.is_open for connection in connections)


@in_virtual_time
async def test_without_the_service_there_is_nothing_to_resume_or_discard(tmp_path):
    launcher = ServiceLauncher(str(tmp_path / "missing"), "")
    await launcher.resume_queries(pytest.fail, Guard())
    await launcher.discard_result(b"a")


def test_only_a_handler_whose_user_does_not_exist_fails_the_check():
    launcher = ServiceLauncher("", "")
    launcher.validate(table("x"))
    launcher.validate(table("x", user="root"))
    with pytest.raises(HandlerError, match="there is no user no-such-user"):
        launcher.validate(table("x", user="no-such-user"))


def test_a_missing_socket_is_noticed_without_a_request(tmp_path):
    assert ServiceLauncher(str(tmp_path), "").unavailable_reason() == ()
    reason = ServiceLauncher(str(tmp_path / "missing"), "").unavailable_reason()
    assert advice_text(reason).startswith(f"{tmp_path}/missing does not exist")


@pytest.mark.parametrize(("code", "is_unreachable"), [(errno.ECONNREFUSED, True), (errno.EMFILE, False)])
@in_virtual_time
async def test_the_service_is_not_blamed_if_the_daemon_has_no_descriptor(tmp_path, monkeypatch, code, is_unreachable):
    async def connect(path: str) -> None:
        raise OSError(code, os.strerror(code))

    monkeypatch.setattr(trio, "open_unix_socket", connect)
    launcher = ServiceLauncher(str(tmp_path), "")
    with pytest.raises(HandlerError, match=os.strerror(code)):
        await launcher.start(table("x"), {}, b"")
    assert bool(launcher.unavailable_reason()) == is_unreachable


@in_virtual_time
async def test_a_service_that_cannot_verify_is_asked_every_minute_until_it_can(monkeypatch):
    broken = protocol.encode_signers_errors({"/keys": "has no usable key"})
    replies = {(protocol.ACCEPT, b""): broken, (protocol.SIGNERS_ERRORS, b""): broken}
    connections, launcher = serve(monkeypatch, replies), ServiceLauncher("", "")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(launcher.watch_availability)
        await trio.sleep(1)
        await launcher.accept_settings()
        await trio.sleep(SIGNERS_RETRY_S + 1)
        with pytest.raises(HandlerError, match="^has no usable key$"):
            launcher.validate(SIGNED)
        replies[protocol.SIGNERS_ERRORS, b""] = protocol.encode_signers_errors({})
        await trio.sleep(10 * SIGNERS_RETRY_S)
        launcher.validate(SIGNED)
        nursery.cancel_scope.cancel()
    assert [connection.key[0] for connection in connections] == [protocol.ACCEPT, *[protocol.SIGNERS_ERRORS] * 2]


@pytest.fixture
def listener(tmp_path):
    """Return the socket of a service that does nothing by itself. Unix sockets work in virtual time."""
    with socket.socket(socket.AF_UNIX) as sock:
        sock.bind(str(tmp_path / "sock"))
        sock.listen()
        sock.setblocking(False)
        yield sock


async def reply_after(seconds: float, listener: socket.socket, result: ProcessResult | HandlerError) -> None:
    connection, _ = listener.accept()
    with connection:
        connection.recv(4096)
        await trio.sleep(seconds)
        connection.sendall(protocol.encode_reply(result))


@pytest.mark.parametrize(("duration_s", "warnings"), [(74, []), (100 + OVERDUE_S - 1, [75])])
@in_virtual_time
async def test_a_reply_in_time_needs_no_other_request_even_if_it_is_close_to_the_timeout(
    listener, duration_s, warnings
):
    finish = await ServiceLauncher(listener.getsockname(), "").start(table("x"), {}, b"")
    warned_at = []
    async with trio.open_nursery() as nursery:
        nursery.start_soon(reply_after, duration_s, listener, RESULT)
        assert await finish(100, lambda: warned_at.append(trio.current_time())) == RESULT
    assert (warned_at, trio.current_time()) == (warnings, duration_s)
    with pytest.raises(BlockingIOError):
        listener.accept()


@in_virtual_time
async def test_a_service_that_hangs_is_noticed_soon_after_the_timeout_and_the_run_fails_an_hour_later(listener):
    launcher = ServiceLauncher(listener.getsockname(), "")

    async def watch() -> None:
        await trio.sleep(100 + OVERDUE_S + ACCEPT_TIMEOUT_S - 1)
        assert launcher.unavailable_reason() == ()
        await trio.sleep(2)
        assert launcher.unavailable_reason() == NO_REPLY

    finish = await launcher.start(table("x"), {}, b"")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(watch)
        with pytest.raises(ServiceUnreachable):
            await finish(100, lambda: None)
    assert trio.current_time() == 100 + BACKLOG_ALLOWANCE_S


@in_virtual_time
async def test_signers_that_the_service_cannot_use_fail_the_check_until_a_signed_script_has_run(listener):
    launcher = ServiceLauncher(listener.getsockname(), "")

    async def run(outcome: ProcessResult | HandlerError, handler=SIGNED) -> ProcessResult:
        finish = await launcher.start(handler, {}, b"", b"t", Claim(b"s", "ann", "", {}))
        await reply_after(0, listener, outcome)
        return await finish(100, lambda: None)

    other = table("x", signers="/other")
    with pytest.raises(CannotVerify):
        await run(CannotVerify("is missing"), other)
    launcher.validate(SIGNED)
    with pytest.raises(CannotVerify):
        await run(CannotVerify("has no usable key"))
    with pytest.raises(HandlerError, match="^has no usable key$"):
        launcher.validate(SIGNED)
    assert await run(RESULT) == RESULT
    launcher.validate(SIGNED)
    with pytest.raises(HandlerError, match="^is missing$"):
        launcher.validate(other)


@in_virtual_time
async def test_a_signed_run_that_cannot_reach_the_service_marks_it_unavailable(listener):
    launcher = ServiceLauncher(listener.getsockname(), "")
    listener.close()
    with pytest.raises(ServiceUnreachable):
        await launcher.start(SIGNED, {}, b"", b"t", Claim(b"s", "ann", "", {}))
    assert "Connection refused" in advice_text(launcher.unavailable_reason())


@in_virtual_time
async def test_a_service_that_closes_before_the_end_of_a_request_may_still_give_its_reason(listener):
    async def refuse() -> None:
        await trio.sleep(1)
        await reply_after(0, listener, HandlerError("too large"))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(refuse)
        finish = await ServiceLauncher(listener.getsockname(), "").start(table("x"), {}, bytes(2_000_000))
    with pytest.raises(HandlerError, match="^too large$"):
        await finish(100, lambda: None)


@in_virtual_time
async def test_a_service_that_does_not_reply_about_its_signers_is_unavailable_and_keeps_their_error(monkeypatch):
    serve(monkeypatch, {(protocol.ACCEPT, b""): protocol.encode_signers_errors({"/keys": "has no usable key"})})
    launcher = ServiceLauncher("/", "")
    await launcher.accept_settings()
    with trio.move_on_after(SIGNERS_RETRY_S + ACCEPT_TIMEOUT_S + 1):
        await launcher.watch_availability()
    assert launcher.unavailable_reason() == NO_REPLY
    with pytest.raises(HandlerError, match="^has no usable key$"):
        launcher.validate(SIGNED)


@in_virtual_time
async def test_an_overdue_run_is_followed_by_a_request_that_runs_nothing(listener):
    finish = await ServiceLauncher(listener.getsockname(), "").start(table("x"), {}, b"")
    with trio.move_on_after(100 + OVERDUE_S + 1):
        await finish(100, lambda: None)
    with listener.accept()[0] as first, listener.accept()[0] as second:
        kinds = [protocol.decode_request(each.recv(4096)[4:]).kind for each in (first, second)]
    assert kinds == [protocol.RUN, protocol.TOKENS]
