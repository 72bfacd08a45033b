"""`gossipctl render --service` writes the instances that are used, and protects a file from a mistyped name."""

from __future__ import annotations

import json
import os

import pytest

from gossipd.model.rendering.panic_threshold import KEEPS_FAILED_MEMBERS
from tests.support.members import build_member
from tests.support.paths import ROOT
from tests.support.screens import assert_screen
from tests.unit.ctl.commands.render.test_render import NAMES, failed
from tests.unit.daemon.rpc.fakes import a_member

SERVERS = "backend\n{% for m in members %}\n{{ m.name }} {{ m.service.address }}\n{% endfor %}\n"
WEB = ("--service", "web")
UP = {"service:web": "8080"}
DOWN = {"service:web": "8080:down:refused"}
DRAINED = UP | {"drain": "yes"}


@pytest.fixture
def members(daemon):
    daemon.backend.member_list[:] = [
        a_member("a", 1, tags=UP | {"dc": "east"}),
        a_member("b", 2, tags=DOWN | {"dc": "west"}),
        a_member("c", 3, tags=DRAINED),
        a_member("lb", 9),
    ]
    return daemon.backend.member_list


def test_the_template_gets_the_used_instances_as_services_lists_them(render, ctl, members):
    members.append(build_member("d", b"\xfd" + bytes(14) + b"\x05", UP))
    assert render(SERVERS, *WEB) == (0, "", "backend\na 192.0.2.1:8080\nd [fd00::5]:8080\n")
    members += [failed("e", 5, 100, tags=UP), a_member("f", 6, "left", tags=UP)]
    everything = render("{{ members | map(attribute='service') | list | tojson }}", *WEB, "--failed")[2]
    assert json.loads(everything) == json.loads(ctl("services", "--json")[1])["services"]


def test_the_rule_applies_to_the_members_that_match_the_tag(render, members):
    assert render(NAMES, *WEB, "--tag", "dc=west") == (0, "", "b")
    assert render(NAMES, *WEB, "--tag", "dc=north", "--allow-empty")[::2] == (0, "")


def test_the_panic_threshold_counts_the_members_with_the_service(render, members, monkeypatch):
    monkeypatch.setenv("SERF_EVENT", "members")
    members[1:3] = [a_member(f"other{host}", host) for host in range(20, 30)]
    members += [failed("x", 4, 100, tags=UP), failed("y", 5, 101, tags=UP)]
    _, err, text = render(NAMES, *WEB)
    assert text == "a,x,y" and err.splitlines()[1].startswith(KEEPS_FAILED_MEMBERS) and err.endswith(": 2\n")
    members[-1] = a_member("y", 5, tags=UP)
    code, err, text = render(NAMES, *WEB)
    assert (code, text) == (0, "a,y") and KEEPS_FAILED_MEMBERS not in err


def test_failed_members_whose_instances_are_not_used_are_not_reported_as_kept(render, members, monkeypatch):
    monkeypatch.setenv("SERF_EVENT", "members")
    members[1:3] = [failed("x", 4, 100, tags=DRAINED), failed("y", 5, 101, tags=DOWN)]
    code, err, text = render(NAMES, *WEB)
    assert (code, text) == (0, "a") and KEEPS_FAILED_MEMBERS not in err


@pytest.mark.parametrize("name", ["Web", "web,api", "web.service", "-", "w" * 33, " "])
def test_an_invalid_name_is_a_usage_error(render, members, name):
    code, err, text = render(SERVERS, f"--service={name}")
    assert (code, text) == (2, "") and "option --service" in err


@pytest.mark.parametrize("existing", [None, "# the distribution's example\n"])
def test_the_first_file_is_written_before_any_backend_exists(render, tmp_path, existing):
    if existing:
        (tmp_path / "etc/file").write_text(existing)
    for _ in range(2):
        assert render(SERVERS, *WEB)[::2] == (0, "backend\n")


@pytest.mark.parametrize("gone", [[], [a_member("a", 1)], [a_member("a", 1, "left", tags=UP)]])
def test_the_file_becomes_empty_when_the_last_backend_is_gone(render, members, tmp_path, gone):
    render(SERVERS, *WEB)
    members[:3] = gone
    for _ in range(2):
        code, err, text = render(SERVERS, *WEB)
        assert (code, text) == (0, "backend\n") and err
    assert ".file.members" not in os.listdir(tmp_path / "etc")


def test_a_mistyped_name_does_not_empty_the_file(render, members):
    template = "{% for m in members %}{{ m.tags.dc }}{% endfor %}"
    render(template, *WEB)
    assert render(template, "--service", "wbe")[::2] == (1, "east")
    assert render(template, "--service", "wbe", "--diff")[::2] == (0, "east")


