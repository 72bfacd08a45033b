"""The members that --node, --exclude, --tag and --service select, and --dry-run."""

from __future__ import annotations

import json
import shlex

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossipd.ctl.cli.arguments import UsageError
from gossipd.ctl.commands.query.nodes import NodeList, node_values
from gossipd.ctl.member_names import WILDCARD_NAMES_MAX
from tests.support.jsondocs import schema_problems
from tests.support.screens import assert_screen
from tests.support.virtual_cluster import install_cluster
from tests.unit.daemon.rpc.fakes import a_member


@pytest.fixture
def cluster(monkeypatch):
    return install_cluster(monkeypatch)


@pytest.mark.parametrize(
    ("line", "names"),
    [
        ("--node 'web*' --exclude web2", "web1 web3"),
        ("--node '?b w*[1-2]'", "lb web1 web2"),
        ("--node ' web[1, 3], lb '", "lb web1 web3"),
        ("--node '\ufeffweb1\r\n\r\nweb2\tlb\r'", "lb web1 web2"),
        ("--node 'web1\u00a0web2'", "web1 web2"),
        ("--exclude 'web[2-9]' --exclude 'l*'", "web1"),
        ("--service web", "web1 web2 web3"),
        ("--service web --exclude 'web1\nlb'", "web2 web3"),
        ("--node web1 --exclude web1", ""),
        ("--exclude '*'", ""),
        ("--node 'db*'", ""),
        ("--service db", ""),
    ],
    ids=ascii,
)
@pytest.mark.parametrize("batch", [[], ["--batch=2"]], ids=["at once", "batches"])
def test_exactly_the_selected_members_run_the_script(ctl, cluster, line, names, batch):
    cluster.add("web3", {"service:web": "80:down:refused"})
    ran = []
    cluster.script = ran.append
    assert (ctl("query", *shlex.split(line), *batch, "x")[0], sorted(ran)) == (0 if names else 3, names.split())


@pytest.mark.parametrize(
    "exclusion",
    [
        *(f",{sign}web2" for sign in ["!", "-", "^", "~", "\\!", "\u2013", "not:", "not,", "&"]),
        "!web2",
        ",web2-",
        ",not:web2.example",
        ",not:role=db",
        ",not(web2)",
        ":!web2",
        " and not web2",
        " except web2",
        " - web2",
        " -x web2",
        "\n# web2",
        ",web[!2]",
        ",!*2",
    ],
    ids=ascii,
)
@pytest.mark.parametrize("start", ["web[1-3]", "web*"])
def test_an_exclusion_in_the_syntax_of_another_tool_sends_nothing(ctl, cluster, start, exclusion):
    assert (ctl("query", "--node", start + exclusion, "x")[0], cluster.sent) == (2, [])


@pytest.mark.parametrize(
    ("line", "why"),
    [
        ("--node web* --node !web2", "--exclude NAME"),
        ("--exclude web1,WEB2", "did you mean 'web2'?"),
        ("--exclude db*", "no member is named db*"),
        ("--exclude \ufeff", "a name is empty"),
        ("--exclude lb --tag role=(", "cannot determine"),
        ("--dry-run --tag role=(", "cannot determine"),
        ("--service web --service db", "given twice"),
        ("--service web,db", "not the name of a service"),
        ("--service web --tag service:web=80", "cannot be combined"),
        ("--node a[1-60000],b[1-60000]", "more than 100000 names"),
    ],
    ids=ascii,
)
def test_a_doubtful_selection_sends_nothing(ctl, cluster, line, why):
    code, _, err = ctl("query", *line.split(), "x")
    assert (code, cluster.sent) == (2, []) and why in err


@pytest.mark.parametrize("pattern", [".*", "^.*$", "(.+)?", "80|.*", r"\S*", "[0-9]*", "^$|.+"])
def test_only_exec_refuses_a_pattern_that_excludes_nobody(ctl, cluster, pattern):
    code, _, err = ctl("exec", f"--tag=service:web={pattern}", "--", "true")
    assert (code, cluster.sent) == (2, []) and "--service web" in err
    assert ctl("query", f"--tag=service:web={pattern}", "x")[0] == 0


@pytest.mark.parametrize("pattern", [".*", "(.+)?", r"\S*"])
@pytest.mark.parametrize("option", ["--node=web*", "--exclude=lb", "--service=web", "--tag=service:web=80"])
def test_exec_accepts_any_pattern_if_the_selected_members_have_the_tag(ctl, cluster, pattern, option):
    cluster.add("web3", {"role": "", "service:web": "80"})
    assert ctl("exec", "--dry-run", f"--tag=role={pattern}", option, "--", "true")[::2] == (0, "")


@pytest.mark.parametrize("name", ["app@old", "app:2", "eu/app", "old box"])
def test_an_unusual_name_that_is_gone_does_not_stop_the_others(ctl, cluster, name):
    ran = []
    cluster.script = ran.append
    assert (ctl("query", "--node=web1", f"--node={name}", "x")[0], ran) == (4, ["web1"])


