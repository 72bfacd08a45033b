"""The limits of a template. The tests lower them, so that they are reached at once."""

from __future__ import annotations

import itertools
import resource
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace

import pytest

from gossipd.ctl.commands.render.rejections import render_without_rejected, without_bad_values
from gossipd.render import jinja_environment, limits
from gossipd.render.blame import with_small_tags
from gossipd.render.jinja_environment import QUOTED_CHARACTERS_MAX, LimitExceeded, TemplateBug
from gossipd.render.limits import MIB, RANGE_ITEMS_MAX
from gossipd.render.managed_file import CheckFailed
from tests.unit.config_check.support import validate_templates
from tests.unit.render.test_template import template

pytestmark = [pytest.mark.slow, pytest.mark.library]

LOOPS = "{% for i in range(20000) %}{% for j in range(20000) %}BODY{% endfor %}{% endfor %}"
SILENT = LOOPS.replace("BODY", "")
WORDY = LOOPS.replace("BODY", "{{ ('x' * (100000 + j)) | safe }}")
DOUBLING = "{% set n = namespace(s='x') %}{% for i in range(30) %}{% set n.s = n.s ~ n.s %}{% endfor %}"
BRANCHING = "{% macro f(n) %}{% if n %}{{ f(n - 1) }}{{ f(n - 1) }}{% endif %}{% endmacro %}{{ f(24) }}"


@pytest.fixture(autouse=True)
def in_an_empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def members(*values: str) -> list[dict]:
    return [{"name": f"web{index}", "tags": {"n": value}} for index, value in enumerate(values)]


def process_state() -> tuple:
    return (
        resource.getrlimit(resource.RLIMIT_AS),
        signal.getitimer(signal.ITIMER_PROF),
        signal.getsignal(signal.SIGPROF),
    )


@pytest.mark.parametrize("options", [(), ("--diff",)])
@pytest.mark.parametrize(
    ("text", "lowered", "limit"),
    [
        pytest.param(WORDY, {"OUTPUT_BYTES_MAX": MIB}, "1 MiB", id="output"),
        pytest.param(SILENT, {"CPU_BASE_S": 0.03}, "CPU time", id="loops"),
        pytest.param(BRANCHING, {"CPU_BASE_S": 0.03}, "CPU time", id="branching"),
        pytest.param("{{ 9 ** (9 ** 9) }}", {"CPU_BASE_S": 0.03}, "CPU time", id="power"),
        pytest.param("{{ 'x' * 10**10 }}", {}, "512 MiB of memory", id="repetition"),
        pytest.param(DOUBLING, {"MEMORY_BYTES_MAX": 16 * MIB}, "16 MiB of memory", id="doubling"),
        pytest.param("{% set s %}" + WORDY + "{% endset %}", {"MEMORY_BYTES_MAX": 16 * MIB}, "memory", id="captured"),
        pytest.param("{{ range(10**10) | sum }}", {"CPU_BASE_S": 0.03}, "CPU time", id="sum"),
        pytest.param("{{ -1 in range(10**30)[1:] | reverse }}", {"CPU_BASE_S": 0.03}, "CPU time", id="search"),
        pytest.param("{{ range(10**10) | list }}", {}, "memory", id="list"),
        pytest.param("{% macro f() %}{{ f() }}{% endmacro %}{{ f() }}", {}, "recursion", id="recursion"),
    ],
)
def test_a_runaway_template_is_refused_and_the_file_stays(render, monkeypatch, text, lowered, limit, options):
    before = process_state()
    Path("etc/file").write_text("old")
    for name, value in lowered.items():
        monkeypatch.setattr(limits, name, value)
    code, err, content = render(text, *options)
    assert (code, content, process_state()) == (1, "old", before)
    assert limit in err.partition("t.j2: ")[2]


def test_output_is_counted_in_bytes(monkeypatch):
    monkeypatch.setattr(limits, "OUTPUT_BYTES_MAX", 4)
    assert template("é{{ 12 }}").render([]) == "é12"
    with pytest.raises(LimitExceeded):
        template("é{{ 123 }}").render([])


@pytest.mark.parametrize(
    ("expression", "result"),
    [
        ("n in range(1, 16777216)", True),
        ("n is in range(1, 2**128, 2)", False),
        ("[2.0, 2.5, '2', none, true, members[0].tags.absent] | select('in', range(2**128)) | join(',')", "2.0,True"),
        ("range(n) | length", 5000000),
        ("range(n) | last", 4999999),
        ("range(n, 2**128) | reject('in', [n]) | first", 5000001),
        ("range(2**128)[n:][:2] | join(',')", "5000000,5000001"),
        ("range(n)[-2]", 4999998),
        ("range(n) | random < n", True),
        ("range(1, 2**128).index(n) + range(2**128).count('x') + range(1, n).start", 5000000),
        ("range(2**128) and range(n) == range(0, n) != range(1, n)", True),
        ("range(n) | safe", "range(0, 5000000)"),
        ("range(300000) | sum", 44999850000),
        ("range(n, n + 300000) | max", 5299999),
        ("range(n - 300000, 1 + n) | min", 4700000),
        ("range(members[0].tags.n | int, members[0].tags.n | int + 300000) | max", 5299999),
        ("members[0].tags.n | int in range(n - 300000, n + 1)[-5:] | list", True),
        ("members[0].tags.n | int in range(4700000, 5000000) | list", False),
    ],
)
def test_a_long_range_costs_only_the_work_that_is_done_with_it(expression, result):
    source = template("{% set n = members[0].tags.n | int %}{{ " + expression + " }}")
    assert source.render(members("5000000")) == str(result)


