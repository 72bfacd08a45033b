"""What a repetition means, for every option of every command."""

from __future__ import annotations

import pytest

from gossipd.ctl.cli.arguments import UsageError, options_of, parse
from gossipd.ctl.cli.spec import COMMANDS

# A new option that takes a value has to be entered here.
RULES = {
    "adds": "check reload write node exclude tag type accept_outage ignore_job",
    "fails": "service input marker failed_for silence:node silence:check checks:node",
    "warns": "rpc_socket rpc_addr address output_dir status name since members running:service events:until",
    "replaces": "output timeout rpc_auth key batch pause wait warn_failed crit_failed for until reason uses ttl "
    "relay_factor bytes level count",
}
RULE_OF = {key: rule for rule, keys in RULES.items() for key in keys.split()}


@pytest.mark.parametrize("name", COMMANDS)
def test_every_option_follows_its_rule(name):
    command = COMMANDS[name]

    def given(*words):
        arguments = parse([name, *words, "--", *["word"] * command.min_arguments])
        return arguments.values, len(arguments.warnings)

    for spelling, option in options_of(command).items():
        if not option.metavar:
            assert given(spelling, spelling) == given(spelling)
            continue
        first, second, *_ = option.choices or ("b", "a")
        both = (spelling, first, f"{option.names[-1]}={second}")
        rule = RULE_OF.get(f"{name}:{option.key}") or RULE_OF[option.key]
        if rule == "adds":
            assert given(*both) == ({option.key: [first, second]}, 0)
            assert option.help.endswith("; repeatable")
            continue
        assert given(spelling, first, spelling, first) == ({option.key: first}, 0)
        if rule == "fails":
            with pytest.raises(UsageError, match=f"{spelling} .* 'b' and 'a'"):
                given(*both)
        else:
            assert given(*both) == ({option.key: second}, int(rule == "warns"))


@pytest.mark.parametrize(
    "line",
    [
        "render t f --service a --service b --diff",
        "forget --dry-run --failed-for a --failed-for b",
        "members --name b --name= --name a --name b",
    ],
)
def test_a_command_that_only_reads_says_which_value_it_uses(line):
    (warning,) = parse(line.split()).warnings
    assert warning.endswith("using 'b', and ignoring 'a'")


def test_every_file_of_the_page_is_written(ctl, tmp_path):
    assert ctl("web", f"--write={tmp_path}/a", f"--write={tmp_path}/b")[0] == 0
    assert (tmp_path / "a").read_text() == (tmp_path / "b").read_text() != ""


@pytest.mark.parametrize(
    ("second", "status", "log"), [("true", 0, "1 new 2 new 3 new"), ("false", 1, "1 new 2 new 1 old 2 old")]
)
def test_reloads_run_in_order_and_those_that_ran_see_a_rollback(ctl, tmp_path, monkeypatch, second, status, log):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "t.j2").write_text("new")
    (tmp_path / "file").write_text("old")
    reloads = [f"--reload=echo {number} $(cat file) >>log; {end}" for number, end in enumerate([":", second, ":"], 1)]
    assert ctl("render", "t.j2", "file", *reloads, "--reload=")[0] == status
    assert (tmp_path / "log").read_text().split() == log.split()


@pytest.mark.parametrize(("second", "warns"), [("a=1", False), ("b=2", False), ("a=2", True)])
def test_two_values_for_one_tag_cause_a_warning(ctl, second, warns):
    assert ("a is given twice" in ctl("tags", "set", "a=1", second)[2]) == warns
