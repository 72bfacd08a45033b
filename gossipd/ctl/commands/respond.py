"""`gossipctl respond`: responds to a query from a program that is not one of the daemon's handlers."""

from __future__ import annotations

from gossipd.client.blocking import ClientError
from gossipd.ctl.cli.arguments import Arguments, parse_integer
from gossipd.ctl.cli.payload import read_payload
from gossipd.ctl.connection import connect
from gossipd.ctl.text.output import Exit, show

QUERY_NUMBER_MAX = (1 << 64) - 1  # the largest integer that MessagePack can hold


def run(arguments: Arguments) -> int:
    """Send the response and return the exit status."""
    query = parse_integer(arguments.words[0], "QUERY", minimum=1, maximum=QUERY_NUMBER_MAX)
    payload = read_payload(arguments)
    with connect(arguments) as client:
        try:
            client.answer_query(query, payload)
        except ClientError as error:
            from gossipd.client.serf_errors import is_query_unknown_to_serf

            if is_query_unknown_to_serf(error):
                raise ClientError(
                    "a Serf agent accepts responses only on the connection that received the query; "
                    "use the Python client for that"
                ) from None
            raise
    show(arguments, {"query": query}, "")
    return Exit.OK
