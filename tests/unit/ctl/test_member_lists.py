"""All commands read the names of members in the same way."""

from __future__ import annotations

import pytest

from gossipd.core.commands import Forget, ForgetMany, ForgetManyOutcome, ForgetOutcome
from gossipd.ctl.cli.arguments import parse
from gossipd.ctl.commands.query.nodes import NodeList
from gossipd.ctl.member_names import names_for, reject_range
from tests.unit.daemon.rpc.fakes import a_member

PASTED = ["web1, web2", "web1 web2", " web1 ,web2 ", "web1\r\nweb2\r\n", "\ufeffweb1\tweb2", "web[1, 2] web1"]
ODD = ["web1, web3", "web2 web3", "web?"]
FAILED = ["web1", "web2", "web3", *ODD]


@pytest.fixture
def backend(daemon):
    backend = daemon.backend
    backend.member_list = [a_member("alpha", 1), a_member("beta", 2), *(a_member(name, 3, "failed") for name in FAILED)]
    backend.failure_ages = dict.fromkeys(FAILED, 60.0)
    backend.results[Forget] = ForgetOutcome(["alpha"]), ""
    backend.results[ForgetMany] = ForgetManyOutcome(confirmed=["alpha"]), ""
    return backend


@pytest.mark.parametrize(
    ("word", "names"),
    [("a,b", ["a", "b"]), ("a[1-2]", ["a1", "a2"]), ("a[1]", ["a[1]"]), ("a\\\\", ["a\\"]), ("", [""])],
)
def test_a_word_is_expanded_unless_it_is_plain_or_the_name_of_a_member(word, names):
    assert names_for(word, known={"a[1]"}) == names


@pytest.mark.parametrize("text", PASTED)
def test_a_pasted_list_means_the_same_everywhere(ctl, backend, text):
    assert ctl("members", text, "-o", "name") == (0, "web1\nweb2\n", "")
    assert (ctl("forget", text)[0], backend.commands) == (0, [ForgetMany(["web1", "web2"])])
    assert NodeList("--node", [text], set(FAILED)).names == ["web1", "web2"]


@pytest.mark.parametrize("name", ODD)
def test_a_member_that_has_that_very_name_wins(ctl, backend, name):
    assert ctl("members", name, "-o", "name") == (0, f"{name}\n", "")
    assert ctl("members", name, "--name", "web[0-9]") == (3, "", "gossipctl: no member matches\n")
    assert (ctl("forget", name)[0], backend.commands) == (0, [Forget(name)])
    assert NodeList("--node", [name], set(FAILED)).names == [name]


@pytest.mark.parametrize("command", ["rtt", "reachability", "force-leave"])
@pytest.mark.parametrize("text", ["db1, web2", "web2 web1"])
def test_a_command_for_one_member_recognizes_a_pasted_list(ctl, backend, command, text):
    code, _, err = ctl(command, text)
    assert (code, backend.commands) == (3, []) and "needs one name" in err and "such as 'web2'" in err


def test_the_name_of_a_future_or_reaped_member_may_have_spaces(ctl, backend):
    reject_range("new host", FAILED, parse(["silence"]))
    reject_range("web1 new", FAILED, parse(["silence", "add", "--force"]))
    assert (ctl("forget", "old web1")[0], backend.commands) == (0, [Forget("old web1")])


def test_members_expands_wildcards_and_names_what_is_unknown(ctl, backend):
    assert ctl("members", "*a, zzz", "-o", "name") == (4, "alpha\nbeta\n", "gossipctl: no member is named zzz\n")


@pytest.mark.parametrize("options", [[], ["--failed-for=0"]])
@pytest.mark.parametrize("text", ["web*", "web[1-3] not web2", "web1 !web2", "", " ", "\n", "\ufeff", ","])
def test_nothing_is_forgotten_for_a_wildcard_an_operator_or_an_empty_list(ctl, backend, text, options):
    backend.unknown_names = {text}
    assert (ctl("forget", text, *options)[0], backend.commands) == (3, [])
