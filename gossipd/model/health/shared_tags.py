"""Finds the tags that set the members with a trouble apart from the others, such as `rack=r7`.

Any few members with eight tags each have some tag in common, so a tag is reported only if it says something:

* Most of the other live members do not have it.
* Either most of the members that have it are affected, or chance would rarely pick so many of them.

A candidate is one tag, or a few values of one key, as when two racks have failed. The best candidate is the one that
chance is least likely to produce. The search is then repeated among the members that lack it, and among those that have
it, to narrow it down: to the database servers of one zone, for example.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from itertools import islice
from math import lgamma, log
from typing import NamedTuple, Protocol

from gossipd.base.text import pluralize, printable
from gossipd.model.ranges import name_order
from gossipd.model.services.tags import is_managed

SHARED_TAGS_MAX = 4  # how many tags are reported for one set of members
RARE_CHANCE = 0.001  # a tag that chance would yield more often than this may be a coincidence
PARTIAL_MEMBERS_MIN = 3  # a tag that only some of the affected members have counts if there are this many of them
PARTIAL_SHARE_MIN = 0.75  # and, if it may be a coincidence, only if they are this share of the affected members

Tags = Mapping[str, str]


class SharedTag(NamedTuple):
    """A tag, with how many of the affected members have it, and how many other live members.

    If there are `services`, only the other members that run all of them are counted.
    """

    key: str
    value: str
    affected: int
    others: int
    services: tuple[str, ...] = ()

    def describe(self, affected_total: int) -> str:
        """Return a printable sentence about this tag, for a trouble that has `affected_total` members."""
        before, after = self.words_around(affected_total)
        return before + printable(f"{self.key}={self.value}") + after

    def words_around(self, affected_total: int) -> tuple[str, str]:
        """Return the parts of that sentence before and after KEY=VALUE."""
        who = f"{self.affected} of them"
        if self.affected == affected_total:
            who = "both" if affected_total == 2 else "all"
        which = f" that {'run' if self.others > 1 else 'runs'} {' and '.join(self.services)}" if self.services else ""
        rest = f"no other live member{which} has it"
        if self.others:
            rest = f"so {'does' if self.others == 1 else 'do'} {pluralize(self.others, 'other live member')}{which}"
        return f"{who} have ", printable(f"; {rest}")


class _Candidate(NamedTuple):
    """Some values of one key. `log_chance` is the logarithm of the probability that chance would do as well."""

    log_chance: float
    key: str
    values: tuple[str, ...]

    @property
    def rank(self) -> tuple[float, int]:
        """A sort key with the best first. One zone says more than the list of its racks."""
        return self.log_chance, len(self.values)


class MemberLike(Protocol):
    """What this module reads of a member. `since` is when its status last changed, if that is known."""

    @property
    def name(self) -> str: ...
    @property
    def status(self) -> str: ...
    @property
    def since(self) -> float | None: ...
    @property
    def tags(self) -> Mapping[str, str]: ...


class MemberIndex:
    """Finds members by name and by tag. Searches share it, because each of a thousand groups may need one."""

    def __init__(self, members: Iterable[MemberLike]) -> None:
        self.by_name = {member.name: member for member in members}
        self.live = frozenset(name for name, member in self.by_name.items() if member.status == "alive")
        self._by_key: dict[str, defaultdict[str, set[str]]] = {}

    def holders(self, key: str) -> Mapping[str, Set[str]]:
        """Return the names of the members that have a key, by its value. Any value can be looked up."""
        if key not in self._by_key:
            self._by_key[key] = defaultdict(set)
            for name, member in self.by_name.items():
                if key in member.tags:
                    self._by_key[key][member.tags[key]].add(name)
        return self._by_key[key]


def find_shared_tags(affected: Sequence[Tags], others: Set[str], index: MemberIndex) -> list[SharedTag]:
    """Return the tags that are typical of the `affected` members, the most telling first.

    `others` are the names of the members that are alive and not affected, and `index` has their tags.
    """
    found = dict.fromkeys(islice(_search(affected, others, index), SHARED_TAGS_MAX))
    return [
        SharedTag(key, value, sum(tags.get(key) == value for tags in affected), len(others & index.holders(key)[value]))
        for key, value in found
    ]


def _search(affected: Sequence[Tags], others: Set[str], index: MemberIndex) -> Iterator[tuple[str, str]]:
    """Yield the best tags, then those for the members that they leave unexplained, then those that narrow them down."""
    candidates = sorted(_candidates(affected, others, index), key=lambda candidate: (candidate.rank, candidate.key))
    if not candidates:
        return
    best, *equals = (candidate for candidate in candidates if candidate.rank == candidates[0].rank)
    holders = {name for value in best.values for name in others & index.holders(best.key)[value]}
    yield from ((best.key, value) for value in best.values)
    unexplained = [tags for tags in affected if tags.get(best.key) not in best.values]
    if len(unexplained) >= PARTIAL_MEMBERS_MIN:
        yield from _search(unexplained, others - holders, index)
    # Tags that describe the same members, such as a rack and its switch, are equally good.
    yield from ((equal.key, value) for equal in equals for value in equal.values)
    yield from _search([tags for tags in affected if tags.get(best.key) in best.values], holders, index)


def _candidates(affected: Sequence[Tags], others: Set[str], index: MemberIndex) -> Iterator[_Candidate]:
    """Yield the candidates that are worth reporting."""
    counts: dict[str, Counter[str]] = defaultdict(Counter)
    for tags in affected:
        for key, value in tags.items():
            counts[key][value] += 1
    for key, by_value in counts.items():
        hits = {value: count for value, count in by_value.items() if count >= 2}
        if not hits or is_managed(key):  # gossipd's own tags follow from a trouble rather than explain it.
            continue
        misses = {value: len(others & index.holders(key)[value]) for value in hits}
        choices: list[tuple[str, ...]] = [(value,) for value in hits]
        mostly_affected = sorted((value for value in hits if hits[value] > misses[value]), key=name_order)
        if 2 <= len(mostly_affected) <= SHARED_TAGS_MAX:
            choices.append(tuple(mostly_affected))
        for values in choices:
            hit = sum(hits[value] for value in values)
            missed = sum(misses[value] for value in values)
            log_chance = _log_chance(hit, missed, len(affected), len(others))
            # In a small cluster, chance often offers several values that cover the affected members together.
            is_credible = len(values) == 1 or log_chance < log(RARE_CHANCE) or (hit, missed) == (len(affected), 0)
            if is_credible and _is_telling(hit, missed, len(affected), len(others), log_chance):
                yield _Candidate(log_chance, key, values)


def _is_telling(hit: int, missed: int, affected: int, others: int, log_chance: float) -> bool:
    """Return True if a tag is worth reporting that `hit` of the `affected` have, and `missed` of the `others`."""
    if 2 * missed > others or not others or hit * others <= missed * affected:
        return False
    is_rare = log_chance < log(RARE_CHANCE)
    if hit == affected:
        return is_rare or hit >= missed
    return hit >= PARTIAL_MEMBERS_MIN and hit > missed and (is_rare or hit >= PARTIAL_SHARE_MIN * affected)


def _log_chance(hit: int, missed: int, affected: int, others: int) -> float:
    """Return the logarithm of the hypergeometric probability that exactly `hit` of the affected members have a tag."""
    return _log_choices(affected, hit) + _log_choices(others, missed) - _log_choices(affected + others, hit + missed)


def _log_choices(total: int, chosen: int) -> float:
    """Return the logarithm of the binomial coefficient."""
    return lgamma(total + 1) - lgamma(chosen + 1) - lgamma(total - chosen + 1)
