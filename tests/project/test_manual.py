"""The manual pages match the programs: they document every flag, setting, variable and exit status, and no others."""

from __future__ import annotations

import inspect
import re
import shlex
import subprocess

import pytest

from gossipd.config.flags import FLAGS, parse, parser
from gossipd.config.schema import SETTINGS
from gossipd.config.serf_json import SERF_KEYS
from gossipd.core.events import MemberEvent, QueryEvent, TroubleEvent, UserEvent
from gossipd.ctl.cli.arguments import parse as parse_gossipctl
from gossipd.ctl.cli.spec import COMMANDS
from gossipd.ctl.text.output import Exit
from gossipd.daemon.handlers.launch.environment import JOB_VARIABLE, SIGNER_VARIABLE, event_variables
from gossipd.daemon.services.checks import check_command
from gossipd.serfcli import main as serf
from gossipd.serfcli.agent.flags import FLAGS as AGENT_FLAGS
from gossipd.serfcli.spec import COMMAND_HELP, CONNECTION_FLAGS
from tests.support.manual import MAN, REFERENCE, generated
from tests.support.require import need_program
from tests.unit.daemon.rpc.fakes import a_member


def test_generated_files_are_up_to_date():
    outdated = [path.name for path, text in generated().items() if path.read_text() != text]
    assert not outdated, "python -m tests.support.manual"
    assert {path.name for path in MAN.iterdir()} == {path.stem for path in REFERENCE.iterdir()}


@pytest.mark.slow
@pytest.mark.parametrize("path", sorted(MAN.iterdir()), ids=lambda path: path.name)
def test_a_browser_shows_the_words_that_man_shows(path):
    """mandoc is the independent reader. Only the generated form may have more words, such as the targets of links."""
    command = [need_program("mandoc", "manual pages"), "-T", "ascii", "-O", "width=1000", path]
    screen = re.sub(".\b", "", subprocess.run(command, capture_output=True, text=True, check=True).stdout)
    in_man = screen.partition("\nNAME\n")[2].rstrip().rpartition("\n")[0]
    markdown = (REFERENCE / f"{path.name}.md").read_text()
    if markdown.startswith("<!--"):
        source, copy = re.sub(r"^ +o ", "", in_man, flags=re.M), markdown  # mandoc's bullet is an o.
    else:
        source, copy = re.sub(r"\]\([^)]*\)|\(\d\)|^```\w+|^\|.*\n\| ?---", " ", markdown, flags=re.M), in_man
    remaining = iter(re.findall("[a-z0-9]+", copy.lower()))
    assert [word for word in re.findall("[a-z0-9]+", source.lower()) if word not in remaining][:10] == []


def test_gossipds_page_has_every_flag_and_no_other():
    text = (MAN / "gossipd.8").read_text()
    options = [option for action in parser()._actions for option in action.option_strings]
    synopsis, description = text.partition(".Sh DESCRIPTION")[::2]
    listed = {f"-{flag}" for flag in re.findall(r"\.It Fl (?:h , )?(-[a-z-]+)", description)} | {"-h"}
    assert listed == set(options)
    assert {f"-{flag}" for flag in re.findall(r"Fl (-[a-z-]+)", synopsis)} == set(options) - {"-h"}


@pytest.mark.parametrize("flag", FLAGS)
def test_gossipds_page_names_the_values_as_the_help_does(flag):
    assert f".It Fl {flag[1:]} Ar {FLAGS[flag][2]}\n" in (MAN / "gossipd.8").read_text()


FROM_SERF = MAN / "gossipd-from-serf.7"
WRONG_USAGE = 2  # argparse's exit status
PACKAGE = MAN.parent / "gossipd"


def test_command_lines_in_the_migration_page_are_valid():
    lines = [shlex.split(line.partition(" > ")[0]) for line in re.findall(r"^\.Dl (.*)$", FROM_SERF.read_text(), re.M)]
    assert {line[0] for line in lines} == {"gossipd", "gossipctl"}
    for program, *argv in lines:
        if program == "gossipd":
            assert parse(argv).paths == ["/etc/serf/serf.json"]
        else:
            parse_gossipctl(argv)  # raises UsageError if the command line is invalid


