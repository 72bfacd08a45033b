"""Sends an unsigned query to all of its targets at once, and collects each member's result.

signing.py does the same for a signed query, and rolling.py sends either kind in batches. For example:

    with QuerySender(Client, Request("deploy", b"v2"), receiver) as sender:
        targets = Targets(sender.client.members(unlisted=True, missing=True), [], {"role": "web"})
        summary = run_unsigned(sender, targets)
"""

from __future__ import annotations

from collections.abc import Container

from gossipd.client.operations.query_sender import QuerySender
from gossipd.client.operations.query_summary import QuerySummary
from gossipd.client.operations.targets import Targets


def run_unsigned(sender: QuerySender, targets: Targets, skipped: Container[str] = ()) -> QuerySummary:
    """Send the query, and return the results once it has ended or has been interrupted.

    It also goes to the `unknown_names` of the targets, which may belong to members that the daemon has not learned of,
    except to those in `skipped`. Raises ClientError if the query cannot be sent, or if the connection fails before it
    can be resumed.
    """
    summary = QuerySummary()
    recipients = [name for name in targets.nodes or () if name not in skipped]
    if recipients or targets.nodes is None:  # a query without names goes to all members
        query, summary.interruption = sender.send(recipients, targets.tags)
        summary.add(query, targets.alive if query.silent is None and not targets.filter_error else query.silent)
    summary.add_not_alive(targets)
    return summary
