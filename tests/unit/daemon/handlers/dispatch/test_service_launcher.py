"""The daemon's requests to a fake handler service. test_service.py covers runs with the real one."""

from __future__ import annotations

import pytest
import trio
from trio.testing import MemoryReceiveStream

from gossipd.core.guard import Guard
from gossipd.daemon.handlers.dispatch.service_launcher import CONNECTION_LOST, NO_REPLY, ServiceLauncher
from gossipd.daemon.handlers.launch.process import ProcessResult, not_run
from gossipd.daemon.handlers.launch.user import HandlerError
from gossipd.daemon.handlers.service import protocol
from gossipd.model.advice import advice_text
from tests.support.virtual import in_virtual_time
from tests.unit.daemon.handlers.support import table

RESULT = ProcessResult(0, b"ok", 1.0, False)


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
