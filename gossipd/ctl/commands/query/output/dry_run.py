"""`--dry-run`: shows which members would get a query, and in which batches. Nothing is signed or sent."""

from __future__ import annotations

from gossipd.base.text import pluralize, printable
from gossipd.client.operations.targets import Targets
from gossipd.ctl.cli.spec_types import JSONL
from gossipd.ctl.commands.query.options import QueryOptions
from gossipd.ctl.commands.query.views import write_pieces
from gossipd.ctl.text.output import json_line, show
from gossipd.model.ranges import fold

TYPE_CHECKING = False
if TYPE_CHECKING:  # it is slow to import, and a plain query does not need it
    from gossipd.client.operations.query_progress import Hold


def show_batches(options: QueryOptions, targets: Targets, batches: list[list[str]], holds: list[Hold]) -> None:
    lines = [f"would run on {pluralize(len(targets.alive), 'member')}: {fold(targets.alive)}"]
    if options.plan:
        lines += [f"batch {number}: {fold(batch)}" for number, batch in enumerate(batches, 1)]
    waits = []
    for hold in holds:
        where = "another member" if hold.others else fold(hold.members)
        lines.append(f"batch {hold.batch} would wait until {hold.service} is up on {where}")
        waits.append({"batch": hold.batch, "service": hold.service, "members": hold.members, "down": not hold.others})
    if targets.not_alive:
        lines.append(f"not alive: {fold(targets.not_alive)}")
    missed = targets.required(is_signed=options.is_signed, is_rolling=options.plan is not None)
    if missed:
        lines.append(f"the exit status would be 4 without {fold(missed)}")
    record = {"batches": batches, "not_alive": targets.not_alive, "missed": missed, "waits": waits}
    if options.arguments.text("output") == JSONL:
        write_pieces([json_line(record)])
    else:
        show(options.arguments, record, "".join(f"{printable(line)}\n" for line in lines))
