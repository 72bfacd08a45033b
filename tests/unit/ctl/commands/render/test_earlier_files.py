"""`gossipctl render` takes over the files that earlier versions have written. See tests/vectors/earlier."""

from __future__ import annotations

import re
import shutil
from ipaddress import ip_address

import pytest

from tests.support.members import build_member
from tests.support.processes import ROOT
from tests.unit.daemon.rpc.fakes import VERSIONS

pytestmark = pytest.mark.library

WITH_HEADING, WITH_MARKS, WITH_BLOCKS = "0.1.20261225200215", "0.1.20261227004146", "0.1.20261230125532"
SERVERS = "{% for m in members %}\nserver {{ m.name }} {{ m.host }}\n{% endfor %}\n"
WEB = "--service", "web"
MARKER = "--marker", "# {mark} web"


@pytest.fixture
def etc(version, tmp_path):
    return shutil.copytree(ROOT / "tests/vectors/earlier/render" / version, tmp_path / "etc")


@pytest.fixture(autouse=True)
def members(daemon, etc):
    """Give the daemon web1 to web3, at the addresses that they had in the recording."""
    daemon.backend.member_list[:] = [
        build_member(name, ip_address(host).packed, {"service:web": "80"}, versions=VERSIONS)
        for host, name in re.findall(r"(?m)^(\S+)\t(web\d)", (etc / "hosts").read_text())
    ]
    return daemon.backend.member_list


@pytest.fixture
def update(ctl, etc, tmp_path):
    """Return a function that renders a template to a recorded file, and returns the exit status and the file's text."""

    def run(name, template, *options):
        (tmp_path / "t.j2").write_text(template)
        return ctl("render", *options, str(tmp_path / "t.j2"), str(etc / name))[0], (etc / name).read_text()

    return run


def names_in(text):
    return re.findall(r"web\d", text)


@pytest.mark.parametrize("version", [WITH_HEADING, WITH_MARKS, WITH_BLOCKS, "0.2", "0.4"])
def test_hosts_keeps_its_other_lines_and_lists_each_member_once(update, etc, version):
    own = "127.0.0.1\tlocalhost\n192.0.2.7\tprinter\n"
    if version == WITH_HEADING:
        own = "127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n"
        own += "ff02::1\tip6-allnodes\nff02::2\tip6-allrouters\n\n"
    code, text = update("hosts", (ROOT / "packaging/render/hosts.j2").read_text(), "--failed", "--block")
    assert (code, text.partition("# BEGIN")[0], names_in(text)) == (0, own, ["web1", "web2", "web3"])
    assert not (etc / ".hosts.edited").exists()


@pytest.mark.parametrize("version", [WITH_MARKS, WITH_BLOCKS, "0.2", "0.4"])
def test_a_slip_does_not_empty_the_list(update, etc):
    before = (etc / "servers").read_text()
    assert update("servers", SERVERS, "--service", "wbe") == (1, before)


@pytest.mark.parametrize("version", [WITH_MARKS, WITH_BLOCKS, "0.2", "0.4"])
def test_the_list_becomes_empty_when_the_service_is_removed_from_all_members(update, members):
    members[:] = [build_member(one.name, one.addr, versions=VERSIONS) for one in members]
    assert update("servers", SERVERS, *WEB) == (0, "")


@pytest.mark.parametrize("version", [WITH_MARKS, "0.4"])
def test_members_that_had_failed_together_stay_in_the_list(update, members):
    # The daemon has restarted since, so only the hidden file has the times of the failures.
    members[1:] = [
        build_member(one.name, one.addr, {"service:web": "80"}, "failed", VERSIONS, since=1.0, incarnation=0)
        for one in members[1:]
    ]
    code, text = update("servers", SERVERS, *WEB)
    assert (code, names_in(text)) == (0, ["web1", "web2", "web3"])


@pytest.mark.parametrize("version", [WITH_BLOCKS, "0.2", "0.4"])
def test_a_block_with_a_marker_is_updated_and_a_run_without_the_marker_is_refused(update, etc, members):
    before = (etc / "pool").read_text()
    del members[2]
    assert update("pool", SERVERS, *WEB) == (1, before)
    assert update("pool", SERVERS, *WEB, *MARKER) == (0, re.sub("server web3 .*\n", "", before))


@pytest.mark.parametrize("version", ["0.2", "0.4"])
@pytest.mark.parametrize(("name", "options"), [("servers", ()), ("pool", MARKER)])
@pytest.mark.parametrize("is_edited", [False, True])
def test_only_a_file_that_was_edited_is_saved(update, etc, members, name, options, is_edited):
    before = (etc / name).read_text()
    if is_edited:
        before = before.replace("server web1", "backup web1")
        (etc / name).write_text(before)
    del members[2]
    code, text = update(name, SERVERS, *WEB, *options)
    assert (code, names_in(text)) == (0, ["web1", "web2"])
    assert [path.read_text() for path in etc.glob(".*.edited")] == ([before] if is_edited else [])