@pytest.mark.parametrize("pattern", [".+", "^$", "80|", "^$|[0-9]+", "[^8]*", "([^d].*)?"])
def test_exec_accepts_a_pattern_that_could_exclude_a_member(ctl, cluster, pattern):
    assert ctl("exec", "--dry-run", f"--tag=service:web={pattern}", "--", "true")[0] == 0


@pytest.mark.parametrize(
    ("line", "code"),
    [
        ("--node=web*", 0),
        ("--exclude=lb", 0),
        ("--node=web*,web2", 4),
        ("--node=web* --batch=1", 4),
        ("--node=web[1-3] --exclude=web2 --batch=1", 0),
    ],
)
def test_a_failed_member_counts_if_it_is_named_or_part_of_a_rolling_run(ctl, cluster, line, code):
    cluster.set_status("web2", "failed")
    cluster.sleep(1)
    assert ctl("query", *line.split(), "x")[0] == code


def test_a_name_that_looks_like_a_range_stands_for_its_member_even_right_after_a_restart(ctl, daemon):
    daemon.backend.not_found = [a_member("db[1-2]", 14, "failed")]
    out = ctl("query", "--dry-run", "--json", "--node=db[1-2]", "--node=alpha", "x")[1]
    assert json.loads(out) == {"batches": [["alpha"]], "not_alive": ["db[1-2]"], "missed": ["db[1-2]"], "waits": []}


@pytest.mark.parametrize(
    ("line", "code"),
    [
        ("--exclude web1 web2", 2),
        ("--node web* !web2", 2),
        ("--exclude web1 web1", 0),
        ("--node web1 web2", 0),
        ("--node web1 !web2", 0),
        ("--node web* -- !web2", 0),
    ],
)
def test_a_member_to_exclude_does_not_become_the_payload(ctl, cluster, line, code):
    assert (ctl("query", "x", *line.split())[0], bool(cluster.sent)) == (code, code == 0)


def test_a_gap_in_an_excluded_range_gets_a_warning(ctl, cluster):
    assert ctl("query", "--exclude=web[2,33]", "x")[2].endswith("no member is named web33\n")


def test_a_word_is_unmatched_only_if_none_of_its_names_is_known():
    assert NodeList("--node", ["db[1-2]", "web[1-3],lb"], {"web2"}).unmatched == ["db1", "db2", "lb"]


@pytest.mark.parametrize(
    ("word", "why"),
    [("a[1-60000]", "100000 names"), ("a" * 20_000 + "[1-999]", "characters in all")],
    ids=["names", "characters"],
)
def test_the_limits_of_a_range_apply_to_the_whole_list(word, why):
    assert NodeList("--node", [word], {word.partition("[")[0] + "1"}).names
    with pytest.raises(UsageError, match=why):
        NodeList("--node", [f"{word},{word}"], {word.partition("[")[0] + "1"})


def test_the_limit_of_wildcards():
    assert "a1x" in NodeList("--node", [f"a[1-{WILDCARD_NAMES_MAX}]*"], {"a1x"}).names
    with pytest.raises(UsageError, match="names with wildcards"):
        NodeList("--node", [f"a[0-{WILDCARD_NAMES_MAX}]*"], {"a1x"})


ODD_NAMES = st.sets(st.text("a12 *!,[]\\\n", min_size=1, max_size=4).filter(str.strip), min_size=1)


@given(ODD_NAMES, ODD_NAMES)
def test_any_members_can_be_selected_again(names, others):
    values = node_values(sorted(names), names | others, prefer_ranges=True)
    assert set(NodeList("--node", values, names | others).names) == names


def test_a_dry_run_has_no_effect_and_shows_the_batches_of_the_real_one(ctl, cluster, tmp_path):
    cluster.add("web3", {"service:web": "80:down:refused"})
    cluster.script = lambda name: cluster.set_tag(name, "service:web", "80")
    words = ["query", "--batch=2", "--wait=5", "x"]
    document = json.loads(ctl(*words, "--dry-run", "-ojsonl", "--key=/missing")[1])
    ctl(*words, "--dry-run", f"--output-dir={tmp_path}/out")
    assert (cluster.sent, cluster.announcements, (tmp_path / "out").exists()) == ([], [], False)
    ctl(*words)
    assert document["batches"] == cluster.batches() and schema_problems(document, "PREVIEW") == []


def test_the_screen_of_a_dry_run(transcript, cluster):
    cluster.machines["web2"].listed_status = "failed"
    lines = ["--service web", "--batch 2 --pause 1", "--node web2", "--node 'web[1-3],!web2'", "--tag 'role=.*'"]
    assert_screen("exec/dry-run", transcript(*(f"exec --dry-run {line} -- uptime" for line in lines)))
