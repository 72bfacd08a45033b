"""`gossipctl query`: reads the payload, and sends it as a plain query, or as a signed or rolling one."""

from __future__ import annotations

from gossipd.ctl.cli.arguments import Arguments
from gossipd.ctl.cli.payload import read_payload
from gossipd.ctl.commands.query.options import QueryOptions
from gossipd.ctl.commands.query.plain import PlainQuery


def run(arguments: Arguments) -> int:
    """Send the query, print the responses and a summary, and return the exit status."""
    options = QueryOptions(arguments)
    payload = read_payload(arguments)
    if options.is_signed or options.plan:
        from gossipd.ctl.commands.query.signed_or_rolling import SignedOrRollingQuery

        return SignedOrRollingQuery(options, arguments.words[0], payload, typed_payload=payload).run()
    return PlainQuery(options, arguments.words[0], payload).run()
