"""`--dry-run`: shows which members would get a query, and in which batches. Nothing is signed or sent."""

from __future__ import annotations

from gossipd.base.text import pluralize, printable
from gossipd.client.operations.arrivals import Receiver
from gossipd.client.operations.query_sender import QuerySender, Request
from gossipd.client.operations.rolling import preview_batches
from gossipd.ctl.cli.arguments import Arguments
from gossipd.ctl.cli.spec_types import JSONL
from gossipd.ctl.commands.query.options import QueryOptions
from gossipd.ctl.commands.query.reporter import Reporter
from gossipd.ctl.commands.query.selection import select_targets
from gossipd.ctl.commands.query.views import write_pieces
from gossipd.ctl.connection import connect
from gossipd.ctl.text.output import CommandFailed, Exit, json_line, show
from gossipd.model.ranges import fold


def show_batches(arguments: Arguments, options: QueryOptions, request: Request) -> int:
    """Print the members, and return the exit status."""
    with QuerySender(lambda: connect(arguments), request, Receiver()) as sender:
        targets = select_targets(arguments, options, sender.client)
        if not targets.alive:
            raise CommandFailed(Exit.NO_MATCH, "no live member matches")
        batches = preview_batches(sender, targets, options.plan, Reporter().report) if options.plan else [targets.alive]
    lines = [f"would run on {pluralize(len(targets.alive), 'member')}: {fold(targets.alive)}"]
    if options.plan:
        lines += [f"batch {number}: {fold(batch)}" for number, batch in enumerate(batches, 1)]
    if targets.not_alive:
        lines.append(f"not alive: {fold(targets.not_alive)}")
    record = {"batches": batches, "not_alive": targets.not_alive}
    if arguments.text("output") == JSONL:
        write_pieces([json_line(record)])
    else:
        show(arguments, record, "".join(f"{printable(line)}\n" for line in lines))
    return Exit.OK
