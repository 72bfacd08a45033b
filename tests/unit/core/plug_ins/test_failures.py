"""Which changes of a plug-in's output are news."""

from __future__ import annotations

from itertools import count
from random import Random

import pytest

from gossipd.core.plug_ins.failures import FAILURES_MAX, NO_VERDICT, Failures
from gossipd.core.plug_ins.output import MESSAGES_MAX, Message, messages_of
from gossipd.core.verdicts.table import TEXT_BYTES_MAX
from gossipd.model.health.checks import CheckState

OK, WARNING, CRITICAL, UNKNOWN = map(CheckState, ("ok", "warning", "critical", "unknown"))


class Plugin:
    def __init__(self):
        self.failures = Failures()
        self._clock = count(0, 60)

    def run(self, *texts, state=CRITICAL, times=2):
        """Return the keys of the confirmed failures."""
        lines = messages_of("".join(f"{state.upper()} - {text}\n" for text in texts), state)
        for _ in range(times):
            self.failures.update(
                [Message(state, "", NO_VERDICT)] if state is UNKNOWN else lines, 2, 45, next(self._clock)
            )
        return {one.key for one in self.failures.confirmed}


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ("/var 97% full", "/var 100% full"),
        ("free space: / 900MiB (8% inode=90%)", "free space: / 1.2GiB (9.5% inode=91%)"),
        ("total load average: 9.20, 3.40, 1.00", "total load average: 12.00, 10.10, 8.25"),
        ("1 process with args 'x'", "2 processes with args 'x'"),
        ("/stamp is 59 minutes old", "/stamp is 2 hours old"),
        ("offset -3.5 secs at 2027-01-08T10:00:00Z", "offset 1.2e-05 secs at 2027-01-09T11:30:00Z"),
        ("45°C for 1h30m, 3/4 used.", "46°C for 2h, 4/4 used."),
    ],
)
def test_a_changing_number_is_no_news(first, second):
    plugin = Plugin()
    assert plugin.run(first) == plugin.run(second)
    assert [one.text for one in plugin.failures.confirmed] == [second]


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ("/data1 97%", "/data2 97%"),
        ("/data/1 97%", "/data/2 97%"),
        ("root 97%", "home 98%"),
        ("worker@1.service", "worker@2.service"),
        ("2fa.service", "3fa.service"),
        ("10.0.0.1", "10.0.0.2"),
        ("RAID 1 degraded", "RAID 1 failed"),
    ],
)
@pytest.mark.parametrize("is_one_line", [False, True])
def test_a_further_name_is_news_and_ends_by_itself(first, second, is_one_line):
    plugin = Plugin()
    both = [f"{first} {second}"] if is_one_line else [first, second]
    alone = plugin.run(first)
    [added] = plugin.run(*both) - alone
    assert plugin.run(first) == alone
    assert plugin.run(*both) == {*alone, added}
    assert plugin.run(second) == {added}
    assert plugin.run(*both) > {added}
    assert plugin.run(times=1) == set()


def test_a_further_line_is_news_even_if_only_a_number_differs():
    plugin = Plugin()
    assert plugin.run("port 80") < plugin.run("port 80", "port 443")
    assert plugin.run("disk 1 failed") < plugin.run("disk 1 failed, disk 2 failed")


def test_the_text_of_a_long_line_has_the_part_that_is_news():
    plugin = Plugin()
    known = "free space: " + "".join(f"/var/lib/data{n} 900MiB (8% inode=90%); " for n in range(12))
    plugin.run(known)
    plugin.run(f"{known}/var 3MiB (1% inode=90%)")
    second, first = sorted(one.text for one in plugin.failures.confirmed)
    assert (first[:26], second) == ("free space: /var/lib/data0", ".../var 3MiB (1% inode=90%)")


def test_a_single_bad_run_is_not_shown_in_place_of_a_failure_that_has_ended():
    plugin = Plugin()
    plugin.run("/var full")
    plugin.run("load high", state=WARNING, times=1)
    assert [one[1:3] for one in plugin.failures.confirmed] == [(CRITICAL, "/var full")]


def test_a_failure_and_its_turning_critical_each_need_two_runs_in_a_row():
    plugin = Plugin()
    for _ in range(3):
        assert not plugin.run("load", times=1) | plugin.run(times=1)
    plugin.run("load", state=WARNING)
    states = []
    for state in CRITICAL, WARNING, CRITICAL, CRITICAL, WARNING:
        plugin.run("load", state=state, times=1)
        states += (one.state for one in plugin.failures.confirmed)
    assert states == [WARNING, WARNING, WARNING, CRITICAL, WARNING]


@pytest.mark.parametrize("others", [[], ["/var full"]])
def test_a_fault_with_new_words_in_each_run_is_one_failure(others):
    plugin = Plugin()
    known = plugin.run(*others)
    keys = [plugin.run(*others, f"request id-x{n} failed", times=1) for n in range(10)]
    assert keys == [known, *[keys[1]] * 9]
    assert sorted(one.text for one in plugin.failures.confirmed) == [*others, "request id-x9 failed"]


def test_runs_without_a_verdict_end_nothing_and_count_as_failed():
    plugin = Plugin()
    assert not plugin.run("a", times=1)
    assert plugin.run(state=UNKNOWN, times=1)
    known = plugin.run("a")
    assert plugin.run(state=UNKNOWN) > known
    assert plugin.run("a", times=1) == known


def test_a_failure_beyond_the_limits_on_lines_and_text_is_still_news():
    plugin = Plugin()
    texts = [f"{'ü' * 60}-{n}.service" for n in range(MESSAGES_MAX + FAILURES_MAX)]
    counts = [len(plugin.run(*texts[:n])) for n in range(1, len(texts))]
    assert counts == [min(n, FAILURES_MAX) for n in range(1, len(texts))]
    assert max(len(one.text.encode()) for one in plugin.failures.confirmed) in (TEXT_BYTES_MAX - 1, TEXT_BYTES_MAX)


@pytest.mark.parametrize("is_one_line", [False, True])
def test_in_random_histories_exactly_a_name_that_has_just_failed_is_news(is_one_line):
    for seed in range(1, 101):
        rng, plugin = Random(seed), Plugin()
        names, keys = [], set()
        for _ in range(15):
            before = names
            names = sorted(rng.sample("abcde", rng.randrange(5)))
            earlier = keys
            keys = plugin.run(*([" ".join(["failed:", *names])] if is_one_line and names else names))
            assert (bool(keys), bool(keys - earlier)) == (bool(names), bool({*names} - {*before})), seed
