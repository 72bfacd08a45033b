"""The failed members that stay in a generated file. A story is a list of steps, each with its time in seconds."""

from __future__ import annotations

from dataclasses import dataclass
from random import Random

import pytest

from gossipd.model.rendering.panic_threshold import TOGETHER_S, Failure, serving_members


@dataclass
class Member:
    name: str
    address: str
    status: str = "alive"
    since: float | None = 0.0
    incarnation: int | None = 1
    is_secondhand: bool = False


def files(names: str, story: str, runs: bool = True) -> list[str]:
    """Return the names in the file after each step of `story`. If `runs` is false, generate only the last file,
    anew.
    """
    everyone = {name: Member(name, name) for name in names}
    selected, failures, contents = set(names), {}, []
    steps = [step.split() for step in story.split(", ")]
    for step in steps:
        time, what, *who = step
        now = 1000 + float(time)
        for name in "".join(who):
            if what == "untagged":
                selected.remove(name)
            else:
                everyone[name] = Member(name, name, what, now)
                selected.add(name)
        if what == "restart":
            for member in everyone.values():
                member.since, member.incarnation = now, int(member.status == "alive")
        if runs or step is steps[-1]:
            chosen, failures = serving_members(
                [everyone[name] for name in sorted(selected)], everyone.values(), failures, now
            )
            contents.append("".join(member.name for member in chosen))
    return contents


TIMES_ALONE_TELL = [
    ("abc", "0 failed a, 30 failed b", "bc c"),
    ("abc", "0 failed b, 30 failed a", "ac c"),
    ("abcd", "0 failed bc, 60 left a", "ad d"),
    ("abc", "0 failed a, 15 failed b, 9999 tick", "bc abc abc"),
    ("abc", "0 failed a, 15.1 failed b", "bc c"),
    ("abcd", "0 failed ab", "cd"),
    ("abc", "0 failed a, 40 failed b, 80 failed c", "bc c c"),
    ("abcde", "0 failed ab, 60 failed cd", "cde cde"),
    ("abcde", "0 failed a, 14 failed b, 28 failed c", "bcde cde bcde"),
    ("abcde", "0 failed ab, 60 left cd", "cde e"),
    ("ab", "0 failed a, 60 left b", "b -"),
    ("abcd", "0 leaving cd, 1 failed ab", "abcd cd"),
    ("abcd", "0 left d, 1 failed ab", "abc abc"),
    ("abcd", "0 failed ab, 15 left d", "cd abc"),
    ("abcd", "0 failed ab, 15.1 left d", "cd c"),
    ("abc", "0 failed ab, 60 failed c", "abc abc"),
    ("abc", "0 failed ab, 60 alive a", "abc ac"),
    ("abc", "0 failed a, 30 failed b, 40 restart", "bc c c"),
]


@pytest.mark.parametrize(
    ("names", "story", "expected"),
    [
        *TIMES_ALONE_TELL,
        ("abc", "0 failed a, 60 untagged bc", "bc -"),
        ("abc", "0 failed a, 40 failed b, 45 untagged c", "bc c -"),
        ("abcde", "0 left e, 1 failed a, 2 failed b, 3 untagged c", "abcd bcd cd d"),
        ("abc", "0 failed a, 20 restart, 21 untagged bc", "bc bc -"),
        ("abc", "0 failed ab, 60 restart, 99 tick", "abc abc abc"),
        ("abc", "0 failed ab, 60 alive d, 90 untagged d", "abc cd c"),
        ("abc", "0 failed a, 60 alive a, 90 failed ab", "bc abc abc"),
    ],
)
def test_failed_members_stay_only_if_they_failed_together_and_outnumber_the_living(names, story, expected):
    assert [contents or "-" for contents in files(names, story)] == expected.split()


@pytest.mark.parametrize(("names", "story", "expected"), TIMES_ALONE_TELL)
def test_a_new_file_has_the_same_members_as_one_that_followed_each_change(names, story, expected):
    assert (files(names, story, runs=False)[0] or "-") == expected.split()[-1]


def test_a_failed_member_at_the_address_of_a_live_one_is_out_and_does_not_count():
    a, b, c, other = Member("a", "1", "failed"), Member("b", "2", "failed"), Member("c", "3"), Member("other", "1")
    assert serving_members([a, b, c], [a, b, c], {}, 1.0)[0] == [a, b, c]
    assert serving_members([a, b, c], [a, b, c, other], {}, 1.0)[0] == [c]


@pytest.mark.parametrize(("status", "stays"), [("leaving", False), ("failed", True), ("left", True)])
def test_only_a_running_member_displaces_a_failed_one(status, stays):
    failed = Member("a", "1", "failed")
    assert serving_members([failed], [failed, Member("other", "1", status)], {}, 1.0)[0] == [failed] * stays


def test_with_serfs_agent_a_member_has_failed_when_that_is_first_seen():
    a, b, c = members = [Member(name, name, since=None, incarnation=None) for name in "abc"]
    a.status = "failed"
    _, failures = serving_members(members, members, {}, 0.0)
    b.status = "failed"
    assert serving_members(members, members, failures, 10.0)[0] == members
    assert serving_members(members, members, failures, 30.0)[0] == [c]


@pytest.mark.parametrize("seed", range(50))
def test_a_member_that_was_dropped_long_ago_returns_only_when_alive(seed):
    rng, now, steps, status = Random(seed), 0, [], dict.fromkeys("abcde", "alive")
    for _ in range(40):
        now += rng.choice((2, 10, 20))
        name = rng.choice("abcde")
        status[name] = rng.choice(("failed", "failed", "left", "untagged")) if status[name] == "alive" else "alive"
        steps.append((now, f"{now} {status[name]} {name}", dict(status)))
    out_since = {}
    for (now, _, status), file in zip(steps, files("abcde", ", ".join(step for _, step, _ in steps)), strict=True):
        for name in "abcde":
            if name in file:
                assert status[name] == "alive" or now - out_since.get(name, now) <= TOGETHER_S
                out_since.pop(name, None)
            else:
                assert status[name] != "alive"
                out_since.setdefault(name, now)


def test_a_member_that_failed_before_the_start_stays_only_if_it_is_in_the_file_and_none_is_alive():
    failed = [Member(name, name, "failed", incarnation=0) for name in "ab"]
    for members, expected in ((failed, ["a"]), ([*failed, Member("c", "c")], ["c"])):
        chosen, _ = serving_members(members, members, {}, 1000.0, in_file={"a"})
        assert [member.name for member in chosen] == expected


def test_a_failure_time_that_drifts_slightly_is_still_the_same_failure():
    before = {"a": Failure(failed_at=1000.0, out_since=1000.0)}
    for since, expected in ((999.0, []), (1001.0, []), (998.9, ["a"]), (1001.1, ["a"]), (2000.0, ["a"])):
        members = [Member("a", "a", "failed", since)]
        chosen, _ = serving_members(members, members, before, 2000.0)
        assert [member.name for member in chosen] == expected
