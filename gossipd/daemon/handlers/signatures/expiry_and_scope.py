"""Decides whether a statement whose signature is valid allows this query, on this node, now."""

from __future__ import annotations

from gossipd.core.serf.queries.filters import Filters, encode_filters
from gossipd.daemon.handlers.signatures.claim import Claim, Refused
from gossipd.model.signatures.statement import (
    CLOCK_SKEW_S,
    InvalidStatement,
    Statement,
    input_digest,
    parse_statement,
    quoted,
)


def verify_statement(line: bytes, query_name: str, stdin: bytes, claim: Claim, wall_time: float) -> Statement:
    """Return the statement in the signed `line`. Raises Refused unless all of its conditions are met."""
    try:
        statement = parse_statement(line)
    except InvalidStatement as error:
        raise Refused(str(error)) from None
    _verify_query(statement, query_name, stdin)
    _verify_target(statement, claim)
    _verify_time(statement, wall_time)
    return statement


def _verify_query(statement: Statement, name: str, stdin: bytes) -> None:
    """Raise Refused unless the statement is for the query `name`, with this input for the script."""
    if statement.query != name:
        raise Refused(f"the signature is for another query, {quoted(statement.query)}")
    if statement.input_sha256 != input_digest(stdin):
        raise Refused("the signature is for another payload")


def _verify_target(statement: Statement, claim: Claim) -> None:
    """Raise Refused unless the statement is for the cluster, the name and the tags of this node."""
    if statement.cluster != claim.cluster:
        raise Refused(f"the signature is for {_cluster(statement.cluster)}, but this is {_cluster(claim.cluster)}")
    if claim.node not in statement.nodes:
        raise Refused(f"the signature is for other members, not for {claim.node}")
    try:
        filters = Filters(encode_filters((), statement.tags))
    except UnicodeError:
        raise Refused("the signed statement has a tag filter that is not valid text") from None
    if not filters.match(claim.node, claim.tags):
        if filters.uncertain:
            raise Refused("the signed statement has tag filters that are invalid or too complex")
        raise Refused("the signature is for members with other tags")


def _verify_time(statement: Statement, wall_time: float) -> None:
    """Raise Refused unless the statement is valid at `wall_time`."""
    if wall_time < statement.signed - CLOCK_SKEW_S:
        ahead = _duration(statement.signed - wall_time)
        raise Refused(f"the signature was made {ahead} in the future, by this member's clock; compare the clocks")
    if wall_time > statement.expires:
        age = _duration(wall_time - statement.signed)
        raise Refused(
            f"the signature has expired: it was made {age} ago, by this member's clock; if it is new, compare "
            "the clocks"
        )


def _cluster(name: str) -> str:
    return f"the cluster {quoted(name)}" if name else "a cluster without a name"


def _duration(seconds: float) -> str:
    """Return a duration in the largest unit of which it has at least two."""
    for unit, unit_s in (("days", 86400), ("hours", 3600), ("minutes", 60)):
        if seconds >= 2 * unit_s:
            return f"{round(seconds / unit_s)} {unit}"
    return f"{round(seconds)} seconds"
