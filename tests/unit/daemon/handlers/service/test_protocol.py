"""Reading the messages between the daemon and the handler service. test_service.py checks their exact bytes."""

from __future__ import annotations

import pytest
import trio
from trio.testing import MemoryReceiveStream

from gossipd.core.wire.codec import pack
from gossipd.daemon.handlers.launch.user import HandlerError
from gossipd.daemon.handlers.service.protocol import RUN, decode_reply, decode_request, decode_tokens, receive_message
from tests.support.virtual import in_virtual_time


def holding(data: bytes) -> MemoryReceiveStream:
    stream = MemoryReceiveStream()
    stream.put_data(data)
    stream.put_eof()
    return stream


def test_a_request_keeps_only_the_variables_of_an_event_and_is_a_run_by_default():
    allowed = {b"SERF_EVENT": b"user", b"GOSSIPD_REASON": b"left", b"GOSSIPCTL_RPC": b"/run/a"}
    others = {b"PATH": b"/tmp", b"SERFX": b"1", b"GOSSIPD_X": b"1", b"SERF_NUMBER": 1}
    request = decode_request(pack({"Run": "x", "Variables": allowed | others}))
    assert (request.variables, request.kind) == (allowed, RUN)


def test_a_list_of_tokens_loses_the_entries_that_are_not_tokens():
    assert decode_tokens(pack({"Tokens": [b"a", 1, b"b"]})) == [b"a", b"b"]


@pytest.mark.parametrize("decode", [decode_request, decode_reply, decode_tokens])
def test_a_malformed_message_is_a_handler_error(decode):
    with pytest.raises(HandlerError, match="^malformed"):
        decode(b"\xc1")


@in_virtual_time
async def test_a_message_is_read_up_to_its_length_which_may_equal_the_limit():
    stream = holding(b"\0\0\0\3abc\0\0\0\4abcd")
    assert await receive_message(stream, 3) == b"abc"
    with pytest.raises(HandlerError, match="a message of 4 bytes exceeds the limit of 3"):
        await receive_message(stream, 3)


@in_virtual_time
async def test_a_message_that_is_cut_off_or_reset_is_empty():
    async def reset() -> None:
        raise trio.BrokenResourceError

    for stream in (holding(b"\0\0"), holding(b"\0\0\0\3ab"), MemoryReceiveStream(reset)):
        assert await receive_message(stream, 3) == b""
