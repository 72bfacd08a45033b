"""The statement, which is the signed line of JSON that says what may run, where and when."""

from __future__ import annotations

import json
from dataclasses import dataclass
from hashlib import sha256

from gossipd.config.signatures import CLOCK_SKEW_S, VALID_MAX_S
from gossipd.core.serf.queries.filters import Filters, encode_filters
from gossipd.daemon.handlers.signatures.claim import Claim, Refused

TIME_MAX = 1 << 40  # A later time, in seconds since 1970, is invalid. This one is in the year 36812.
QUOTED_CHARACTERS_MAX = 80  # A refusal quotes at most this much of a value in the statement.
_TYPES = {
    "query": str,
    "input_sha256": str,
    "cluster": str,
    "nodes": list,
    "tags": dict,
    "signed": int,
    "expires": int,
    "nonce": str,
}


@dataclass(frozen=True, slots=True)
class Statement:
    """A parsed statement. The field names are its JSON keys, and the times are in seconds since 1970."""

    query: str
    input_sha256: str
    cluster: str
    nodes: list[str]
    tags: dict[str, str]  # This has a regular expression for each tag.
    signed: int
    expires: int
    nonce: str

    def check_query(self, name: str, stdin: bytes) -> None:
        """Raise Refused unless the statement is for the query `name`, with this input for the script."""
        if self.query != name:
            raise Refused(f"the signature is for another query, {_quote(self.query)}")
        if self.input_sha256 != sha256(stdin).hexdigest():
            raise Refused("the signature is for another payload")

    def check_target(self, claim: Claim) -> None:
        """Raise Refused unless the statement is for the cluster, the name and the tags of this node."""
        if self.cluster != claim.cluster:
            raise Refused(f"the signature is for {_cluster(self.cluster)}, but this is {_cluster(claim.cluster)}")
        if claim.node not in self.nodes:
            raise Refused(f"the signature is for other members, not for {claim.node}")
        try:
            filters = Filters(encode_filters((), self.tags))
        except UnicodeError:
            raise Refused("the signed statement has a tag filter that is not valid text") from None
        if not filters.match(claim.node, claim.tags):
            if filters.uncertain:
                raise Refused("the signed statement has tag filters that are invalid or too complex")
            raise Refused("the signature is for members with other tags")

    def check_time(self, wall_time: float) -> None:
        """Raise Refused unless the statement is valid at `wall_time`."""
        if wall_time < self.signed - CLOCK_SKEW_S:
            ahead = _duration(self.signed - wall_time)
            raise Refused(f"the signature was made {ahead} in the future, by this member's clock; compare the clocks")
        if wall_time > self.expires:
            age = _duration(wall_time - self.signed)
            raise Refused(
                f"the signature has expired: it was made {age} ago, by this member's clock; if it is new, compare "
                "the clocks"
            )


def parse_statement(line: bytes) -> Statement:
    """Parse a statement whose signature is valid. Raises Refused, also for an unknown key, which may be a condition."""
    try:
        fields = json.loads(line.decode(), object_pairs_hook=_without_duplicates)
    except (ValueError, RecursionError):
        raise Refused("the signed statement is not valid JSON, or repeats a key") from None
    if not isinstance(fields, dict):
        raise Refused("the signed statement is not a JSON object")
    for key in fields:
        if key not in _TYPES:
            raise Refused(f"the signed statement has the key {_quote(key)}, which this version does not know")
    for key, expected_type in _TYPES.items():
        if type(fields.get(key)) is not expected_type:
            raise Refused(f"the signed statement has no valid {key!r}")
    statement = Statement(**fields)
    if not all(isinstance(text, str) for text in (*statement.nodes, *statement.tags.values())):
        raise Refused("the signed statement has a node or a tag filter that is not a string")
    if not 0 <= statement.signed <= statement.expires <= TIME_MAX:
        raise Refused("the signed statement has invalid times")
    if statement.expires - statement.signed > VALID_MAX_S:
        raise Refused(f"the signature is valid for more than {VALID_MAX_S // 60} minutes, which is the limit")
    return statement


def _without_duplicates(pairs: list[tuple[str, object]]) -> dict[str, object]:
    """Return the members of a JSON object. Raises ValueError for a repeated key, whose meaning is ambiguous."""
    members = dict(pairs)
    if len(members) < len(pairs):
        raise ValueError("repeated key")
    return members


def _quote(text: str) -> str:
    return repr(text[:QUOTED_CHARACTERS_MAX])


def _cluster(name: str) -> str:
    return f"the cluster {_quote(name)}" if name else "a cluster without a name"


def _duration(seconds: float) -> str:
    """Return a duration in the largest unit of which it has at least two."""
    for unit, unit_s in (("days", 86400), ("hours", 3600), ("minutes", 60)):
        if seconds >= 2 * unit_s:
            return f"{round(seconds / unit_s)} {unit}"
    return f"{round(seconds)} seconds"