def test_commands_settings_and_flags_in_the_migration_page_exist():
    text = FROM_SERF.read_text()
    settings = {f"{section}.{key}" for section, keys in SETTINGS.items() for key in keys}
    known = {
        r"Ql gossipctl (\S+)": COMMANDS,
        r"Ql serf (\S+)": COMMAND_HELP,
        r"Cm ([a-z_.]+)": settings | {*SERF_KEYS},
        r"Fl ([a-z0-9-]+)": {*AGENT_FLAGS, *CONNECTION_FLAGS},
    }
    for pattern, names in known.items():
        named = set(re.findall(pattern, text))
        assert named and named <= set(names)


def test_the_migration_page_lists_exactly_the_exit_codes_of_serf():
    status = FROM_SERF.read_text().partition(".Sh EXIT STATUS\n")[2]
    assert {int(code) for code in re.findall(r"^\.It (\d+)$", status, re.M)} == {
        serf.EXIT_OK,
        serf.EXIT_FAILED,
        serf.EXIT_UNKNOWN,
        serf.EXIT_INTERRUPTED,
    }


def section_text(name, section):
    """Return the text of part section of the manual page `name`."""
    return (MAN / name).read_text().partition(f".Sh {section}\n")[2].partition("\n.Sh ")[0]


@pytest.mark.parametrize(
    ("name", "where"),
    [
        ("gossipctl.1", ["ctl", "client", "base"]),
        ("gossipd.8", ["daemon", "config", "__main__.py", "base"]),
        ("gossipd-from-serf.7", ["serfcli"]),
    ],
)
def test_a_page_lists_exactly_the_variables_that_its_program_reads(name, where):
    read_variables = set()
    for path in [PACKAGE / part for part in where]:
        for source in sorted(path.rglob("*.py")) if path.is_dir() else [path]:
            read_variables |= set(re.findall(r'(?:environ(?:\.get\(|\[)|KEY_VARIABLE = )"(\w+)"', source.read_text()))
    listed = re.findall(r"^\.It Ev (\w+)$", section_text(name, "ENVIRONMENT"), re.M)
    assert sorted(listed) == sorted(read_variables)


def test_no_other_package_reads_the_environment():
    """`os.environb`, which is only passed on to handlers, does not count."""
    readers = {
        source.relative_to(PACKAGE).parts[0]
        for source in PACKAGE.rglob("*.py")
        if re.search(r"environ\b|getenv", source.read_text()) and "import os" in source.read_text()
    }
    assert readers <= {"ctl", "client", "base", "config", "daemon", "serfcli"}


def test_the_handlers_page_lists_exactly_the_variables_that_handlers_get():
    found = {SIGNER_VARIABLE.decode(), JOB_VARIABLE.decode()}
    failed = MemberEvent("member-failed", [a_member("b", 1, reason="no response")])
    alert = TroubleEvent("over", "", "", b"")
    for event in (failed, alert, UserEvent("deploy", None, 1, True), QueryEvent(1, "load", None, 1, "a", 1.0)):
        found |= {name.decode() for name in event_variables(event, "a", {})}
    found |= set(re.findall(r'"(SERF_\w+)":', inspect.getsource(check_command)))
    listed = re.findall(r"^\| `([A-Z]+_[^|]*)` \|", (REFERENCE / "gossipd-handlers.7.md").read_text(), re.M)
    assert set("`, `".join(listed).split("`, `")) == found | {"SERF_TAG_NAME"}


def test_a_page_has_every_exit_code_of_its_program_and_no_other():
    ours = {code for name, code in vars(Exit).items() if name.isupper()}
    daemons = {
        int(code)
        for source in (PACKAGE / "main.py", *(PACKAGE / "daemon").rglob("*.py"))
        for code in re.findall(r"^EXIT_\w+ = (\d+)\b", source.read_text(), re.M)
    }
    for name, codes in (("gossipctl.1", ours), ("gossipd.8", daemons | {WRONG_USAGE})):
        listed = re.findall(r"^\.It (\d+)$", section_text(name, "EXIT STATUS"), re.M)
        assert sorted(map(int, listed)) == sorted(codes)


@pytest.mark.slow
@pytest.mark.parametrize("path", sorted(MAN.iterdir()), ids=lambda path: path.name)
def test_mandoc_finds_nothing_wrong(path):
    mandoc = need_program("mandoc", "manual pages")
    found = subprocess.run([mandoc, "-T", "lint", str(path)], capture_output=True, text=True).stdout
    assert [line for line in found.splitlines() if "referenced manual not found" not in line] == []