@pytest.mark.parametrize(
    "filters", ["list | length", "reverse | list | length", "reverse | default([]) | list | length"]
)
def test_a_tag_may_cause_a_limited_number_of_steps(filters):
    source = template("{% for m in members %}{{ range(m.tags.n | int) | " + filters + " }}{% endfor %}")
    text, left_out = without_bad_values(members(str(RANGE_ITEMS_MAX), str(RANGE_ITEMS_MAX + 1)), source.render)
    assert (text, list(left_out)) == (str(RANGE_ITEMS_MAX), ["web1"])


@pytest.mark.parametrize(("count", "limit_s"), [(0, 5), (1000, 25), (4000, 300)])
def test_the_cpu_time_grows_with_the_members_up_to_a_maximum(count, limit_s):
    assert limits.cpu_limit_s(count) == pytest.approx(limit_s)


def test_a_template_gets_the_cpu_time_for_its_members(monkeypatch):
    monkeypatch.setattr(limits, "CPU_PER_PAIR_S", 25)
    source = template("{% if members %}" + SILENT + "{% endif %}")
    source.render([])
    monkeypatch.setattr(limits, "time", SimpleNamespace(process_time=itertools.count(step=1000).__next__))
    with pytest.raises(LimitExceeded, match="105 s"):
        source.render(members("1", "2"))


def test_gradual_growth_is_stopped_before_an_allocation_fails(monkeypatch):
    monkeypatch.setattr(limits, "MEMORY_BYTES_MAX", MIB)

    def grow():
        with suppress(MemoryError):
            return [str(number) for number in range(10**7)]

    with pytest.raises(limits.Overrun, match="memory"):
        limits.run_limited(grow)


def test_checking_the_settings_stops_at_a_runaway_constant(tmp_path, monkeypatch):
    monkeypatch.setattr(limits, "CPU_BASE_S", 0.03)
    template("{% set n = 9 ** (9 ** 9) %}")
    (error,) = validate_templates("gossipctl render t.j2 out", str(tmp_path)).errors
    assert "CPU time" in error.partition("t.j2: ")[2]


def test_the_check_and_the_reload_inherit_no_limit(render):
    assert render("text", "--check", "ulimit -a >checked", "--reload", "ulimit -a >reloaded")[0] == 0
    usual = subprocess.check_output(["/bin/sh", "-c", "ulimit -a"], text=True)
    assert Path("checked").read_text() == Path("reloaded").read_text() == usual


@pytest.mark.parametrize("value", ["250001", "1e12", "9" * 400], ids=len)
@pytest.mark.parametrize(
    "body",
    [
        "{{ range(1, m.tags.n | int + 1) | reverse | list | first }}",
        "{% set n = m.tags.n | int %}\n{{ range(2 * n) | list | length // 2 }}",
        "{% set n = m.tags.n | int %}{{ range(n, n + n) | list | length }}",
        "{% set n = m.tags.n | int %}{{ range(0 - n, n) | list | length // 2 }}",
        "{% macro f(n) %}{{ range(1, n + 1) | max }}{% endmacro %}\n{{ f(m.tags.n | int) }}",
        "{% with n = m.tags.n | int %}\n{{ range(n, 2 * n) | list | length }}{% endwith %}",
        "{% with n = m.tags.n | int %}{{ range(n + 1) | max }}{% endwith %}",
        "{% macro f(n) %}{% for i in range(n) %}{{ n if loop.last else '' }}{% endfor %}{% endmacro %}\n"
        "{{ f(m.tags.n | int) }}",
    ],
)
def test_a_member_whose_tag_makes_a_range_too_long_is_left_out(body, value):
    source = template("{% for m in members %}" + body + "{% endfor %}")
    text, left_out = without_bad_values(members("2", value, "3"), source.render)
    assert (text, list(left_out)) == ("23", ["web1"])