@pytest.mark.parametrize("line", ["server alpha", "server 192.0.2.11:80"])
def test_a_file_with_other_servers_is_kept_until_the_service_exists_or_it_is_emptied(render, tmp_path, line):
    (tmp_path / "etc/file").write_text(line)
    assert render(SERVERS, *WEB)[::2] == (1, line)
    (tmp_path / "etc/file").write_text("")
    assert render(SERVERS, *WEB)[::2] == (0, "backend\n")


def test_another_service_is_accepted_once_the_file_is_emptied(render, members, tmp_path):
    render(SERVERS, *WEB)
    (tmp_path / "etc/file").write_text("")
    assert render(SERVERS, "--service", "api")[::2] == (0, "backend\n")


def test_a_file_that_is_not_utf_8_is_searched_for_servers(render, tmp_path):
    (tmp_path / "etc/file").write_bytes(b"# B\xfcro\n")
    assert render(SERVERS, *WEB)[::2] == (0, "backend\n")


def test_a_service_without_a_used_instance_gets_a_warning(render, members):
    del members[:2]
    assert render(NAMES, *WEB) == (0, "gossipctl: no instance of web is in use; see: gossipctl services web\n", "")


def test_right_after_a_restart_a_filter_finds_the_instances_of_failed_members(render, daemon):
    daemon.backend.not_found = [a_member("delta", 14, "failed", tags=UP | {"dc": "west"})]
    assert render(NAMES, *WEB, "--tag", "dc=west", "--failed") == (0, "", "delta")


def test_a_member_that_the_template_itself_names_does_not_block_the_file(render, tmp_path):
    (tmp_path / "etc/file").write_text("bind 192.0.2.11:80\n")
    assert render("bind 192.0.2.11:443\n" + SERVERS, *WEB)[0] == 0


def test_a_reason_cannot_add_words_to_the_file(render, members):
    members[1] = a_member("b", 2, tags={"service:web": "80:down:a;\nb c"})
    code, err, text = render("{% for m in members %}{{ m.name }}={{ m.service.reason }} {% endfor %}", *WEB, "--failed")
    assert (code, text) == (0, "a=None c=None ") and "b is left out" in err


def test_screen_of_mistakes_with_services(transcript, members, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "servers.j2").write_text(SERVERS)
    (tmp_path / "first.j2").write_text("{{ members[0].name }}")
    (tmp_path / "by-hand").write_text("server lb\n")
    lines = [
        "--service web servers.j2 servers",
        "--service wbe servers.j2 servers",
        "--service wbe --diff servers.j2 servers",
        "--service web --tag dc=north servers.j2 servers",
        "--service api servers.j2 api",
        "--service api servers.j2 by-hand",
        "--service api first.j2 first",
        "servers.j2 servers",
    ]
    assert_screen("render/services", transcript(*(f"render {words}" for words in lines)))


OUTSIDE = {"service:web": "0:::80@fd00--9"}


@pytest.fixture
def several(members):
    members[:3] = [a_member("a", 1, tags={"service:web": "81:::80/x y,81,82"})]
    members += [a_member(name, host, tags=OUTSIDE) for host, name in enumerate("bc", 2)]
    return members


def test_a_template_for_one_instance_gets_one_that_works_and_a_shared_one_once(render, several):
    template = "{% for m in members %}\n{{ m.host }} {{ m.service.port }}\n{% endfor %}"
    assert render(template, *WEB) == (0, "", "192.0.2.1 81\nfd00::9 80\n")
    several[-2] = failed("b", 2, 100, tags=OUTSIDE)
    assert render(template, *WEB) == (0, "", "192.0.2.1 81\nfd00::9 80\n")


@pytest.mark.parametrize("recipe", ["haproxy", "nginx", "prometheus"])
def test_the_recipes_use_all_instances(render, several, recipe):
    code, err, text = render((ROOT / f"packaging/render/{recipe}.j2").read_text(), *WEB)
    addresses = "192.0.2.1:80", "192.0.2.1:81", "192.0.2.1:82", "[fd00::9]:80"
    assert (code, err, [*map(text.count, addresses)]) == (0, "", [0, 1, 1, 1])


def test_an_unsafe_value_of_an_instance_leaves_out_only_its_member(render, several):
    template = "{% for m in members %}{% for i in m.instances %}{{ i.reason or m.name }}{% endfor %}{% endfor %}"
    assert render(template, *WEB, "--failed")[2] == "b"


def test_the_client_and_the_metrics_count_a_shared_instance_once(ctl, several):
    rows = json.loads(ctl("services", "--json")[1])["services"]
    assert [(row["id"], row["used"], row["duplicate"]) for row in rows[2:]] == [
        ("web@82", True, False),
        ("web@[fd00::9]:80", True, False),
        ("web@[fd00::9]:80", False, True),
    ]
    assert 'gossipd_service_instances{service="web",state="up"} 3\n' in ctl("metrics")[1]
