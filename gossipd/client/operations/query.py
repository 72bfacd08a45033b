"""Sends a query to all of its targets at once, and collects each member's result. rolling.py does so in batches.

For example:

    with QuerySender(Client, Request("deploy", b"v2", is_signed=True), receiver) as sender:
        targets = Targets(sender.client, [], {"role": "web"})
        summary = run_at_once(sender, targets, report)
"""

from __future__ import annotations

from gossipd.client.operations.query_sender import QuerySender
from gossipd.client.operations.query_summary import QuerySummary
from gossipd.client.operations.targets import Targets

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Container

    from gossipd.client.operations.query_progress import Report

SIGNATURE_VALID_S = 300


def run_at_once(sender: QuerySender, targets: Targets, report: Report, skipped: Container[str] = ()) -> QuerySummary:
    """Send the query, and return the results once it has ended or has been interrupted.

    An unsigned query also goes to the `unknown_names` of the targets, which may belong to members that the daemon has
    not learned of, except to those in `skipped`. Raises ClientError, SigningError or UnknownTargets if the query cannot
    be sent, or if the connection fails before it can be resumed.
    """
    summary = QuerySummary()
    if sender.request.is_signed:
        _run_signed(sender, targets, report, summary)
    else:
        _run_unsigned(sender, targets, skipped, summary)
    summary.add_not_alive(targets, is_rolling=False)
    return summary


def _run_signed(sender: QuerySender, targets: Targets, report: Report, summary: QuerySummary) -> None:
    from gossipd.client.operations.signing import Signer  # it is slow to import, and most queries are not signed

    targets.require_known()
    if not targets.alive:
        return
    signer = Signer(sender.client, sender.request, targets.tags, SIGNATURE_VALID_S, report)
    summary.signing_key = signer.key
    signer.sign(targets.alive)
    try:
        result = sender.send(targets.alive if targets.nodes else [], targets.tags, signature=signer.signature)
    except KeyboardInterrupt as interrupt:  # the daemon may have sent it
        summary.no_ack = targets.alive
        summary.interruption = interrupt
        return
    # The daemon does not expect an answer from a member that has failed while the user was at a prompt.
    summary.add(result.query, list(dict.fromkeys([*targets.alive, *(result.silent or ())])))
    summary.interruption = result.interruption


def _run_unsigned(sender: QuerySender, targets: Targets, skipped: Container[str], summary: QuerySummary) -> None:
    recipients = [name for name in targets.nodes or () if name not in skipped]
    if targets.nodes is not None and not recipients:  # a query without names would go to all members
        return
    result = sender.send(recipients, targets.tags)
    expected = result.silent
    if expected is None and not targets.filter_error:
        expected = targets.alive
    summary.add(result.query, expected)
    summary.interruption = result.interruption
