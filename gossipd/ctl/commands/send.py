"""gossipctl event, respond."""

from __future__ import annotations

from gossipd.client.blocking import ClientError
from gossipd.ctl.arguments import Arguments, UsageError, whole_number
from gossipd.ctl.connection import connect
from gossipd.ctl.output import Exit, printable, show
from gossipd.ctl.payload import payload_argument

NUMBER_MAX = (1 << 64) - 1
UNKNOWN_TO_SERF = "No pending queries matching ID"  # gossipd has a more specific error


def run(arguments: Arguments) -> int:
    return (_event if arguments.name == "event" else _respond)(arguments)


def _event(arguments: Arguments) -> int:
    if arguments.flag("coalesce") and arguments.flag("no_coalesce"):
        raise UsageError("--coalesce and --no-coalesce cannot be combined")
    name, payload = arguments.words[0], payload_argument(arguments)
    with connect(arguments) as client:
        client.send_event(name, payload, coalesce=not arguments.flag("no_coalesce"))
    show(arguments, {"name": name}, f"event '{printable(name)}' sent\n")
    return Exit.OK


def _respond(arguments: Arguments) -> int:
    query = whole_number(arguments.words[0], "QUERY", 1, NUMBER_MAX)
    payload = payload_argument(arguments)
    with connect(arguments) as client:
        try:
            client.answer_query(query, payload)
        except ClientError as error:
            if str(error) == UNKNOWN_TO_SERF:
                raise ClientError(
                    "a Serf agent accepts responses only on the connection that received the query; "
                    "use the Python client for that"
                ) from None
            raise
    show(arguments, {"query": query}, "")
    return Exit.OK