@pytest.mark.parametrize(
    "body",
    [
        "{{ m.tags.n }}\n{{ range(m.tags.k | int * 1000) | max }}",
        "{% set n = m.tags.n %}{{ n }}\n{{ range(m.tags.k | int * 1000) | max }}",
        "{% macro f(k) %}{{ range(k) | max }}{% endmacro %}\n{{ m.tags.n }} {{ f(300000) }}",
    ],
)
def test_a_large_tag_that_is_only_printed_leaves_no_member_out(body):
    source = template("{% for m in members %}" + body + "{% endfor %}")
    assert source.render([{"name": "web", "tags": {"n": "5000000", "k": "300"}}]).split() == ["5000000", "299999"]


@pytest.mark.parametrize(
    "body",
    [
        "{{ range(n, n + k) | max }}",
        "{{ range(n, n + 150000 * members | length) | max }}",
        "{% macro f(first, count) %}{{ first + range(count) | max }}{% endmacro %}{{ f(n, k) }}",
    ],
)
def test_a_large_tag_that_does_not_change_the_length_leaves_no_member_out(body):
    source = template("{% set k = 300000 %}{% for m in members %}{% set n = m.tags.n | int %}" + body + " {% endfor %}")
    assert source.render(members("5000000", "7000000")).split() == ["5299999", "7299999"]


@pytest.mark.parametrize(
    "loop",
    [
        "range(n)",
        "range([n, k] | min) if range(k) | max",
        "range(n) if range(n, n + k) | max",
        "range(n) if 1 in range(k * k)",
    ],
)
def test_a_long_range_of_the_template_itself_does_not_excuse_a_tag(loop):
    body = "{% set n = m.tags.n | int %}{% for i in (" + loop + ") %}{{ i }}{% endfor %}"
    source = template("{% set k = 300000 %}{% for m in members %}" + body + "{% endfor %}")
    text, left_out = without_bad_values(members("90000000000", "2", "90000000000"), source.render)
    assert (text, list(left_out)) == ("01", ["web0", "web2"])


@pytest.mark.parametrize("filters", ["reverse", "select('even') | map('string')", "batch(2)"])
def test_a_member_is_left_out_before_its_loop_fills_the_file(monkeypatch, filters):
    monkeypatch.setattr(limits, "OUTPUT_BYTES_MAX", 100)
    source = template(
        "{% for m in members %}{% for i in range(m.tags.n | int) | " + filters + " %}x" + "{% endfor %}" * 2
    )
    text, left_out = without_bad_values(members("1", "5000000"), source.render)
    assert (text, list(left_out)) == ("x", ["web1"])


def test_a_trial_that_exceeds_a_limit_excuses_nobody_and_is_not_repeated(monkeypatch):
    tried = []
    monkeypatch.setattr("gossipd.render.template.with_small_tags", lambda m: tried.append(m) or with_small_tags(m))
    source = template("{% for m in members %}{{ range([m.tags.n | int, 1] | min * 10**9) | list }}{% endfor %}")
    text, left_out = without_bad_values(members("5000000", "0", "5000000"), source.render)
    assert (text, list(left_out), len(tried)) == ("[]", ["web0", "web2"], 3)


def test_an_unrelated_tag_is_not_blamed_for_a_range():
    with pytest.raises(LimitExceeded):
        template("{% set n = 10**10 %}{{ members[0].tags.n }} {{ range(n) | list }}").render(members("5000000"))


def test_a_missing_tag_does_not_make_a_runaway_template_run_again(monkeypatch):
    monkeypatch.setattr(limits, "OUTPUT_BYTES_MAX", MIB)
    with pytest.raises(LimitExceeded):
        template("{{ members[0].tags.absent }}" + WORDY).render(members("1", "2"))


def test_the_search_for_rejected_members_ends_at_the_first_limit():
    def render(some):
        raise CheckFailed("rejected") if len(some) == 2 else LimitExceeded("too much")

    with pytest.raises(LimitExceeded):
        render_without_rejected(members("1", "2"), render, render)


def test_only_the_latest_read_of_each_tag_is_kept():
    tags = jinja_environment.Tags({}, "web1", jinja_environment.Trace())
    for key in "abac":
        tags.get(key)
    assert [key for _, key in tags.trace.reads()] == ["b", "a", "c"]


def test_a_message_quotes_only_the_start_of_a_huge_text():
    with pytest.raises(TemplateBug) as caught:
        template("{{ '!' * 5000 }}").render([])
    assert str(caught.value).count("!") == QUOTED_CHARACTERS_MAX


def test_another_thread_can_render():
    with ThreadPoolExecutor() as pool:
        assert pool.submit(template("text").render, []).result() == "text"


def test_a_limit_that_is_reached_in_a_finalizer_prints_no_traceback(monkeypatch):
    class Garbage:
        def __del__(self):
            monkeypatch.setattr(limits, "_process_bytes", lambda: float("inf"))
            signal.raise_signal(signal.SIGPROF)

    def work():
        Garbage()
        signal.raise_signal(signal.SIGPROF)

    printed = []
    monkeypatch.setattr("sys.unraisablehook", printed.append)
    with pytest.raises(limits.Overrun):
        limits.run_limited(work)
    assert printed == []
